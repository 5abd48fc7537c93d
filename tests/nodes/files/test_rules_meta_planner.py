"""The repair planner, event by event: what it drops, copies and reports, and when it leaves the files alone."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from nodes.files import operations as op
from nodes.files.messages import BUCKETS, HeldPage, NoRoom, bucket_of, chunk_id, inode_of
from nodes.files.metaserver import comparing, sweeps
from nodes.files.metaserver.actions import Copy, Drop, ListHeld, ProposeChange, relocation
from nodes.files.metaserver.placement import footprint
from nodes.files.metaserver.repair import RepairPlanner
from tests.nodes.files.test_repair_planner import SETTINGS, USER, Yard
from zactor.errors import AskTimeout, DiskFull

A, B, C, D = (f"store/{number}" for number in range(4))
SILENCE = AskTimeout("it is silent")


class Depot(Yard):
    """A yard in which the test chooses the servers of each chunk."""

    def put_on(self, *names: str, size: int = 100) -> op.Chunk:
        chunk = self.put(size=size)
        self.change(relocation(chunk, names).change)
        self.namespace.events()
        for name in chunk.servers:
            del self.stores[name].held[chunk.chunk]
        for name in names:
            self.stores[name].held[chunk.chunk] = (size, chunk.crc)
        return self.chunk(chunk.chunk)

    def unused_inodes(self, count: int = 1) -> int:
        """Use up inodes for files without chunks, and return the first."""
        return self.change(*[op.Create("/empty", replace=True)] * count, session=USER)[0].inode

    def garbage_on(self, name: str) -> int:
        number = chunk_id(self.unused_inodes(), 0)
        self.stores[name].held[number] = (1, 1)
        return number

    def damage(self, name: str, *chunks: op.Chunk) -> None:
        for chunk in chunks:
            del self.stores[name].held[chunk.chunk]
            self.stores[name].damaged[chunk.chunk] = None
        self.survey(name)

    def compare(self, name: str) -> None:
        """Let two surveys show the same difference, so that a comparison begins."""
        self.survey(name)
        self.survey(name)

    def bring_back(self, name: str, *, is_behind: bool = False) -> None:
        self.stores[name].is_up = True
        inventory = msgspec.structs.replace(self.stores[name].inventory(), is_behind=is_behind)
        self.take(self.keeper.on_inventory(name, inventory, self.now_ns))

    def scans(self, seconds: float = 0.0) -> bool:
        """Let time pass, do all work, and return whether a scan of several steps has begun."""
        self.tick(seconds)
        is_busy = self.keeper.is_busy
        self.settle()
        return is_busy

    def copies(self) -> list[tuple[str, int]]:
        return [(each.server, each.chunk.chunk) for each in self.todo if isinstance(each, Copy)]

    def reasons(self) -> list[str]:
        return [fields["because"] for fields in self.events("chunk_copied")]


@pytest.fixture
def depot() -> Depot:
    return Depot()


# --- what a server has
@pytest.mark.parametrize("field", ["damaged", "partials"])
def test_a_damaged_or_partial_chunk_is_dropped_only_where_no_file_and_no_put_can_need_it(depot, field) -> None:
    begun = depot.begin()
    of_put = chunk_id(begun.inodes[0], 0)
    in_chain, other = begun.places[0].servers
    (outside,) = {A, B, C} - {in_chain, other}
    of_file = depot.put_on(in_chain, other).chunk
    dead = chunk_id(depot.unused_inodes(), 0)
    for name in (in_chain, outside):
        getattr(depot.stores[name], field).update(dict.fromkeys((of_put, of_file, dead, chunk_id(1_000, 0))))
        depot.survey(name)

    dropped = [(each.server, chunk) for each in depot.todo if isinstance(each, Drop) for chunk in each.chunks]
    assert dropped == [(in_chain, dead), (outside, of_put), (outside, of_file), (outside, dead)]
    assert depot.copies() == ([(in_chain, of_file)] if field == "damaged" else [])
    assert depot.keeper.lacking(outside) == 0


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_heal_is_called_off_when_the_chunk_is_there_after_all_unless_it_is_damaged(depot, is_damaged) -> None:
    chunk = depot.put_on(A, B)
    depot.lose(B)
    depot.damage(A, chunk)
    depot.stores[A].held[chunk.chunk] = (chunk.size, chunk.crc)
    if not is_damaged:
        depot.stores[A].damaged.clear()
    depot.survey(A)
    depot.bring_back(B)

    depot.tick(15)

    assert depot.copies() == ([(A, chunk.chunk)] if is_damaged else [])


def test_a_comparison_reads_all_pages_and_all_names_and_heals_only_what_is_missing(depot, monkeypatch) -> None:
    monkeypatch.setattr(comparing, "SCAN_NAMES", 1)
    dead = depot.unused_inodes(BUCKETS)
    depot.stores[A].held.update({chunk_id(dead, index): (1, 1) for index in range(7)})
    chunks = []
    for names in ((A, B), (B, C), (A, C)):
        chunks.append(depot.put_on(*names))
        depot.unused_inodes(BUCKETS - 1)
    held, _, missing = chunks
    del depot.stores[A].held[missing.chunk]
    depot.compare(A)

    while depot.todo:
        assert not depot.keeper.is_busy or isinstance(depot.todo[0], Drop)
        depot.do()
    while depot.keeper.is_busy:
        depot.tick()

    assert list(depot.stores[A].held) == [held.chunk]
    assert depot.todo == [Copy(A, missing, (C,), "", "it_should_be_there")]
    assert depot.keeper.lacking(A) == 1
    depot.do()
    assert (depot.keeper.lacking(A), depot.todo) == (0, [])


@pytest.mark.parametrize("step", [-1, 1])
def test_a_page_that_is_not_awaited_proves_nothing(depot, step) -> None:
    bucket = bucket_of(depot.garbage_on(A))
    depot.compare(A)

    assert depot.keeper.on_held(ListHeld(A, bucket + step, 0), HeldPage((), False), depot.now_ns) == []
    assert not depot.keeper.is_busy
    depot.do()
    assert depot.keeper.on_held(ListHeld(A, bucket, 0), HeldPage((), False), depot.now_ns) == []
    assert depot.keeper.is_busy


def test_a_large_server_is_compared_in_few_buckets_at_a_time(depot, monkeypatch) -> None:
    monkeypatch.setattr(comparing, "HELD_MAX", 1)
    for _ in range(BUCKETS // 3):
        depot.put_on(A, B)
    garbage = [depot.garbage_on(A) for _ in range(3)]
    depot.compare(A)

    while depot.todo:
        depot.do()

    assert [each in depot.stores[A].held for each in garbage] == [False, False, True]


def test_a_new_server_is_compared_and_lost_before_the_namespace_knows_it(depot) -> None:
    bucket = bucket_of(depot.garbage_on(A))
    inventory = msgspec.structs.replace(depot.stores[A].inventory(), store=77)
    depot.keeper.add("new", 0)

    depot.keeper.on_inventory("new", inventory, 0)

    assert depot.keeper.on_inventory("new", inventory, 0)[-1] == ListHeld("new", bucket, 0)
    assert [each.event for each in depot.keeper.on_lost("new", "it ended", 0)] == ["server_lost"]


@pytest.mark.parametrize(
    ("finding", "seconds"),
    [("garbage", [2, 4, 6, 8]), ("foreign", [2, 4, 6, 8]), ("wrong", [2, 4, 6, 8]), ("missing", [2, 4, 8])],
)
def test_a_bucket_is_compared_at_each_survey_as_long_as_that_finds_something_new(depot, finding, seconds) -> None:
    number = depot.put_on(A, B).chunk
    held = depot.stores[A].held
    if finding == "missing":
        del held[number]
    else:
        held[{"garbage": number + 1, "foreign": chunk_id(1_000, 0), "wrong": number}[finding]] = (1, 1)
    listed = []
    for second in range(0, 10, 2):
        depot.survey(A)
        while depot.todo or depot.keeper.is_busy:
            if not depot.todo:
                depot.tick()
            elif isinstance(depot.todo[0], ListHeld):
                listed.append(second)
                depot.do()
            else:
                depot.do(failure=SILENCE)
        depot.tick(2)

    assert listed == seconds


def test_a_chunk_that_was_put_after_its_bucket_was_listed_does_not_count_as_missing(depot) -> None:
    depot.garbage_on(A)
    depot.unused_inodes(BUCKETS - 1)
    depot.compare(A)
    depot.do()
    depot.put_on(A, B)

    depot.tick()

    assert depot.keeper.lacking(A) == 0


@pytest.mark.parametrize(("is_behind", "lacking"), [(False, 0), (True, None)])
def test_a_comparison_that_began_beside_a_put_does_not_clear_a_server_with_an_older_folder(depot, is_behind, lacking):
    depot.unused_inodes(BUCKETS)
    begun = depot.begin()
    name = begun.places[0].servers[0]
    depot.stores[name].held[chunk_id(begun.inodes[0] - BUCKETS, 0)] = (1, 1)
    depot.lose(name)
    depot.bring_back(name, is_behind=is_behind)
    depot.survey(name)
    depot.do()
    del depot.stores[name].held[depot.commit(begun).chunk]
    depot.survey(name)

    depot.tick()

    assert depot.keeper.lacking(name) == lacking


def test_what_a_server_lacks_is_told_before_all_is_checked_and_forgotten_with_the_file(depot) -> None:
    chunk = depot.put_on(A, B)
    depot.lose(A)
    depot.damage(A, chunk)
    assert depot.keeper.lacking(A) is None

    depot.bring_back(A)
    assert depot.keeper.lacking(A) == 1
    depot.remove("/1")
    assert depot.keeper.lacking(A) is None


# --- the last copy, on a server that the namespace does not list
@pytest.mark.parametrize(("copies", "after"), [(1, (C, B)), (2, (C, B)), (3, (A, B, C))])
def test_a_last_copy_is_confirmed_once_and_entered_however_many_servers_the_chunk_lists(depot, copies, after) -> None:
    chunk = depot.put_on(A, B)
    depot.stores[C].held[chunk.chunk] = (chunk.size, chunk.crc)
    depot.change(op.Configure(copies, 64 << 20))
    for name in (A, B):
        depot.damage(name, chunk)
    depot.settle()
    depot.lose(A)
    depot.tick(16)
    depot.settle()
    for _ in range(2):
        depot.compare(C)
        depot.do(-1)
        depot.tick()
        depot.tick(4)
    assert depot.todo == [Copy(C, chunk, (), A, "it_is_the_last_copy")]

    depot.settle()

    assert C in depot.holders(chunk)
    assert depot.chunk(chunk.chunk).servers == after


# --- reports and losses
def test_a_server_is_reported_only_when_the_namespace_would_learn_something(depot) -> None:
    def reports() -> list[op.Change]:
        actions = depot.keeper.on_inventory(A, depot.stores[A].inventory(), depot.now_ns)
        depot.take(actions)
        return [each.change for each in actions if isinstance(each, ProposeChange)]

    assert reports() == []
    depot.stores[A].room = 5_000
    report = op.Report(A, 1, "zone0", 1 << 30, 0, 5_000)
    assert (reports(), reports()) == ([report], [])
    depot.put_on(A, B)
    depot.remove("/1")
    depot.settle()
    assert (reports(), reports()) == ([report], [])
    depot.change(op.Lost(A))
    assert (reports(), reports()) == ([report], [])


@pytest.mark.parametrize(("has_ended", "level"), [(False, "warning"), (True, "info")])
def test_each_loss_is_entered_and_logged_once_also_that_of_a_server_that_never_answered(depot, has_ended, level):
    def lose(name: str) -> list[Any]:
        actions = depot.keeper.on_lost(name, "it is silent", depot.now_ns, has_ended=has_ended)
        depot.take(actions)
        return [each.change if isinstance(each, ProposeChange) else each.level for each in actions]

    depot.keeper.add(B, depot.now_ns)
    depot.keeper.add("new", depot.now_ns)

    assert [lose(A), lose(A), lose("new"), lose("new")] == [[op.Lost(A), level], [], [level], []]
    assert depot.keeper.up() == [B, C]


def test_a_server_that_is_no_longer_linked_is_shown_as_long_as_it_should_have_chunks(depot) -> None:
    depot.put_on(A, B)

    servers = depot.keeper.health([A], (), depot.now_ns).servers

    assert [(each.server, each.is_linked) for each in servers] == [(A, True), (B, False)]


def test_a_server_with_the_folder_of_another_is_refused(depot) -> None:
    depot.stores[C].store = depot.stores[A].store

    depot.survey(C)

    assert depot.keeper.up() == [A, B]
    assert "belongs to store/0" in depot.events("server_refused")[0]["because"]


@pytest.mark.parametrize("step", [-1, 1])
def test_nothing_is_planned_for_a_server_that_has_chunks_in_an_unknown_folder(depot, step) -> None:
    depot.put_on(A, B)
    inventory = msgspec.structs.replace(depot.stores[A].inventory(), store=depot.stores[A].store + step)

    lost, event = depot.keeper.on_inventory(A, inventory, depot.now_ns)

    assert (lost.change, event.event) == (op.Lost(A), "server_refused")


# --- heals
def test_heals_keep_to_the_slots_and_one_that_has_waited_is_checked_again(depot) -> None:
    chunks = [depot.put_on(A, B) for _ in range(8)]
    depot.damage(A, *chunks)
    assert depot.copies() == [(A, each.chunk) for each in chunks[:4]]
    depot.remove("/5")
    depot.change(relocation(chunks[5], (C, B)).change)

    depot.do()
    assert depot.copies() == [(A, each.chunk) for each in (*chunks[1:4], chunks[6])]
    depot.lose(A)
    depot.do()
    assert len(depot.copies()) == 3


@pytest.mark.parametrize(("servers", "leaving", "target"), [(3, [A], C), (2, [A], A), (3, [A, B], A)])
def test_a_leaving_server_is_healed_in_place_unless_its_own_copy_is_the_next_to_move(servers, leaving, target) -> None:
    depot = Depot(servers)
    chunk = depot.put_on(A, B)
    depot.stores[B].held[chunk_id(1_000, 0)] = (1 << 20, 1)
    depot.change(*map(op.Drain, leaving))
    depot.survey(B)

    depot.damage(A, chunk)

    instead, because = ("", "it_should_be_there") if target == A else (A, "server_is_leaving")
    assert depot.todo == [Copy(target, chunk, (B,), instead, because)]


@pytest.mark.parametrize("name", [A, C])
def test_a_server_that_stays_is_healed_in_place_also_if_its_copy_would_be_better_elsewhere(name) -> None:
    depot = Depot(zones=2)
    chunk = depot.put_on(A, C)

    depot.damage(name, chunk)

    assert depot.copies() == [(name, chunk.chunk)]


@pytest.mark.parametrize(("servers", "copies", "after"), [(2, 2, (A, B)), (3, 2, (C, B)), (3, 1, (B,))])
def test_a_heal_that_finds_its_server_full_goes_to_another_if_there_is_one(servers, copies, after) -> None:
    depot = Depot(servers)
    chunk = depot.put_on(A, B)
    depot.change(op.Configure(copies, 64 << 20))
    depot.damage(A, chunk)

    depot.do(failure=NoRoom("it is full"))
    assert depot.copies() == [(C, chunk.chunk)] * (servers - 2)
    if depot.todo:
        depot.do()

    assert depot.events("copy_failed") == [{"server": A, "chunk": f"{chunk.chunk:016x}", "because": "it is full"}]
    assert depot.chunk(chunk.chunk).servers == after


@pytest.mark.parametrize(("away_s", "is_damaged", "is_read"), [(29, True, False), (30, True, True), (30, False, False)])
def test_a_damaged_copy_is_read_again_only_when_all_other_servers_are_given_up(away_s, is_damaged, is_read) -> None:
    depot = Depot(2)
    chunk = depot.put_on(A, B)
    depot.lose(B)
    depot.tick(away_s)

    if is_damaged:
        depot.damage(A, chunk)
    else:
        depot.stores[A].held.clear()
        depot.compare(A)
        depot.do()
        depot.tick()

    assert depot.todo == [Copy(A, chunk, (), "", "it_should_be_there")] * is_read


# --- the number of copies
@pytest.mark.parametrize("order", [(0, 0), (1, 0)])
def test_a_heal_and_a_further_copy_of_one_chunk_end_in_either_order(depot, order) -> None:
    chunk = depot.put_on(A, B)
    depot.change(op.Configure(3, 64 << 20))
    depot.tick(30)
    depot.damage(A, chunk)
    assert depot.copies() == [(C, chunk.chunk), (A, chunk.chunk)]
    index = depot.index

    for place in order:
        depot.do(place)

    assert (depot.chunk(chunk.chunk).servers, depot.index, depot.todo) == ((A, B, C), index + 1, [])


def test_a_chunk_gets_all_its_missing_copies_in_a_row_and_a_full_target_is_tried_later() -> None:
    depot = Depot(4, copies=1)
    chunk = depot.put_on(A)
    depot.change(op.Configure(3, 64 << 20))
    depot.tick(30)
    depot.do(failure=NoRoom("it is full"))
    depot.tick(14)
    assert depot.todo == []

    depot.tick(1)
    depot.settle()

    assert (len(depot.holders(chunk)), depot.reasons()) == (3, ["too_few_copies"] * 2)


@pytest.mark.parametrize("meanwhile", ["removed", "disk full"])
def test_a_confirmed_copy_is_entered_again_after_a_failure_and_not_for_a_removed_file(depot, meanwhile) -> None:
    chunk = depot.put_on(A, B)
    depot.lose(A)
    depot.tick(30)
    _, entering = depot.keeper.on_copied(depot.todo.pop(), depot.now_ns)
    assert entering == relocation(chunk, (B, C))

    outcome = DiskFull("the log has no room")
    if meanwhile == "removed":
        outcome, _ = depot.change(entering.change, op.Remove("/1"))
    depot.take(depot.keeper.on_outcome(entering, outcome, depot.now_ns))

    assert depot.todo == ([] if meanwhile == "removed" else [Copy(C, chunk, (B,), "", "too_few_copies")])


def test_chunks_that_cannot_be_copied_are_counted_after_all_others_and_warned_of_once(depot) -> None:
    depot.put_on(A, B, size=10_000)
    for _ in range(6):
        depot.put_on(A, B)
    depot.stores[C].room = 5_000
    depot.survey(C)
    depot.lose(A)
    depot.tick(30)
    depot.remove("/2")

    depot.settle()
    warned = [(fields["chunks"], fields["lost"]) for fields in depot.events("copies_missing")]
    depot.scans(15)

    assert (warned, len(depot.events("copies_missing")), len(depot.reasons())) == ([(1, [A])], 1, 5)


def test_a_scan_does_not_warn_of_a_chunk_whose_copy_is_in_flight() -> None:
    depot = Depot(4)
    chunk = depot.put_on(A, B)
    for name in (A, D):
        depot.lose(name)
        depot.tick(1)

    for seconds in (28, 1):  # a scan begins when each is given up
        depot.tick(seconds)

    assert (depot.copies(), depot.events("copies_missing")) == ([(C, chunk.chunk)], [])


@pytest.mark.parametrize(("copies", "after"), [(1, (B,)), (2, (C, B)), (3, (A, B, C))])
def test_the_copy_of_a_move_is_dropped_or_added_if_the_number_of_copies_changes_meanwhile(depot, copies, after):
    chunk = depot.put_on(A, B)
    depot.change(op.Drain(A))
    depot.tick()
    depot.change(op.Configure(copies, 64 << 20))

    depot.do()
    assert (C in depot.chunk(chunk.chunk).servers) == (copies > 1)
    depot.scans(30)

    assert depot.chunk(chunk.chunk).servers == after


def test_a_surplus_copy_goes_as_soon_as_a_server_that_was_given_up_is_back(depot) -> None:
    chunk = depot.put_on(A, B, C)
    depot.lose(C)
    depot.scans(30)
    assert depot.chunk(chunk.chunk) == chunk

    depot.bring_back(C)

    assert len(depot.chunk(chunk.chunk).servers) == 2


@pytest.mark.parametrize(
    ("is_lost", "is_leaving", "reasons"),
    [(False, False, []), (True, False, []), (False, True, ["server_is_leaving"]), (True, True, ["too_few_copies"])],
)
def test_a_hurry_gives_up_only_a_server_that_is_both_lost_and_leaving(depot, is_lost, is_leaving, reasons) -> None:
    depot.put_on(A, B)
    depot.change(op.Drain(A, is_leaving))
    if is_lost:
        depot.lose(A)
    depot.survey(C)
    depot.keeper.hurry([A], depot.now_ns)

    depot.tick(1)

    assert [each.because for each in depot.todo] == reasons


def test_a_chunk_with_too_many_copies_loses_that_of_a_leaving_server_and_is_not_moved() -> None:
    depot = Depot(4)
    chunk = depot.put_on(A, B, C)
    depot.change(op.Drain(A))

    depot.scans()
    depot.scans(30)

    assert (depot.chunk(chunk.chunk).servers, depot.reasons()) == ((B, C), [])


# --- when all files are scanned
def at_rest(monkeypatch: pytest.MonkeyPatch, zones: int) -> Depot:
    """Return a depot with three files on `A` and `B`, in which a scan takes a step for each."""
    monkeypatch.setattr(sweeps, "SWEEP_NAMES", 1)
    depot = Depot(zones=zones)
    for _ in range(3):
        depot.put_on(A, B)
    assert [depot.scans(30), depot.scans(15), depot.scans(15)][::2] == [True, False]
    return depot


@pytest.mark.parametrize(
    ("zones", "changes", "expected"),
    [
        (3, [], [False, False]),
        (3, [op.Lost(C)], [True, False]),
        (1, [op.Lost(C)], [False, False]),
        (1, [op.Drain(C)], [True, False]),
        (1, [op.Drain(A), op.Lost(C)], [True, True]),
    ],
)
def test_files_are_scanned_when_a_move_may_have_become_possible_and_again_while_one_is_left(
    monkeypatch, zones, changes, expected
) -> None:
    depot = at_rest(monkeypatch, zones)
    depot.change(op.Drain(C), op.Begin((100,)), op.Drain(C, is_leaving=False))  # a put is open on the others
    depot.change(*changes)

    assert [depot.scans(), depot.scans(15)] == expected


def test_files_are_scanned_when_a_server_has_room_again_for_a_byte_or_for_a_whole_chunk(monkeypatch) -> None:
    depot = at_rest(monkeypatch, 3)
    scanned = []
    for room in (0, 1, footprint(64 << 20) - 1, footprint(64 << 20)):
        depot.stores[C].room = room
        depot.survey(C)
        scanned.append(depot.scans())

    assert scanned == [False, True, False, True]


# --- evening out
def uneven(balance_rate: int) -> Depot:
    """Return a depot in which `A` has eight chunks, each a tenth of its capacity, and `B` none."""
    depot = Depot(2, copies=1)
    for _ in range(8):
        depot.put_on(A, size=100_000)
    settings = msgspec.structs.replace(SETTINGS, balance_rate=balance_rate)
    depot.keeper = RepairPlanner(depot.namespace, [A, B], settings, depot.now_ns)
    for name, store in depot.stores.items():
        store.capacity = 1_000_000
        depot.survey(name)
    depot.tick()
    return depot


@pytest.mark.parametrize(("rate", "moved"), [(0, [0] * 7), (50_000, [0, 2, 2, 3, 3, 4, 4])])
def test_servers_are_evened_out_after_a_while_at_the_rate_and_each_move_counts_once(rate, moved) -> None:
    depot = uneven(rate)
    counts = []
    for seconds in (29, 1, 1, 1, 1, 1, 4):
        depot.scans(seconds)
        depot.survey(A)
        depot.survey(B)
        counts.append(len(depot.stores[B].held))

    assert counts == moved


def test_files_that_are_removed_before_their_move_cost_nothing_of_the_rate() -> None:
    depot = uneven(50_000)
    depot.scans(30)
    for path in ("/6", "/5"):
        depot.remove(path)
    depot.settle()
    depot.survey(A)

    depot.scans(2)

    assert [len(store.held) for store in depot.stores.values()] == [3, 3]


def test_a_move_that_the_log_has_not_taken_does_not_count() -> None:
    depot = uneven(1 << 30)
    depot.tick(30)
    _, entering = depot.keeper.on_copied(depot.todo.pop(), depot.now_ns)

    depot.take(depot.keeper.on_outcome(entering, DiskFull("the log has no room"), depot.now_ns))
    depot.settle()

    assert [len(store.held) for store in depot.stores.values()] == [4, 4]


def test_moves_still_count_after_a_report_that_has_failed() -> None:
    depot = uneven(1 << 30)
    depot.scans(30)
    for name in (A, B):
        report = ProposeChange(op.Report(name, 1, "", 0, 0, 0))
        depot.take(depot.keeper.on_outcome(report, DiskFull("the log has no room"), depot.now_ns))
        depot.take(depot.keeper.on_outcome(ProposeChange(op.Lost(name)), op.Done(), depot.now_ns))

    for _ in range(3):
        depot.scans(30)

    assert [len(store.held) for store in depot.stores.values()] == [4, 4]


def test_a_move_may_read_the_copy_that_it_replaces_and_skips_a_removed_file() -> None:
    depot = Depot(2, copies=1)
    chunks = [depot.put_on(A) for _ in range(5)]
    depot.change(op.Drain(A))
    depot.tick()
    assert depot.todo == [Copy(B, chunk, (A,), A, "server_is_leaving") for chunk in chunks[:0:-1]]

    depot.remove("/1")
    depot.settle()

    assert sorted(map(inode_of, depot.stores[B].held)) == [inode_of(each.chunk) for each in chunks[1:]]
    assert depot.stores[A].held == {}
