"""`fs restore` turns long runs of zeros into holes, and is otherwise a put."""

from __future__ import annotations

import asyncio
import io
import tarfile
from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from nodes.files import operations as op
from nodes.files.clients import sparse_puts, tar
from nodes.files.clients.client import IdClient
from nodes.files.clients.metadata import NewFile
from nodes.files.clients.sparse_puts import PAGE_SIZE, RUN_SIZE_MIN, HoleFinder, put_sparse
from nodes.files.messages import NoRoom
from tests.nodes.files.conftest import System, User
from tests.nodes.files.machine import MIB
from tests.nodes.files.mount.mounts import Mounts, with_mounts
from tests.nodes.files.test_appends import assert_whole
from zactor.actor import on
from zactor.message import Message

SPARSE = b"a" * PAGE_SIZE + bytes(3 * MIB) + b"b" * PAGE_SIZE + bytes(MIB)


def divided(pieces: list[bytes], run_size_min: int) -> list[op.Span]:
    """Return the spans of a stream, after checking that they and their bytes give the stream again."""
    whole = b"".join(pieces)
    finder = HoleFinder(len(whole), run_size_min)
    sent = io.BytesIO(b"".join([*(each for piece in pieces for each in finder.add(piece)), *finder.end()]))
    again = bytearray(len(whole))
    for span in finder.spans:
        again[span.start : span.start + span.size] = sent.read(span.size)
    assert (again, sent.read()) == (whole, b"")
    return finder.spans


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 5 * PAGE_SIZE)), max_size=12), st.integers(1, 4))
def test_spans_and_holes_give_the_stream_again(runs: list[tuple[bool, int]], pages: int) -> None:
    whole = b"".join([bytes([is_content]) * size for is_content, size in runs])
    step = 3 * PAGE_SIZE + pages - 1

    spans = divided([whole[start : start + step] for start in range(0, len(whole), step)], pages * PAGE_SIZE)

    assert all(b.start - a.start - a.size >= pages * PAGE_SIZE for a, b in pairwise(spans))


@pytest.mark.parametrize(("size", "count"), [(RUN_SIZE_MIN - PAGE_SIZE, 1), (RUN_SIZE_MIN, 2)])
def test_a_run_becomes_a_hole_from_a_size_on_also_across_pieces(size: int, count: int) -> None:
    page = b"x" * PAGE_SIZE

    assert len(divided([page + bytes(PAGE_SIZE), b"", bytes(size - PAGE_SIZE) + page], RUN_SIZE_MIN)) == count


@pytest.mark.parametrize("seed", range(5))
def test_near_the_limit_of_spans_the_long_runs_still_become_holes(monkeypatch, seed: int) -> None:
    monkeypatch.setattr(sparse_puts, "SPANS_MAX", 10)
    monkeypatch.setattr(sparse_puts, "FREE_HOLES", 5)
    rng = Random(seed)
    pieces = [b"x" * PAGE_SIZE + bytes(PAGE_SIZE * rng.choice((1, 2, 9))) for _ in range(40)]

    spans = divided([*pieces, bytes(MIB), b"x", bytes(MIB)], PAGE_SIZE)

    assert len(spans) == 6
    assert sum(span.size for span in spans) < MIB
    assert len(divided([b"x" * PAGE_SIZE + bytes(PAGE_SIZE << (8 - number)) for number in range(9)] * 2, 1)) <= 10
    assert len(divided([*pieces[:5], *[b"x" * PAGE_SIZE + bytes(MIB >> number) for number in range(8)]], 1)) == 10


# --- through an archive
def archive_of(members: dict[str, bytes]) -> io.BytesIO:
    sink = io.BytesIO()
    with tarfile.open(fileobj=sink, mode="w") as archive:
        for name, content in members.items():
            info = tarfile.TarInfo(name)
            info.size = len(content)
            archive.addfile(info, io.BytesIO(content))
    return io.BytesIO(sink.getvalue())


async def content_of(m: Mounts, path: str) -> bytes:
    sink = io.BytesIO()
    await m.files.get(path, sink)
    return sink.getvalue()


async def saved(m: Mounts, path: str) -> io.BytesIO:
    sink = io.BytesIO()
    await tar.save(m.files, path, sink)
    return io.BytesIO(sink.getvalue())


@with_mounts
async def test_a_restored_file_has_holes_and_all_its_other_facts(m: Mounts) -> None:
    await m.files.mkdir("/d")
    await m.files.put(SPARSE, "/d/caf\udce9", mode=0o600, attributes={"type": b"disk"}, mtime_ns=5)
    await m.files.set_xattrs("/d/caf\udce9", {b"user.a": b"1"})
    await m.files.hard_link("/d/caf\udce9", "/d/link")

    report = await tar.restore(m.files, await saved(m, "/d"), "/back")

    found = [each async for each in m.files.list("/back")]
    assert (report.problems, [each.name for each in found]) == ([], ["caf\udce9", "link"])
    stat = found[0]
    assert (stat.hole_size, stat.mode, stat.mtime_ns, stat.links) == (4 * MIB, 0o600, 5, 2)
    assert (stat.attributes, stat.xattrs) == ((("type", b"disk"),), ((b"user.a", b"1"),))
    assert await content_of(m, "/back/link") == SPARSE


@with_mounts
async def test_a_file_without_long_runs_stays_plain_and_one_of_zeros_takes_no_space(m: Mounts) -> None:
    dense = b"x" + bytes(RUN_SIZE_MIN) + b"y"
    put = await m.files.put(dense, "/put")

    await tar.restore(m.files, archive_of({"dense": dense, "zeros": bytes(MIB)}), "/")

    restored = await m.files.stat("/dense")
    assert (restored.hole_size, restored.checksum) == (0, put.checksum)
    assert ((await m.files.stat("/zeros")).hole_size, await content_of(m, "/zeros")) == (MIB, bytes(MIB))
    assert m.cluster.namespace.writes.puts == {}


@with_mounts
async def test_a_sparse_member_replaces_only_its_own_name_and_no_folder(m: Mounts) -> None:
    await m.files.put(b"old", "/a")
    await m.files.hard_link("/a", "/b")
    await m.files.mkdir("/folder")

    report = await tar.restore(m.files, archive_of({"a": SPARSE, "folder": SPARSE}), "/")

    assert report.problems == ["folder: /folder is a folder"]
    assert [each.name async for each in m.files.list("/")] == ["a", "b", "folder"]
    assert (await content_of(m, "/a"), await content_of(m, "/b")) == (SPARSE, b"old")
    assert m.cluster.namespace.servers.stored == 2 * PAGE_SIZE + 3


@with_mounts
async def test_a_damaged_sparse_member_leaves_nothing(m: Mounts) -> None:
    await m.files.put(SPARSE, "/f")
    archive = bytearray((await saved(m, "/f")).getvalue())
    archive[2 * MIB] = 1

    report = await tar.restore(m.files, io.BytesIO(archive), "/back")

    await asyncio.sleep(0)
    assert report.problems == ["f: is damaged in the archive, and is left out"]
    assert ([each async for each in m.files.list("/back")], m.cluster.namespace.writes.puts) == ([], {})


@with_mounts
async def test_a_sparse_member_near_the_longest_path_is_refused_and_leaves_nothing(m: Mounts) -> None:
    for name in ("d" * 254, "é" * 127, "\U000f0001" * 31 + "d" * 6):  # the last one grows when it is escaped
        folder = f"/{name}" * 16 + "/dddddd"
        await m.files.mkdir(folder, parents=True)

        report = await tar.restore(m.files, archive_of({"f": SPARSE}), folder)

        assert ["the path is too long" in each for each in report.problems] == [True]
        assert [each async for each in m.files.list(folder)] == []


@with_mounts
async def test_a_sparse_member_may_be_in_a_folder_whose_name_is_no_plain_text(m: Mounts) -> None:
    for name in ("caf\udce9", "Icon\r"):
        report = await tar.restore(m.files, archive_of({f"{name}/f": SPARSE}), "/")

        assert (report.problems, await content_of(m, f"/{name}/f")) == ([], SPARSE)


# --- on servers that are too small for the zeros
class DoSparsePut(Message[op.Stat]):
    content: bytes


class SparseUser(User):
    @on(interleave=True)
    async def put_sparse(self, message: DoSparsePut) -> op.Stat:
        async def pieces():
            yield message.content

        return await put_sparse(IdClient(self._files), pieces(), len(message.content), NewFile("/f"))


@pytest.mark.costly
@pytest.mark.parametrize("chunk_size", [MIB // 2, 4 * MIB])
def test_a_file_fits_if_its_content_does(monkeypatch, chunk_size: int) -> None:
    monkeypatch.setattr("tests.nodes.files.conftest.User", SparseUser)
    system = System(servers=2, capacity=MIB, chunk_size=chunk_size)
    content = (b"x" * PAGE_SIZE + bytes(2 * PAGE_SIZE)) * 200

    with pytest.raises(NoRoom):
        system.ask(DoSparsePut(content=b"x" * 2 * MIB))
    stat = system.ask(DoSparsePut(content=content))

    assert (stat.hole_size, system.get("/f")) == (400 * PAGE_SIZE, content)
    system.run(10)
    assert_whole(system)
