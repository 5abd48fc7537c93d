"""`TransactionWorkload`, and the bugs that the simulator finds with it in the store of the lesson on write skew."""

from __future__ import annotations

import shutil
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.support.trials import ROOT, result_of
from zactor import AskTimeout
from zactor.judges import TransactionAborted, TransactionStep, TransactionWorkload
from zactor.judges.transactions.workload import LENGTH_MAX
from zactor.testing import Stage

LISTS: dict[str, list[int]] = {}


class Direct(TransactionWorkload):
    """Runs its transactions on `LISTS`, or does what `outcome` says."""

    outcome: str = "commits"

    async def transact(self, steps: list[TransactionStep]) -> Any:
        if self.outcome in ("aborts", "times out"):
            raise TransactionAborted("no") if self.outcome == "aborts" else AskTimeout("late")
        lists = []
        for step in steps:
            if step.value is None:
                lists.append(list(LISTS[step.key]) if step.key in LISTS else None)
            else:
                LISTS.setdefault(step.key, []).append(step.value)
        return {"commits": lists, "too many": [*lists, []], "no lists": [7] * len(lists), "nothing": None}[self.outcome]


@pytest.fixture(autouse=True)
def empty_lists() -> None:
    LISTS.clear()


def invoked(stage: Stage) -> list[list[Any]]:
    return [fields["arguments"][0] for fields in stage.logged("operation_invoked")]


def test_values_are_unique_and_lists_stay_short(virtual: Stage) -> None:
    for number in range(3):
        virtual.add(f"client/{number}", Direct, number=number, key_count=2, steps_max=3, pause="10ms")

    virtual.run(1.0)

    transactions = invoked(virtual)
    assert {len(steps) for steps in transactions} == {1, 2, 3}
    assert {step[1] for steps in transactions[:5] for step in steps} == {"k0", "k1"}
    assert all(len(set(values)) == len(values) < 2 * LENGTH_MAX for values in LISTS.values())
    assert min(len(LISTS[f"k{number}"]) for number in range(20)) >= LENGTH_MAX
    assert len(virtual.logged("operation_answered")) == len(transactions) > 500


@pytest.mark.parametrize(("outcome", "event"), [("aborts", "operation_failed"), ("times out", "operation_unknown")])
def test_only_an_abort_counts_as_failed(virtual: Stage, outcome: str, event: str) -> None:
    virtual.add("client", Direct, outcome=outcome, key_count=1)

    virtual.run(3.0)

    appends = Counter(step[1] for steps in invoked(virtual) for step in steps if step[0] == "append")
    assert len(virtual.logged(event)) == len(invoked(virtual))
    assert appends["k0"] == appends["k1"] == LENGTH_MAX


@pytest.mark.parametrize("outcome", ["too many", "no lists", "nothing"])
def test_a_wrong_result_of_transact_is_explained(virtual: Stage, outcome: str) -> None:
    virtual.allow_failures("has not become ready", "client")
    virtual.add("client", Direct, outcome=outcome)

    text = virtual.expect_failure(TypeError)

    assert "Direct.transact returned" in text
    assert "expected a list with one list of values for each read" in text


def test_a_workload_without_transact_is_explained(virtual: Stage) -> None:
    virtual.allow_failures("has not become ready", "client")
    virtual.add("client", TransactionWorkload)

    assert "TransactionWorkload must define the method `transact`" in virtual.expect_failure(NotImplementedError)


SAVE = "        await self.journal.save(json.dumps(appends).encode())\n"
APPLY = "        self.apply(appends)\n"

LOST_COMMIT = ["incompatible-order", "G0", "G-single"]

BUGS = {
    # the right code, the wrong code, and the anomalies as which the bug may show
    "lost_update": ("for key in checked_keys:", "for key in []:", ["G-single (lost update)"]),
    "read_skew": (" if commit <= snapshot]", "]", ["G-single (read skew)", "G-single (non-repeatable read)"]),
    "answers_without_saving": (SAVE, "", LOST_COMMIT),
    "applies_before_saving": (SAVE + APPLY, APPLY + SAVE, LOST_COMMIT),
    "applies_before_checking": (
        '                raise TransactionAborted(f"{key}',
        '                self.apply(appends)\n                raise TransactionAborted(f"{key}',
        ["G1a (aborted read)"],
    ),
}

SEEDS_MAX = 30


@pytest.mark.extra
@pytest.mark.parametrize("bug", BUGS)
def test_the_judge_alone_finds_a_bug_in_the_store_of_the_lesson(bug: str, tmp_path: Path) -> None:
    right, wrong, anomalies = BUGS[bug]
    source = (ROOT / "configs" / "isolation_lesson.py").read_text()
    assert source.count(right) == 1
    (tmp_path / f"{bug}.py").write_text(source.replace(right, wrong))
    topology = Path(shutil.copy(ROOT / "configs" / "isolation-lesson.yaml", tmp_path))
    topology.write_text(topology.read_text().replace("isolation_lesson.py", f"{bug}.py"))

    for seed in range(1, SEEDS_MAX + 1):
        result = result_of(topology, seed)
        assert result.verdict in ("ok", "idle") or result.rule == "snapshot-isolation", result.because
        if result.because.startswith(tuple(f"violation: {each} " for each in anomalies)):
            return
    pytest.fail(f"{SEEDS_MAX} seeds have not found it")
