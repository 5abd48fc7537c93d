"""What a peer keeps: after any crash it has promised and accepted all that it said, and damage is never passed over."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from itertools import count
from random import Random
from typing import NamedTuple

import pytest

from nodes.paxos import storage as storage_module
from nodes.paxos.ballots import ZERO, Ballot
from nodes.paxos.core import PaxosSave
from nodes.paxos.messages import PValue
from nodes.paxos.storage import PaxosDiskState, PaxosStorage
from tests.nodes.raft.disks import Crash, StepDisk, run
from tests.nodes.raft.test_storage import done
from zactor.errors import Corrupt, DiskFull, UserError
from zactor.message import decoder, encode
from zactor.storage.length import EndDoubt

pytestmark = pytest.mark.costly

MACHINE = "test.ledger"
LOW, HIGH = Ballot(1, "p1"), Ballot(2, "p2")
_decode = decoder(dict[int, bytes])


class State(NamedTuple):
    """What must not be forgotten: the promised ballot, and the value of each slot, in a snapshot or not."""

    promised: Ballot = ZERO
    values: tuple[tuple[int, bytes], ...] = ()

    def with_value(self, slot: int, value: bytes) -> State:
        return State(self.promised, tuple(sorted({**dict(self.values), slot: value}.items())))


class Peer:
    """A storage and who uses it. `history`: the states since the start; from `kept` on a crash may leave each."""

    def __init__(self, seed: int = 0) -> None:
        self.disk = StepDisk(seed)
        self.history = [State()]
        self.kept = self.chosen = 0
        self.accepted: dict[int, PValue] = {}  # behind the snapshot
        self.storage = PaxosStorage(self.disk, MACHINE)
        self.found: PaxosDiskState | None = None

    @property
    def state(self) -> State:
        return self.history[-1]

    async def start(self) -> State:
        """Recover; return what was found."""
        values: dict[int, bytes] = {}

        def restore(parts: Iterable[bytes]) -> None:
            for part in parts:
                values.update(_decode(part))

        self.storage = PaxosStorage(self.disk, MACHINE)
        self.found = await self.storage.recover(restore)
        if self.found is None:
            await self.storage.begin()
            return State()
        assert sorted(values) == list(range(1, self.found.head.index + 1))
        self.chosen = self.found.chosen
        self.accepted = {each.slot: each for each in self.found.accepted}
        values.update({each.slot: each.value for each in self.found.accepted})
        return State(self.found.promised, tuple(sorted(values.items())))

    async def go_on(self) -> None:
        """Start after a crash: what is found is one of what may be, and it goes on from there."""
        self.chosen, self.accepted = 0, {}
        found = await self.start()
        assert found in self.history[self.kept :]
        self.history, self.kept = [found], 0

    def save(self, ballot: Ballot, values: dict[int, bytes], chosen: int = 0) -> None:
        """Accept these values in that ballot."""
        self.history.append(State(ballot, self.state.values))
        for slot, value in values.items():
            # A save that needs more than one record may be there in part.
            self.history.append(self.state.with_value(slot, value))
            self.accepted[slot] = PValue(slot, ballot, value)
        self.chosen = max(self.chosen, chosen)
        accepted = tuple([PValue(slot, ballot, value) for slot, value in values.items()])
        self.storage.save(PaxosSave(0, ballot, self.chosen, accepted))

    async def sync(self) -> None:
        await self.disk.synced()
        self.storage.on_durable(self.storage.length)
        self.kept = len(self.history) - 1

    def _tail(self, index: int) -> PaxosSave:
        self.accepted = {slot: each for slot, each in self.accepted.items() if slot > index}
        return PaxosSave(0, self.state.promised, self.chosen, tuple(self.accepted.values()))

    async def snapshot(self, index: int) -> None:
        """Let one of its own take the place of all up to that slot, which is chosen."""
        head = self.storage.head(index, index, index)
        values = dict(self.state.values[:index])
        await self.storage.prepare()
        await self.storage.switch(head, self._tail(index))
        await self.storage.write_snapshot(head, iter([encode(values)]))

    async def install(self, values: dict[int, bytes]) -> None:
        """A snapshot with these values comes from a leader."""
        leader = Peer()
        await leader.start()
        leader.save(HIGH, values, len(values))
        await leader.snapshot(len(values))
        offset = 0
        while chunk := await leader.storage.read_chunk(leader.storage.snapshot_number, offset, 100):
            offset = await self.storage.take_chunk("leader", offset, chunk)
        head, _ = await self.storage.check_taken()
        behind = {slot: value for slot, value in self.state.values if slot > head.index}
        self.history.append(State(self.state.promised, tuple(sorted({**values, **behind}.items()))))
        await self.storage.adopt()
        self.chosen = max(self.chosen, head.index)
        await self.storage.switch(head, self._tail(head.index))
        self.kept = len(self.history) - 1


@pytest.fixture(autouse=True)
def _small_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PaxosStorage, "ahead", 300)


def begun() -> Peer:
    peer = Peer()
    run(peer.start())
    return peer


def test_what_was_promised_and_accepted_is_there_again() -> None:
    peer = begun()
    peer.save(LOW, {1: b"a", 2: b"b"})
    peer.save(HIGH, {2: b"x"}, chosen=1)

    assert run(peer.start()) == State(HIGH, ((1, b"a"), (2, b"x")))
    assert peer.found is not None
    assert peer.found.chosen == 1


def test_a_snapshot_takes_the_place_of_the_journals_before_it() -> None:
    peer = begun()
    peer.save(LOW, {1: b"a", 2: b"b", 3: b"c"}, chosen=2)
    run(peer.snapshot(2))

    assert peer.disk.names == ["journal.2", "snapshot.2"]
    assert run(peer.start()) == peer.state
    assert peer.found is not None
    assert peer.found.accepted == (PValue(3, LOW, b"c"),)


async def saves(peer: Peer) -> None:
    peer.save(LOW, {1: b"a", 2: b"b"})
    await peer.sync()
    peer.save(HIGH, {})
    peer.save(HIGH, {2: b"x", 3: b"y"}, chosen=1)
    await peer.sync()


async def snapshots(peer: Peer) -> None:
    peer.save(LOW, {1: b"a", 2: b"b", 3: b"c"}, chosen=3)
    await peer.sync()
    await peer.snapshot(2)
    peer.save(HIGH, {4: b"d"}, chosen=3)
    await peer.sync()
    await peer.snapshot(3)


async def another_has_more(peer: Peer) -> None:
    peer.save(LOW, {1: b"a", 5: b"e"}, chosen=1)
    await peer.sync()
    await peer.install({1: b"a", 2: b"b", 3: b"c"})
    peer.save(HIGH, {4: b"d"}, chosen=3)
    await peer.sync()


@pytest.mark.extra(but_every=3)
@pytest.mark.parametrize("power", [False, True])
@pytest.mark.parametrize("act", [saves, snapshots, another_has_more])
def test_a_crash_between_any_two_steps_leaves_what_was_promised(
    act: Callable[[Peer], Awaitable[None]], power: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(storage_module, "PART_SIZE_MAX", 70)
    steps, is_done = 0, False
    while not is_done:
        for seed in range(8 if power else 1):
            peer = Peer(seed)
            is_done = crashing(peer, steps, act)
            restarts = 0
            # The start may crash, too, wherever it is.
            while not crashing(peer, restarts, _nothing, power=power):
                restarts += 1 + seed % 3
        steps += 1
    assert steps > 8


async def _nothing(_: Peer) -> None:
    pass


def crashing(peer: Peer, steps: int, act: Callable[[Peer], Awaitable[None]], *, power: bool = False) -> bool:
    """Start and act; crash after so many steps. Returns whether it came to the end."""
    if power:
        peer.disk.machine.lose_power()
    peer.disk.done, peer.disk.steps = 0, steps

    async def live() -> None:
        await peer.go_on()
        await act(peer)

    try:
        run(live())
    except Crash:
        return False
    finally:
        peer.disk.steps = None
    return True


@pytest.mark.extra(but_every=8)
@pytest.mark.parametrize("seed", range(9))
def test_at_random_a_start_finds_what_was_promised(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage_module, "PART_SIZE_MAX", 80)
    chance = Random(seed)
    peer = Peer(seed)

    async def act(peer: Peer) -> None:
        for _ in range(30):
            await happen(peer, chance)

    for _ in range(12):
        crashing(peer, chance.randrange(1, 120), act, power=chance.random() < 0.5)
    run(peer.go_on())


async def happen(peer: Peer, chance: Random) -> None:
    """One of the things that a peer does with its disk."""
    what, known = chance.random(), dict(peer.state.values)
    collected = min(peer.accepted, default=len(known) + 1) - 1
    if what < 0.6:
        ballot = peer.state.promised.next_for("p1") if chance.random() < 0.2 else peer.state.promised
        first = chance.randrange(peer.chosen, peer.chosen + 4) + 1
        values = {slot: b"%d" % chance.randrange(1000) for slot in range(first, first + chance.randrange(4))}
        peer.save(ballot, values)
    elif what < 0.85:
        await peer.sync()
        while peer.chosen + 1 in known and chance.random() < 0.7:
            peer.chosen += 1
    elif what < 0.93 and peer.chosen > collected:
        await peer.snapshot(peer.chosen)
    else:
        new = {slot: b"%d" % chance.randrange(1000) for slot in range(peer.chosen + 1, peer.chosen + 4)}
        await peer.install({slot: known[slot] for slot in range(1, peer.chosen + 1)} | new)


# --- a full disk, and damage
@pytest.mark.parametrize("room", [5, 60, 100])
def test_a_disk_too_full_for_a_snapshot_leaves_the_journals(room: int) -> None:
    peer = begun()
    peer.save(LOW, {1: b"a", 2: b"b"}, chosen=2)
    peer.disk.machine.limit(room)
    with pytest.raises(DiskFull):
        run(peer.snapshot(2))
    run(peer.storage.give_up_snapshot())
    peer.disk.machine.limit(None)

    assert run(peer.start()) == peer.state


def test_an_acceptor_that_has_lost_a_record_is_refused() -> None:
    peer = begun()
    for slot in range(1, 9):
        peer.save(LOW, {slot: b"x" * 50})
    run(peer.sync())
    peer.disk.flip("journal.1", 8 * 200)

    with pytest.raises(Corrupt, match="damaged"):
        run(peer.start())


def test_a_journal_that_is_missing_is_told() -> None:
    peer = begun()
    peer.save(LOW, {1: b"a"}, chosen=1)
    run(peer.snapshot(1))
    del peer.disk.machine.files["peer", "journal.2"]

    with pytest.raises(Corrupt, match=r"journal\.2 is missing; remove this folder"):
        run(peer.start())


def test_quorums_of_another_size_are_refused() -> None:
    peer = begun()

    with pytest.raises(UserError, match="began with 0 and 0"):
        run(PaxosStorage(peer.disk, MACHINE, (3, 1)).recover(lambda _: None))


def with_cut_end(*, is_synced: bool) -> Peer:
    """Return a peer whose last save, a value in a higher ballot, is cut short."""
    peer = begun()
    peer.save(LOW, {1: b"a"}, chosen=1)
    run(peer.sync())
    size = peer.storage.size
    peer.save(HIGH, {2: b"b"})
    if is_synced:
        run(peer.sync())
    run(done(peer.disk.truncate("journal.1", size + 20)))
    return peer


def test_an_acceptor_that_has_lost_its_end_promises_more_than_it_ever_did_and_keeps_its_doubt() -> None:
    peer = with_cut_end(is_synced=True)

    for _ in range(2):
        found = run(peer.start())
        assert (found.promised > HIGH, found.values, peer.storage.doubt) == (True, ((1, b"a"),), EndDoubt.LOST)


def test_a_damaged_length_does_not_end_the_doubt() -> None:
    peer = with_cut_end(is_synced=True)
    run(peer.start())
    peer.disk.write("length", 0, b"torn")

    run(peer.start())

    assert peer.storage.doubt is EndDoubt.LOST


def test_a_torn_end_costs_no_promise_that_was_given() -> None:
    peer = with_cut_end(is_synced=False)

    assert (run(peer.start()), peer.storage.doubt) == (State(LOW, ((1, b"a"),)), EndDoubt.TORN)


@pytest.mark.parametrize("is_file_gone", [False, True])
def test_an_acceptor_alone_refuses_a_lost_end(is_file_gone: bool) -> None:
    peer = with_cut_end(is_synced=True)
    if is_file_gone:
        run(done(peer.disk.remove("journal.1")))
    storage = PaxosStorage(peer.disk, MACHINE)
    storage.is_alone = True

    with pytest.raises(Corrupt, match=r"journal\.1 (has lost its end|is missing)"):
        run(storage.recover(list))


def with_hole(length: str, seed: int = 0, lost: range | None = None, filling: bytes = b"\0") -> Peer:
    """Return a peer whose journal has lost those bytes, or its second save. A save in a higher ballot follows."""
    peer = Peer(seed)
    run(peer.start())
    peer.save(LOW, {1: b"a"}, chosen=1)
    run(peer.sync())
    begin = peer.storage.size
    peer.save(LOW, {2: b"b" * 2000})
    lost = lost or range(begin, peer.storage.size)
    if length == "after the hole":
        run(peer.sync())
    peer.save(Ballot(7, "p3"), {3: b"c"}, chosen=3)
    peer.disk.write("journal.1", lost.start, filling * len(lost))
    if length == "torn":
        peer.disk.write("length", 0, b"torn")
    run(done(peer.disk.synced()))
    return peer


def check_lost_end_at_the_hole(peer: Peer) -> None:
    for _ in range(2):
        found = run(peer.start())
        assert found.promised > Ballot(7, "p3")
        assert (found.values, peer.storage.doubt) == (((1, b"a"),), EndDoubt.LOST)


@pytest.mark.parametrize("length", ["before the hole", "after the hole", "torn"])
@pytest.mark.parametrize("lost", [None, range(512, 1024)], ids=["a record", "a sector"])
def test_a_hole_with_no_synced_record_after_it_is_a_lost_end(length: str, lost: range | None) -> None:
    check_lost_end_at_the_hole(with_hole(length, lost=lost))


@pytest.mark.parametrize("length", ["before the hole", "torn"])
def test_a_power_failure_while_a_hole_is_cut_costs_no_promise_and_no_doubt(length: str) -> None:
    for seed in range(20):
        for steps in count():
            peer = with_hole(length, seed)
            peer.disk.steps = peer.disk.done + steps
            try:
                run(peer.start())
                break
            except Crash:
                peer.disk.steps = None
                peer.disk.machine.lose_power()
                check_lost_end_at_the_hole(peer)
        assert steps > 10


def test_a_hole_before_a_synced_record_is_refused() -> None:
    peer = with_hole("before the hole")
    run(peer.sync())

    with pytest.raises(Corrupt, match="damaged"):
        run(peer.start())


def test_a_hole_is_not_cut_while_the_disk_has_no_room_for_the_promise() -> None:
    peer = with_hole("torn")
    del peer.disk.machine.files["peer", "length"]
    peer.disk.machine.capacity_bytes = 0  # the cut of the zeros ahead makes no room either
    with pytest.raises(DiskFull):
        run(peer.start())
    peer.disk.machine.limit(None)

    check_lost_end_at_the_hole(peer)


@pytest.mark.parametrize(
    ("length", "lost", "filling", "is_alone"),
    [
        pytest.param("before the hole", None, b"\0", True, id="without peers"),
        pytest.param("before the hole", range(700, 701), b"?", False, id="a changed byte"),
        pytest.param("torn", range(512), b"\0", False, id="the first record"),
    ],
)
def test_other_damage_is_refused_and_not_cut(length: str, lost: range | None, filling: bytes, is_alone: bool) -> None:
    peer = with_hole(length, lost=lost, filling=filling)
    records = peer.disk.content("journal.1").rstrip(b"\0")
    storage = PaxosStorage(peer.disk, MACHINE)
    storage.is_alone = is_alone

    with pytest.raises(Corrupt, match="damaged"):
        run(storage.recover(list))
    assert peer.disk.content("journal.1").startswith(records)


def test_a_chosen_slot_that_no_file_has_is_refused() -> None:
    peer = begun()
    peer.save(LOW, {1: b"a"}, chosen=2)

    with pytest.raises(Corrupt, match="slot 2 was chosen, but is missing from the journals"):
        run(peer.start())


def test_a_damaged_or_missing_snapshot_is_refused() -> None:
    peer = begun()
    peer.save(LOW, {1: b"a"}, chosen=1)
    run(peer.snapshot(1))

    peer.disk.flip("snapshot.2", 8 * 20)
    with pytest.raises(Corrupt, match=r"snapshot\.2 is incomplete"):
        run(peer.start())
    run(done(peer.disk.remove("snapshot.2")))
    with pytest.raises(Corrupt, match=r"no whole snapshot\.2"):
        run(peer.start())
