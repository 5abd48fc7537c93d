"""The short form of many messages in a recording, a run, says the same as a row for each message."""

from __future__ import annotations

from collections import deque
from types import SimpleNamespace
from typing import Any

import pytest

from zactor import Message
from zactor.kernel.cell import Mail
from zactor.recording.rows import RUN_MIN, run_rows

ADA, BOB = SimpleNamespace(name="ada"), SimpleNamespace(name="bob")
COUNT = 4 * RUN_MIN


class Up(Message[None]):
    number: int


class Down(Message[None]):
    number: int


def tells() -> deque[Mail]:
    return deque(Mail(Up(number=number), 100 + number, 7, 3, 0, ADA) for number in range(COUNT))


def is_faithful(mailbox: deque[Mail], start: int, end: int) -> bool:
    """Return whether there are runs, after checking that they have exactly the messages of this part of a mailbox."""
    rows = run_rows(mailbox, start, end)
    if rows is None:
        return False
    assert [
        (first + place, cause, root, sender, wire, bodies[place], None)
        for first, cause, root, sender, wire, bodies, count in rows
        for place in range(count)
    ] == [
        (mail.id, mail.cause, mail.root, mail.sender.name, mail.message.wire, mail.message, mail.ask)
        for mail in list(mailbox)[start:end]
    ]
    return True


def test_runs_end_where_the_cause_changes() -> None:
    for border in range(COUNT):
        mailbox = tells()
        for mail in list(mailbox)[border:]:
            mail.id += 50
            mail.cause = 8
            mail.root = 4

        assert is_faithful(mailbox, 0, COUNT)
        assert is_faithful(mailbox, 2, COUNT - 2)


@pytest.mark.parametrize(
    ("field", "value"), [("sender", BOB), ("ask", "waits"), ("message", Down(number=0)), ("cause", 8)]
)
def test_no_run_hides_a_message_that_differs(field: str, value: Any) -> None:
    for place in range(COUNT):
        mailbox = tells()
        setattr(mailbox[place], field, value)

        is_faithful(mailbox, 0, COUNT)


@pytest.mark.parametrize("field", ["id", "root"])
def test_no_run_spans_a_gap_of_ids_or_two_roots(field: str) -> None:
    for border in range(1, COUNT):
        mailbox = tells()
        for mail in list(mailbox)[border:]:
            setattr(mail, field, getattr(mail, field) + 1)

        is_faithful(mailbox, 0, COUNT)
