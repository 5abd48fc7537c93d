"""A change that has failed with another error than `OutcomeUnknown` is never made."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.kv.client import KvClient
from nodes.paxos.admin import PaxosAdmin
from nodes.raft.admin import RaftAdmin
from tests.replication.lone_client import (
    GIVE_UP_S,
    NOBODY,
    bodies,
    caller,  # noqa: F401 - a fixture
    client,  # noqa: F401 - a fixture
    new,  # noqa: F401 - a fixture
)
from zactor.errors import AskTimeout, OutcomeUnknown, Unhandled
from zactor.message import Ref
from zactor.replication.clients.client import PAUSE_S, Mark
from zactor.replication.messages import Deposed, NoSpace, Submit, Unavailable


def let_a_leader_come(caller):
    caller.asked.clear()
    caller.rule = lambda ask: ask.message.bodies


@pytest.mark.parametrize("later_s", [None, GIVE_UP_S / 2], ids=["awaited afterwards", "awaited meanwhile"])
def test_a_change_that_was_given_up_does_not_travel_on_with_the_others_of_its_submit(caller, client, later_s):
    caller.rule = lambda _ask: NOBODY
    changes = [client.submit(b"given up"), client.submit(b"wanted")]
    first = caller.start(changes[0])
    if later_s:
        caller.run(later_s)
        changes[1] = caller.start(changes[1])
    with pytest.raises(Unavailable):
        caller.finish(first)

    let_a_leader_come(caller)

    assert caller.finish(changes[1]) == b"wanted"
    assert bodies(caller) == [b"wanted"]
    assert caller.asked[0].message.acknowledged_below == 2, "the first submit has left the window"


def test_the_others_keep_their_submit_if_it_may_have_arrived(caller, client):
    caller.rule = lambda _ask: AskTimeout("no answer")
    changes = [client.submit(b"given up"), client.submit(b"wanted")]
    with pytest.raises(OutcomeUnknown):
        caller.finish(changes[0])

    let_a_leader_come(caller)

    assert caller.finish(changes[1]) == b"wanted"
    assert [(each.message.sequence, len(each.message.bodies)) for each in caller.asked] == [(1, 2)]


def test_the_outcome_is_unknown_if_another_change_has_begun_the_next_attempt(caller, client):
    caller.answer(NOBODY)
    changes = [client.submit(b"given up"), client.submit(b"wanted")]
    caller.run()
    steps = changes[0].__await__()  # its task is woken by hand, and too late
    next(steps)
    caller.run(GIVE_UP_S)
    next(steps)
    caller.start(changes[1])
    caller.asked[1].end(NOBODY)
    caller.run(PAUSE_S)
    assert [each.done() for each in caller.asked] == [True, True, False]

    with pytest.raises(OutcomeUnknown):
        next(steps)


def test_a_change_that_a_closed_mark_has_let_go_does_not_fail_with_the_query_of_that_mark(caller, client):
    caller.rule = lambda ask: (b"done",) if isinstance(ask.message, Submit) else NOBODY
    mark = Mark(client, b"", int)
    change = caller.start(client.submit(b"x"))
    caller.run(GIVE_UP_S / 2)

    mark.close()

    assert caller.finish(change) == b"done"
    assert bodies(caller) == [b"x"]


def test_no_kind_of_failure_hides_that_an_earlier_attempt_may_have_arrived(caller, client):
    caller.answer(AskTimeout("no answer"), Unhandled("this is no replica"))

    with pytest.raises(OutcomeUnknown, match="no replica"):
        caller.finish(client.submit(b"x"))


PEERS = [Ref(name) for name in "abc"]
WITHOUT_SESSION = {
    "rewind": lambda caller: KvClient(caller, PEERS, 10).rewind(5),
    "add": lambda caller: RaftAdmin(caller, PEERS).add("d"),
    "remove": lambda caller: RaftAdmin(caller, PEERS).remove("c"),
    "reconfigure": lambda caller: PaxosAdmin(caller, PEERS).reconfigure(["a", "b"]),
}


@pytest.mark.parametrize("change", WITHOUT_SESSION)
@pytest.mark.parametrize(
    ("first", "later", "raised"),
    [
        (NOBODY, NOBODY, Unavailable),
        (NOBODY, NoSpace("full"), NoSpace),
        (AskTimeout("no answer"), NOBODY, OutcomeUnknown),
        (Deposed("it led", ""), NoSpace("full"), OutcomeUnknown),
    ],
)
def test_a_change_without_a_session_is_in_doubt_once_an_attempt_may_have_arrived(caller, change, first, later, raised):
    caller.rule = lambda _ask: first if len(caller.asked) == 1 else later

    with pytest.raises(raised):
        caller.finish(WITHOUT_SESSION[change](caller))
