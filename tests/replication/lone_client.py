"""A client whose replicas the test plays."""

from __future__ import annotations

import pytest

from tests.replication.scripted import ScriptedCaller
from zactor.message import Ref
from zactor.replication.clients.client import SessionClient
from zactor.replication.messages import NotLeader, OtherGroup, Submit

GIVE_UP_S = 1.0
NOBODY = NotLeader("nobody leads", "")


def other_group(origin: int, index: int = 0) -> OtherGroup:
    return OtherGroup("another group runs", f"{origin} {index}")


@pytest.fixture
def caller() -> ScriptedCaller:
    return ScriptedCaller()


@pytest.fixture
def new(caller):
    """A client of the replicas a, b and c that has asked nothing yet."""
    return SessionClient(caller, [Ref(name) for name in "abc"], GIVE_UP_S)


@pytest.fixture
def client(caller, new):
    """That client, with the session 70 of the group 7."""
    caller.answer(other_group(7), 70)
    caller.finish(new.open())
    caller.asked.clear()
    return new


def bodies(caller) -> list[bytes]:
    caller.run()
    return [body for each in caller.sent(Submit) for body in each.message.bodies]


REQUESTS = {
    "query": lambda client: client.query(b""),
    "watch": lambda client: client.watch(b""),
    "open": lambda client: client.open(),
}
