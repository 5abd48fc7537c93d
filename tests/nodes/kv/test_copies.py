"""What a client makes of the answers of a store: copies, watches, the time of a lease, and saved files. No group."""

from __future__ import annotations

from collections.abc import Callable, Generator
from random import Random
from typing import Any

import pytest

from nodes.kv import export, watches
from nodes.kv import operations as op
from nodes.kv.client import KvClient, LeaseLost
from tests.nodes.kv.machine import Machine, S
from tests.nodes.raft.disks import run
from zactor.errors import UserError
from zactor.message import Ref, encode
from zactor.replication.members.lineage import FLOOR_MAX
from zactor.replication.messages import OpenSession, Query, Submit
from zactor.replication.requests.logclock import DRAWN


class Answer:
    """An answer that is made when it is awaited."""

    done = True

    def __init__(self, make: Callable[[], Any]) -> None:
        self._make = make

    def __await__(self) -> Generator[None, None, Any]:
        yield from ()
        return self._make()


class DirectCaller:
    """A caller whose requests a store answers at once. `meanwhile` runs before each. `asked` has all requests."""

    def __init__(self) -> None:
        self.machine = Machine()
        self.client = KvClient(self, Ref("kv"))
        self.meanwhile: Callable[[], object] = list
        self.asked: list[Any] = []

    def now_ns(self) -> int:
        return self.machine.time_ns

    def ask(self, _target: object, message: Any, _timeout_s: float = 0.0) -> Answer:
        return Answer(lambda: self._answer(None, message))

    def ask_soon(self, make: Callable[[], Any], _timeout_s: float = 0.0) -> Answer:
        return Answer(lambda: self._answer(*make()))

    def _answer(self, _target: object, message: Any) -> Any:
        self.meanwhile()
        self.asked.append(message)
        store = self.machine.store
        if isinstance(message, OpenSession):
            return 1
        if isinstance(message, Submit):
            return tuple(map(encode, self.machine.batch(*message.bodies)))
        if isinstance(message, Query):
            return store.query(message.body)
        answer = store.watch(1, message.body)
        store.unwatch(1)
        return answer or b""


def test_a_copy_is_the_range_at_its_revision_whatever_changes_between_its_requests(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(op, "PAGE_SIZE", 1)
    monkeypatch.setattr(watches, "ANSWER_CHANGES_MAX", 2)
    rng = Random(1)
    caller = DirectCaller()
    machine = caller.machine
    states: dict[int, list[op.Item]] = {}

    def change() -> None:
        for key in rng.choices([b"a", b"b", b"b\0", b"c", b"d", b"e"], k=rng.randrange(3)):
            machine.index -= 2  # revisions without gaps
            machine.do(op.Delete(key) if rng.random() < 0.3 else op.Put(key, b""))
            states[machine.index] = [item for key, item in sorted(machine.store.items.by_key.items()) if key < b"e"]

    caller.meanwhile = change
    for _ in range(40):
        revision, items = run(caller.client.copy(b"a", b"e"))

        assert items == states.get(revision, [])


def test_a_copy_of_one_page_takes_one_request() -> None:
    caller = DirectCaller()
    revision = caller.machine.put(b"a")

    assert (run(caller.client.copy())[0], len(caller.asked)) == (revision, 1)


def test_reads_of_a_session_and_watches_ask_for_all_that_the_client_has_seen() -> None:
    caller = DirectCaller()
    client = caller.client

    async def use() -> list[int]:
        written = await client.put(b"a", b"")
        await client.get(b"a", level="session")
        later = caller.machine.put(b"b")
        await client.get(b"a")
        await client.get(b"a", level="session")
        assert not await client.changed(op.WatchFrom(b"a"), 0)
        assert await client.changed(op.WatchFrom(b"a", start=written.revision), 0)
        return [written.revision, 0, later, 0, later, later]

    assert run(use()) == [each.at_least for each in caller.asked[2:]]
    caller.machine.store.rewound(100)
    assert run(client.changed(op.WatchFrom(b"quiet", start=1), 0))  # the changes since then are not known


def test_a_lease_is_sure_only_from_its_request_on_and_by_the_fastest_clock_of_the_log() -> None:
    caller = DirectCaller()
    machine = caller.machine
    caller.meanwhile = lambda: setattr(machine, "time_ns", machine.time_ns + S)  # each request takes a second

    lease = run(caller.client.hold(DRAWN + 1))
    assert lease.left_s == DRAWN - 2  # the session was opened first
    run(lease.renew())
    assert lease.left_s == DRAWN - 1

    machine.do(op.Revoke(lease.id))
    with pytest.raises(LeaseLost):
        run(lease.renew())
    assert lease.left_s == 0


def test_a_saved_store_is_put_back_in_transactions_that_the_store_takes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(export, "BATCH_SIZE", 1_000)
    pairs = [(b"%d" % number, b"") for number in range(op.STEPS_MAX + 1)]
    pairs += [(b"twice", b"1"), (b"twice", bytes(1_001 - len(b"twice"))), (b"last", b"")]
    lines = export.written(7, [op.Item(key, value, 1, 1, 1) for key, value in pairs])
    caller = DirectCaller()

    run(export.put_all(caller.client, export.read(lines, "file")))

    assert {key: item.value for key, item in caller.machine.store.items.by_key.items()} == dict(pairs)
    assert len(caller.machine.batches) == 3


def test_a_saved_store_that_is_not_whole_or_does_not_fit_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    items = [op.Item(b"a", b"1", 1, 1, 1), op.Item(b"b", b"2", 1, 1, 1)]
    head, *rest = export.written(FLOOR_MAX, items)
    monkeypatch.setattr(op, "STORE_SIZE_MAX", 4)
    assert len(export.read([head, *rest], "file")) == 2

    for lines, because in (
        ([head, rest[0]], "is incomplete"),
        ([next(export.written(1, items[:1])), *rest], "is incomplete"),
        (export.written(1, [*items, op.Item(b"c", b"", 1, 1, 1)]), "holds at most"),
        ([head, rest[0][:-5]], "not in the format of `kv save`"),
        ([head.replace(b'"zactor_kv":1', b'"zactor_kv":2'), *rest], "format 2"),
        ([head.replace(b'"zactor_kv":1', b'"zactor_kv":0'), *rest], "format 0"),
        (export.written(FLOOR_MAX + 1, items), "revision"),
        (export.written(-1, items), "revision"),
    ):
        with pytest.raises(UserError, match=because):
            export.read(lines, "file")


def test_a_read_beyond_a_limit_is_not_sent() -> None:
    client = DirectCaller().client

    for question in (op.Get(b""), op.Get(bytes(op.KEY_SIZE_MAX + 1)), op.Range(b"a", limit=-1)):
        with pytest.raises(op.TooMuch):
            client.question(question)
