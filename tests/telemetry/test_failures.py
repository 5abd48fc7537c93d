"""Failures reach the logger `zactor.failures` for those who turn it on, each once and masked."""

from __future__ import annotations

import logging
import traceback

import pytest

from tests.telemetry.traced import TRACE_ID, Back, Look, Traced, failure_records
from zactor import Actor, ActorFailed, Refused, Secret, Supervision, on
from zactor.telemetry.failures import COPIES_MAX, are_wanted, masked_copy, write_record
from zactor.values.secrets import masking

PASSWORD = "hunter2-of-tracing"


def test_a_failed_handler_is_one_record_and_one_event_and_a_refusal_is_neither(virtual):
    traced = Traced(virtual)
    virtual.add("back", Back)
    with failure_records() as records:
        with pytest.raises(Refused):
            traced.ask("back", Look(where="forbidden"))
        with pytest.raises(ActorFailed):
            traced.ask("back", Look(where="nowhere"))

    [record] = records
    assert record.getMessage() == "back has failed on Look"
    assert (record.failure, record.node, record.message_type) == ("handler_failed", "back", "Look")
    assert (record.trace_id, record.levelno, record.exc_info[0]) == (TRACE_ID, logging.ERROR, LookupError)
    assert traceback.extract_tb(record.exc_info[2])[-1].name == "look"
    assert len(virtual.logged("handler_failed")) == 1
    assert not virtual.logged("back has failed on Look")


def test_there_is_no_record_until_the_logger_is_turned_on_and_none_in_a_simulation(virtual, caplog):
    virtual.add("back", Back)
    with failure_records() as records, pytest.raises(ActorFailed):
        virtual.ask("back", Look(where="nowhere"))
    virtual.kernel("back").hooks.reports_failures = True
    with pytest.raises(ActorFailed):
        virtual.ask("back", Look(where="nowhere"))

    assert (records, caplog.records) == ([], [])


def test_a_filter_that_raises_ends_no_process(virtual, monkeypatch):
    traced = Traced(virtual)
    virtual.add("back", Back)
    monkeypatch.setattr(logging.getLogger("zactor.failures"), "filters", [lambda _record: 1 / 0])
    with failure_records(), pytest.raises(ActorFailed):
        traced.ask("back", Look(where="nowhere"))

    assert "ZeroDivisionError" in virtual.logged("failure_not_reported")[0]["because"]


class Detailed(Exception):
    def __init__(self, url: str) -> None:
        self.url = url

    def __str__(self) -> str:
        return f"cannot reach {self.url}"


class Several(ExceptionGroup):
    pass


@pytest.mark.parametrize(
    "error",
    [
        ValueError(f"bad {PASSWORD}"),
        KeyError(PASSWORD),
        OSError(2, "missing", PASSWORD),
        UnicodeDecodeError("ascii", b"x", 0, 1, PASSWORD),
        Detailed(PASSWORD),
        Refused(PASSWORD),
        ExceptionGroup(PASSWORD, [ValueError(PASSWORD)]),
        Several(PASSWORD, [ValueError(PASSWORD)]),
    ],
    ids=lambda error: type(error).__name__,
)
def test_a_copy_has_the_name_and_the_causes_and_no_secret(error, monkeypatch):
    monkeypatch.setattr(Secret, "masked", masking.masked_text)
    masking.hide(PASSWORD)
    error.__cause__ = RuntimeError(f"because of {PASSWORD}")
    error.__cause__.__context__ = error
    error.add_note(f"note {PASSWORD}")

    copy = masked_copy(error)

    assert "".join(traceback.format_exception(copy)) == "".join(traceback.format_exception(error)).replace(
        PASSWORD, "***"
    )
    assert PASSWORD not in repr(copy) + repr(vars(copy))
    assert isinstance(copy, type(error)) or type(error) in (Detailed, Several)
    assert PASSWORD in str(error), "the original is as it was"


def test_the_text_and_the_fields_of_a_record_have_no_secret(monkeypatch):
    monkeypatch.setattr(Secret, "masked", masking.masked_text)
    masking.hide(PASSWORD)
    with failure_records() as records:
        write_record("step_failed", f"at {PASSWORD}", ValueError(PASSWORD), {"key": PASSWORD, "attempt": 2}, None)

    [record] = records
    assert (record.getMessage(), record.key, record.attempt, str(record.exc_info[1])) == ("at ***", "***", 2, "***")


def test_a_level_alone_turns_the_records_on(caplog):
    assert not are_wanted()
    with caplog.at_level(logging.ERROR, "zactor.failures"):
        assert are_wanted()


@pytest.mark.parametrize("link", ["__cause__", "__context__"])
def test_a_copy_has_a_bounded_number_of_causes_and_members(link):
    error = ValueError()
    for _ in range(2 * COPIES_MAX):
        outer = ValueError()
        setattr(outer, link, error)
        error = outer
    copies = [masked_copy(error)]
    while (inner := getattr(copies[-1], link)) is not None:
        copies.append(inner)

    assert len(copies) == COPIES_MAX
    assert len(masked_copy(ExceptionGroup("", [KeyError(n) for n in range(2 * COPIES_MAX)])).exceptions) == COPIES_MAX


def test_a_copy_hides_the_context_that_its_original_hides_and_needs_no_text():
    class Mute(Exception):
        def __str__(self) -> str:
            raise RuntimeError

    error = Mute()
    error.__context__ = KeyError("hidden")
    error.__suppress_context__ = True

    [line] = traceback.format_exception(masked_copy(error))
    assert line.endswith("Mute: <exception str() failed>\n")


def test_a_failure_that_a_child_escalates_is_one_record(virtual):
    class Child(Back):
        supervision = Supervision(directives=((LookupError, "escalate"),))

    class Parent(Actor):
        @on
        def look(self, message: Look) -> str:
            self.tell(self.spawn(Child, "child"), message)
            return ""

    traced = Traced(virtual)
    virtual.add("parent", Parent)
    with failure_records() as records:
        traced.ask("parent", Look(where="nowhere"))
        virtual.settle()

    assert [each["where"] for each in virtual.logged("handler_failed")] == ["handler", "child"]
    assert [(each.node, each.actor) for each in records] == [("parent", "parent/child")]
