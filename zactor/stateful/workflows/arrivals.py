"""Inputs of a run that are no turns yet. A parked run stores arrivals, so the tags never change. Pure.

A run takes arrivals, signals and due times, always the earliest first. So a run that was busy, parked or
down for a while decides like a run without such a pause. The time of a stored arrival or signal is the number in the
row key. A stored row may have a small number there, which counts as early.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

import msgspec
from msgspec.msgpack import Ext

from zactor.clocks.hlc import WALL_MASK
from zactor.stateful.durable.durable_asks import AskAnswered, WrappedValue
from zactor.stateful.durable.outcomes import stored_value
from zactor.stateful.durable.step_jobs import StepEnded
from zactor.stateful.workflows.capacity import ARRIVALS_SIZE_MAX
from zactor.stateful.workflows.history import stored
from zactor.table import Table
from zactor.values.types.classes import class_named
from zactor.values.wire.codec import encode
from zactor.values.wire.notes import own_size
from zactor.values.wire.reading import DECLARED

_STORED = "$stored"
"""The wire name of an answer in that form. Other answers have none."""


class BeginArrival(msgspec.Struct, tag=0, array_like=True):
    """The first message of the run, as a stored value."""

    body: bytes


class CancelArrival(msgspec.Struct, tag=1, array_like=True):
    """The run is cancelled."""


class StepArrival(msgspec.Struct, tag=2, array_like=True):
    """An attempt of a step has ended."""

    message: StepEnded


class AnswerArrival(msgspec.Struct, tag=3, array_like=True):
    """An ask was answered, or has failed."""

    message: AskAnswered


class AskAgainArrival(msgspec.Struct, tag=4, array_like=True):
    """The ask with the idempotency key `key` is to be sent again."""

    key: str


RunArrival = BeginArrival | CancelArrival | StepArrival | AnswerArrival | AskAgainArrival

read_arrival = msgspec.msgpack.Decoder(RunArrival).decode


class Arrived(msgspec.Struct, frozen=True, gc=False):
    """An arrival with a time. `has_waited`: the arrival came in an earlier transaction."""

    at_ns: int
    arrival: RunArrival
    has_waited: bool = False


def has_cancellation(table: Mapping[int, bytes]) -> bool:
    """Return whether a cancellation is among the stored arrivals of a run."""
    return any(isinstance(read_arrival(row), CancelArrival) for row in table.values())


class Backlog(deque[Arrived]):
    """The arrivals that one transaction has not taken yet."""

    __slots__ = ()

    def read(self, table: Table[int, bytes]) -> None:
        """Add the arrivals that earlier transactions have stored."""
        self.extend(Arrived(key & WALL_MASK, read_arrival(row), has_waited=True) for key, row in table.items())

    def write(self, table: Table[int, bytes], run_size: int) -> list[StepArrival | AnswerArrival]:
        """Store all arrivals. Return the new results and answers for which there is no room.

        `run_size` is the size of the whole entity, which spares a small run the adding up of its rows.
        """
        left_out: list[StepArrival | AnswerArrival] = []
        size = sum(map(own_size, table.values())) if run_size > ARRIVALS_SIZE_MAX else 0
        for each in self:
            row = stored(each.arrival)
            lacks_room = not each.has_waited and size > ARRIVALS_SIZE_MAX
            if lacks_room and isinstance(each.arrival, StepArrival | AnswerArrival):
                left_out.append(each.arrival)
                continue
            key = each.at_ns + len(table)  # the lowest bits of a time are free
            while key in table:
                key += 1
            table[key] = row
            size += own_size(row)
        return left_out

    def replace(self, change: Callable[[RunArrival], RunArrival | None]) -> None:
        """Replace each arrival by the result of `change`. The result None removes the arrival."""
        changed = []
        for each in self:
            if (arrival := change(each.arrival)) is not None:
                changed.append(Arrived(each.at_ns, arrival, each.has_waited))
        self.clear()
        self.extend(changed)

    @property
    def has_cancellation(self) -> bool:
        """Whether a cancellation waits."""
        return any(isinstance(each.arrival, CancelArrival) for each in self)

    def advance_cancellation(self) -> None:
        """Let the cancellation that waits go before all else."""
        self.replace(lambda arrival: None if isinstance(arrival, CancelArrival) else arrival)
        self.appendleft(Arrived(0, CancelArrival()))


def stored_answer(arrival: AnswerArrival) -> bytes | None:
    """Return the value of an answer that has the stored form."""
    value = arrival.message.value
    return bytes(msgspec.msgpack.decode(value.body).data) if value is not None and value.wire == _STORED else None


def set_stored_answer(arrival: AnswerArrival, content: bytes) -> None:
    """Replace the value of an answer by one in the stored form."""
    value = WrappedValue(_STORED, encode(Ext(DECLARED, content)))
    arrival.message = msgspec.structs.replace(arrival.message, value=value)  # type: ignore[type-var]


def give_stored_form(arrival: AnswerArrival, ask_class: str) -> None:
    """Give an answer the stored form. `ask_class` is the `function` of the ask. An unreadable answer fails later.

    An answer comes in the form of the wire, with enum members by value. A waiting answer has the form of a stored value
    instead, within an extension that each reader of answers takes. So the answer follows changes of classes.
    """
    value = arrival.message.value
    assert value is not None, "the caller has seen that it is no failure"
    if ask_class and value.wire != _STORED:
        with contextlib.suppress(Exception):  # of the user's code, which imports the class and makes the answer
            asked: Any = class_named(*ask_class.split(":"))
            set_stored_answer(arrival, stored_value(value.answer(asked), "the answer"))
