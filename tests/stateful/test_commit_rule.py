"""Nothing of a turn is seen outside before its commit, and afterwards all of it is seen in order. In each shape."""

from __future__ import annotations

from typing import Any

import pytest

from tests.stateful.durable.shapes import JOURNAL, KEYED, THREE_COPIES
from tests.stateful.durable.test_commands import Done
from tests.stateful.durable.test_continuity import Note, Notebook, Pass, PlainNotebook
from zactor import Actor, Message, Ref, Refused, Topic, on
from zactor.stateful.feeds.messages import ReadFeed
from zactor.testing import Simulated, Stage

pytestmark = pytest.mark.costly

steps: list[int] = []
"""The numbers whose steps have begun."""


class Read(Message[list[int]]):
    refuses: bool = False


async def step(number: int) -> None:
    steps.append(number)


class Writer(Actor, durable=True):
    """Lets each number out on every way that a durable actor has."""

    plain: Ref[Any]
    lasting: Ref[Any]
    notes: Topic[Note]
    numbers: tuple[int, ...] = ()

    @on
    def add(self, message: Pass) -> None:
        for number in message.numbers:
            self.numbers += (number,)
            self.tell(self.plain, Note(number=number))
            self.tell(self.lasting, Note(number=number))
            self.publish(self.notes, Note(number=number))
            self.emit(number)
            self.step(step, number, then=Done)

    @on
    def stepped(self, message: Done) -> None: ...

    @on
    def read(self, message: Read) -> list[int]:
        if message.refuses:
            raise Refused(f"it has {len(self.numbers)} numbers")
        return list(self.numbers)


SHAPES = {"actor": JOURNAL, "copies": THREE_COPIES, "entity": KEYED}


def set_up(stage: Stage, shape: str) -> str:
    """Return the address of a writer that has let the number 0 out, and so knows its receivers."""
    steps.clear()
    address = SHAPES[shape].address("writer")
    stage.add("plain", PlainNotebook)
    stage.add("subscriber", PlainNotebook)
    stage.add("lasting", Notebook)
    stage.add("writer", SHAPES[shape].kind(Writer), plain="plain", lasting="lasting", **SHAPES[shape].keys)
    stage.subscribe("subscriber", "writer")
    stage.run(0.1)
    stage.ask(address, Pass(numbers=[0]))
    stage.run(0.2)
    return address


def seen_outside(stage: Stage) -> list[list[int]]:
    return [*(list(stage.actor(name).seen) for name in ("plain", "subscriber", "lasting")), steps]


def items_of(page: Any) -> list[int]:
    return [item.value() for item in page.items]


@pytest.mark.parametrize("shape", SHAPES)
def test_no_answer_read_page_message_or_step_comes_before_the_commit(simulated: Simulated, shape: str) -> None:
    writer = set_up(simulated, shape)
    offset = simulated.ask(writer, ReadFeed()).items[-1].offset
    waiting_page = simulated.start_ask(writer, ReadFeed(after=offset, waits=True))
    simulated.run(0.05)
    for name in SHAPES[shape].instances("writer"):
        simulated.do("stall_disk", name)

    answers = {"waiting page": waiting_page}
    asks: dict[str, tuple[Message[Any], str | None]] = {
        "write": (Pass(numbers=[1]), "key"),
        "read": (Read(), None),
        "refusal": (Read(refuses=True), None),
        "page": (ReadFeed(after=offset), None),
        "repeated write": (Pass(numbers=[1]), "key"),
    }
    for name, (message, key) in asks.items():  # each in a turn of its own
        answers[name] = simulated.start_ask(writer, message, idempotency_key=key)
        simulated.run(0.05)

    assert [name for name, answer in answers.items() if answer.done] == []
    assert seen_outside(simulated) == [[0]] * 4

    simulated.heal()
    simulated.run(0.3)

    assert answers["read"].result() == [0, 1]
    assert items_of(answers["page"].result()) == items_of(waiting_page.result()) == [1]
    with pytest.raises(Refused, match="it has 2 numbers"):
        answers["refusal"].result()
    assert seen_outside(simulated) == [[0, 1]] * 4


@pytest.mark.parametrize("shape", SHAPES)
def test_messages_leave_in_order_within_a_handler_a_turn_and_a_commit(simulated: Simulated, shape: str) -> None:
    writer = set_up(simulated, shape)
    for name in SHAPES[shape].instances("writer"):
        simulated.do("stall_disk", name)

    for first in (1, 5, 9):  # three turns wait for the disk, each with two handlers
        simulated.start_ask(writer, Pass(numbers=[first, first + 1]))
        simulated.start_ask(writer, Pass(numbers=[first + 2, first + 3]))
        simulated.run(0.05)
    simulated.heal()
    simulated.run(1.5)
    simulated.ask(writer, Pass(numbers=[13, 14]))  # these wait in an outbox, until the receiver is known as plain again
    simulated.run(0.2)

    numbers = list(range(15))
    *received, stepped = seen_outside(simulated)
    assert received == [numbers] * 3
    assert sorted(stepped) == numbers
    assert items_of(simulated.ask(writer, ReadFeed())) == numbers


@pytest.mark.parametrize("wants_to_be_alone", [False, True])
def test_a_leader_that_is_cut_off_answers_no_read_and_no_page(simulated: Simulated, wants_to_be_alone: bool) -> None:
    writer = set_up(simulated, "copies")
    leader = simulated.leader(writer)
    simulated.partition(leader, *({"writer/0", "writer/1", "writer/2"} - {leader}))
    if wants_to_be_alone:  # as for `copies: 1`. The other copies count until that change is committed.
        [core] = [cell.actor.core for cell in simulated.kernel(leader).cells.values() if hasattr(cell.actor, "core")]
        assert isinstance(core.change_members((core.me,), ()), int)

    answers = [simulated.start_ask(writer, message, 30) for message in (Read(), ReadFeed())]
    simulated.run(0.05)

    assert not any(answer.done for answer in answers)
    assert answers[0].result() == items_of(answers[1].result()) == [0]
