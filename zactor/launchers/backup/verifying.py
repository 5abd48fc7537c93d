"""Verifies the checksums of journals, snapshots and chunks while a save copies them, so that its nodes can start.

A stream cannot be read again, so each file is checked as its pieces pass. The segments of file servers are not checked,
since only the metadata knows whether a damaged record there is still needed.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

from zactor.deploys.rollout.changes import listing
from zactor.errors import Corrupt
from zactor.launchers.backup.archive import SaveHead
from zactor.launchers.backup.forms import sharded_saves
from zactor.live.home.folders import CLUSTER
from zactor.storage.journal import HEADER, SIGNED, TORN_SIZE_MAX, holds_record, origin_of, scan
from zactor.storage.length import LENGTH, JournalLength, describe_loss, length_in
from zactor.storage.statefolder import DURABLE, STATE_NOTE
from zactor.topology.plugins import registry

_VERIFY_CHUNK = "nodes.files.chunks:verified_file"
_NUMBERED = re.compile(r"(journal|snapshot)\.([0-9]+)")
_OF_A_SHARD = re.compile(r"([^/]+)(/[0-9]+)?/@shards/@([0-9]+)")
_IN_USE = re.compile(rf"({DURABLE}/[^/]+|[^/]+(/[0-9]+)?)(/@[^/]+)*")
"""The folder of a node or of its child. Any other folder in it has files that were given up, or those of a user."""


class StateVerifier:
    """Finds damage in the state of a save's nodes. Pass each file through `verified`, and then call `faults`."""

    def __init__(self, head: SaveHead) -> None:
        self._cluster = head.cluster
        self._prefixes = tuple(f"{name}/" for name in (*head.nodes, DURABLE))
        self._lengths: dict[str, JournalLength] = {}  # by folder, as are the next four
        self._sizes: defaultdict[str, dict[str, int]] = defaultdict(dict)  # the whole bytes of each numbered file
        self._damage: dict[str, str] = {}  # that prevents a start
        self._damage_of_logs: dict[str, str] = {}  # outside of a log's folder, the file is a user's with such a name
        self._lost_rows: dict[str, str] = {}  # damage that costs a copy of a shard only some entities
        self._chunks: dict[str, bool] = {}  # by the name of a chunk's file: whether any server has it whole

    def verified(self, path: str, pieces: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the pieces of a file, and note its damage."""
        folder, _, name = path.rpartition("/")
        if not path.startswith(self._prefixes) or not _IN_USE.fullmatch(folder):
            yield from pieces
        elif name == STATE_NOTE:
            content = b"".join(pieces)
            if self._cluster.encode() not in content:
                self._damage[folder] = f"{name} names another topology than the file {CLUSTER}"
            yield content
        elif name == LENGTH:
            for piece in pieces:
                self._lengths[folder] = length_in(piece)
                yield piece
        elif name.endswith(".chunk"):
            is_whole = yield from registry.load(_VERIFY_CHUNK, None)(name, pieces)
            self._chunks[name] = is_whole or self._chunks.get(name, False)
        elif _OF_A_SHARD.fullmatch(folder) and name.startswith("snapshot.") and _NUMBERED.fullmatch(name):
            yield from self._blocks(folder, name, pieces)
        else:
            yield from self._records(folder, name, pieces)

    def _blocks(self, folder: str, name: str, pieces: Iterable[bytes]) -> Iterator[bytes]:
        self._sizes[folder][name] = 0  # only that of a journal matters
        try:
            if text := (yield from sharded_saves().verified_snapshot(name, pieces)):
                self._lost_rows[folder] = text
        except Corrupt as problem:
            self._damage[folder] = str(problem)

    def _records(self, folder: str, name: str, pieces: Iterable[bytes]) -> Iterator[bytes]:
        """Check a journal, or a file that was written whole and has no places in its records."""
        is_snapshot = name.startswith("snapshot.") and bool(_NUMBERED.fullmatch(name))
        is_whole = is_snapshot or name in ("copy", "identity")
        is_ours = is_whole or bool(_NUMBERED.fullmatch(name))
        size = 0  # of the valid records
        rest = b""
        last = b""
        for number, piece in enumerate(pieces):
            yield piece
            is_ours = is_ours or (number == 0 and _may_have_records(name, piece))
            if is_ours and len(rest) <= TORN_SIZE_MAX:
                rest += piece
                found = scan(rest, None if is_whole else origin_of(name) + size)
                rest = rest[found.size :]
                size += found.size
                last = found.records[-1] if found.records else last
        if not is_ours:
            return
        self._sizes[folder][name] = size
        is_cut = is_snapshot and not last.startswith(b"e")  # see `replication/log/snapshots.py`
        is_damaged = bool(rest or is_cut) if is_whole else holds_record(rest)
        if is_damaged:
            found_in = self._damage if size or not is_whole else self._damage_of_logs
            found_in[folder] = f"{name} is damaged at offset {size:,}"

    def faults(self, absent: Collection[str] = (), *, is_stream: bool = False) -> list[str]:
        """Describe the damage that no other copy makes up for. The state lacks the `absent` instances.

        Damaged copies of a shard may have each row between them. Only a folder can show that, so a stream is faulty.
        """
        damage = {
            folder: text
            for folder in self._lengths
            if (text := self._damage_of_logs.get(folder) or self._loss_in(folder))
        }
        damage |= self._damage
        faults = [f"{folder}/{text}" for folder, text in damage.items() if not _OF_A_SHARD.fullmatch(folder)]
        if lost := [name for name, is_whole in self._chunks.items() if not is_whole]:
            faults.append(f"the file servers have only damaged copies of {listing(lost)}; see: zactor fs fsck --verify")
        shards: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
        for folder in self._sizes.keys() | damage.keys():
            if found := _OF_A_SHARD.fullmatch(folder):
                shards[found[1], found[3]].append(folder)
        for (node, shard), copies in sorted(shards.items()):
            broken = sorted(damage.keys() & copies)
            away = sum(name.partition("/")[0] == node for name in absent)
            if broken and 2 * (len(broken) + away) >= len(copies) + away:
                faults.append(f"{node}, shard {shard}: {damage[broken[0]]}")
            elif is_stream and all(each in damage or each in self._lost_rows for each in copies):
                faults.append(f"{node}, shard {shard}: {self._lost_rows[min(self._lost_rows.keys() & copies)]}")
        return faults

    def _loss_in(self, folder: str) -> str:
        """Describe a missing file or a lost end in a folder with the file `length`, or return ""."""
        known = self._lengths[folder]
        sizes = self._sizes[folder]
        snapshots = [int(found[2]) for found in map(_NUMBERED.fullmatch, sizes) if found and found[1] == "snapshot"]
        # The journals of durable actors have no snapshot beside them, since each begins with one.
        first = known.number if folder.startswith(DURABLE) else max(snapshots, default=1)
        for number in range(first, known.number + 1) if known.size else ():
            name = f"journal.{number}"
            if name not in sizes:
                return f"{name} is missing, or the snapshot that replaces it"
            if number == known.number and sizes[name] < known.size:
                return describe_loss(name, sizes[name], known.size)
        return ""


def _may_have_records(name: str, beginning: bytes) -> bool:
    """Return whether a file is one of zactor's. A user's actor may give its journals any names."""
    if len(beginning) >= HEADER.size and HEADER.unpack_from(beginning)[1] == origin_of(name):
        return True
    is_signed = beginning.startswith(SIGNED, HEADER.size)
    return is_signed and not scan(beginning).records
