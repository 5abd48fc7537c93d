"""What a member does at its start with each answer of its peers, and when it may go on alone."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from nodes.raft import messages as raft
from tests.replication.played import ME, TIMEOUT_S, played_groups
from zactor.errors import DiskFull, Refused
from zactor.replication.members import bootstrap
from zactor.replication.members.identity import PeerIdentity
from zactor.replication.members.lineage import Superseded
from zactor.replication.members.origin import FORMER_TOKEN_MAX
from zactor.replication.members.regrouping import FollowNodes
from zactor.replication.messages import Recover, Unavailable, Watch
from zactor.replication.requests.session_records import SKIPPED
from zactor.storage.setbacks import SETBACK, Setback
from zactor.topology.plugins.registry import machine

pytestmark = pytest.mark.costly

OTHERS = {"kv/1": 1, "kv/2": 2}
ALL = {ME: 9, **OTHERS}
FOUNDERS = (ME, "kv/1")
NOT_ADDED = {"no_group": "it has an empty folder, and waits for a leader to add it to the group"}
EMPTY = raft.LogEntry(1, raft.EntryType.EMPTY, b"")

group_of = pytest.fixture(played_groups)


@pytest.fixture
def group(group_of):
    return group_of()


def votes_for(group, number: int) -> bool:
    """Return whether the member would vote for a played peer with a long log."""
    peer = group.played[number - 1]
    peer.got.clear()
    group.say(number, raft.RequestVote(term=9, last_index=9, last_term=8, is_pre=True, is_transfer=True))
    return any(each.is_granted for each in peer.all(raft.Vote))


def append(group, count: int) -> None:
    """Let kv/1 lead, and send the first entries of its log."""
    group.say(
        1, raft.AppendEntries(term=1, previous_index=0, previous_term=0, commit_index=0, entries=(EMPTY,) * count)
    )


def torn(group):
    """Return the member's files, with a part of a record behind the end of its journal."""
    files = group.files()
    return files | {(ME, "journal.1"): files[ME, "journal.1"].rstrip(b"\0") + bytes(64) + b"torn"}


# --- without a log
def test_a_member_without_a_group_says_once_for_whom_it_waits_whenever_that_changes(group):
    for shown in ((None, None), (PeerIdentity(1, {}), None)):
        group.show(*shown)
        group.run(0.3)
    assert group.warnings() == {
        "no_group": "it has no group yet, and waits for kv/2: a group begins with all its peers"
    }
    group.show(PeerIdentity(1, OTHERS), None)
    group.run(0.2)
    assert group.warnings() == NOT_ADDED
    assert len(group.played[0].all(raft.Hello)) <= 10, "it pauses between its questions"
    group.show(PeerIdentity(1, {}), None)
    group.run(0.2)

    assert group.form().genesis.keys() == ALL.keys()
    assert [each["peers"] for each in group.logged("waits_for_peers")][-3:] == [(*OTHERS,), ("kv/2",), ("kv/2",)]
    assert group.warnings() == {}


def test_a_member_that_has_no_answers_yet_warns_of_nothing(group):
    group.pause("kv/1")
    group.start_again()

    assert (group.warnings(), group.me.status()) == ({}, "joining: it has no group yet")


@pytest.mark.parametrize(
    ("genesis", "followed", "progress", "is_lost"),
    [
        (ALL, (), (1, 5), True),
        (ALL | {ME: 1 << 60}, (), (1, 5), True),
        (ALL, (), (0, 0), False),
        (ALL, (*OTHERS,), (1, 5), False),
        (OTHERS, (*ALL,), (1, 5), True),
        (OTHERS, (), (1, 5), False),
    ],
)
def test_a_folder_is_lost_if_the_node_was_a_member_of_a_group_with_entries(group, genesis, followed, progress, is_lost):
    group.show(PeerIdentity(1, genesis, (), followed, progress), None)

    group.run(0.2)

    assert [*group.warnings()] == ["state_lost" if is_lost else "no_group"]


def test_a_founder_that_is_late_has_lost_nothing_and_takes_the_list_of_its_peers(group):
    genesis = {**ALL, ME: group.here().token}
    group.show(None, PeerIdentity(2, genesis, (), (ME, "kv/2"), (1, 5)))

    group.run(0.2)

    assert (group.here().genesis, group.here().followed, group.warnings()) == (genesis, (ME, "kv/2"), {})


@pytest.mark.parametrize(("genesis", "leads"), [(ALL, True), (ALL, False), (OTHERS, True)])
def test_a_lost_folder_is_warned_of_until_the_log_is_as_long_as_the_leaders_was(group, genesis, leads):
    group.show(PeerIdentity(1, genesis, progress=(1, 9)), PeerIdentity(2, genesis, progress=(1, 3), leads=leads))
    group.played[0].takes_in = True
    group.until(lambda: group.me.has_group)

    for count, is_lost in ((2, leads and ME in genesis), (3, False)):
        for _ in range(3):
            append(group, count)
            group.run(0.4)
        assert ("state_lost" in group.warnings()) == is_lost


@pytest.mark.parametrize("later", [PeerIdentity(2, ALL, (7,)), PeerIdentity(2, {}, (7,))], ids=["member", "newcomer"])
def test_a_newcomer_keeps_away_from_a_group_that_a_later_lineage_has_replaced(group, later):
    group.show(PeerIdentity(1, {**ALL, ME: group.here().token}, leads=True), later)
    for peer in group.played:
        peer.takes_in = True

    group.run(0.3)

    assert not group.played[0].all(raft.Join)
    assert [each.lineage for each in group.played[1].all(raft.Join)] == ([(7,)] if later.genesis else [])
    assert (group.here().genesis, group.here().lineage) == ((ALL, (7,)) if later.genesis else ({}, ()))


def test_empty_peers_of_different_lineages_form_a_group_of_the_latest(group):
    group.start_again(Setback("restored", 5_000))
    group.show(PeerIdentity(1, {}), PeerIdentity(2, {}, (3,)))

    group.run(0.2)

    assert (group.me.has_group, group.me.lineage, group.logged("state_restored")[0]["floor"]) == (True, (5,), 5)


@pytest.mark.parametrize(
    ("setback", "is_named"),
    [
        (Setback("new", 1, FOUNDERS), True),
        (Setback("new", 1, (ME,)), False),
        (Setback("older", 1, FOUNDERS), False),
        (Setback("lost", 1, FOUNDERS), False),
    ],
)
def test_a_member_draws_a_new_token_when_the_launcher_names_it_among_a_majority(group, setback, is_named):
    token = group.here().token

    group.start_again(setback)

    assert (group.here().token != token, group.here().founders) == (is_named, FOUNDERS if is_named else ())
    assert [each["founders"] for each in group.logged("named_founder")] == [FOUNDERS] * is_named
    assert ("state_lost" in group.warnings(), (ME, SETBACK) in group.files()) == (setback.cause == "lost", False)
    if is_named:
        assert group.warnings()["no_group"].endswith("waits for kv/1: a group begins with all its founders")
    assert (group.form().is_older, group.here().token == token, group.here().lineage) == (False, not is_named, ())


def test_a_founder_that_has_begun_its_journal_keeps_its_token_whatever_it_hears(group):
    group.start_again(Setback("new", 1, FOUNDERS))
    before = group.here()
    identity = group.files()[ME, "identity"]
    group.show(PeerIdentity(1, {}, founders=FOUNDERS), None)
    group.until(lambda: group.me.has_group)
    group.show(PeerIdentity(1, {}), PeerIdentity(2, {}))

    group.start_again(Setback("new", 1, (ME, "kv/2")), group.files() | {(ME, "identity"): identity})
    group.run(0.3)

    assert group.here() == before
    group.show(PeerIdentity(1, {}, founders=FOUNDERS), None)
    group.until(lambda: group.me.has_group)
    assert group.here().genesis == {ME: before.token, "kv/1": 1}
    group.start_again()
    assert [file for _, file in group.files() if file.startswith("journal")] == ["journal.1"]


def test_a_member_whose_disk_is_full_begins_when_there_is_room(group):
    group.sim.machines[ME].limit(0)
    group.show(PeerIdentity(1, {}), PeerIdentity(2, {}))
    group.run(0.3)
    assert (group.me.has_group, bool(group.logged("log_full")), group.warnings()) == (False, True, {})

    group.sim.machines[ME].limit(None)
    group.run(0.2)

    assert group.me.has_group


# --- with a log
@pytest.mark.parametrize(
    ("wall_ns", "lineage"), [(4_999, (5 + SKIPPED, 5)), (5_000, (5,)), (5_001, (5 + SKIPPED, 5)), (6_000, (6, 5))]
)
def test_each_other_restore_begins_one_later_lineage_also_if_its_clock_is_behind(group, wall_ns, lineage):
    group.form()
    group.start_again(Setback("restored", 5_000))

    for _ in range(2):  # a crash may leave the mark of a restore
        group.start_again(Setback("restored", wall_ns))
        assert group.here().lineage == lineage

    assert [each["floor"] for each in group.logged("state_restored")] == sorted(lineage)


def test_a_rumour_of_a_later_lineage_keeps_no_member_out_of_elections(group):
    me = group.form()
    group.show(replace(me, progress=(1, 9)), me)
    group.played[0].got.clear()

    group.say(1, Superseded(lineage=(7,)))

    assert (len(group.played[0].all(raft.Hello)), votes_for(group, 2), group.here()) == (1, True, me)


@pytest.mark.parametrize("learns_by", ["message", "start", "start with an older folder"])
def test_a_member_of_a_replaced_group_sets_its_log_aside_and_votes_for_nobody(group, learns_by):
    me = group.form()
    group.show(me, replace(me, lineage=(7,)))

    if learns_by == "message":
        group.say(1, Superseded(lineage=(7,)))
    else:
        group.start_again(Setback("older", 1) if "older" in learns_by else None)
    group.run(0.3)

    [event] = group.logged("log_given_up")
    assert event["because"].startswith("the group of kv/2 has replaced")
    assert {f"given-up.{me.token:08x}/journal.1", "journal.1", SETBACK} & {file for _, file in group.files()} == {
        f"{event['kept_in']}/journal.1"
    }
    assert (group.here().token != me.token, group.here().lineage, votes_for(group, 1)) == (True, (7,), False)
    group.played[1].takes_in = True
    group.until(lambda: group.me.has_group)
    assert (group.here().is_older, group.here().lineage) == (False, (7,))


def test_a_member_with_a_torn_end_waits_for_a_silent_voter_only_for_a_while(group, monkeypatch):
    monkeypatch.setattr(bootstrap, "TORN_PATIENCE_NS", 15 * 10**8)
    monkeypatch.setattr(bootstrap, "DOUBT_TIMEOUTS", 1)
    group.show(group.form(), None)
    because = "its journal has a torn end, and it waits for kv/2 or a leader"

    group.start_again(files=torn(group))
    group.run(1.2)
    assert (votes_for(group, 1), group.warnings(), because in group.me.status()) == (
        False,
        {"state_outdated": because},
        True,
    )
    group.run(1.0)

    assert (votes_for(group, 2), group.warnings()) == (True, {})
    assert [each["because"] for each in group.logged("state_outdated") + group.logged("torn_end_given_up")] == [
        because
    ] * 2


def test_a_member_that_is_behind_has_nothing_to_warn_of_and_a_leader_settles_its_torn_end(group):
    me = group.form()
    group.show(replace(me, progress=(1, 2), leads=True), None)
    group.start_again(files=torn(group))
    assert (votes_for(group, 2), group.warnings(), group.logged("state_outdated")) == (False, {}, [])

    append(group, 2)
    group.run(0.1)
    group.show(None, None)
    group.start_again()

    assert (votes_for(group, 2), group.warnings()) == (True, {})


def test_a_member_that_is_only_behind_says_that_it_has_no_leader(group, monkeypatch):
    monkeypatch.setattr("zactor.replication.consensus.health.SILENT_TIMEOUTS", 1)
    group.show(replace(group.form(), progress=(1, 2)), None)
    group.start_again()

    group.run(3 * TIMEOUT_S)

    assert (votes_for(group, 2), [*group.warnings()]) == (False, ["no_leader"])


@pytest.mark.parametrize("floor", [1, 5])
def test_an_old_client_that_watches_a_restored_member_waits_for_the_floor(group_of, floor):
    group = group_of(machine("kv.store"))
    group.show(*[PeerIdentity(FORMER_TOKEN_MAX + number, {}) for number in (1, 2)])
    group.until(lambda: group.me.has_group)
    group.start_again(Setback("restored", floor * 1_000))

    with pytest.raises(Unavailable, match="has not received what was asked for"):
        group.ask(ME, Watch(body=b"", at_least=1, wait_ns=1, origin=None))


def test_a_member_without_peers_says_that_its_folder_is_older_and_goes_on_when_it_is_recovered(group_of):
    group = group_of(count=1)
    group.lead()
    group.start_again()
    assert group.me.is_serving

    group.start_again(Setback("older", 1))
    assert "the folders of kv/0 are out of date or empty" in group.warnings()["state_outdated"]
    group.ask(ME, Recover())
    group.run(0.1)

    assert (group.me.is_serving, group.here().is_older, (ME, SETBACK) in group.files()) == (True, False, False)


# --- recovery
@pytest.mark.parametrize(
    ("changes", "refusal"),
    [
        ({"progress": (1, 3)}, "kv/1 also has a copy of the log, which is newer. Recover kv/1 instead"),
        ({}, "kv/1 also has a copy of the log. To recover without that copy, stop kv/1"),
        ({"lineage": (9,)}, "kv/1 also has a copy of the log"),
        ({"lineage": ()}, ""),
        ({"genesis": {"kv/1": 99}}, ""),
    ],
)
def test_only_a_log_of_the_same_group_that_is_not_replaced_prevents_a_recovery(group, changes, refusal):
    group.form()
    append(group, 2)
    group.start_again(Setback("restored", 5_000))
    group.show(replace(group.here(), **changes), None)

    if refusal:
        with pytest.raises(Refused, match=f"kv/0 cannot go on alone as a group of one: {refusal}"):
            group.ask(ME, Recover())
    else:
        group.ask(ME, Recover())
        assert [each["floor"] for each in group.logged("goes_on_alone")] == [group.me.lineage[0]]
    assert (len(group.me.lineage), group.me.lineage[-1]) == (1 if refusal else 2, 5)


@pytest.mark.parametrize("leader_lives", [True, False])
def test_a_recovery_waits_to_see_whether_the_leader_that_it_has_just_heard_is_gone(group, leader_lives):
    with pytest.raises(Refused, match="cannot go on alone as a group of one: it has no group yet"):
        group.ask(ME, Recover())
    group.form()
    append(group, 1)

    recovery = group.start_ask(ME, Recover())
    for _ in range(2):
        group.run(1.4 * TIMEOUT_S)
        assert not recovery.done
        if leader_lives:
            append(group, 1)

    if leader_lives:
        with pytest.raises(Refused, match="cannot go on alone as a group of one: kv/0 does not lead; kv/1 does"):
            recovery.result()
    else:
        assert recovery.result().last_index == 1


def test_a_recovery_waits_for_another_write_of_the_identity_and_is_not_undone_by_it(group):
    group.form()
    group.do("stall_disk", ME, for_s=0.1)
    group.tell(ME, FollowNodes(nodes=FOUNDERS))
    group.run(0.017)
    group.tell(ME, FollowNodes(nodes=FOUNDERS))  # if this one waited, too, it would look next after the recovery does
    group.run(0.01)

    group.ask(ME, Recover())
    group.run(0.05)
    group.start_again()

    assert (len(group.here().lineage), group.here().followed) == (1, (ME,))


def test_a_leader_that_knows_itself_outdated_may_be_recovered(group, monkeypatch):
    group.lead()
    monkeypatch.setattr(type(group.me), "is_outdated", True)

    group.ask(ME, Recover())

    assert group.me.regrouping.voters == {ME}


@pytest.mark.parametrize("inquiry", ["catches up", "asks"])
def test_a_recovery_that_has_failed_keeps_the_member_out_of_elections_until_it_is_given_again(group, inquiry):
    me = group.form()
    group.show(replace(me, progress=(0, 5)), None)
    group.start_again(Setback("older", 1) if inquiry == "asks" else None)
    group.sim.machines[ME].limit(0)
    with pytest.raises(DiskFull):
        group.ask(ME, Recover())
    group.played[1].identity = me
    group.say(1, Superseded(lineage=(7,)))
    group.sim.machines[ME].limit(None)

    group.run(6 * TIMEOUT_S)
    assert (votes_for(group, 1), "recovery is not finished" in group.warnings()["state_outdated"]) == (False, True)

    group.ask(ME, Recover())
    group.until(lambda: group.me.is_serving, 2.0)
