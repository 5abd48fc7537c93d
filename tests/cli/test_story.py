"""What `zactor sim --story` leaves out, and what it does not."""

from __future__ import annotations

from typing import Any

from zactor.cli.output.sim_log import StoryPrinter
from zactor.judges.workload import ANSWERED, FAILED, INVOKED


def story(*events: tuple[int, str, str, dict[str, Any]]) -> list[str]:
    """The lines, without their times."""
    lines: list[str] = []
    told = StoryPrinter(lines.append)
    for at_ns, node, event, fields in events:
        told.hear((at_ns, "info", node, event, fields))
    told.end()
    return [" ".join(line.split()[1:]) for line in lines]


def asked(operation: int, *arguments: str, function: str = "get") -> tuple[int, str, str, dict[str, Any]]:
    return 1, "user", INVOKED, {"operation": operation, "function": function, "arguments": arguments, "key": ""}


def answered(operation: int, result: Any) -> tuple[int, str, str, dict[str, Any]]:
    return 2, "user", ANSWERED, {"operation": operation, "result": result}


def test_what_is_said_to_several_at_once_is_one_line() -> None:
    said = {"what": "hello", "message_id": 7}
    events = [(1, "one", "greets", {"to": to, **said}) for to in ("two", "three")]

    assert story(*events, (1, "two", "greets", {"to": "one", **said}), (2, "two", "greets", {"to": "one", **said})) == [
        "one greets to=two, three what=hello",
        "two greets to=one what=hello",
        "two greets to=one what=hello",
    ]


def test_events_that_are_told_to_nobody_are_never_one() -> None:
    assert story((1, "one", "wakes", {}), (1, "one", "wakes", {})) == ["one wakes", "one wakes"]


def test_what_is_asked_again_and_answered_the_same_is_heard_of_once() -> None:
    assert story(asked(1, "x"), answered(1, 5), asked(2, "x"), answered(2, 5), asked(3, "x"), answered(3, 6)) == [
        "user operation_invoked call=get('x')",
        "user operation_answered call=get('x') result=5",
        "user operation_answered call=get('x') result=6",
    ]


def test_a_failure_is_always_heard_of() -> None:
    failed = (2, "user", FAILED, {"operation": 2, "because": "nobody was there"})

    assert story(asked(1), answered(1, None), asked(2), failed)[-1] == (
        "user operation_failed call=get() because=nobody was there"
    )
