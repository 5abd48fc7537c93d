"""What a restore from a file sends, and what a generated load records."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any

import pytest

from nodes.kv import export, load
from nodes.kv import operations as op
from tests.nodes.kv.test_copies import DirectCaller
from tests.nodes.kv.test_load import Door, drive
from tests.nodes.raft.disks import run
from zactor.errors import UserError
from zactor.message import Ref


def test_an_empty_store_is_restored_without_a_request_and_blank_lines_are_skipped() -> None:
    caller = DirectCaller()

    run(export.put_all(caller.client, export.read([b"\n", *export.written(0, []), b" \n"], "file")))

    assert caller.asked == []
    with pytest.raises(UserError, match=r"use the zactor that wrote it$"):
        export.read([b'{"zactor_kv":2,"revision":0,"keys":0}'], "file")


def test_the_transactions_of_a_restore_share_their_requests() -> None:
    caller = DirectCaller()
    items = [export.ExportLine(b"%d" % number, b"v") for number in range(2 * export.BATCH_COUNT + 1)]
    run(export.put_all(caller.client, items[:1]))  # opens the session

    run(export.put_all(caller.client, items))

    assert {each.sequence: len(each.bodies) for each in caller.asked[2:]} == {2: 16, 3: 16, 4: 1}
    assert len(caller.machine.store.items.by_key) == len(items)


@pytest.mark.parametrize(
    ("level", "read", "arguments"),
    [("linearizable", "get", 1), ("session", "get_session", 1), ("bounded", "get_bounded", 2)],
)
def test_a_load_records_each_operation_with_its_answer_in_the_given_shares(
    level: Any, read: str, arguments: int
) -> None:
    settings = load.LoadSettings(clients=3, keys=1, seconds=0.15, reads=0.2, swaps=0.5, level=level, bound_s=2.0)

    measured, history = drive(Door(), settings)

    calls = [operation.call for operation in history.operations()]
    counts = Counter(call.function for call in calls if call.known)
    assert [function for function, _ in counts.most_common()] == ["cas", "put", read]
    assert list(map(len, measured.latencies_ns.values())) == [counts[read], counts["put"], counts["cas"]]
    assert {call.arguments for call in calls if call.function == read} == {("0", 2000)[:arguments]}
    assert 0 < measured.swapped == sum(call.result[1] for call in calls if call.function == "cas") < counts["cas"]


def test_a_refused_operation_of_a_load_has_certainly_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(op, "STORE_SIZE_MAX", len(b"load"))
    settings = load.LoadSettings(clients=1, seconds=0.03, reads=0, swaps=0)

    measured, history = drive(Door(), settings)

    assert (measured.failed, measured.unknown) == ({"StoreFull": 3}, 0)
    assert [operation.outcome for operation in history.operations()] == ["failed"] * 3
    assert asyncio.run(load.run(Door(), [Ref("kv")], settings)) == measured
