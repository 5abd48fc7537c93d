"""A member proposes, applies and answers in an order that neither loses a change nor shows an old state."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from tests.nodes.raft.ledger import Ledger
from zactor.kernel.hooks import OwnerHooks
from zactor.replication.driver import CoreDriver
from zactor.replication.members.identity import PeerMemory
from zactor.replication.messages import Deposed, NoSpace, NotLeader, Unavailable, Watch
from zactor.replication.requests.batches import decode_batch, encode_batch
from zactor.replication.requests.replica import CallbackAnswer, PendingChange
from zactor.replication.requests.service import OVERLAP, Service
from zactor.replication.requests.session_records import encode_own

S = 10**9


def ignore(*_values: object, **_fields: object) -> None:
    pass


class Leader:
    """The member around its service. `entries` is its log, and `answers` has all answers and classes of failures."""

    has_group = True
    own_name = "kv/0"
    ref = SimpleNamespace(name="kv/0")
    core = SimpleNamespace(leadership=1)
    after = staticmethod(ignore)
    on_events = staticmethod(ignore)
    _kernel = SimpleNamespace(hooks=OwnerHooks(), now_ns=0, world=SimpleNamespace(now_ns=int))
    _cell = SimpleNamespace(name="kv/0", witness=None, kernel=_kernel)
    log = SimpleNamespace(error=ignore)
    _member_parts = SimpleNamespace(identity_file=SimpleNamespace(known=PeerMemory(1)), disk_space=None, roster=None)

    def __init__(self) -> None:
        self.time_ns = 0
        self.takes_entries = True
        self.entries: list[bytes] = []
        self.answers: list[Any] = []
        self.ledger = Ledger()
        self.service = Service(self, self.ledger, lease_ns=S)
        self.service.begin()

    @property
    def applied(self) -> int:
        return self.service.applied

    @property
    def applied_index(self) -> int:
        return self.service.applied_index

    def now_ns(self) -> int:
        return self.time_ns

    def wall_ns(self) -> int:
        return 10**6 * S

    def not_leader(self) -> NotLeader:
        return NotLeader("it follows", "kv/1")

    def note(self, answer: Any) -> None:
        self.answers.append(type(answer) if isinstance(answer, Exception) else answer)

    def later(self) -> CallbackAnswer:
        return CallbackAnswer(self.note)

    def order(self, body: bytes) -> tuple[int, str] | None:
        if not self.takes_entries:
            return None
        self.entries.append(body)
        return len(self.entries), "term 1"

    def turn(self, *bodies: bytes, no_space: NoSpace | None = None) -> None:
        for body in bodies:
            self.service.replica.propose(body, self.note)
        self.service.propose(self.order, no_space)

    def commit(self) -> None:
        index = self.service.applied_index + 1
        self.service.apply(index, "term 1", self.entries[index - 1])
        self.service.has_applied(index)

    def follow(self, time_ns: int) -> None:
        """Apply an entry of another leader."""
        self.entries.append(encode_batch(time_ns, [PendingChange(encode_own(b"x"), self.later())]))
        self.commit()


def test_changes_wait_while_few_and_are_kept_in_order_if_the_log_takes_none() -> None:
    leader = Leader()
    leader.takes_entries = False
    leader.turn(b"a")
    leader.takes_entries = True
    leader.turn(b"b")
    for _ in range(2 * OVERLAP):
        assert len(leader.entries) == 1
        leader.turn(b"c")

    leader.commit()
    leader.commit()

    assert leader.ledger.items == [b"a", b"b", *[b"c"] * 2 * OVERLAP]


@pytest.mark.parametrize("cause", ["deposed", "no space"])
def test_only_changes_outside_the_log_are_refused_for_sure_and_a_refused_rewind_is_forgotten(cause: str) -> None:
    leader = Leader()
    leader.turn(b"in the log")
    leader.turn(b"waits")
    leader.service.rewind(5, leader.later())

    if cause == "deposed":
        leader.service.end()
    else:
        leader.turn(no_space=NoSpace("full"))
    leader.commit()
    leader.turn()

    assert leader.answers == ([Deposed, NotLeader, NotLeader] if cause == "deposed" else [NoSpace, NoSpace, b"1"])
    assert (len(leader.entries), leader.service.is_serving) == (1, cause != "deposed")


def test_a_rewind_waits_for_the_changes_in_flight_and_holds_later_ones_back() -> None:
    leader = Leader()
    leader.turn(b"before")
    leader.service.rewind(1 << 52, leader.later())
    leader.service.rewind(5, leader.later())
    leader.turn(*[b"after"] * OVERLAP)
    assert len(leader.entries) == 1

    leader.commit()
    for _ in range(2):
        leader.turn()
    assert (len(leader.entries), leader.answers) == (2, [b"1"])
    leader.commit()

    assert leader.answers == [b"1", None, None]
    assert leader.service.applied == leader.service.floor > 1 << 52


def test_a_rewind_is_not_over_one_command_before_its_floor() -> None:
    leader = Leader()
    floor = leader.wall_ns() // 1000
    leader.service.start(0, floor - 2, 0)
    leader.turn(b"before")
    leader.service.rewind(0, leader.later())

    leader.commit()
    assert (leader.applied, leader.answers) == (floor - 1, [b"1"])
    leader.turn()
    leader.commit()

    assert (leader.applied, leader.answers) == (floor, [b"1", None])


def test_the_machine_never_sees_time_go_back() -> None:
    leader = Leader()
    leader.service.start(0, 0, 8 * S)

    for seconds in (7, 9, 8):
        leader.follow(seconds * S)

    assert leader.ledger.times == [8 * S, 9 * S, 9 * S]


@pytest.mark.parametrize("source", ["own snapshot", "snapshot of the leader", "entry"])
def test_a_new_leader_goes_on_from_the_time_of_the_log(source: str) -> None:
    leader = Leader()
    if source == "own snapshot":
        leader.service.start(0, 0, 8 * S)
    elif source == "entry":
        leader.follow(8 * S)
    else:
        leader.service.restored(SimpleNamespace(applied=0, index=0, time_ns=8 * S))

    leader.turn(b"a")

    assert decode_batch(leader.entries[-1]).time_ns == 8 * S


def test_a_slow_commit_of_the_own_entry_does_not_set_the_clock_back() -> None:
    leader = Leader()
    leader.turn(b"a")
    leader.time_ns = 16 * S
    leader.commit()

    leader.turn(b"b")

    first_ns, second_ns = (decode_batch(each).time_ns for each in leader.entries)
    assert second_ns - first_ns >= 15 * S


def test_the_snapshot_of_the_leader_brings_its_counts_and_ends_the_watches() -> None:
    follower = Leader()
    service = follower.service
    service.reads.watch(Watch(body=b"0", wait_ns=S))

    service.restored(SimpleNamespace(applied=30, index=4, time_ns=8 * S))

    assert (service.applied, service.applied_index, service.time_ns, follower.answers) == (30, 4, 8 * S, [b""])


class Fragile(Ledger):
    """Its `apply` makes the changes, and then raises."""

    def apply(self, entries: Any) -> list[bytes]:
        super().apply(entries)
        raise ValueError("a bug")


def test_after_a_halt_no_entry_is_applied_and_nobody_sees_the_half_changed_state() -> None:
    leader = Leader()
    ledger = Fragile()
    service = leader.service = Service(leader, ledger, lease_ns=S)
    service.reads.watch(Watch(body=b"0", wait_ns=S))

    leader.turn(b"due:5")
    leader.commit()
    leader.follow(S)

    assert (ledger.items, service.applied, service.applied_index, leader.answers) == ([b"due:5"], 0, 0, [Deposed])
    guard = service.sessions.guard
    assert (guard.events(), guard.due_ns) == ([], 0)
    for read in (lambda: guard.query(b""), lambda: guard.watch(9, b"0")):
        with pytest.raises(Unavailable):
            read()


# --- the end of a turn
class Steps:
    """Stands for a member, its parts and its core at once, and notes each call with its arguments."""

    is_outrun = False
    halt = None
    refusal = None

    def __init__(self, **facts: bool) -> None:
        self.calls: list[tuple[Any, ...]] = []
        self.facts = facts
        self.applies = [True, False]

    def __getattr__(self, name: str) -> Any:
        if name.startswith("is_"):
            return self.facts.get(name, False)
        if name in ("saving", "pace", "reads", "sessions", "guard"):
            return self
        return lambda *values: self.calls.append((name, *values))

    def ready(self) -> Any:
        self.calls.append(("ready",))
        return SimpleNamespace(
            send_now=self.take_send_now(), send_after=[("b", "vote")], snapshots=[], reads=[], refused_reads=[]
        )

    def take_send_now(self) -> list[tuple[str, str]]:
        return [("b", "heartbeat")]

    def apply(self, _ready: object) -> bool:
        self.calls.append(("apply",))
        return self.applies.pop(0)

    def is_usual(self, _now_ns: object) -> bool:
        return not self.facts.get("is_slow")

    def carried_out(self) -> list[str]:
        CoreDriver(self, self, self, self, self).carry_out(self)
        assert all(call[2] == "heartbeat" for call in self.calls if call[0] == "send_to")
        return [call[0] for call in self.calls if call[0] != "now_ns"]


def test_a_vote_is_held_behind_its_save_and_a_read_is_answered_after_the_entries() -> None:
    steps = Steps(is_serving=True).carried_out()

    for earlier, later in (("ask", "ready"), ("propose", "ready"), ("save", "send_after"), ("apply", "answer")):
        assert steps.index(earlier) < steps.index(later)
    assert (steps.count("ready"), steps.count("refuse"), steps[-1]) == (2, 2, "arm")


@pytest.mark.parametrize("facts", [{}, {"is_serving": True, "is_writing": True}], ids=["not serving", "syncing"])
def test_nothing_is_proposed_without_serving_or_during_a_sync(facts: dict[str, bool]) -> None:
    assert "propose" not in Steps(**facts).carried_out()


@pytest.mark.parametrize(("is_slow", "is_reading", "is_heard"), [(0, 0, True), (1, 1, True), (1, 0, False)])
def test_a_snapshot_holds_all_back_but_the_heartbeats_of_a_usual_disk(is_slow, is_reading, is_heard: bool) -> None:
    steps = Steps(is_serving=True, is_held=True, is_slow=is_slow, is_reading=is_reading).carried_out()

    assert steps == (["send_to", "arm"] if is_heard else [])


@pytest.mark.parametrize("cause", ["deposed", "no space"])
def test_a_rewind_whose_jump_is_in_the_log_is_not_refused_for_sure(cause):
    leader = Leader()
    leader.service.rewind(1 << 52, leader.later())
    leader.turn()

    if cause == "deposed":
        leader.service.end()
    else:
        leader.turn(no_space=NoSpace("full"))
    leader.commit()

    assert leader.service.applied > 1 << 52
    assert leader.answers == [Deposed]
