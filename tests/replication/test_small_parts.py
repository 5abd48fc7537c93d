"""The rules of a member's small parts, from batches and send windows to fingerprints and the log of elections."""

from __future__ import annotations

import threading
from collections import OrderedDict, deque

import pytest

from zactor import Actor, method
from zactor.actor import NodeConfig
from zactor.errors import Corrupt
from zactor.message import encode
from zactor.replication import fingerprints, inflight, log_pages
from zactor.replication.batches import BEHIND_NS_MIN, BULK_SIZE, CommandBatch, decode_batch, encode_batch
from zactor.replication.comparing import TIE_NS, Comparison, Difference, DigestReport, StateDigest
from zactor.replication.diskpace import STALLED_NS, DiskPace
from zactor.replication.doubts import doubt_of
from zactor.replication.election_log import LOUD_ATTEMPTS, ElectionLog
from zactor.replication.fingerprints import fingerprint, invites_unstable_digest
from zactor.replication.identity import PeerIdentity, renamed
from zactor.replication.idle_settings import idle_settings_of_member
from zactor.replication.inflight import FIRST_SIZE, INFLIGHT_MAX, LATE_NS, SIZE_MIN, SOON_NS, SendWindow
from zactor.replication.log_pages import ListedEntry, LogOutline, page_of
from zactor.storage.length import EndDoubt


# --- batches
@pytest.mark.parametrize("sign", [1, -1])
def test_a_batch_leaves_out_by_how_much_its_time_is_behind_if_that_is_below_a_millisecond(sign):
    assert encode_batch(5, [], sign * (BEHIND_NS_MIN - 1)) == encode((5, ()))
    assert decode_batch(encode_batch(5, [], sign * BEHIND_NS_MIN)) == CommandBatch(5, (), sign * BEHIND_NS_MIN)
    with pytest.raises(Corrupt, match="no batch of changes"):
        decode_batch(encode("text"))


# --- pages
@pytest.mark.parametrize(("size", "count"), [(9, 2), (10, 1)])
def test_a_page_takes_entries_until_it_is_full(monkeypatch, size, count):
    monkeypatch.setattr(log_pages, "PAGE_SIZE", 10)
    entries = [ListedEntry(index, 1, bytes(size)) for index in (1, 2, 3)]

    assert page_of(LogOutline("a", 1, 3, 3, (), 3), entries).entries == tuple(entries[:count])


# --- send windows
@pytest.mark.parametrize("sizes", [[1] * INFLIGHT_MAX, [FIRST_SIZE - 1, 1]], ids=["count", "size"])
def test_a_full_window_opens_by_an_acknowledgement_of_its_first_message(sizes):
    window = SendWindow()
    for index, size in enumerate(sizes, 1):
        assert window.is_open
        window.add(2 * index, size, 0)

    window.acknowledged(1, SOON_NS)
    assert not window.is_open
    window.acknowledged(2, SOON_NS)
    assert (window.is_open, window.size) == (True, sum(sizes[1:]))


def test_the_lane_changes_only_while_nothing_is_in_flight():
    window = SendWindow()

    assert [window.add(1, size, 0) for size in (BULK_SIZE - 2, 1, 1)] == [True, True, False]
    assert (window.is_bulk, window.size) == (False, BULK_SIZE - 1)
    window.acknowledged(1, 0)
    assert (window.add(2, BULK_SIZE, 0), window.add(3, 1, 0), window.is_bulk) == (True, True, True)
    window.size_max = SIZE_MIN
    window.clear()
    assert (window.is_bulk, window.size, window.size_max) == (True, 0, FIRST_SIZE)
    assert (window.add(2, BULK_SIZE - 1, 0), window.is_bulk) == (True, False)


@pytest.mark.parametrize(
    ("size", "took_ns", "size_max"),
    [
        (FIRST_SIZE // 4 - 1, 0, FIRST_SIZE),
        (FIRST_SIZE // 4, SOON_NS - 1, FIRST_SIZE + FIRST_SIZE // 4),
        (FIRST_SIZE // 4, SOON_NS, FIRST_SIZE),
        (FIRST_SIZE // 4, LATE_NS, FIRST_SIZE),
        (FIRST_SIZE // 4, LATE_NS + 1, FIRST_SIZE - FIRST_SIZE // 8),
        (inflight.INFLIGHT_SIZE_MAX, 0, inflight.INFLIGHT_SIZE_MAX),
        (inflight.INFLIGHT_SIZE_MAX, LATE_NS + 1, SIZE_MIN),
    ],
)
def test_a_window_that_is_used_grows_and_shrinks_within_its_bounds(size, took_ns, size_max):
    window = SendWindow()
    window.add(1, size, LATE_NS)

    window.acknowledged(1, LATE_NS + took_ns)

    assert window.size_max == size_max


@pytest.mark.parametrize(("size", "may"), [(1, [True] * 5), (BULK_SIZE, [True, False, True, False, True])])
def test_the_bulk_lane_gets_one_reminder_for_each_heartbeat(size, may):
    window = SendWindow()
    window.add(1, size, 0)

    assert [window.may_remind(now_ns, 10) for now_ns in (15, 24, 25, 34, 35)] == may


# --- comparisons
def verdict(comparison: Comparison, applied: int, index: int, own: str, *others: str) -> Difference | None:
    """Give each peer one more digest, of which the others report only this one."""
    comparison.add(StateDigest(applied, index, ord(own)))
    digests = {f"p{number}": StateDigest(applied, index, ord(each)) for number, each in enumerate(others)}
    comparison.hear([DigestReport(node, 1, (digest,)) for node, digest in digests.items()])
    comparison.judge(digests.keys(), 0)
    return comparison.difference


@pytest.mark.parametrize(
    ("code", "reported", "finding"),
    [
        (5, StateDigest(5, 10, 5, 5), ""),
        (5, StateDigest(5, 10, 4, 4), "differs"),
        (5, StateDigest(5, 10, 6, 6), "differs"),
        (5, StateDigest(5, 10, 4, 5), "unstable"),
        (5, StateDigest(5, 10, 6, 5), "unstable"),
        (5, StateDigest(4, 10, 6, 6), ""),
        (5, StateDigest(6, 10, 6, 6), ""),
        (4, StateDigest(5, 10, 6, 6), ""),
        (6, StateDigest(5, 10, 6, 6), ""),
    ],
)
def test_only_digests_of_the_same_code_and_count_of_commands_are_compared(code, reported, finding):
    comparison = Comparison("me", 5)
    comparison.add(StateDigest(5, 10, 5, 5))
    comparison.hear([DigestReport(node, code, (reported,)) for node in "pq"])

    comparison.judge(["p", "q"], 0)

    assert (comparison.difference is not None, comparison.is_unstable) == (finding == "differs", finding == "unstable")


def test_an_agreement_on_the_entry_before_a_difference_does_not_end_it():
    comparison = Comparison("me", 1)
    verdict(comparison, 1, 10, "a", "a", "a")

    assert verdict(comparison, 2, 11, "a", "b", "b") == Difference(11, 11, ("p0", "p1"), False)
    assert verdict(comparison, 1, 10, "a", "a", "a") == Difference(11, 11, ("p0", "p1"), False)


def test_a_peer_agrees_only_with_reports_and_an_agreement_outdates_earlier_differences():
    comparison = Comparison("me", 1)
    verdict(comparison, 1, 10, "X")
    verdict(comparison, 2, 11, "b")

    for digest, difference in (((1, 10, 0), Difference(1, 10, ("p", "q"), False)), ((2, 11, ord("b")), None)):
        comparison.hear([DigestReport(node, 1, (StateDigest(*digest),)) for node in "pq"])
        comparison.judge(["p", "q"], 0)
        assert comparison.difference == difference
    comparison.hear([DigestReport(node, 1, (StateDigest(1, 10, 0),)) for node in "pq"])
    comparison.judge(["p", "q"], 0)
    assert comparison.difference is None


def test_peers_that_correct_their_digest_of_the_same_entry_change_the_verdict():
    comparison = Comparison("me", 1)

    assert verdict(comparison, 1, 10, "a", "a", "a") is None
    assert verdict(comparison, 1, 10, "a", "b", "b") == Difference(1, 10, ("p0", "p1"), False)
    assert verdict(comparison, 1, 10, "a", "a", "a") is None


def test_a_minority_that_agrees_ends_no_difference_however_long_the_others_are_silent():
    comparison = Comparison("me", 1)
    verdict(comparison, 1, 10, "a", *"bbbb")
    comparison.add(StateDigest(2, 20, 0))

    for nodes, differs in ((["p0"], True), (["p0", "p1"], False)):
        comparison.hear([DigestReport(node, 1, (StateDigest(2, 20, 0),)) for node in nodes])
        for now_ns in (0, TIE_NS):
            comparison.judge(["p0", "p1", "p2", "p3"], now_ns)
        assert (comparison.difference is not None) == differs


# --- disks and folders
def test_a_wait_for_the_disk_is_usual_during_a_save_and_shortly_after_unless_others_are_faster():
    pace = DiskPace()
    pace.on_quorum(0)
    pace.end(0, has_more=True, is_electing=False)
    assert pace.is_usual(STALLED_NS)
    pace.end(10, has_more=False, is_electing=False)
    assert [pace.is_usual(now_ns) for now_ns in (49, 50)] == [True, False]

    pace.begin(50)
    pace.on_quorum(50)
    pace.should_hand_over(STALLED_NS, STALLED_NS)

    assert not pace.is_usual(STALLED_NS)


@pytest.mark.parametrize(
    ("end", "flaw"), [(EndDoubt.TORN, "its folder is out of date"), (EndDoubt.LOST, "its journal has lost its end")]
)
def test_an_older_folder_outweighs_a_torn_end_but_not_a_lost_one(end, flaw):
    me = PeerIdentity(1, {"a": 1}, is_older=True)

    assert doubt_of("a", me, {"b": None}, "ab", bool, end).because == f"{flaw}, and it waits for b or a leader"


def test_a_member_is_renamed_only_to_the_one_node_that_there_is_and_keeps_its_number():
    assert [renamed("kv/1", ["kv/1"], now) for now in (["db/1"], ["db/1", "other"], [])] == ["db/1", "kv/1", "kv/1"]
    assert [renamed("kv/1", first, ["db/1"]) for first in ([], ["kv/1", "other"])] == ["kv/1", "kv/1"]


# --- settings
def node(name: str, links: dict[str, tuple[str, ...]], *others: NodeConfig, count: int = 1, **settings) -> NodeConfig:
    usual = {"heartbeat": 10**9, "election_timeout": 3 * 10**9, "snapshot_bytes": 4096, "keep_bytes": 0}
    instances = (name, *[f"{name}/{number}" for number in range(1, count)])
    return NodeConfig(name, usual | settings, links, {"peers": others}, instances)


LEARNS = {"acceptors": ("c",)}


@pytest.mark.parametrize(
    ("placed", "said"),
    [
        (node("a", {}, node("a", {}), NodeConfig("b", {}, {}, {})), ""),
        (node("a", {}, keep_bytes=-1), "its keep_bytes of -1 has no effect"),
        (node("a", {}, snapshot_bytes=4095), "its snapshot_bytes of"),
        (node("a", {}, lease=3 * 10**9), ""),
        (node("a", {}, lease=3 * 10**9 - 1), "its lease of"),
        (node("a", {}, election_timeout=30 * 10**9 - 1), ""),
        (node("a", {}, node("b", {"peers": ("a",)}, machine="m")), ""),
        (node("a", {}, node("b", {"peers": ("a",)}, machine="m"), election_timeout=3 * 10**9 - 1), "its election_"),
        (node("a", {}, election_timeout=30 * 10**9), "its election_timeout of 30s is so long"),
        (node("a", LEARNS, node("b", {}, machine="m"), count=2, machine="m"), ""),
        (node("a", LEARNS, node("b", {}, machine="m")), "it links to b, which does not link back"),
        (node("a", LEARNS, node("b", {}), machine="m"), "it links to b, which does not link back"),
        (node("a", {}, node("b", {"peers": ("a",)}, heartbeat=2 * 10**9)), ""),
    ],
)
def test_only_a_setting_that_cannot_be_wanted_is_named(placed, said):
    assert [each[: len(said)] for each in idle_settings_of_member(placed)] == ([said] if said else [])


# --- fingerprints
def machine(of_class: dict[str, object] | None = None, **attributes: object) -> object:
    made = type("Machine", (), of_class or {})()
    vars(made).update(attributes)
    return made


def test_a_fingerprint_counts_the_containers_of_the_class_and_needs_some_state():
    base = type(machine({"items": [1]}))

    assert fingerprint(machine()) is fingerprint(machine({"limit": 1, "__names__": ["a"]})) is None
    assert len({fingerprint(machine({"items": each})) for each in ([1], [2], {1}, {1: 1})} - {None}) == 4
    assert fingerprint(type("Machine", (base,), {"items": [2]})()) == fingerprint(machine({"items": [2]}))


def test_a_fingerprint_looks_into_objects_at_any_place_and_never_at_their_addresses():
    class Items(list):
        pass

    class Bag:
        def __init__(self, item: object) -> None:
            self.item = item

        def __reduce__(self) -> tuple[object, ...]:
            return Bag, (), None, (each for each in [self.item])

    def marks(number: int) -> list[int | None]:
        inner = machine(number=number)
        shared = [number]
        holders = [{inner: 0}, {0: inner}, {inner}, frozenset([inner]), [inner], (inner,), deque([inner])]
        holders += [OrderedDict(a=inner), Items([inner]), Bag(inner), [shared] * 2]
        return [fingerprint(machine(held=each)) for each in holders]

    assert marks(1) == marks(1)
    assert len({*marks(1), *marks(2)} - {None}) == 22
    shared = [1]
    assert fingerprint(machine(held=[shared, shared])) == fingerprint(machine(held=[[1], [1]]))


def test_a_fingerprint_passes_over_code_and_circles():
    def circular(code: object) -> int | None:
        made = machine(code=code, items=[])
        made.items += [made, made.items]
        return fingerprint(made)

    assert len({circular(each) for each in (len, int, lambda: 0, threading, threading.Event().set)} - {None}) == 1
    assert circular(lambda: 0) is not None


@pytest.mark.parametrize(
    "value_of",
    [
        bytes,
        lambda size: [bytes(size)],
        lambda size: [[]] * (size // 512),
        lambda size: [1] * (size // 44),
        lambda size: set(range(size // 44)),
        lambda size: dict.fromkeys(range(size // 88), 1),
    ],
    ids=["text", "texts", "objects", "list of numbers", "set of numbers", "dict of numbers"],
)
def test_a_machine_that_is_too_large_has_no_fingerprint(monkeypatch, value_of):
    monkeypatch.setattr(fingerprints, "WALKED_SIZE_MAX", 20_000)

    assert [fingerprint(machine(held=value_of(size))) is None for size in (10_000, 20_000)] == [False, True]


def test_a_set_or_a_call_of_hash_invites_an_unstable_digest():
    machines = [machine(a={1}), machine(a=frozenset()), machine({"digest": lambda self: hash(self.a)}), machine(a=[1])]

    assert [invites_unstable_digest(each) for each in machines] == [True, True, True, False]


# --- the log of elections
class Candidate(Actor):
    def on_start(self) -> None:
        self.elections = ElectionLog(self)

    @method
    def note(self, events: list[str], leader: str = "") -> None:
        for event in events:
            self.elections.note(event, {"leader": leader})

    @method
    def vote(self, to: str, terms: list[int]) -> None:
        for term in terms:
            self.elections.note("vote_granted", {"to": to, "term": term})


@pytest.mark.parametrize("begins", ["became_pre_candidate", "became_scout"])
@pytest.mark.parametrize(("ends", "leader"), [("became_leader", ""), ("became_follower", "b")])
def test_attempts_and_votes_are_logged_ever_more_rarely_until_there_is_a_leader(virtual, begins, ends, leader):
    virtual.add("peer", Candidate)
    virtual.run(0)
    virtual.kernel("peer").log_debug = False
    attempt = [begins, "became_candidate", "preempted", "became_follower"]

    virtual.ask("peer", Candidate.note(attempt * (2 * LOUD_ATTEMPTS + 1)))
    virtual.ask("peer", Candidate.note(["slots_recovered", "preempted"], "b"))
    virtual.ask("peer", Candidate.vote("b~0a", [1, 1, *range(2, LOUD_ATTEMPTS + 2)]))
    virtual.ask("peer", Candidate.note([ends], leader))
    virtual.ask("peer", Candidate.note([begins]))
    virtual.ask("peer", Candidate.vote("b", [99]))

    loud = [None] * LOUD_ATTEMPTS + [2 * LOUD_ATTEMPTS]
    assert [each.get("attempts") for each in virtual.logged(begins)] == [*loud, None]
    assert [each.get("attempts") for each in virtual.logged("preempted")] == loud
    assert [each.get("attempts") for each in virtual.logged("slots_recovered")] == [None]
    votes = [(each["to"], each["term"]) for each in virtual.logged("vote_granted")]
    assert votes == [("b", term) for term in (*range(1, LOUD_ATTEMPTS + 1), 99)]
