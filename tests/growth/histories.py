"""The rows of the judges: each model at each level that takes it, on the history of a correct system."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random

from tests.growth.measuring import LINEAR, Row, Scene
from tests.judges.generators import SERVICES, simulate
from tests.judges.stores import STRICT, history_of, run_store
from zactor.judges import Operation
from zactor.judges.judge import MODEL_NAMES, NAMES, judge_named, model_named
from zactor.judges.sessions import GUARANTEES
from zactor.judges.transactions.isolation import ISOLATION_LEVELS
from zactor.judges.transactions.lists import LIST_APPEND

ORDERS = ("linearizable", "sequential", "bounded:500ms")

LEVELS = dict.fromkeys(MODEL_NAMES, ORDERS)
LEVELS["register"] = tuple(name for name in NAMES if name not in ISOLATION_LEVELS)
LEVELS[LIST_APPEND] = (*ORDERS, *ISOLATION_LEVELS)


def history(model: str, count: int, keys: int = 1, lost: float = 0.0) -> list[Operation]:
    """Return the operations of five clients. A share of them is `lost`: their outcome is unknown."""
    if model == LIST_APPEND:
        return history_of(run_store(Random(1), STRICT, count, clients=5, lost=lost)).operations()
    return simulate(Random(1), SERVICES[model], clients=5, count=count, keys=list(map(str, range(keys))), lost=lost)


def scene(name: str, model: str, levels: tuple[str, ...], make: Callable[[int], list[Operation]]) -> Scene:
    @contextmanager
    def opened(count: int) -> Iterator[list[Operation]]:
        yield make(count)

    def judge(level: str, operations: list[Operation]) -> None:
        verdict = judge_named(level)(operations, model_named(model, None))
        assert verdict.word == "ok" or (level, verdict.word) == ("converges", "unknown"), verdict

    rows = [Row(level, LINEAR, functools.partial(judge, level)) for level in levels]
    return Scene(f"judge {name}", 200, "operations", opened, rows)


SCENES = (
    *(scene(model, model, levels, functools.partial(history, model)) for model, levels in LEVELS.items()),
    scene(
        "register, many keys", "register", (*ORDERS, "session"), lambda count: history("register", count, count // 10)
    ),
    scene(
        "register, lost answers",
        "register",
        (*ORDERS, "session", *GUARANTEES),
        functools.partial(history, "register", lost=0.02),
    ),
    scene("queue, lost answers", "queue", ORDERS[:1], functools.partial(history, "queue", lost=0.002)),
)
