"""A told handler that a refusal ends by surprise, such as that of a full disk, is a warning. The actor goes on."""

from __future__ import annotations

import pytest

from zactor import Actor, DiskFull, Journal, Message, Ref, Refused, on
from zactor.testing import Simulated


class Note(Message[None]):
    pass


class NoteSoon(Message[None]):
    pass


class Notes(Message[None]):
    pass


class Decline(Message[None]):
    pass


class Consult(Message[None]):
    pass


class Reread(Message[None]):
    pass


class Diarist(Actor):
    friend: Ref[Decline]

    def on_start(self) -> None:
        self.count = 0

    @on
    async def note(self, message: Note) -> None:
        self.count += 1
        await self.disk.replace("count", b"%d" % self.count)

    @on
    def note_soon(self, message: NoteSoon) -> None:
        self.after(0.1, Note())

    @on(batch=4)
    async def notes(self, messages: list[Notes]) -> None:
        await self.disk.append("notes", b"x" * len(messages))

    @on
    async def decline(self, message: Decline) -> None:
        await self.sleep(0.01)
        raise Refused("not today")

    @on
    async def consult(self, message: Consult) -> None:
        await self.ask(self.friend, Decline())

    @on
    async def reread(self, message: Reread) -> None:
        await Journal(self.disk, "journal").recover(known_size=100)


@pytest.fixture
def diarist(simulated: Simulated):
    simulated.add("friend", Diarist, friend="diarist")
    ref = simulated.add("diarist", Diarist, friend="friend")
    simulated.ask(ref, Note())
    simulated.do("full_disk", ref)
    return ref


@pytest.mark.parametrize(
    ("message", "handled", "error"),
    [
        (Note(), "Note()", "DiskFull"),
        (NoteSoon(), "Note()", "DiskFull"),
        (Notes(), "Notes()", "DiskFull"),
        (Reread(), "Reread()", "LostEnd"),
        (Consult(), "Consult()", "Refused: not today"),
    ],
)
def test_a_refusal_that_nobody_gets_is_a_warning_with_its_place(simulated: Simulated, diarist, message, handled, error):
    simulated.tell(diarist, message)
    simulated.run(1.0)

    (warning,) = simulated.logged("handler_unfinished", diarist)
    assert warning["message"] == handled
    assert warning["error"].startswith(error)
    assert "test_unfinished.py" in warning["traceback"]
    assert "[warning] handler_unfinished" in simulated.story(whole=True)


def test_the_actor_goes_on_and_the_warnings_become_rare(simulated: Simulated, diarist):
    for _ in range(9):
        simulated.tell(diarist, Note())
    simulated.settle()

    assert simulated.actor(diarist).count == 10
    assert [each["count"] for each in simulated.logged("handler_unfinished")] == [1, 2, 4, 8]
    assert len(simulated.logged("refused")) == 9


def test_a_refusal_of_the_handler_itself_and_one_that_an_asker_gets_are_no_warning(simulated: Simulated, diarist):
    simulated.tell(diarist, Decline())
    with pytest.raises(DiskFull):
        simulated.ask(diarist, Note())

    assert len(simulated.logged("refused")) == 1
    assert simulated.logged("handler_unfinished") == []
