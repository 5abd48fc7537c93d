"""A replay gives an actor what its calls returned and raised, without running them; and it can change a message."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json
import sqlite3
import subprocess
from collections import OrderedDict, namedtuple
from collections.abc import Callable
from pathlib import Path
from typing import Any, Generic, TypeVar

import msgspec
import pydantic
import pytest

from tests.debug.test_replay import Add, Heard, Recorded, replay
from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, Ref, on
from zactor.debug.replays.replay import Replay
from zactor.debug.replays.whatif import WhatIf
from zactor.message import encode
from zactor.recording.values import VALUE, NotRecordable, decode_entries, thaw

T = TypeVar("T")
NOON = dt.datetime(2026, 1, 2, 12, tzinfo=dt.timezone(dt.timedelta(hours=2)))


@dataclasses.dataclass
class Price:
    cents: int
    tax: int = dataclasses.field(init=False)

    def __post_init__(self) -> None:
        self.cents *= 100
        self.tax = self.hidden = self.cents // 5


class Reply(pydantic.BaseModel, Generic[T], extra="allow"):
    text: T = pydantic.Field(alias="content")
    more: Any = None


class RateLimited(Exception):
    def __init__(self, *, status: int) -> None:
        super().__init__(f"status {status}")
        self.status, self.connection = status, object()


def fail(error: Exception) -> None:
    raise error


CALLS: dict[str, Callable[[], Any]] = {
    "a dataclass, twice": lambda: [Price(3)] * 2,
    "times": lambda: (NOON, NOON.date(), NOON - NOON),
    "a model": lambda: Reply.model_validate({"content": "hi", "more": (NOON, b"\xff"), "usage": 3}),
    "a generic model": lambda: Reply[int](content=1),
    "rows": lambda: OrderedDict(row=namedtuple("Row", "id at")(1, NOON)),  # type: ignore[call-arg, arg-type]  # noqa: PYI024
    "an own exception": lambda: fail(RateLimited(status=429)),
    "a missing file": lambda: fail(FileNotFoundError(2, "No such file", "a.txt")),
    "a failed program": lambda: fail(subprocess.CalledProcessError(3, ["x"], output=b"no")),
    "bad JSON": lambda: json.loads("{"),
    "bad text": lambda: b"\xff".decode(),
    "a refused model": lambda: Reply[int].model_validate({"content": "x"}),
}
CHOSEN: list[str] = []


def outside(_client: object) -> Any:
    return CALLS[CHOSEN.pop()]()


class Caller(Actor):
    ears: Ref[Heard]

    @on
    async def add(self, message: Add) -> int:
        try:
            got = await self.in_thread(outside, self)
        except Exception as error:
            got = type(error), str(error), [getattr(error, name, 0) for name in ("status", "filename", "output", "pos")]
        self.tell(self.ears, Heard(text=str(got)))
        return 0


@pytest.mark.costly
@pytest.mark.parametrize("name", CALLS)
def test_an_actor_gets_the_same_without_the_call(tmp_path: Path, name: str) -> None:
    CHOSEN.append(name)
    recorded = Recorded(tmp_path / "p.rec", Caller).add(1)

    outcome = replay(recorded.read())

    assert (outcome.difference, outcome.unkept, outcome.outputs, CHOSEN) == (None, "", 3, [])


class Database(Actor):
    ears: Ref[Heard]

    @on
    async def add(self, message: Add) -> int:
        connection = await self.in_thread(sqlite3.connect, ":memory:")
        cursor = await self.in_thread(connection.execute, "select ? + 1", (message.amount,))
        row = await self.in_thread(cursor.fetchone)
        await self.in_thread(connection.close)
        if message.amount > 5:
            await self.ask(self.ears, Heard(text="much"))
        return int(row[0])


def test_a_connection_has_a_stand_in(tmp_path: Path) -> None:
    outcome = replay(Recorded(tmp_path / "p.rec", Database).add(2).read())

    assert (outcome.difference, outcome.outputs) == (None, 4)


def test_a_changed_message_shows_what_the_actor_does_then(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path / "p.rec").add(3)
    recorded.virtual.processes["p"].kernel.life.stop("adder")
    trial = WhatIf("Add", lambda _: Add(amount=1002), recorded.add(0).read(), "adder")

    outcome = trial.run()

    total = int(trial.deeds[1].recorded) + 1000
    assert [deed.does for deed in trial.deeds] == [f"sends Heard(text='{total}') to ears", f"answers {total}"]
    assert f"_sum = {total}" in outcome.stopped_at


class Kept(Actor, durable=HAS_PLATFORM):
    ears: Ref[Heard]
    _sum = 0

    @on
    def add(self, message: Add) -> int:
        if message.amount:
            self._sum += message.amount
        return self._sum


def test_a_durable_actor_answers_though_the_run_had_no_record_to_sync(tmp_path: Path) -> None:
    recording = Recorded(tmp_path / "p.rec", Kept).add(2).read()
    first = Replay(recording, "adder").fed()[0].split()[1]
    trial = WhatIf(first, lambda _: Add(amount=9), recording, "adder")

    trial.run()

    assert ([deed.does for deed in trial.deeds], trial.ended) == (["answers 9", "answers 10"], "")


def test_a_question_that_was_never_asked_ends_it(tmp_path: Path) -> None:
    trial = WhatIf("Add", lambda _: Add(amount=9), Recorded(tmp_path / "p.rec", Database).add(1).read(), "adder")

    trial.run()

    assert trial.ended == "a handler waits for an answer that the recording does not have"


@pytest.mark.parametrize("tag", ["error", "raised", "enum", "model", "object", "struct", "other"])
@pytest.mark.parametrize("name", [("os", "mkdir"), ("logging", "FileHandler"), ("venv.__main__", "main")])
def test_a_recording_cannot_have_a_function_called(tmp_path: Path, tag: str, name: tuple[str, str]) -> None:
    value = msgspec.msgpack.Ext(VALUE, encode((tag, *name, [str(tmp_path / "made")], "", "", "")))

    with pytest.raises(NotRecordable):
        thaw(decode_entries(encode([value])))

    assert not list(tmp_path.iterdir())
