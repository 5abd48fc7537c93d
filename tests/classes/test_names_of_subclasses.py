"""Subclasses of zactor's classes keep their own methods and fields."""

from __future__ import annotations

import msgspec

from nodes.hello import Greeter
from zactor import Actor, Journal, method
from zactor.judges import Verdict
from zactor.testing import Simulated


class TextJournal(Journal):
    _added = 0

    async def save(self, text):
        await self._write(text)
        self._added += 1

    async def _write(self, text):
        await self.append(text.encode())


class Diarist(Actor):
    @method
    async def note(self, text: str) -> list[bytes]:
        journal = TextJournal(self.disk, "diary", ahead=4096)
        await journal.recover()
        await journal.save(text)
        return await journal.recover()


class CheckedStage(Simulated):
    def __init__(self) -> None:
        super().__init__(1)
        self._invariants = []

    def add_invariant(self, invariant):
        self._invariants.append(invariant)


class Scored(Verdict, frozen=True):
    score: int = 0


def test_a_journal_keeps_its_own_way_to_save(virtual):
    assert virtual.ask(virtual.add("diarist", Diarist), Diarist.note(text="rain")) == [b"rain"]


def test_a_stage_keeps_its_own_invariants():
    with CheckedStage() as stage:
        stage.add_invariant(len)
        stage.add("greeter", Greeter)
        stage.run(1)

    assert stage._invariants == [len]


def test_a_verdict_has_three_fields():
    assert msgspec.structs.astuple(Verdict("ok", "all is well")) == ("ok", "all is well", ())
    assert Scored("ok", "all is well", (), 3).score == 3
