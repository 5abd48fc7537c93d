"""The log and the snapshots of a typed machine are stored data: the bytes that 0.10.0 has written stay readable."""

from pathlib import Path

import msgspec

from tests.machines.stores import Driven, Item, StoreV2
from zactor.kernel.formats.machine_calls import codec_of, decode_result

STORED = msgspec.msgpack.decode(Path(__file__).with_name("stored-0.10.0.msgpack").read_bytes())
"""The entries of a `StoreV1` that was upgraded, each with its session and its result, and the snapshot after them."""

STATE = {"size_max": 9, "values": {"a": Item("122", 1)} | {str(n): Item("x", 0) for n in range(40)}, "upgraded_at": 143}


def test_the_log_gives_the_same_results_and_the_same_state():
    peer = Driven(StoreV2, [])

    for session, body, result in STORED["entries"]:
        assert peer.apply(body, session) == result

    assert vars(peer.machine) == STATE


def test_the_snapshot_is_restored_and_a_kept_result_is_read():
    peer = Driven(StoreV2, STORED["snapshot"], size_max=9)
    _, _, result = STORED["entries"][-1]

    assert vars(peer.machine) == STATE
    assert len(set(peer.adapter.definition_marks())) == 1
    assert codec_of(StoreV2.drop).decode_answer(decode_result(result)) is False
