"""A new metadata leader judges no server that it has not asked, and gives no inode again."""

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.metaserver.health import ASK_HEALTH, decode_health
from nodes.files.metaserver.leadership import FIRST_SURVEY_S
from tests.nodes.files.conftest import DoPut, System
from tests.nodes.files.machine import Machine
from zactor.message import encode
from zactor.replication.members.resizing import LetGo, MayGo
from zactor.replication.messages import Query, Unavailable


def restarted_with_silent(*silent: str) -> System:
    system = System()
    for name in silent:
        system.virtual.pause(name)
    system.kill("metadata")
    system.restart("metadata")
    system.run(FIRST_SURVEY_S / 4)
    return system


def test_a_new_leader_takes_puts_but_judges_no_server_until_it_has_asked_all() -> None:
    system = restarted_with_silent("store/2")

    system.put("/a", b"x")
    for body in (ASK_HEALTH, encode(op.GetProblems())):
        with pytest.raises(Unavailable):
            system.ask(Query(body=body), "metadata")
    for message in (MayGo(going=("store/0",)), LetGo(going=("store/0",))):
        assert system.ask(message, "metadata").word == "pass"

    system.run(FIRST_SURVEY_S)
    assert len(decode_health(system.ask(Query(body=ASK_HEALTH), "metadata")).servers) == 3
    assert not any(server.is_leaving for server in system.space().servers)


def test_a_new_leader_serves_as_soon_as_enough_servers_for_a_put_have_answered() -> None:
    system = restarted_with_silent("store/1", "store/2")
    put = system.begin(DoPut(path="/a", content=b"x"))
    assert not system.actors()["metadata"].is_serving

    system.virtual.resume("store/1")
    system.run(FIRST_SURVEY_S / 4)

    assert system.actors()["metadata"].is_serving
    assert system.virtual.result(put).size == 1


def test_a_leader_whose_fence_is_below_the_next_inode_gives_no_inode_again() -> None:
    machine = Machine()
    made = machine.all(*[op.Create(f"/{number}") for number in range(10)])

    machine.do(op.Lead(), 0)

    assert machine.do(op.Create("/next")).inode > made[-1].inode
