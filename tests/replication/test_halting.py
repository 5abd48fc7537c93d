"""A bug of the machine is counted and logged, and a halted member never leads."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.raft import messages as raft
from tests.replication.played import ME, TIMEOUT_S
from tests.replication.watched_groups import (
    broken,
    group_of,  # noqa: F401 - a fixture
    tally,
)
from zactor.errors import Refused
from zactor.replication.consensus import health
from zactor.replication.guards import state_health
from zactor.replication.messages import Query, Recover

pytestmark = pytest.mark.costly


def test_a_member_that_halts_while_it_rests_looks_after_its_log_and_does_not_lead_again(group_of, monkeypatch):
    monkeypatch.setattr(state_health, "JOURNAL_SIZE_MAX", 1)
    group = group_of(count=1)
    group.allow_failures(ValueError)
    group.lead()
    group.run(5.0)
    assert not group.logged("log_closed")

    group.change(b"x", wait_s=1.0)

    assert (len(group.logged("log_closed")), len(group.logged("became_leader"))) == (1, 1)


@pytest.mark.parametrize(
    ("methods", "bodies", "commands", "does", "has_trace"),
    [
        ({}, [b"x"], "command 3", "answers with a refusal, and does not raise", True),
        ({}, [b"1", b"x"], "commands 3 to 4", "answers with a refusal, and does not raise", True),
        (
            {"add": lambda self, body: body if body != b"x" else None},
            [b"x"],
            "command 3",
            "answers each entry with bytes, if only with a refusal",
            False,
        ),
    ],
)
def test_a_halted_member_names_the_entry_and_the_way_on_and_never_leads(
    group_of, methods, bodies, commands, does, has_trace
):
    group = group_of(tally(**methods))
    group.lead()
    group.change(b"1")
    at = f"entry {group.me.applied_index + 1} ({commands})"

    group.change(*bodies, wait_s=2.0)

    fix = f"correct the code so that apply {does}; then call: zactor restart kv"
    [event] = group.logged("machine_halted")
    assert (event["at"], event["fix"], "traceback" in event) == (at, fix, has_trace)
    status = group.ask(ME, raft.Status())
    assert (status.role, status.machine_state, status.digest) == ("follower", "halted", 0)
    assert status.trouble == f"it has halted at {at}: {event['because']}. No entry is skipped: {fix}"
    warning = f"it has halted at {at}; correct the code, and restart the peers: {event['because']}"
    assert (group.warnings(), group.logged("machine_failed")) == ({"machine_halted": warning}, [])
    with pytest.raises(Refused, match="cannot go on alone as a group of one: it has halted"):
        group.ask(ME, Recover())


def test_a_halted_member_forgets_a_silent_leader_and_closes_a_log_that_is_too_long(group_of, monkeypatch):
    monkeypatch.setattr(health, "SILENT_TIMEOUTS", 1)
    calls = []
    group = group_of(tally(digest=lambda self: calls.append(self) or 1))
    group.allow_failures(ValueError)
    group.lead()
    group.change(b"x")
    calls.clear()
    heartbeat = raft.Heartbeat(term=9, commit_index=0, round=1)

    group.say(1, heartbeat)
    group.run(1.9 * TIMEOUT_S)
    assert group.me.core.leader == "kv/1"
    group.run(3 * TIMEOUT_S)
    assert (group.me.core.leader, [*group.warnings()], group.logged("log_closed")) == ("", ["machine_halted"], [])
    assert group.ask(ME, raft.Status()).trouble.startswith("it has halted")

    monkeypatch.setattr(state_health, "JOURNAL_SIZE_MAX", 1)
    group.run(1.5)
    group.say(1, heartbeat)
    assert (group.me.core.leader, len(group.logged("log_closed")), calls) == ("", 1, [])


def test_bugs_are_all_counted_and_logged_once_in_a_while_for_each_method(group_of):
    group = group_of(tally(digest=broken), count=1)
    group.lead()

    for wait_s in (0.0, 9.9, 0.2, 9.0):
        group.run(wait_s)
        with pytest.raises(Refused, match="ZeroDivisionError"):
            group.ask(ME, Query(body=b"0"))
    assert group.ask(ME, raft.Status()).digest == 0

    assert [each["method"] for each in group.logged("machine_failed")] == ["query", "query", "digest"]
    assert group.warnings() == {"machine_failed": "Mine.digest raised RuntimeError: broken"}
    assert group.inspect(ME)["actors"][0]["measures"]["counts"] == {"machine_failures": 5}
