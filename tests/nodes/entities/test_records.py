"""Records wait in order until the log takes them, and count when their last entry is applied. Rows for a repair."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from nodes.entities import giving, records
from nodes.entities.giving import RowGiver
from nodes.entities.patches import RowSpan
from nodes.entities.records import RecordService
from nodes.entities.repair import FetchRows, SpanRows
from nodes.entities.table import RowTable
from nodes.raft.log import RaftLog
from nodes.raft.members import Members
from tests.nodes.raft.disks import StepDisk, run
from tests.nodes.raft.group import entry
from zactor.errors import Refused
from zactor.message import decoder
from zactor.replication.messages import NoSpace
from zactor.stateful.entities.rows import head_of


class Copy:
    """A copy around its records. Its log takes `room` more entries, and time passes only while it sleeps."""

    _member_parts = SimpleNamespace(identity_file=None, disk_space=None, roster=None)
    ref = SimpleNamespace(name="copy")

    def __init__(self) -> None:
        self.disk = StepDisk()
        self.kernel = SimpleNamespace(now_ns=0)
        self.core = SimpleNamespace(log=RaftLog(Members(())))
        self.rests: list[int] = []
        self.table = RowTable(lambda *_place: None)
        self.storage = SimpleNamespace(reader=lambda _file: None, table=self.table)
        self._cell = SimpleNamespace()
        self.records = RecordService(self, self.kernel, self.storage, self.rests.append)
        self.room = 99

    def now_ns(self) -> int:
        return self.kernel.now_ns

    async def sleep(self, seconds: float) -> None:
        self.kernel.now_ns += int(seconds * 1e9)

    def order(self, body: bytes) -> Any:
        if not self.room:
            return None
        self.room -= 1
        self.core.log.append([entry(1, body)])
        return self.core.log.last_index, 1

    def apply_next(self) -> None:
        index = self.records.applied_index + 1
        self.records.apply(index, 1, self.core.log.entry(index).body)
        self.records.has_applied(index)


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "PART_SIZE", 10)
    monkeypatch.setattr(giving, "SLICE_SIZE", 10)


def test_a_batch_counts_with_its_last_entry_and_later_records_wait_for_the_next() -> None:
    copy = Copy()
    service = copy.records
    done: list[int] = []
    assert service.keep({b"e": b"first"}, lambda: done.append(1))
    assert not service.keep({b"e": bytes(20)}, lambda: done.append(2))
    assert not service.is_idle
    service.propose(copy.order, NoSpace("full"))
    assert copy.core.log.last_index == 0
    copy.room = 1
    service.propose(copy.order, None)
    assert not service.keep({head_of("a"): None}, lambda: done.append(3))
    copy.room = 99
    service.propose(copy.order, None)

    for _ in range(copy.core.log.last_index):
        assert (done, copy.table.changes, service.whole_index) == ([], {}, 0)
        copy.apply_next()

    assert (done, copy.table.changes, service.whole_index) == ([1, 2], {b"e": bytes(20)}, 3)
    assert (len(copy.rests), service.has_erasure) == (1, True)


def test_a_discarded_record_is_never_answered_and_its_parts_end_with_their_term() -> None:
    copy = Copy()
    done: list[int] = []
    copy.records.keep({head_of("a"): None, b"e": bytes(20)}, lambda: done.append(1))
    copy.room = 1
    copy.records.propose(copy.order, None)
    assert copy.records.has_erasure

    copy.records.discard()
    copy.room = 99
    copy.records.propose(copy.order, None)
    copy.apply_next()
    copy.core.log.append([entry(2, b"")])
    copy.records.has_applied(2)

    assert (done, copy.core.log.last_index, copy.records.whole_index, copy.table.changes) == ([], 2, 2, {})


def test_rows_for_a_repair_are_of_one_moment_and_not_older_than_was_asked() -> None:
    copy = Copy()
    copy.table.apply({b"ea": b"before", b"eb": bytes(20), b"ec": b"last", b"ed": b"behind"})
    copy.records.has_applied(5)
    giver = RowGiver(copy, copy.storage, copy.records, None)
    span = RowSpan(b"eb", b"ec")

    def give(index: int, offset: int = 0, last: bytes = span.last) -> Any:
        return run(giver.give(FetchRows(first=span.first, last=last, index=index, offset=offset), "asker"))

    with pytest.raises(Refused, match="is behind"):
        give(6)
    for other in ({"index": 4}, {"index": 5, "last": b"ed"}):
        give(4)
        with pytest.raises(Refused, match="no longer has those rows"):
            give(offset=10, **other)
    first = give(5)
    copy.table.apply({b"eb": b"changed meanwhile"})
    content = first.content + b"".join(give(5, offset).content for offset in range(10, first.size, 10))

    assert (first.index, decoder(SpanRows)(content)) == (5, SpanRows({b"eb": bytes(20), b"ec": b"last"}, []))
