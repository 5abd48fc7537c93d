"""Batches of external messages: a message of a known form gets the same treatment as a message that is parsed."""

from __future__ import annotations

import ast
import graphlib
from pathlib import Path
from random import Random

import pytest

import nodes.balancer
from nodes.balancer.messages import Status
from tests.nodes.balancer.test_envelopes import Door, Hear, Heard
from zactor import on

pytestmark = pytest.mark.costly

Frames = tuple[bytes, ...]

CLIENTS = ((), (b"",), (b"\0hop", b""), (b"", b"MDPC01", b"plain"), (b"MDPC02", b"\1", b"other"))
"""The frames before the body, for each sort of client."""

WORKERS = {
    b"dealer": ((b"READY",), ()),
    b"req": ((b"", b"READY"), (b"",)),
    b"old": ((b"", b"MDPW01", b"\1", b"plain"), (b"", b"MDPW01", b"\3")),
    b"new": ((b"MDPW02", b"\1", b"other"), (b"MDPW02", b"\4")),
}
"""The `READY` of each worker, and the frames before the tag of its answer."""

ODD_FRAMES = (b"", b"READY", b"MDPC01", b"MDPW01", b"\3", b"!error", b"job-", b"x")


class ForgetfulDoor(Door):
    """Parses each message, and passes it on alone."""

    @on
    def hear(self, message: Hear) -> None:
        for each in message.messages:
            self._gate.workers.forms.clear()
            for asker in self._gate._askers.values():
                asker.request_head = [b"no routing id"]
            self._gate.heard([each])


def say(stage, door: str, messages: list[Frames]) -> tuple[Frames, ...]:
    stage.ask(door, Hear(messages=tuple(messages)))
    return stage.ask(door, Heard())


def next_message(rng: Random, held: list[Frames]) -> Frames:
    """Return a request, an answer to one of the `held` requests, a `READY`, or the end of a connection."""
    dice = rng.random()
    if held and dice < 0.5:
        worker, *frames = held.pop(rng.randrange(len(held)))
        place = next(place for place, frame in enumerate(frames) if frame.startswith(b"job-"))
        return (worker, *WORKERS[worker][1], *frames[place:])
    if dice < 0.9:
        number = rng.randrange(len(CLIENTS))
        return (b"client-%d" % rng.choice((number, number, 0)), *CLIENTS[number], b"%d" % rng.randrange(99))
    name = rng.choice(list(WORKERS))
    return (name, *WORKERS[name][0]) if dice < 0.98 else (rng.choice((name, b"client-1")),)


def damaged(rng: Random, message: Frames) -> Frames:
    """Replace, insert or drop one frame behind the routing id."""
    place = rng.randint(1, len(message))
    new = rng.choice(((), (rng.choice(ODD_FRAMES),)))
    return (*message[:place], *new, *message[place + rng.randrange(2) :])


@pytest.mark.parametrize("seed", range(4))
def test_known_forms_and_batches_change_no_result(virtual, seed: int) -> None:
    rng = Random(seed)
    virtual.add("usual", Door, queue=6, policy="round_robin")
    virtual.add("forgetful", ForgetfulDoor, queue=6, policy="round_robin")
    held: list[Frames] = []

    for _ in range(80):
        messages = [next_message(rng, held) for _ in range(rng.randint(1, 8))]
        messages = [damaged(rng, each) if rng.random() < 0.1 else each for each in messages]
        said = say(virtual, "usual", messages)
        assert sorted(said) == sorted(say(virtual, "forgetful", messages))
        held += [each for each in said if each[0] in WORKERS and any(frame[:5] == b"job-0" for frame in each)]

    report = virtual.ask("usual", Status())
    assert report == virtual.ask("forgetful", Status())
    assert report.answered > 20


def test_errors_with_answers_between_them_in_one_batch_eject_nobody(virtual) -> None:
    virtual.add("door", Door, policy="round_robin")
    say(virtual, "door", [(b"a", b"READY"), (b"b", b"READY")] * 12)
    for _ in range(12):
        say(virtual, "door", list(say(virtual, "door", [(b"client", b"tea")] * 2)))
    tags = [tag for worker, tag, _ in say(virtual, "door", [(b"client", b"tea")] * 24) if worker == b"a"]

    say(virtual, "door", [(b"a", tag, b"!error" if number % 2 else b"done") for number, tag in enumerate(tags)])

    assert [(each.state, each.errors) for each in virtual.ask("door", Status()).workers] == [("well", 6), ("well", 0)]


def test_the_files_of_the_balancer_import_each_other_in_no_circle_not_even_for_types() -> None:
    imports = {}
    for path in Path(nodes.balancer.__file__).parent.glob("*.py"):
        statements = [node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.ImportFrom)]
        imports[path.stem] = {node.module for node in statements if node.level == 1}

    assert "actor" in graphlib.TopologicalSorter(imports).static_order()  # raises for a circle
