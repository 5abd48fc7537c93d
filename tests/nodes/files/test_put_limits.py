"""The limits of a put's space, of the sizes of its chunks, and of a session's pins."""

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.messages import BadCommit, NoRoom, TooMany
from nodes.files.metaserver import open_files
from nodes.files.metaserver.placement import footprint
from tests.nodes.files.machine import MIB, Machine


def test_a_put_may_take_the_last_byte_of_its_servers_and_gives_it_back() -> None:
    machine = Machine()
    machine.servers("a", "b", room=footprint(MIB) + footprint(10))
    inode = machine.do(op.Begin((None,))).inodes[0]

    machine.do(op.Allocate(inode, 1, 10))

    with pytest.raises(NoRoom):
        machine.do(op.Allocate(inode, 2, 1))
    machine.end(1)
    assert [each.reserved for each in machine.ask(op.GetSpace()).servers] == [0, 0]


@pytest.mark.parametrize("sizes", [(MIB, 0), (MIB, MIB + 1), (MIB - 1, MIB), (MIB + 1, 1)], ids=str)
def test_only_the_last_chunk_of_a_file_may_be_short_and_none_is_empty_or_long(sizes: tuple[int, int]) -> None:
    machine = Machine()
    machine.servers("a", "b")
    whole = machine.written(2 * MIB, "/a")
    chunks = tuple(op.SealedChunk(size, 1, 1, each.servers) for size, each in zip(sizes, whole.chunks, strict=True))

    with pytest.raises(BadCommit):
        machine.do(op.Commit(whole.inode, "/a", sum(sizes), 0, chunks))


def test_a_session_at_its_limit_of_pins_may_pin_only_the_same_files_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(open_files, "PINS_MAX", 2)
    pins = open_files.Pins()
    for session, inode in ((1, 10), (1, 11), (1, 11), (2, 11)):
        pins.add(session, inode)

    with pytest.raises(TooMany):
        pins.add(1, 12)
    assert [pins.remove(session, 11) for session in (3, 1, 1, 1, 2)] == [False, False, False, False, True]
