"""A journal of an earlier version leads to the state that it led to then, whatever this one can do beside it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

from nodes.files.metaserver.namespace import Namespace
from tests.nodes.files.machine import apply_to, expected, restored
from tests.nodes.files.replays import Replay, load

FILES = sorted(Path(__file__).with_name("journals").iterdir())


@pytest.fixture(params=FILES, ids=lambda file: file.stem)
def replay(request: pytest.FixtureRequest) -> Replay:
    return load(request.param)


def says(now: Any, then: Any) -> bool:
    """Whether an answer has all that it had. Structs may be longer by now, and refusals have other words for people."""
    if not isinstance(then, list):
        return bool(now == then)
    had = then[:2] if then[:1] == ["no"] else then
    return len(now) >= len(had) and all(map(says, now, had))


def check(now: bytes, then: bytes, about: object) -> None:
    assert now == then or says(msgspec.msgpack.decode(now), msgspec.msgpack.decode(then)), about


def check_end(namespace: Namespace, replay: Replay) -> None:
    assert expected(namespace) == replay.held
    for question, answer in replay.asked:
        check(namespace.query(question), answer, question)


def test_an_old_journal_leads_to_the_state_that_it_led_to(replay: Replay) -> None:
    namespace = Namespace()
    for entry, answer in zip(replay.entries(), replay.answers, strict=True):
        check(apply_to(namespace, entry), answer, entry)

    check_end(namespace, replay)
    assert restored(replay.snapshot).digest() == namespace.digest()


def test_an_old_snapshot_is_the_state_that_it_was(replay: Replay) -> None:
    check_end(restored(replay.snapshot), replay)
