"""An archive that is cut or damaged at any byte is an error, and a damaged file replaces nothing."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import random
import sys
import tarfile
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import cache
from typing import Any

import pytest

from nodes.files.chunks import content_crc, file_checksum
from nodes.files.clients import tar
from nodes.files.clients.tar_checks import ContentCheck, DamagedContent, content_comment, read_archive
from tests.nodes.files.differential import MemoryFiles, Tree
from tests.nodes.files.test_archive import tar_of
from zactor.errors import UserError
from zactor.storage.tar_reader import DamagedArchive

TREE: Tree = {"/d/a": b"one" * 200, f"/d/{'long' * 30}": b"two", "/d/link": "a"}
COMPRESSIONS = pytest.mark.parametrize("compress", [gzip.compress, bz2.compress, lzma.compress])
STRIDES = pytest.mark.parametrize("stride", [37, pytest.param(1, marks=pytest.mark.extra)])


@pytest.fixture
def files() -> Iterator[MemoryFiles]:
    with closing(MemoryFiles()) as found:
        yield found


def save(files: MemoryFiles, path: str) -> bytes:
    sink = io.BytesIO()
    files.run(lambda client: tar.save(client, path, sink))
    return sink.getvalue()


def restore(files: MemoryFiles, archive: bytes, path: str) -> list[str]:
    problems: list[str] = files.run(lambda client: tar.restore(client, io.BytesIO(archive), path)).problems
    return problems


@cache
def saved() -> bytes:
    with closing(MemoryFiles()) as files:
        files.fill(TREE)
        return save(files, "/d")


def members(archive: bytes) -> list[Any] | None:
    """All that is read from an archive; None if it is refused."""
    try:
        items = list(read_archive(io.BytesIO(archive)))
    except Exception:
        return None
    if any(isinstance(item, DamagedContent) for item in items):
        return None
    return [item if isinstance(item, bytes) else (item.get_info(), item.pax_headers) for item in items]  # type: ignore[union-attr]


def flipped(archive: bytes, offset: int) -> bytes:
    damaged = bytearray(archive)
    damaged[offset] ^= 1 << offset % 8
    return bytes(damaged)


@STRIDES
def test_a_saved_archive_that_is_cut_anywhere_is_refused(stride: int) -> None:
    assert members(saved())
    for size in (*range(0, len(saved()), stride), *range(0, len(saved()), tarfile.BLOCKSIZE)):
        assert members(saved()[:size]) is None, size


@STRIDES
def test_a_saved_archive_that_is_damaged_anywhere_is_refused(stride: int) -> None:
    for offset in range(0, len(saved()), stride):
        found = members(flipped(saved(), offset))
        is_checksum = offset % tarfile.BLOCKSIZE in range(148, 156)  # it may be padded in several ways
        assert found is None or (is_checksum and found == members(saved())), offset


def test_a_block_of_zeros_anywhere_is_refused() -> None:
    for start in range(0, len(saved()), tarfile.BLOCKSIZE):
        damaged = saved()[:start] + bytes(tarfile.BLOCKSIZE) + saved()[start + tarfile.BLOCKSIZE :]
        assert damaged == saved() or members(damaged) is None, start


@COMPRESSIONS
@pytest.mark.parametrize("stride", [5, pytest.param(1, marks=pytest.mark.extra)])
def test_a_compressed_archive_is_verified_to_its_last_byte(compress: Callable[[bytes], bytes], stride: int) -> None:
    plain = tar_of(("a", random.Random(1).randbytes(100)), ("b", b"two"))
    archive, whole = compress(plain), members(plain)

    assert members(archive) == members(compress(plain[:700]) + compress(plain[700:])) == whole is not None
    for offset in range(len(archive) - 1, -1, -stride):
        assert members(archive[:offset]) is None, offset
        assert members(flipped(archive, offset)) in (None, whole), offset  # the time in gzip's header is free


@pytest.mark.parametrize("form", [tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
def test_an_archive_of_another_tar_needs_its_end_mark(form: int) -> None:
    body = b"".join(tarfile.TarInfo(name).tobuf(form) for name in ("a", "long" * 30))

    assert members(body + bytes(1024))
    assert not any(members((body + bytes(1024))[:size]) for size in range(0, len(body) + 1024, 32))


def test_joined_archives_are_refused_and_not_half_restored() -> None:
    with pytest.raises(DamagedArchive, match="must be restored one by one"):
        list(read_archive(io.BytesIO(tar_of(("a", b"1")) + tar_of(("b", b"2")))))


@pytest.mark.parametrize("seed", range(5))
def test_the_checksum_of_a_content_is_the_same_in_any_pieces(seed: int) -> None:
    rng = random.Random(seed)
    chunks = [rng.randbytes(rng.choice((1, 65_536, 65_537, 200_000))) for _ in range(rng.randint(1, 5))]
    check = ContentCheck(content_comment(file_checksum([content_crc(each) for each in chunks]), map(len, chunks)))
    content = io.BytesIO(b"".join(chunks))

    while piece := content.read(rng.randint(1, 150_000)):
        assert not check.is_right
        check.add(piece)
    assert check.is_right


@pytest.mark.parametrize("size", [1_000, 2_500_000])
def test_a_damaged_file_is_named_and_replaces_nothing(files: MemoryFiles, size: int) -> None:
    content = random.Random(size).randbytes(size)
    files.fill({"/d/a": content, "/d/b": b"b", "/to/a": b"old"})
    archive = save(files, "/d")

    problems = restore(files, flipped(archive, archive.index(content[:100]) + 50), "/to")

    assert problems == ["a: is damaged in the archive, and is left out"]
    assert (files.read("/to/a"), files.read("/to/b")) == (b"old", b"b")
    assert restore(files, archive, "/to") == []
    assert files.read("/to/a") == content


def test_a_python_without_the_decompression_does_not_blame_the_archive(files: MemoryFiles, monkeypatch) -> None:
    archive = lzma.compress(saved())
    monkeypatch.setitem(sys.modules, "lzma", None)

    with pytest.raises(UserError, match=r"^cannot read the compressed archive: this Python lacks the module lzma"):
        restore(files, archive, "/to")


def test_the_error_of_a_cut_archive_counts_the_files_before_the_cut(files: MemoryFiles) -> None:
    with pytest.raises(UserError, match=r"without an end-of-archive marker[.] Files stored so far: 2"):
        restore(files, tar_of(("a", b"1"), ("b", b"2"), ("c", b"3"))[:2048], "/to")

    assert [item.name for item in files.list("/to")] == ["a", "b"]


def test_an_empty_folder_is_saved_and_restored(files: MemoryFiles) -> None:
    files.mkdir("/empty")

    assert restore(files, save(files, "/empty"), "/to") == []


def test_a_link_that_is_there_is_replaced_and_not_written_through(files: MemoryFiles) -> None:
    files.fill({"/kept/x": b"kept", "/to/file": "/kept/x", "/to/folder": "/kept"})

    assert restore(files, tar_of(("file", b"1"), ("folder", None), ("folder/x", b"2")), "/to") == []
    assert [files.read(path) for path in ("/kept/x", "/to/file", "/to/folder/x")] == [b"kept", b"1", b"2"]
