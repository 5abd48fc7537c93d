"""An ending process waits for its tells to entities while they can arrive, and reports the rest. In virtual time."""

from __future__ import annotations

import asyncio
from collections import Counter
from types import SimpleNamespace
from typing import Any

import pytest

from tests.launchers.virtual_runs import virtual
from zactor.live.tells import finish


@pytest.mark.parametrize(
    ("processes", "has_cell", "stopped", "timeout_s", "arrives"),
    [
        (["other"], False, [], 5, True),
        (["other"], False, [], 0.5, False),
        (["other"], False, ["carts/0"], 5, False),
        (["gone"], False, [], 5, False),
        (["gone", "other"], False, [], 5, True),
        (["own"], True, [], 5, True),
        (["own"], False, [], 5, False),
        (["own", "other"], False, [], 5, True),
    ],
)
@virtual
async def test_tells_are_awaited_while_any_replica_runs(processes, has_cell, stopped, timeout_s, arrives) -> None:
    left = Counter(removed=1, carts=2)
    given_up, logged = [], []
    book = SimpleNamespace(
        nodes={f"carts/{number}": name for number, name in enumerate(processes)} | {"removed": "gone"},
        processes={name: SimpleNamespace(gone=name == "gone") for name in ("own", "other", "gone")},
        stopped=stopped,
    )
    routing = SimpleNamespace(tells=left.copy, give_up=given_up.append)
    kernel = SimpleNamespace(process="own", cells=["carts/0"] * has_cell, routing=routing)
    world: Any = SimpleNamespace(book=book, kernel=kernel, log=lambda *event: logged.append(event[2]))
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    loop.call_later(1, left.pop, "carts")

    report = await finish(world, timeout_s, "it ends")

    assert report.endswith("lost: 1 for removed" if arrives else "lost: 2 for carts, 1 for removed")
    assert (given_up, logged) == (["it ends"], ["tells_undelivered"])
    assert loop.time() - began_s < 2
