"""`up` removes a file server only when no file and no put needs it. The verdicts alone, without servers."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.cli_output import hindrance
from nodes.files.metaserver.draining import let_go, may_go, welcome
from nodes.files.metaserver.health import Health, ServerHealth
from tests.nodes.files.machine import MIB, Machine

NAMES = ("s0", "s1", "s2")


def three_servers(**settings: Any) -> Machine:
    machine = Machine()
    machine.servers("a", "b", "c", **settings)
    return machine


def health(**states: Any) -> Health:
    return Health(tuple(ServerHealth(name, states.get(name, "up")) for name in NAMES), 0, 0, 2)


def holders(machine: Machine) -> list[str]:
    return [each.server for each in machine.ask(op.GetSpace()).servers if each.chunks]


def test_a_server_goes_only_when_it_takes_no_puts_and_has_no_put_and_no_chunk() -> None:
    machine = three_servers()
    commit = machine.written(10, "/a")
    going = commit.chunks[0].servers[0]

    def verdict() -> tuple[str, str]:
        found, changes = let_go(machine.namespace, health(), [going])
        for change in changes:
            machine.do(change, 0)
        return found.word, found.text

    assert verdict() == ("wait", f"draining {going}")
    assert verdict() == ("wait", f"{going} has puts in flight")
    machine.do(commit)
    assert verdict() == ("wait", f"{going} has 1 chunks left")
    machine.do(op.Remove("/a"))
    assert verdict() == ("yes", "")
    assert going not in machine.do(op.Begin((10,))).places[0].servers


def test_a_server_stays_if_the_others_are_too_few_or_its_chunks_are_out_of_reach() -> None:
    machine = three_servers()
    machine.put("/a", 10)
    first, second = holders(machine)
    [spare] = set(NAMES) - {first, second}

    def word(going: list[str], coming: tuple[str, ...] = (), **states: str) -> str:
        return may_go(machine.namespace, health(**states), going, coming).word

    assert word([first]) == word([first, second], ("s3",)) == "yes"
    assert word([first, second]) == word([first], **{spare: "away"}) == "no"
    assert word([first], ("s3", "s4"), **{first: "away", second: "lost"}) == "no"
    machine.do(op.Drain(spare), 0)
    assert word([first]) == "no"


def test_a_server_stays_if_the_others_have_no_room_for_its_chunks() -> None:
    machine = three_servers(room=8 * MIB)
    for number in range(9):
        machine.put(f"/{number}", MIB)

    verdict = may_go(machine.namespace, health(), ["s0"], [])

    assert verdict.word == "no"
    assert "too little for 2 copies" in verdict.text


def test_a_server_that_comes_back_is_welcome_when_it_takes_files_again() -> None:
    machine = three_servers()
    machine.do(op.Drain("s0"), 0)

    verdict, [change] = welcome(machine.namespace, health(), ["s0"])
    machine.do(change, 0)

    assert verdict.word == welcome(machine.namespace, health(), ["s0", "s3"])[0].word == "wait"
    assert welcome(machine.namespace, health(), ["s0"])[0].word == "yes"


@pytest.mark.parametrize(("is_in_snapshot", "word"), [(False, "yes"), (True, "no")])
def test_the_others_need_room_for_snapshots_and_none_for_copies(is_in_snapshot: bool, word: str) -> None:
    machine = three_servers(room=8 * MIB)
    machine.do(op.AllowSharing(), 0)
    paths = [f"/{number}" for number in range(9)]
    for path in paths if is_in_snapshot else paths[:3]:
        machine.put(path, MIB)
    if is_in_snapshot:
        machine.all(op.TakeSnapshot("/", "s"), op.ContinueSnapshots(), *map(op.Remove, paths), session=0)
    else:
        machine.all(*(op.CopyFile("/0", path) for path in paths[3:]))
    machine.do(op.Drain("s0"), 0)
    space = machine.ask(op.GetSpace())

    assert may_go(machine.namespace, health(), ["s0"], []).word == word
    assert bool(hindrance(space, space.servers[0], machine.ask(op.GetUsage()))) == is_in_snapshot
