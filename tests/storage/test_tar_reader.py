"""The reader of tar streams: each rule for headers, padding, the end mark and compression, on handmade blocks."""

from __future__ import annotations

import bz2
import errno
import gzip
import io
import lzma
import sys
import tarfile
from functools import partial
from types import SimpleNamespace

import pytest
from crc32c import crc32c

from zactor.errors import Refused
from zactor.storage.tar_reader import DamagedArchive, TarReader

BLOCK = tarfile.BLOCKSIZE
END = bytes(2 * BLOCK)
xz = partial(lzma.compress, preset=0)


def member(name: str, content: bytes = b"", kind: bytes = tarfile.REGTYPE, size: int | None = None) -> bytes:
    info = tarfile.TarInfo(name)
    info.type = kind
    info.size = len(content) if size is None else size
    return info.tobuf(tarfile.GNU_FORMAT) + content + bytes(-len(content) % BLOCK)


def pax(records: bytes, *, is_sealed: bool = False, size: int | None = None) -> bytes:
    name = f"././@PaxHeader.zactor-{crc32c(records.ljust(BLOCK, bytes(1))):08x}" if is_sealed else "pax"
    return member(name, records, tarfile.XHDTYPE, size)


def global_pax(records: bytes) -> bytes:
    return member("global", records, tarfile.XGLTYPE)


FILE = member("file", b"content")
DIRTY = FILE[:-1] + b"!"
SEAL = pax(b"6 a=b\n", is_sealed=True)
FOUND = [("file", b"content")]


class Trickle:
    """A source that gives `step` bytes at a time, and at its end raises `error` or returns None."""

    def __init__(self, content: bytes, step: int, error: Exception | None = None) -> None:
        self._content = io.BytesIO(content)
        self._step = step
        self._error = error

    def read(self, size: int) -> bytes | None:
        some = self._content.read(min(size, self._step))
        if not some and self._error is not None:
            raise self._error
        return some or None


def read(content: bytes, step: int = 700, error: Exception | None = None) -> list[tuple[str, bytes]]:
    reader = TarReader(Trickle(content, step, error), "the.tar")
    found = [(info.name, b"".join(pieces)) for info, pieces in reader.members()]
    list(reader.rest())
    return found


@pytest.mark.parametrize(
    ("archive", "found"),
    [
        (b"", []),
        (global_pax(b"6 a=b\n"), []),
        (pax(b"5 a=\n6 b=c\n") + FILE, FOUND),
        (pax(b"") + FILE, FOUND),
        (member("n" * 200, b"x") + FILE, [("n" * 200, b"x"), *FOUND]),
        (member("folder", kind=tarfile.DIRTYPE, size=5) + member("empty"), [("folder", b""), ("empty", b"")]),
        (member("odd", b"skipped", b"Z") + FILE, [("odd", b""), *FOUND]),
        (SEAL + FILE + DIRTY, FOUND * 2),
        (SEAL + member("full", b"x" * (BLOCK - 1)) + FILE, [("full", b"x" * (BLOCK - 1)), *FOUND]),
    ],
    ids=range(9),
)
def test_a_whole_archive_gives_its_members(archive, found):
    assert read(archive + END) == found


@pytest.mark.parametrize(
    ("archive", "error"),
    [
        (FILE[:100], "the archive ends after 100 bytes, without an end-of-archive marker"),
        (FILE[:-1], "the archive ends after 1023 bytes, without an end-of-archive marker"),
        (FILE + END[: BLOCK - 1], "the archive ends after 1535 bytes, without an end-of-archive marker"),
        (FILE + END[:-1], "the end-of-archive marker is incomplete: the archive stops after 2047 bytes"),
        (FILE + b"F" + FILE[1:] + END, "the header at byte 1024 is damaged"),
        (FILE + member("file", size=-1) + END, "the header at byte 1024 is damaged"),
        (FILE + pax(b"6 a=b\n") + END, "the header at byte 1024 is damaged"),
        (pax(b"6 a=b\n") + global_pax(b"6 a=b\n") + END, "the header at byte 0 is damaged"),
        (member("n" * 200)[:-BLOCK] + END, "the header at byte 0 is damaged"),
        (pax(b"x a=b\n") + FILE + END, "the header at byte 0 is damaged"),
        (pax(b"6 a=bc") + FILE + END, "the header at byte 0 is damaged"),
        (pax(b"6 a=b\n", size=5) + FILE + END, "the header at byte 0 is damaged"),
        (pax(b"6 a=b\n0 a=b\n") + FILE + END, "the header at byte 0 is damaged"),
        (SEAL.replace(b"a=b", b"a=c") + FILE + END, "the header at byte 0 is damaged"),
        (SEAL.replace(b"a=b", b"a=v") + FILE + END, "the header at byte 0 is damaged"),
        (pax(b"6 a=b\n7") + FILE + END, "the header at byte 0 is damaged"),
        (SEAL + member("file", b"x" * (BLOCK - 1))[:-1] + b"!" + END, "the bytes after file are damaged"),
        (SEAL + DIRTY + END, "the bytes after file are damaged"),
        (SEAL + FILE.replace(b"content\0", b"content!") + END, "the bytes after file are damaged"),
    ],
    ids=range(19),
)
def test_a_cut_or_damaged_archive_is_refused_with_its_place(monkeypatch, archive, error):
    monkeypatch.setattr("zactor.storage.tar_reader.READ_SIZE", 100)

    with pytest.raises(DamagedArchive, match=f"^{error}$"):
        read(archive)


def with_damaged_map() -> bytes:
    """Return a sparse member of GNU tar whose header announces a block with more of its map. That block is text."""
    header = bytearray(member("sparse", kind=tarfile.GNUTYPE_SPARSE))
    header[482] = 1
    header[148:154] = b"%06o" % (int(header[148:154], 8) + 1)
    return bytes(header) + b"x" * BLOCK


@pytest.mark.parametrize(
    "damaged",
    [with_damaged_map(), pax(b"11 size=-5\n") + FILE, pax(b"14 size=-1000\n") + member("odd", kind=b"Z")],
    ids=["map", "negative size", "leads backwards"],
)
def test_headers_that_only_tarfile_understands_neither_end_the_archive_nor_repeat_it(damaged):
    with pytest.raises(DamagedArchive):
        read(FILE + damaged + END)


def test_the_headers_of_one_member_are_bounded(monkeypatch):
    monkeypatch.setattr("zactor.storage.tar_reader.HEADERS_SIZE_MAX", 3 * BLOCK)

    assert read(2 * (pax(b"6 a=b\n") + FILE) + END) == FOUND * 2
    with pytest.raises(DamagedArchive, match="the header at byte 0 is damaged"):
        read(pax(b"") + pax(b"6 a=b\n") + FILE + END)
    monkeypatch.setattr("zactor.storage.tar_reader.HEADERS_SIZE_MAX", 3 * BLOCK - 1)
    with pytest.raises(DamagedArchive, match="the header at byte 0 is damaged"):
        read(pax(b"6 a=b\n") + FILE + END)


def test_each_member_says_whether_it_is_sealed_and_the_first_global_records_stay():
    archive = global_pax(b"6 a=b\n") + FILE + SEAL + global_pax(b"6 c=d\n") + FILE + pax(b"6 a=b\n") + FILE
    reader = TarReader(io.BytesIO(archive + END + b"tail"), "the.tar")

    assert [reader.is_sealed for _, pieces in reader.members() if list(pieces)] == [False, True, False]
    assert (reader.global_records.rstrip(b"\0"), reader.position) == (b"6 a=b\n", len(archive) + BLOCK)
    assert b"".join(reader.rest()) == bytes(BLOCK) + b"tail"


@pytest.mark.parametrize(
    "compress", [gzip.compress, partial(bz2.compress, compresslevel=1), xz], ids=["gz", "bz", "xz"]
)
def test_all_compressed_streams_are_read_and_an_error_of_the_source_is_no_damage(compress):
    compressed = compress(FILE[:600]) + compress(FILE[600:] + END)
    assert read(compressed) == FOUND
    with pytest.raises(DamagedArchive, match="end"):
        read(compressed[:-1])

    long = compress(member("noise", b"".join(b"%x" % crc32c(b"%d" % number) for number in range(300))) + END)
    for error in (OSError(errno.EIO, "the disk"), Refused("the server")):
        with pytest.raises(type(error), match="the "):
            read(long[:-9], error=error)


@pytest.mark.parametrize("buffer_size", [1, 5, 9000])
def test_xz_streams_may_be_padded_and_followed_by_other_bytes_but_not_by_a_cut_stream(monkeypatch, buffer_size):
    monkeypatch.setattr(io, "DEFAULT_BUFFER_SIZE", buffer_size)
    monkeypatch.setattr("zactor.storage.tar_reader.READ_SIZE", 100)
    compressed = xz(FILE) + bytes(8) + xz(b"") + xz(END)

    for tail in (b"", bytes(12), b"other bytes", b"\xfd7zXZ!", b"\xfd7!"):
        assert read(compressed + tail) == FOUND
    with pytest.raises(DamagedArchive, match="the archive ends in the middle of its compressed data"):
        read(compressed + b"\xfd7z")


@pytest.mark.parametrize(("problem", "error"), [("Unknown frame descriptor", ""), ("", "RuntimeError")])
def test_of_the_errors_of_zstd_only_that_for_padding_is_no_damage(monkeypatch, problem, error):
    class Frames(io.BytesIO):
        """The file of `compression.zstd`, which Python has from 3.14 on, before bytes that are no frame."""

        def read1(self, size: int = -1) -> bytes:
            if plain := super().read1(size):
                return plain
            raise RuntimeError(problem)

    monkeypatch.setitem(sys.modules, "compression.zstd", SimpleNamespace(open=lambda _stream: Frames(FILE + END)))

    if error:
        with pytest.raises(DamagedArchive, match=f"^{error}$"):
            read(b"\x28\xb5\x2f\xfd")
    else:
        assert read(b"\x28\xb5\x2f\xfd") == FOUND


def sparse_member(*records: str) -> bytes:
    """Return a member in GNU's sparse format 1.0: `ab` at the byte 700 of 1,000. `records` come after GNU's own."""
    own = ("GNU.sparse.major=1", "GNU.sparse.minor=0", "GNU.sparse.name=café.img", "GNU.sparse.realsize=1000")
    lines = [b"%d %s\n" % (len(each.encode()) + 4, each.encode()) for each in (*own, *records)]
    return pax(b"".join(lines)) + member("GNUSparseFile.1/cafe.img", b"1\n700\n2\n".ljust(BLOCK, b"\0") + b"ab")


@pytest.mark.parametrize("records", [(), ("path=GNUSparseFile.1/café.img",), ("size=514",)])
def test_a_sparse_member_has_its_true_name_and_size(records: tuple[str, ...]) -> None:
    found = read(FILE + sparse_member(*records) + FILE + END)

    assert found == [*FOUND, ("café.img", bytes(700) + b"ab" + bytes(298)), *FOUND]
