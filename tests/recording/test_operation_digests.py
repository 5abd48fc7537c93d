"""Recordings have digests of the operations in `zactor.world`, so no class or field of them may be renamed."""

from __future__ import annotations

import msgspec
import pytest

from zactor import world
from zactor.recording.values import operation_digest

LONG = bytes(1 << 20)

DIGESTS = [
    (world.Append("n", "f", b"data"), 0x1F53FE35),
    (world.Append("n", "f", LONG), 0xE213EEB5),
    (world.Write("n", "f", 1, b"data"), 0x661A1429),
    (world.Write("n", "f", 1, b"data", follows=True), 0xB7ECE051),
    (world.Write("n", "f", 1, LONG), 0xC091EE49),
    (world.Read("n", "f", 1, 2), 0xA2E6B0F4),
    (world.Truncate("n", "f", 1), 0x18B1BA5E),
    (world.Size("n", "f"), 0x0875C452),
    (world.Peek("n", "f"), 0x6D591F6A),
    (world.Rename("n", "f", "g"), 0x38C64328),
    (world.Remove("n", "f"), 0xACC06730),
    (world.List("n", "f"), 0x08F32218),
    (world.SyncFolder("n", "f"), 0xE3FDF8E6),
    (world.FreeBytes("n"), 0xA5C41EB4),
    (world.Sync("n", ("f",)), 0xB406A5CF),
    (world.Map("n", "f", 1), 0x43275A6A),
    (world.Call(len, (1,), {"key": 2}), 0x66D413A0),
    (world.InThread(len, (1,), {"key": 2}), 0x7A5B7022),
    (world.Iterate(len, (1,), {"key": 2}), 0x102A091C),
    (world.Listen("n", "tcp://127.0.0.1:1"), 0x8EE42964),
    (world.ListenAs("n", "tcp://127.0.0.1:1"), 0x5DC7A43A),
    (world.ListenToAll("n", "tcp://127.0.0.1:1"), 0xE6162BAD),
    (world.ListenWithKeys("n", "tcp://127.0.0.1:1"), 0x551EBAA6),
    (world.Hear("n"), 0xB6E9052B),
    (world.Say("n", [[b"name", b"frame"]]), 0x61C3FC56),
]
"""An operation of each class, with the digest that released versions record. Add rows, and never change one."""


@pytest.mark.parametrize(("operation", "digest"), DIGESTS, ids=[type(operation).__name__ for operation, _ in DIGESTS])
def test_an_operation_has_the_digest_that_recordings_hold(operation: object, digest: int) -> None:
    assert operation_digest(7, operation) == digest


def test_each_class_of_operations_has_a_row() -> None:
    classes = {each for each in vars(world).values() if isinstance(each, type) and issubclass(each, msgspec.Struct)}

    assert classes == {type(operation) for operation, _ in DIGESTS}
