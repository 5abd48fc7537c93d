"""The cases of `bench files` that write into a large file of a mounted folder: SQLite, and random writes."""

from __future__ import annotations

import os
import sqlite3
import time
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from random import Random

from tests.bench.files.content import PIECE_BYTES
from tests.bench.worker import Case, blocking

ROW_SIZE = 1_000
WRITE_SIZE = 4_096

REST_S = 4.0
"""A file has come to rest if its space has not changed for so long. A peer's, that long after the writes."""


class InPlaceCases:
    """Writes in `mount`, and prepares files in `local`. `space_of` returns the stored bytes of a file in `mount`."""

    def __init__(self, mount: Path, local: Path, space_of: Callable[[str], int] | None = None) -> None:
        self._mount = mount
        self._local = local
        self._space_of = space_of
        self._rng = Random(1)
        self._checksums: dict[str, int] = {}  # of the files that `_file` has made

    def cases(self) -> Mapping[str, Case]:
        """All of them, by name."""
        return {
            "transactions": blocking(self.transactions),
            "reread": blocking(self.reread),
            "space": blocking(self.space),
        }

    def transactions(self, size_bytes: int, count: int) -> Iterator[float]:
        """Transactions that each change one random row of a database of about this size."""
        rows = size_bytes // 1_024
        with closing(sqlite3.connect(self._database(rows), isolation_level=None)) as database:
            (before,) = database.execute("SELECT changes FROM total").fetchone()
            yield 0
            for _ in range(count):
                database.execute("BEGIN")
                row = self._rng.randint(1, rows)
                database.execute("UPDATE items SET content = randomblob(?) WHERE id = ?", (ROW_SIZE, row))
                database.execute("UPDATE total SET changes = changes + 1")
                database.execute("COMMIT")
            yield count
        with closing(sqlite3.connect(self._database(rows))) as database:
            if database.execute("SELECT changes FROM total").fetchone() != (before + count,):
                raise RuntimeError("a transaction is lost")

    def _database(self, rows: int) -> Path:
        """Return a database with so many rows. It is made on the local disk at the first call, and copied."""
        path = self._mount / f"rows-{self._local.name}-{rows}.db"
        if not path.exists():
            local = self._local / path.name
            with closing(sqlite3.connect(local)) as database, database:
                database.execute("CREATE TABLE total AS SELECT 0 AS changes")
                database.execute("CREATE TABLE items (id INTEGER PRIMARY KEY, content BLOB)")
                database.executemany("INSERT INTO items (content) VALUES (randomblob(?))", [(ROW_SIZE,)] * rows)
            _copy(local, path)
            local.unlink()
        return path

    def reread(self, size_bytes: int, writes: int) -> Iterator[float]:
        """Read a file that has had so many synced random writes, and has then come to rest."""
        name = self._file(size_bytes, writes)
        yield 0
        checksum = _checksum_of(self._mount / name)
        yield size_bytes
        if checksum != self._checksums[name]:
            raise RuntimeError(f"{name} does not have what was written")

    def space(self, size_bytes: int, writes: int) -> Iterator[float]:
        """The stored bytes of the file of `reread`, for one copy."""
        assert self._space_of is not None, "only our mount has this row"
        yield 0
        yield self._space_of(self._file(size_bytes, writes))

    def _file(self, size_bytes: int, writes: int) -> str:
        """Return the name of a file with so many writes. It is made at the first call, beside a local twin."""
        name = f"written-{self._local.name}-{size_bytes}-{writes}"
        if name not in self._checksums:
            twin = self._local / name
            with twin.open("wb") as file:
                file.writelines(self._rng.randbytes(PIECE_BYTES) for _ in range(size_bytes // PIECE_BYTES))
            _copy(twin, self._mount / name)
            with twin.open("r+b", buffering=0) as local, (self._mount / name).open("r+b", buffering=0) as mounted:
                for _ in range(writes):
                    piece = self._rng.randbytes(WRITE_SIZE)
                    offset = self._rng.randrange(size_bytes // WRITE_SIZE) * WRITE_SIZE
                    os.pwrite(local.fileno(), piece, offset)
                    os.pwrite(mounted.fileno(), piece, offset)
                    os.fsync(mounted.fileno())
            self._checksums[name] = _checksum_of(twin)
            twin.unlink()
            self._rest(name)
        return name

    def _rest(self, name: str) -> None:
        space_of = self._space_of or (lambda _name: 0)
        before = None
        while before != (space := space_of(name)):
            before = space
            time.sleep(REST_S)


def _copy(local: Path, path: Path) -> None:
    with local.open("rb") as source, path.open("wb") as target:
        while piece := source.read(PIECE_BYTES):
            target.write(piece)


def _checksum_of(path: Path) -> int:
    """Read what the servers have, and not what this kernel has kept."""
    checksum = 0
    with path.open("rb", buffering=0) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        while piece := file.read(PIECE_BYTES):
            checksum = zlib.crc32(piece, checksum)
    return checksum
