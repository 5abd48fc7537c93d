"""A change that the namespace refuses names its cause, and changes nothing."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.messages import (
    CHUNKS_MAX,
    AlreadyExists,
    BadCommit,
    BadPath,
    LeaseExpired,
    NotFound,
    StaleVersion,
    WrongVolume,
)
from nodes.files.metaserver.formats import FORMAT
from nodes.files.metaserver.tables import ROOT
from tests.nodes.files.machine import MIB
from tests.nodes.files.new_namespace import (
    ANY,
    PLAIN,
    machine,  # noqa: F401 - a fixture
)
from zactor.errors import Refused


@pytest.mark.parametrize(
    ("change", "error", "text"),
    [
        (op.RemoveKey("/", is_folder=True), NotFound, "/: it does not refer to a folder"),
        (op.RemoveKey("/f", is_folder=True), NotFound, "/f: it does not refer to a folder"),
        (op.TakeSnapshot("/", ".."), BadPath, "cannot be the name of a snapshot"),
        (op.RemoveKey("/d"), NotFound, "/d: it does not refer to a file"),
        (op.RemoveEntry(ANY, op.Place(ROOT, "none")), NotFound, "there is no file or folder none"),
        (op.Create("/dangling", replace=True, below="/"), NotFound, "'x' in the path /dangling does not exist"),
    ],
)
def test_a_refusal_names_its_cause_and_changes_nothing(machine, change, error, text) -> None:
    machine.all(op.Create("/f"), op.MakeFolder("/d"), op.MakeLink("/dangling", "x/y"))
    before = machine.namespace.digest()

    with pytest.raises(error, match=text):
        machine.do(change)

    assert machine.namespace.digest() == before


@pytest.mark.parametrize("step", [-1, 1])
def test_a_change_with_a_number_that_is_off_by_one_is_refused_and_changes_nothing(machine, step) -> None:
    machine.do(op.Format(5), 0)
    (inode,) = machine.do(op.Begin((MIB + 5,)), 2).inodes
    machine.do(op.Allocate(inode, 1, 5), 2)
    machine.all(*[op.Rechain(inode, index, 1, ("s0", "s1")) for index in (0, 1)], session=2)
    before = machine.namespace.digest()

    def commit(size: int = MIB + 5, first_size: int = MIB, version: int = 2) -> op.Commit:
        chunks = tuple(op.SealedChunk(each, 7, version, ("s0", "s1")) for each in (first_size, 5))
        return op.Commit(inode, "/a", size, 0, chunks)

    machine.do(op.Abandon(inode), 2 + step)
    for change, session, error in (
        (commit(), 2 + step, LeaseExpired),
        (commit(size=MIB + 5 + step), 2, BadCommit),
        (commit(size=MIB + 5 + step, first_size=MIB + step), 2, BadCommit),
        (commit(version=2 + step), 2, BadCommit),
        (op.Rechain(inode, 0, 2 + step, ()), 2, StaleVersion),
        (op.Format(5 + step), 0, AlreadyExists),
        (op.AllowFormat(FORMAT + step), 0, Refused),
        (op.Report("s0", 100 + step, "", 9, 1, 8), 0, WrongVolume),
        (op.Report("s1", 101 + step, "", 9, 1, 8), 0, WrongVolume),
        (op.Report("s0", 101, "", 9, 0, 9) if step > 0 else op.Report("s1", 100, "", 9, 0, 9), 0, WrongVolume),
    ):
        with pytest.raises(error):
            machine.do(change, session)

    assert machine.namespace.digest() == before
    assert machine.do(op.Allocate(inode, CHUNKS_MAX - 1, 1), 2).version == 1
    assert machine.do(commit(), 2).size == MIB + 5


def test_a_chunk_that_moves_and_comes_back_leaves_the_record_of_its_file_as_it_was(machine) -> None:
    inode = machine.put("/a").inode
    servers = machine.content("/a").chunks[0].servers
    before = machine.namespace.digest()

    machine.do(op.Relocate(inode, 0, servers, servers[::-1]), 0)
    machine.do(op.Relocate(inode, 0, servers[::-1], servers), 0)

    assert machine.namespace.digest() == before


def test_a_new_file_cannot_be_an_append(machine) -> None:
    new_id = machine.do(op.ReserveIds(ANY, 1)).first
    put = machine.written(10, "")
    written = op.Written(put.inode, put.size, put.checksum, put.chunks)

    with pytest.raises(BadCommit, match="must refer to an existing file, and to the uploaded data"):
        machine.do(op.StoreFile(ANY, new_id, written, PLAIN, place=op.Place(ROOT, "a"), is_append=True))


def test_a_path_is_too_long_also_if_its_folder_was_just_used(machine) -> None:
    folder = ("/" + "\U0001f600" * 60) * 16
    machine.do(op.Create(f"{folder}/{'a' * 239}", below="/"))

    with pytest.raises(BadPath, match="4097 bytes"):
        machine.do(op.Create(f"{folder}/{'a' * 240}"))
