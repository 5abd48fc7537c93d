"""The joins of ranges: which are worth it, when the leader makes them, and what a file server stores."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.chunks import content_crc
from nodes.files.clients.splicing_user import TrialSplice
from nodes.files.messages import HOLE, BadFrame, FileRange, JoinChunks, JoinRanges
from nodes.files.metaserver import join_choice, merging
from nodes.files.metaserver.join_choice import HOLE_SIZE_LEAST, ChunkUse, JoinPrices, choose_cut_run
from nodes.files.metaserver.merging import BUSY_NS, QUIET_NS
from tests.nodes.files.conftest import System, User
from tests.nodes.files.machine import MIB
from tests.nodes.files.servers import CHUNK, Stage, content_of
from tests.nodes.files.test_appends import assert_whole
from tests.nodes.files.test_joining import A, B, stored
from tests.nodes.files.test_merging import MergingLeader
from tests.nodes.files.test_ranges import SpliceSteps
from zactor.actor import on
from zactor.errors import Unhandled
from zactor.message import Message, encode

pytestmark = pytest.mark.costly


# --- which ranges
def chosen(*pieces: tuple[str, int], size_max: int = 10_000, **chunk_sizes: int) -> list[tuple[int, int]]:
    """Choose among ranges, each a chunk's letter or "" and a size. A chunk has dead bytes if its size is given."""
    ranges: list[FileRange] = []
    for name, size in pieces:
        ranges.append(FileRange(ranges[-1].end if ranges else 0, size, ord(name) if name else HOLE, 0))
    used = {name: sum(size for each, size in pieces if each == name) for name, _ in pieces if name}
    uses = {ord(name): ChunkUse(chunk_sizes.get(name, size), size) for name, size in used.items()}
    return [(each.start, each.size) for each in choose_cut_run(ranges, uses, size_max, JoinPrices(100, 2))]


def test_ranges_are_joined_if_they_have_fewer_bytes_than_the_saved_ranges_are_worth() -> None:
    assert chosen(("a", 99), ("b", 1), ("a", 99)) == [(0, 99), (99, 1), (100, 99)]
    assert chosen(("a", 100), ("b", 1), ("a", 99)) == []
    assert [chosen(("c", size), ("a", 1), ("b", 1), ("a", 1))[0] for size in (99, 100)] == [(0, 99), (100, 1)]
    assert chosen(("a", 900), ("b", 1), ("a", 9), ("c", 1), ("a", 900)) == [(900, 1), (901, 9), (910, 1)]


def test_whole_chunks_alone_are_left_to_the_rule_for_appends() -> None:
    assert chosen(("a", 1), ("b", 1), ("c", 1)) == []
    assert chosen(("a", 1), ("b", 1), ("c", 1), a=2) == [(0, 1), (1, 1), (2, 1)]


def test_a_range_is_joined_alone_if_that_frees_enough_and_a_large_one_in_steps() -> None:
    assert (chosen(("a", 1_000), a=1_500), chosen(("a", 1_000), a=1_501)) == ([], [(0, 1_000)])
    assert chosen(("b", 900), ("a", 1_000), a=2_000, size_max=300) == [(900, 300)]


def test_only_a_small_hole_is_filled_and_a_large_one_saves_no_range() -> None:
    large = HOLE_SIZE_LEAST

    assert chosen(("a", 1), ("", 9), ("b", 1)) == [(0, 1), (1, 9), (10, 1)]
    assert chosen(("a", 1), ("", large), ("a", 1), ("", large), ("a", 1)) == []
    assert chosen(("a", 9), ("", large), ("a", 9), a=99) == [(0, 9), (9 + large, 9)]
    assert [len(chosen(("a", 9), ("", size), ("a", 9), a=9_999)) for size in (large - 1, large)] == [3, 2]


def test_a_join_ends_at_the_most_bytes_or_ranges(monkeypatch) -> None:
    pieces = [("a", 5), ("b", 5)] * 4
    assert (len(chosen(*pieces, size_max=20)), len(chosen(*pieces, size_max=19))) == (4, 3)
    monkeypatch.setattr(join_choice, "PAGE_SIZE_MAX", 5)
    assert len(chosen(*pieces)) == 5


# --- when
class JoiningLeader(SpliceSteps, MergingLeader):
    def sizes(self, path: str) -> list[int]:
        return [each.size for each in self.ranges(path)]

    def settle(self) -> None:
        for _ in range(50):
            self.look(QUIET_NS)
            if not self.jobs:
                return
        raise AssertionError("the joins do not end")


@pytest.fixture
def leader() -> JoiningLeader:
    leader = JoiningLeader()
    leader.upgrade()
    return leader


def test_one_write_into_a_large_file_is_not_worth_a_join_and_a_cut_is(leader) -> None:
    leader.put("/log", 2 * MIB)
    leader.splice("/log", (400_000, 4_096))
    leader.settle()
    assert leader.asked == []

    leader.splice("/log", kept=MIB + 9)
    leader.settle()

    assert (leader.sizes("/log")[-1], leader.ask(op.GetUsage()).stored) == (9, MIB + 4_096 + 9)


@pytest.mark.parametrize("seed", range(2))
def test_random_writes_leave_few_ranges_and_little_garbage_and_are_not_rewritten_often(leader, monkeypatch, seed):
    monkeypatch.setattr(merging, "BUSY_PARTS", 32)
    rng = Random(seed)
    leader.put("/log", 8 * MIB)
    most = 0
    for _ in range(300):
        leader.splice("/log", (rng.randrange(2_048) * 4_096, 4_096))
        most = max(most, len(leader.look(1)))
    leader.settle()

    joins = [message for _, message in leader.asked if isinstance(message, JoinRanges)]
    assert (most < 8 * 48, len(leader.sizes("/log")) < 8 * 5, leader.warnings) == (True, True, [])
    assert leader.ask(op.GetUsage()).stored < 8 * MIB * 4 / 3
    assert sum(each.size for join in joins for each in join.ranges) < 300 * 200_000


def test_dead_bytes_are_freed_although_a_file_never_rests_and_gets_no_more_ranges(leader) -> None:
    leader.put("/log", MIB)
    leader.splice("/log", (0, 1), (5, 1), (9, MIB - 10))
    stored = []
    for step_ns in (0, BUSY_NS - 1, 1):
        leader.splice("/log", (0, 1))
        leader.look(step_ns)
        stored.append(leader.ask(op.GetUsage()).stored // MIB)

    assert stored == [1, 1, 1]
    assert [len(leader.asked) > 0, leader.ask(op.GetUsage()).stored < MIB + 99] == [True, True]


@pytest.mark.parametrize(("most", "size"), [(1, MIB), (2, 9)])
def test_dead_bytes_are_freed_up_to_one_range_below_the_limit(leader, monkeypatch, most, size) -> None:
    monkeypatch.setattr(merging, "RANGES_MAX", most)
    leader.put("/log", MIB)
    leader.splice("/log", kept=9)

    leader.settle()

    assert leader.ask(op.GetUsage()).stored == size


def test_a_search_takes_another_step_for_a_single_range(leader, monkeypatch) -> None:
    monkeypatch.setattr(merging, "SEARCHED_PARTS", 16)
    leader.add(*[MIB] * 13, 1, 1, 1, 1)

    leader.settle()

    assert leader.sizes("/log") == [*[MIB] * 13, 4]


def test_a_search_of_a_busy_file_is_not_repeated_at_once(leader, monkeypatch) -> None:
    searches = []
    monkeypatch.setattr(merging, "choose_cut_run", lambda *_: searches.append(leader.time_ns) or [])
    leader.put("/log", MIB)
    for step_ns in (0, BUSY_NS - 1, 1, BUSY_NS - 1, 1):
        leader.splice("/log", (9, 1))
        leader.look(step_ns)

    assert searches == [BUSY_NS, 2 * BUSY_NS]


def test_a_search_begins_again_when_the_file_comes_to_rest(leader, monkeypatch) -> None:
    monkeypatch.setattr(merging, "SEARCHED_PARTS", 4)
    monkeypatch.setattr(merging, "BUSY_PARTS", 4)
    leader.put("/log", 6 * MIB)
    leader.splice("/log", (100_000, 1), (200_000, 1))
    before = leader.look()

    leader.settle()

    assert (len(before), len(leader.sizes("/log"))) == (10, 7)


def test_after_appends_only_the_end_of_a_file_is_searched(leader, monkeypatch) -> None:
    monkeypatch.setattr(merging, "PAGE_SIZE_MAX", 4)
    leader.add(1, 1, 1, 1, MIB, MIB, MIB)
    leader.namespace.lifetimes.unmerged.clear()
    leader.add(1, 1)
    leader.settle()
    assert len(leader.sizes("/log")) == 9

    leader.add(1)
    leader.splice("/log")
    leader.add(MIB)
    leader.settle()

    assert leader.sizes("/log")[0] == 4


@pytest.mark.parametrize("when", [op.BeginJoin, JoinRanges])
@pytest.mark.parametrize(("span", "sizes"), [((0, 100), [100]), ((50, 1), [100])])
def test_a_join_that_a_writer_overtakes_needs_no_warning_and_no_pause(leader, monkeypatch, when, span, sizes) -> None:
    leader.put("/log", 100)
    leader.splice("/log", (50, 1))
    waiting = [span]
    everything = leader.all

    def overtake(message: Any) -> None:
        if isinstance(message, when) and waiting:
            leader.splice("/log", waiting.pop())

    def propose(*changes: op.Change, **session: int) -> Any:
        overtake(changes[0])
        return everything(*changes, **session)

    def ask(message: Any) -> None:
        overtake(message)
        if isinstance(message, JoinRanges | JoinChunks):
            assert all(leader.namespace.inodes.find_chunk(each.chunk) for each in message.sources)

    monkeypatch.setattr(leader, "all", propose)
    leader.before = ask
    leader.settle()

    assert (waiting, leader.sizes("/log"), leader.warnings, leader.namespace.writes.puts) == ([], sizes, [], {})


def test_a_join_is_given_up_if_its_file_goes_in_the_same_commit_in_which_it_begins(leader, monkeypatch) -> None:
    leader.add(1, 1, 1, 1)
    everything = leader.all
    monkeypatch.setattr(
        leader, "all", lambda *changes, session: everything(*changes, op.Remove("/log"), session=session)
    )

    leader.settle()

    assert (leader.asked, leader.warnings, leader.namespace.writes.puts) == ([], [], {})
    assert (leader.names(), leader.ask(op.GetUsage()).stored) == ([], 0)


def test_an_older_file_server_is_sent_no_ranges_that_it_would_misread(leader) -> None:
    def older(message: Any) -> None:
        if isinstance(message, JoinRanges):
            raise Unhandled("it has no handler")

    leader.before = older
    leader.add(1, 1, 1, 1, path="/whole")
    leader.put("/log", 100)
    leader.splice("/log", (50, 1))
    leader.look()

    assert (leader.look(QUIET_NS), leader.sizes("/whole"), leader.warnings) == ([50, 1, 49], [4], ["parts_not_merged"])


def test_beside_older_replicas_the_parts_of_a_composed_file_are_left_out_of_a_join() -> None:
    leader = JoiningLeader()
    for path in ("/1", "/2"):
        leader.put(path, 1)
    leader.do(op.Compose("/log", (op.Part("/1"), op.Part("/2"))))
    leader.add(1, 1, 1, 1)

    leader.settle()

    assert leader.sizes("/log") == [1, 1, 4]


# --- on a file server
def test_a_file_server_joins_ranges_of_small_and_large_chunks_and_holes() -> None:
    stage = Stage(2)
    contents = [content_of(200_000), content_of(99, 5)]
    large, small = sources = stored(stage, contents, B)
    pieces = [(large.chunk, 70_000, 9), (small.chunk, 3, 4), (HOLE, 0, 5), (large.chunk, 70_018, 129_982)]
    ranges = tuple(FileRange(0, size, chunk, offset) for chunk, offset, size in pieces)
    whole = contents[0][70_000:70_009] + contents[1][3:7] + bytes(5) + contents[0][70_018:]

    for wrong in (FileRange(0, 99, small.chunk, 1), FileRange(0, 1, CHUNK + 1, 0)):
        with pytest.raises(BadFrame, match="outside of its source chunk"):
            stage.ask(A, JoinRanges(chunk=CHUNK, sources=sources, ranges=(wrong,)))

    assert stage.ask(A, JoinRanges(chunk=CHUNK, sources=sources, ranges=ranges)) == content_crc(whole)
    assert stage.read_all(A, len(whole)) == whole


# --- in a whole file system
class DoSplice(Message[op.Stat]):
    path: str
    kept_size: int
    size: int
    writes: tuple[tuple[int, bytes], ...]


class SplicingTestUser(User):
    @on(interleave=True)
    async def splice(self, message: DoSplice) -> op.Stat:
        splice = TrialSplice(message.kept_size, message.size, message.writes)
        return await splice.store(self._files, await self._files.stat(message.path))


def test_a_file_that_is_written_in_place_outlives_a_server_and_is_joined(monkeypatch) -> None:
    monkeypatch.setattr("tests.nodes.files.conftest.User", SplicingTestUser)
    system = System(repair_after=10**9)
    rng = Random(1)
    content = rng.randbytes(600_000)
    system.put("/a", content)
    for number in range(12):
        writes = tuple((start + rng.randrange(9_000), rng.randbytes(999)) for start in range(0, 500_000, 100_000))
        splice = TrialSplice(len(content) - 5_000, len(content) - 4_000, writes)
        stat = system.ask(DoSplice(path="/a", **splice._asdict()))
        content = splice.applied(content)
        system.run(rng.choice((0.0, 1.3)))
        if number == 5:
            system.kill("store/0")
    system.restart("store/0")
    system.run(20)

    found = system.content("/a")
    assert (system.get("/a"), found.stat.inode, found.stat.checksum) == (content, stat.inode, stat.checksum)
    assert len(found.ranges) <= 4
    assert sum(each.size for each in found.chunks) < len(content) * 4 / 3
    assert_whole(system)


def test_ranges_wait_until_each_replica_has_shown_its_version(monkeypatch) -> None:
    with monkeypatch.context() as older:
        older.setattr("nodes.files.metaserver.upgrading.ASK_FORMAT", encode(("unknown",)))  # refused, as by 0.5
        system = System(servers=2, replicas=3)
        for _ in range(4):
            system.append("/log", b"a")
        system.run(2)
        assert len(system.content("/log").chunks) == 1
        assert {system.actors()[name].namespace.stored_format for name in system.metadata} == {4}
    system.run(3)

    assert {system.actors()[name].namespace.stored_format for name in system.metadata} == {5}
    assert (system.append("/log", b"b").size, system.get("/log")) == (5, b"aaaab")
