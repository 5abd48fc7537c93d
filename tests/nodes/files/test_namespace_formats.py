"""What the namespace stores beside older replicas, and how it numbers inodes in each era."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

from random import Random

import msgspec
import pytest

from nodes.files import operations as op
from nodes.files.messages import NotUpgraded, chunk_id
from nodes.files.metaserver import snapshots
from nodes.files.metaserver.inodes import ChunkVerdict
from nodes.files.metaserver.migrate import bring_over
from nodes.files.metaserver.superblock import CLOCK_STEP, INODES_MAX, ORIGIN_SHIFT
from nodes.files.metaserver.tables import ROOT
from tests.nodes.files.machine import MIB, Machine, restored
from tests.nodes.files.new_namespace import (
    ANY,
    machine,  # noqa: F401 - a fixture
)
from tests.nodes.files.test_former import LOG, MACHINE, NODE, Former
from tests.nodes.raft.disks import run
from zactor.errors import Corrupt
from zactor.message import encode
from zactor.system.checksum import crc32c


def states_of_a_story(upgrade: op.Change) -> tuple[int, int]:
    """Return the digest after some changes, and a checksum of their outcomes and of a listing."""
    machine = Machine()
    machine.servers("a", "b", "c")
    machine.do(upgrade, 0)
    for path, size in (("/d/1", 10), ("/d/2", 2 * MIB), ("/d/3", 10), ("/d/4", 10)):
        machine.put(path, size, below="/")
    machine.put("/old", mtime_ns=5, attributes=(("type", b"text"),))
    machine.do(op.Compose("/whole", (op.Part("/d/3"), op.Part("/d/4"))))
    machine.all(op.MakeFolder("/d"), op.MakeFolder("/d/empty"), op.SetMode("/d/1", 0o600), op.Pin("/d/2"))
    if isinstance(upgrade, op.AllowIds):
        machine.all(op.TakeSnapshot("/", "kept"), op.TakeSnapshot("/d", "open"))
        machine.do(op.SetMode("/d/empty", 0o700))
        machine.do(op.PinFile(op.Guard(), machine.ask(op.GetStat("/old")).id))
    else:
        machine.answers.append(machine.namespace.query(encode(op.GetKeys("/", delimiter=b"/"))))
    return machine.namespace.digest(), crc32c(b"".join(machine.answers))


@pytest.mark.parametrize(
    ("upgrade", "of_0_5"),
    [
        (op.Where(), (0x901C9D1643709DB8, 0xAD1EB724)),
        (op.AllowSharing(), (0x0488D72F23D2758E, 0x80F021B5)),
        (op.AllowIds(), (0x2F8075FCF38A935E, 0xD1EBEA3B)),
    ],
)
def test_until_the_format_is_allowed_state_and_outcomes_have_the_bytes_of_version_0_5(upgrade, of_0_5) -> None:
    assert states_of_a_story(upgrade) == of_0_5


@pytest.mark.parametrize("volume", [2, 99])  # the first is the index at which ids are allowed
def test_an_era_begins_with_the_first_permission_of_ids_and_after_that_only_with_a_rewind(volume) -> None:
    machine = Machine()
    machine.do(op.Format(volume), 0)
    machine.namespace.rewound(50)
    with pytest.raises(NotUpgraded):
        machine.ask(op.GetEntry(0, ROOT))
    eras = []
    for _ in range(2):
        machine.do(op.AllowIds(), 0)
        eras.append(machine.ask(op.GetEntry(0, ROOT)).era)
    machine.namespace.rewound(60)

    assert eras[0] == eras[1] != machine.ask(op.GetEntry(0, ROOT)).era


@pytest.mark.parametrize(("index", "inode"), [(INODES_MAX - 1, INODES_MAX - 1), (INODES_MAX, INODES_MAX // CLOCK_STEP)])
def test_a_leader_skips_inodes_by_its_index_or_by_the_clock_once_that_is_too_large(machine, index, inode) -> None:
    machine.namespace.superblock.lead(index)

    assert machine.do(op.Create("/a")).inode == inode


def test_chunks_are_foreign_from_just_below_the_origin_and_from_the_next_inode_on(machine) -> None:
    machine.namespace.take_origin(100 << ORIGIN_SHIFT)
    machine.do(op.Lead(), 0)
    last = machine.do(op.Create("/a")).inode

    verdicts = [machine.namespace.inodes.verdict("s0", chunk_id(inode, 0), 1, 1) for inode in (99, 100, last, last + 1)]

    assert verdicts == [ChunkVerdict.FOREIGN, ChunkVerdict.GARBAGE, ChunkVerdict.GARBAGE, ChunkVerdict.FOREIGN]


@pytest.mark.parametrize(
    ("gap", "text"),
    [
        ("journal", "journal.2 is missing"),
        (1, "6 comes directly after change 4"),
        (-1, "4 comes directly after change 4"),
    ],
)
def test_a_former_folder_with_a_gap_is_not_converted(gap, text) -> None:
    former = Former()
    run(former.live(with_snapshot=False))
    if gap == "journal":
        run(former.begin(3))
    else:
        former.index += gap
        run(former.log(former.change(2, 3, op.Create("/late"))))

    with pytest.raises(Corrupt, match=text):
        run(bring_over(former.disk, MACHINE, NODE, Random(1), LOG))


def test_a_snapshot_keeps_the_owner_of_the_root_and_is_refused_with_a_short_column(machine) -> None:
    root = machine.do(op.SetSettings(ANY, ROOT, op.Settings(owner=7)))
    machine.restart()
    assert (machine.stat("/"), root.owner) == (root, 7)
    machine.put("/a")
    *first, last = machine.namespace.snapshot()

    with pytest.raises(Corrupt, match="unequal numbers of names"):
        restored([*first, encode(msgspec.structs.replace(snapshots.decode_part(last), records=[]))])
