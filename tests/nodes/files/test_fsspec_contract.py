"""Users of fsspec rely on this: a name that exists is no pattern, a URL leads back, and the specification holds."""

from __future__ import annotations

import gc
import pickle
import random
import zipfile
from pathlib import Path
from typing import Any

import fsspec
import pytest

import zactor
from nodes.files.clients.fsspec_fs import ZactorFileSystem, disconnect
from nodes.files.clients.localfiles import PIECE_SIZE
from tests.nodes.files.conftest import FSSPEC

pytestmark = [pytest.mark.live, pytest.mark.costly]

LARGE = random.Random(1).randbytes(5 * PIECE_SIZE + 12_345)


# --- names with signs of patterns
ODD = ["/report[1].txt", "/what?", "/all*", "/dir[1]/a.txt"]


@pytest.mark.parametrize("odd", ODD)
def test_a_name_that_exists_is_that_name(fs: ZactorFileSystem, tmp_path: Path, odd: str) -> None:
    others = ["/report1.txt", "/whatx", "/all", "/all1", "/dir1/a.txt"]
    for path in (*others, odd):
        fs.pipe_file(path, path.encode())

    assert fs.glob(odd) == [odd]
    assert fs.cat(odd) == odd.encode()
    fs.get(odd, str(tmp_path / "got"))
    assert (tmp_path / "got").read_bytes() == odd.encode()
    fs.copy(odd, "/copy")
    fs.mv("/copy", "/moved")
    assert fs.cat("/moved") == odd.encode()
    fs.mv(odd, "/elsewhere")
    fs.mv("/elsewhere", odd)
    fs.rm([odd, "/moved"])
    assert fs.find("/") == sorted(others)


@pytest.mark.parametrize("is_by_url", [False, True])
def test_a_missing_key_of_a_mapper_is_no_pattern(fs: ZactorFileSystem, is_by_url: bool) -> None:
    def get_mapper(root: str) -> Any:
        return fsspec.get_mapper(f"zactor://fsspec{root}") if is_by_url else fs.get_mapper(root)

    content = {"a1": b"1", "a2": b"2", "b*": b"star", "b1": b"3"}
    mapper = pickle.loads(pickle.dumps(get_mapper("/map")))  # as dask sends it to a worker
    mapper.update(content)

    for use in (mapper.__getitem__, mapper.__delitem__, mapper.pop, lambda key: mapper.getitems([key])):
        with pytest.raises(KeyError):
            use("a*")
    with pytest.raises(FileNotFoundError):
        mapper.delitems(["b1", "a?"])
    get_mapper("/m*").clear()

    assert mapper.get("a[12]") is None
    assert mapper.getitems(["a*", "b*"], on_error="omit") == {"b*": b"star"}
    assert isinstance(mapper.getitems(["a*"], on_error="return")["a*"], KeyError)
    assert dict(mapper) == content
    assert mapper.pop("b*") == b"star"
    del mapper["a1"]
    assert sorted(mapper) == ["a2", "b1"]
    mapper.clear()
    assert not mapper


def test_in_a_folder_with_such_a_name_patterns_are_patterns(fs: ZactorFileSystem, tmp_path: Path) -> None:
    for path in ("/dir[1]/a.txt", "/dir[1]/b.txt", "/dir[1]/c.csv", "/dir1/d.txt"):
        fs.pipe_file(path, path.encode())

    assert fs.glob("/dir[1]/*.txt") == ["/dir[1]/a.txt", "/dir[1]/b.txt"]
    assert fs.glob("/dir[12]/*.txt") == ["/dir1/d.txt"]
    with fsspec.open_files("zactor://fsspec/dir[1]/*.txt") as files:
        assert [file.read() for file in files] == [b"/dir[1]/a.txt", b"/dir[1]/b.txt"]
    fs.get("/dir[1]", str(tmp_path / "got"), recursive=True)
    assert sorted(path.name for path in (tmp_path / "got").iterdir()) == ["a.txt", "b.txt", "c.csv"]


def test_a_file_here_with_such_a_name_is_put(fs: ZactorFileSystem, tmp_path: Path) -> None:
    for name in ("report[1].txt", "report1.txt"):
        (tmp_path / name).write_text(name)

    fs.put(str(tmp_path / "report[1].txt"), "/docs/")
    fs.put(str(tmp_path / "report[1].txt"), "/other")

    assert {path: fs.cat_file(path) for path in fs.find("/")} == dict.fromkeys(
        ["/docs/report[1].txt", "/other"], b"report[1].txt"
    )


# --- URLs
def test_a_url_that_is_printed_leads_to_the_same_file(running: Path, fs: ZactorFileSystem) -> None:
    fs.pipe("/a/b", b"here")

    for same in (
        fs,
        ZactorFileSystem(),
        ZactorFileSystem(str(running.parent / "t.yaml")),
        ZactorFileSystem(dir=str(running)),
    ):
        url = same.unstrip_protocol("/a/b")
        assert url == "zactor://fsspec/a/b"
        assert fsspec.open(url).open().read() == b"here"


def test_a_reader_that_nobody_closed_does_no_harm_to_the_next_client(fs: ZactorFileSystem) -> None:
    fs.pipe("/a", b"1")
    reader = fs.open("/a")
    disconnect()
    del reader
    gc.collect()

    assert fs.cat("/a") == b"1"


@pytest.mark.extra
def test_paths_of_two_topologies_in_one_list_are_two(fs: ZactorFileSystem, tmp_path: Path) -> None:
    file = tmp_path / "t.yaml"
    file.write_text(FSSPEC.replace("name: fsspec", "name: second"))
    with zactor.launch(file, folder=tmp_path / "kept"):
        urls = ["zactor://fsspec/d/a", "zactor://second/d/a"]
        with fsspec.open_files(urls, "wb") as files:
            for url, written in zip(urls, files, strict=True):
                written.write(url.encode())
        with fsspec.open_files(urls) as files:
            assert [read.read() for read in files] == [url.encode() for url in urls]

        second = ZactorFileSystem("second")
        assert second.cat("/d/a") == urls[1].encode()
        assert fs.cat(urls) == {"/d/a": urls[0].encode(), urls[1]: urls[1].encode()}
        assert fs.find("zactor://second/") == [urls[1]]
        fs.files.set_xattrs("/d/a", {b"user.a": b"1"})
        fs.copy("/d/a", "zactor://second/copy")
        assert fs.find_files("zactor://second/")[0].stat("/copy").xattrs == ((b"user.a", b"1"),)
        fs.mv("zactor://second/d/a", "/moved")
        assert second.find("/") == ["/copy"]
        assert fs.cat("/moved") == urls[1].encode()


# --- as fsspec has it
def test_folders_on_the_way_are_made_when_folders_are(fs: ZactorFileSystem) -> None:
    strict = ZactorFileSystem("fsspec", auto_mkdir=False)

    strict.makedirs("/m/n/o")

    assert fs.isdir("/m/n/o")
    with pytest.raises(FileNotFoundError):
        strict.mkdir("/p/q", create_parents=False)


def test_the_third_argument_of_open_is_the_size_of_blocks(fs: ZactorFileSystem) -> None:
    fs.pipe("/a", b"12345")

    with fs.open("/a", "rb", 1 << 16) as file:
        assert (file.blocksize, file.read()) == (1 << 16, b"12345")


def test_what_is_moved_onto_itself_stays(fs: ZactorFileSystem) -> None:
    fs.pipe("/d/a", b"1")

    fs.mv("/d", "/d", recursive=True)
    fs.mv("/d/a", "/d/")

    assert fs.find("/") == ["/d/a"]


@pytest.mark.parametrize("how", ["pipe_file", "put_file"])
def test_all_that_is_written_in_a_transaction_appears_at_its_end(
    fs: ZactorFileSystem, tmp_path: Path, how: str
) -> None:
    (tmp_path / "here").write_bytes(b"1")

    def write(*, is_half: bool) -> None:
        with fs.transaction:
            if how == "pipe_file":
                fs.pipe_file("/a", b"1")
            else:
                fs.put_file(str(tmp_path / "here"), "/a")
            assert fs.find("/") == []
            if is_half:
                raise ValueError("half of it")

    with pytest.raises(ValueError, match="half"):
        write(is_half=True)
    assert fs.find("/") == []

    write(is_half=False)
    assert fs.cat("/a") == b"1"


@pytest.mark.parametrize("encoding", ["utf-16", "utf-32", "utf-8-sig", "utf-16-le", "latin-1"])
@pytest.mark.parametrize("wrapped_by", ["it", "fsspec"])
def test_text_has_the_bytes_of_a_local_file(
    fs: ZactorFileSystem, tmp_path: Path, encoding: str, wrapped_by: str
) -> None:
    def write(file: Any) -> None:
        with file:
            for word in ("na\xefve", "\n", "again"):
                file.write(word)

    write((tmp_path / "a").open("w", encoding=encoding))
    opened: Any = fs.open if wrapped_by == "it" else fsspec.open
    write(opened("zactor://fsspec/a", "w", encoding=encoding).__enter__())

    assert fs.cat("/a") == (tmp_path / "a").read_bytes()


def test_who_writes_may_seek(fs: ZactorFileSystem) -> None:
    with fs.open("/parts", "wb") as file:  # as fsspec.fuse does: each part at its offset, and some too early
        for offset in (0, 2 * PIECE_SIZE, PIECE_SIZE, 3 * PIECE_SIZE):
            file.seek(offset)
            file.write(LARGE[offset : offset + PIECE_SIZE])
    with fs.open("/stream", "wb") as file:
        file.write(LARGE)
        assert file.seek(file.tell()) == file.seek(0, 2) == len(LARGE)
        with pytest.raises(OSError, match="cannot seek after"):
            file.seek(0)
        file.write(b"end")
    with fs.open("/a.zip", "wb") as file, zipfile.ZipFile(file, "w") as archive:
        archive.writestr("large", LARGE)

    assert fs.cat("/parts") == LARGE[: 4 * PIECE_SIZE]
    assert fs.cat("/stream") == LARGE + b"end"
    with fs.open("/a.zip") as file, zipfile.ZipFile(file) as archive:
        assert archive.read("large") == LARGE


def test_a_file_is_got_into_another_that_is_open(fs: ZactorFileSystem) -> None:
    fs.pipe("/a", LARGE)

    with fs.open("/b", "wb") as file:
        fs.get_file("/a", file)

    assert fs.cat("/b") == LARGE
