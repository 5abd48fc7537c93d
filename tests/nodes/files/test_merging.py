"""A leader's merges of appended parts: when one is due, who gets the new chunk, and what a failure leaves behind."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from nodes.files import operations as op
from nodes.files.messages import CopyChunk, JoinChunks, NoRoom
from nodes.files.metaserver import merging
from nodes.files.metaserver.formats import FORMAT
from nodes.files.metaserver.join_choice import choose_run
from nodes.files.metaserver.merging import BUSY_NS, QUIET_NS, PartMerger
from nodes.files.metaserver.sweeps import RETRY_NS
from tests.nodes.files.machine import MIB
from tests.nodes.files.test_sharing import SharingMachine
from zactor.message import Ref

CRC = 77


class MergingLeader(SharingMachine):
    """Plays the actor of a `PartMerger`, on a real namespace. `before` is called with each request to a file server."""

    def __init__(self) -> None:
        super().__init__()
        self.time_ns = 0
        self.asked: list[tuple[str, Any]] = []
        self.warnings: list[str] = []
        self.jobs: list[Any] = []
        self.before = lambda _message: None
        log = SimpleNamespace(info=lambda *_, **__: None, warning=lambda event, **_: self.warnings.append(event))
        actor: Any = SimpleNamespace(
            namespace=self.namespace, now_ns=lambda: self.time_ns, propose=self._propose, ask=self._ask, log=log
        )
        self.merger = PartMerger(actor, lambda delay_s, job: self.jobs.append((delay_s, job)), Ref)

    def _propose(self, body: bytes, tell: Any) -> None:
        self.all(*op.decode_operations(body), session=0)
        tell(self.answers[-1])

    async def _ask(self, server: Ref[Any], message: Any, _timeout_s: float) -> int:
        self.asked.append((server.name, message))
        self.before(message)
        return CRC

    def add(self, *sizes: int, path: str = "/log") -> None:
        for size in sizes:
            self.append(path, size)

    def look(self, after_ns: int = 0) -> list[int]:
        """Let time pass, run the next look and all that follows at once, and return the sizes of the log's chunks."""
        self.time_ns += after_ns
        self.merger.wake()
        while self.jobs:
            ((_, job),) = self.jobs
            self.jobs.clear()
            with pytest.raises(StopIteration):
                job().send(None)
            if self.jobs and self.jobs[0][0]:
                break
        return self.sizes("/log") if "log" in self.names() else []

    def sizes(self, path: str) -> list[int]:
        return [chunk.size for chunk in self.ask(op.GetContent(path)).chunks]


@pytest.fixture(params=["beside 0.5", "upgraded"])
def leader(request) -> MergingLeader:
    leader = MergingLeader()
    if request.param == "upgraded":
        leader.all(op.AllowIds(), op.AllowFormat(FORMAT), session=0)
    return leader


def refuse(kind: type) -> Any:
    def before(message: Any) -> None:
        if isinstance(message, kind):
            raise NoRoom("it is full")

    return before


# --- when
def test_a_file_is_merged_when_it_has_had_no_append_for_a_while_and_the_leader_then_rests(leader) -> None:
    leader.add(1, 1, 1)
    assert (leader.look(), leader.jobs) == ([1] * 3, [])
    leader.add(1)
    leader.look()
    leader.add(1)

    assert leader.look(QUIET_NS) == leader.look(QUIET_NS - 1) == [1] * 5
    assert (leader.look(1), leader.jobs) == ([5], [])


def test_a_busy_file_is_merged_whenever_it_has_enough_new_parts(leader, monkeypatch) -> None:
    monkeypatch.setattr(merging, "BUSY_PARTS", 5)
    counts = []
    for _ in range(10):
        leader.add(1)
        counts.append(len(leader.look()))

    assert counts == [1, 2, 3, 4, 1, 2, 3, 4, 5, 1]


@pytest.mark.parametrize(("large_count", "step_ns"), [(0, BUSY_NS), (6, 0)])
def test_a_busy_file_counts_its_new_parts_from_the_last_search_for_them(leader, monkeypatch, large_count, step_ns):
    monkeypatch.setattr(merging, "BUSY_PARTS", 6)
    leader.add(*[MIB] * large_count)
    leader.look()
    counts = []
    for _ in range(6):
        leader.add(1)
        counts.append(len(leader.look(step_ns)) - large_count)

    assert counts == [1, 2, 3, 4, 5, 1]


def test_a_busy_file_with_nothing_to_merge_is_looked_at_again_until_it_is_quiet(leader, monkeypatch) -> None:
    monkeypatch.setattr(merging, "BUSY_PARTS", 4)
    monkeypatch.setattr(merging, "SEARCHED_PARTS", 4)
    leader.add(*[MIB] * 4)

    leader.look()
    assert leader.jobs
    leader.look(QUIET_NS)

    assert (leader.jobs, leader.asked) == ([], [])


def test_each_file_gets_its_turn_beside_files_that_are_never_quiet(leader, monkeypatch) -> None:
    monkeypatch.setattr(merging, "LOOKED_AT_ONCE", 1)
    leader.add(1, 1, 1, 1, path="/busy")
    leader.add(1, 1, 1, 1)
    for _ in range(4):
        leader.add(1, path="/busy")
        leader.look(QUIET_NS)

    assert (leader.sizes("/log"), len(leader.sizes("/busy"))) == ([4], 8)


# --- what
@pytest.mark.parametrize(
    ("sizes", "merged"),
    [
        ([MIB // 4] * 5, [MIB, MIB // 4]),
        ([MIB // 4] * 4 + [1], [MIB, 1]),
        ([MIB // 4 + 1] * 4, [MIB // 4 + 1] * 4),
        ([1, 1, MIB + 1, 1, 1], [1, 1, MIB, 1, 1, 1]),
        ([1, 1, 1, 1, MIB, 2, 2, 2, 2], [4, MIB, 8]),
    ],
)
def test_only_small_parts_are_merged_and_into_no_more_than_a_chunk(leader, sizes, merged) -> None:
    leader.add(*sizes)
    leader.look()

    assert (leader.look(QUIET_NS), leader.warnings) == (merged, [])


def test_a_part_of_several_small_chunks_is_not_merged_beside_older_replicas() -> None:
    leader = MergingLeader()
    leader.do(op.Configure(2, 1 << 16), 0)
    leader.add(1, 1, (1 << 16) + 1, 1, 1)
    leader.do(op.Configure(2, MIB), 0)
    leader.look()

    assert (len(leader.look(QUIET_NS)), leader.asked) == (6, [])


def test_a_long_file_is_searched_in_steps_that_overlap(leader, monkeypatch) -> None:
    monkeypatch.setattr(merging, "SEARCHED_PARTS", 4)
    leader.add(MIB, MIB, MIB, 3, 4, 5, 6, MIB)
    leader.look()

    assert [len(leader.look(QUIET_NS)) for _ in range(2)] == [8, 5]
    assert leader.jobs == []


@pytest.mark.parametrize(
    ("sizes", "run"),
    [([90, 20, 1, 1, 1, 1], range(6)), ([97, 20, 1, 1, 1, 1], range(2, 6)), ([99, 1, 1, 1, 2_501, 1, 1, 1], range(0))],
)
def test_each_first_part_that_is_much_larger_than_the_rest_is_left_out(sizes, run) -> None:
    assert choose_run(sizes, 10_000) == run


@pytest.mark.parametrize(("lost", "sources"), [(["s0"], {"s1"}), (["s0", "s1"], {"s0", "s1"})])
def test_the_parts_are_read_from_the_servers_that_are_up_or_else_from_all(leader, lost, sources) -> None:
    leader.add(1, 1, 1, 1)
    leader.servers("a", "b", "c", "d")
    leader.all(*map(op.Lost, lost), session=0)
    leader.look()

    leader.look(QUIET_NS)

    (_, join), _ = leader.asked
    assert [set(each.servers) for each in join.sources] == [sources] * 4


def test_the_new_chunk_is_on_all_its_servers_before_it_replaces_the_parts(leader) -> None:
    leader.do(op.Report("s2", 102, "c", 1 << 40, 0, 1 << 40), 0)
    leader.add(1, 2, 3, 4)
    leader.do(op.Lost("s0"), 0)
    old = leader.ask(op.GetContent("/log")).chunks
    seen = []
    leader.before = lambda _message: seen.append(len(leader.chunks("/log")))
    leader.look()

    leader.look(QUIET_NS)

    (new,) = leader.ask(op.GetContent("/log")).chunks
    (first, join), (second, copy) = leader.asked
    assert (seen, new.servers, new.crc, join.chunk) == ([4, 4], (first, second), CRC, new.chunk)
    assert copy == CopyChunk(chunk=new.chunk, size=10, crc=CRC, sources=(Ref(first),))
    assert [(each.chunk, each.size, each.crc, set(each.servers)) for each in join.sources] == [
        (each.chunk, each.size, each.crc, set(each.servers) - {"s0"}) for each in old
    ]


# --- failures
@pytest.mark.parametrize("failing", [JoinChunks, CopyChunk, op.Begin])
def test_a_failed_merge_leaves_the_parts_and_no_put_and_is_tried_again_later(leader, failing) -> None:
    leader.add(1, 1, 1, 1)
    leader.look()
    leader.before = refuse(failing)
    if failing is op.Begin:
        leader.do(op.Drain("s0"), 0)

    assert leader.look(QUIET_NS) == [1] * 4
    assert (leader.warnings, leader.namespace.writes.puts) == (["parts_not_merged"], {})
    leader.before = lambda _message: None
    leader.do(op.Drain("s0", False), 0)

    assert (leader.look(RETRY_NS - 1), leader.look(1)) == ([1] * 4, [4])


def test_the_chunk_of_a_file_that_is_removed_during_its_merge_is_freed_without_a_warning(leader) -> None:
    leader.add(1, 1, 1, 1)
    leader.look()
    leader.before = lambda _message: leader.all(op.Remove("/log"))

    leader.look(QUIET_NS)

    assert leader.asked[0][1].chunk in leader.freed_chunks()
    assert (leader.warnings, leader.namespace.writes.puts, leader.jobs) == ([], {}, [])


def test_a_leader_that_is_replaced_during_a_merge_proposes_nothing_more(leader) -> None:
    leader.add(1, 1, 1, 1)
    leader.look()
    leader.before = lambda _message: leader.merger.end()

    assert (leader.look(QUIET_NS), leader.jobs, len(leader.namespace.writes.puts)) == ([1] * 4, [], 1)
