"""The connections, the URLs, the mappers and the open files of fsspec, over topologies in memory."""

from __future__ import annotations

import gc
import io
import os
import pickle
import threading
from contextlib import nullcontext
from pathlib import Path

import fsspec
import pytest
from fsspec.callbacks import Callback

from nodes.files.clients import fsspec_file, fsspec_fs
from nodes.files.clients.fsspec_fs import ZactorFileSystem, disconnect
from nodes.files.operations import Pin, Unpin
from tests.nodes.files.test_client_sessions import disk  # noqa: F401 - a fixture
from zactor.replication.messages import EndSession

# ruff: noqa: F811 - the parameter is that fixture


@pytest.fixture
def fs(disk, monkeypatch) -> ZactorFileSystem:
    """A file system with the file `/f`, in which four bytes fill the buffer of a written file."""
    for module in (fsspec_file, fsspec_fs):
        monkeypatch.setattr(module, "PIECE_SIZE", 4)
    found = ZactorFileSystem("disk")
    found.pipe_file("/f", b"old")
    return found


@pytest.mark.parametrize("child_pid", [-1, 1 << 30])
def test_equal_arguments_share_a_client_but_only_within_one_process(disk, monkeypatch, child_pid):
    first = ZactorFileSystem("disk").files
    assert ZactorFileSystem("disk", auto_mkdir=False).files is first
    assert ZactorFileSystem("disk", dir=Path("kept")).files is not first
    disconnect()
    assert (disk.found_by, disk.clients) == ([("disk", None), ("disk", Path("kept"))], [])

    with ZactorFileSystem("disk").files as parents, monkeypatch.context() as child:
        parents.mkdir("/d")
        child.setattr(os, "getpid", lambda: child_pid)
        assert ZactorFileSystem("disk").files is not parents
        disconnect()
        assert (len(disk.clients), disk.sent(EndSession)) == (1, [])


@pytest.mark.parametrize("topology", [None, "disk", "t.yaml", "folder/t"])
def test_a_url_has_the_name_of_its_topology_however_that_was_given(disk, topology):
    fs = ZactorFileSystem(topology)
    assert (fs.unstrip_protocol("a"), fs.fsid) == ("zactor://disk/a", f"zactor_{topology or ''}")
    assert bool(disk.clients) == (topology != "disk"), "a name needs no connection"

    for url in ("zactor://disk//d/a/", "zactor:///d/b", "zactor::d/c", "zactor://other/d/e"):
        fs.touch(url)
    assert fs.ls("zactor://disk/d", detail=False) == ["/d/a", "/d/b", "/d/c"]
    assert fs.find("zactor://other/") == ["zactor://other/d/e"]
    assert [fsspec.url_to_fs(url)[0].fsid for url in ("zactor://other/a", "zactor:///a")] == ["zactor_other", "zactor_"]
    assert fsspec.url_to_fs("zactor:///a", topology="other")[0].fsid == "zactor_other"
    assert fsspec.url_to_fs("d/a", protocol="zactor")[0].fsid == "zactor_"
    assert [each.path for each in fsspec.open_files(["zactor://disk/d/a", "zactor://disk/d/b"])] == ["/d/a", "/d/b"]
    assert ZactorFileSystem._strip_protocol(["zactor://disk/a/", "b"]) == ["/a", "/b"]  # as fsspec calls them
    assert [ZactorFileSystem._parent(each) for each in ("/a/b", "/a", "/")] == ["/a", "/", "/"]


@pytest.mark.parametrize("is_own", [False, True])
def test_no_key_and_no_root_of_a_mapper_is_a_pattern(fs, is_own):
    def mapper_of(root: str):
        return fs.get_mapper(root) if is_own else fsspec.get_mapper(f"zactor://disk{root}")

    mapper = pickle.loads(pickle.dumps(mapper_of("/m")))
    mapper.update({"a": b"1", "ab": b"2", "[a]": b"3", "b": b"4", "c/d": b"5"})
    for error, call, argument in (
        (KeyError, mapper.__getitem__, "a*"),
        (KeyError, mapper.__delitem__, "a*"),
        (KeyError, mapper.__delitem__, "c"),
        (KeyError, mapper.getitems, ["a", "a*"]),
        (FileNotFoundError, mapper.delitems, ["a", "a*"]),
        (FileNotFoundError, mapper.delitems, ["[a]", "missing"]),
    ):
        with pytest.raises(error):
            call(argument)
    mapper_of("/m*").clear()
    assert not (is_own and fs.exists("/m*"))
    assert mapper.getitems(["[a]", "a*", "b"], on_error="omit") == {"[a]": b"3", "b": b"4"}
    assert isinstance(mapper.getitems(["a*"], on_error="return")["a*"], KeyError)
    assert fs.cat("/m/a*") == {"/m/a": b"1", "/m/ab": b"2"}

    mapper.delitems(["[a]", "b", "[a]"])
    del mapper["ab"]
    assert dict(mapper) == {"a": b"1", "c/d": b"5"}
    mapper.clear()
    assert (fs.find("/"), fs.isdir("/m")) == (["/f"], True)


@pytest.mark.parametrize("in_transaction", [False, True])
def test_without_auto_mkdir_only_a_mapper_makes_a_folder(fs, in_transaction):
    strict = ZactorFileSystem("disk", auto_mkdir=False)
    for verb, arguments in (("touch", ["/d/n"]), ("pipe_file", ["/d/n", b""]), ("put_file", [os.devnull, "/d/n"])):
        with pytest.raises(FileNotFoundError), strict.transaction if in_transaction else nullcontext():
            getattr(strict, verb)(*arguments)

    strict.get_mapper("zactor://other/m")["a/b"] = b"1"
    assert (fs.ls("/", detail=False), fs.cat("zactor://other/m/a/b")) == (["/f"], b"1")


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_put_and_a_get_tell_their_size_and_their_progress(fs, tmp_path, in_transaction):
    (tmp_path / "a").write_bytes(b"123456")
    put, got, poured = Callback(), Callback(), Callback()
    sink = io.BytesIO()

    with fs.transaction if in_transaction else nullcontext():
        fs.put_file(tmp_path / "a", "/d/a", put)
        fs.put_file(tmp_path, "/e")
    fs.get_file("/d/a", tmp_path / "new/a", got)
    fs.get_file("/d/a", io.BytesIO(), poured, outfile=sink)
    fs.get_file("/e", tmp_path / "e")

    assert [(each.size, each.value) for each in (put, got, poured)] == [(6, 6)] * 3
    assert ((tmp_path / "new/a").read_bytes(), sink.getvalue()) == (b"123456", b"123456")
    assert (tmp_path / "e").is_dir()


def test_a_copy_to_another_topology_has_the_extended_attributes(fs):
    fs.files.set_xattrs("/f", {b"user.a": b"1"})

    fs.copy("/f", "zactor://other/n")

    assert ZactorFileSystem("other").files.stat("/n").xattrs == ((b"user.a", b"1"),)


def test_a_walk_tells_the_callers_handler_of_a_missing_folder(fs):
    errors = []

    assert list(fs.walk("/missing", on_error=errors.append)) == list(fs.walk("/missing")) == []
    assert [type(each) for each in errors] == [FileNotFoundError]


@pytest.mark.parametrize("added", [b"+", b"0123456789"])
def test_mode_a_adds_all_bytes_at_the_close_and_only_at_the_end(fs, added):
    with fs.open("/f", "ab") as file:
        assert file.tell() == 3
        file.write(added)
        end = 3 + len(added)
        assert [file.seek(*how) for how in ((end,), (0, io.SEEK_CUR), (0, io.SEEK_END))] == [end] * 3
        with pytest.raises(OSError, match="writes only at the end"):
            file.seek(0)
        assert fs.cat("/f") == b"old"

    assert fs.cat("/f") == b"old" + added
    with pytest.raises(NotImplementedError, match="stored bytes cannot be changed"):
        fs.open("/f", "r+b")


@pytest.mark.parametrize("compression", [None, "infer"])
@pytest.mark.parametrize("path", ["/n.txt", "/n.gz"])
def test_a_text_is_written_with_its_options_and_is_compressed_by_its_name(fs, path, compression):
    for mode in ("wt", "a") if path == "/n.txt" else ("wt",):
        with fs.open(path, mode, encoding="utf-16", newline="\r\n", compression=compression) as file:
            file.write("é\n" if path == "/n.txt" else "é\né\n")

    with fs.open(path, "r", encoding="utf-16", newline="", compression=compression) as file:
        assert file.read() == "é\r\né\r\n"
    assert fs.cat(path).startswith(b"\x1f\x8b") == (path == "/n.gz" and compression == "infer")


def test_a_reader_keeps_its_version_until_it_is_closed_or_collected(fs, disk):
    def pinned() -> int:
        fs.touch("/other")  # a change takes the postponed ones along
        return len(disk.sent(Pin)) - len(disk.sent(Unpin))

    closed, forgotten = fs.open("/f", block_size=2), fs.open("/f")
    assert (fs.cat("/f"), closed.info()["size"], closed.blocksize) == (b"old", 3, 2)
    assert (isinstance(closed, io.IOBase), pinned(), len(disk.sent(Pin))) == (True, 2, 2)
    fs.pipe_file("/f", b"other")
    closed.discard()
    assert (closed.seekable(), closed.seek(-2, io.SEEK_END), closed.read(9), pinned()) == (True, 1, b"ld", 2)
    closed.close()
    closed.close()
    assert (closed.closed, pinned()) == (True, 1)
    del forgotten
    gc.collect()
    assert pinned() == 0


@pytest.mark.parametrize("content", [b"1", b"0123456789"])
@pytest.mark.parametrize("end", ["collected", "discarded", "closed"])
def test_only_a_discarded_file_leaves_the_old_one_and_none_leaves_a_thread(fs, content, end):
    before = set(threading.enumerate())

    file = fs.open("/f", "wb")
    assert file.write(content) == file.tell() == len(content)
    threads = set(threading.enumerate()) - before
    with pytest.raises(OSError, match="the file is still open"):
        file.commit()
    if end != "collected":
        file.discard()
        assert not any(each.is_alive() for each in threads)
        assert (file.write(content), file.flush(force=True), file.commit()) == (len(content), None, None)
        assert file.tell() == len(content)
    if end == "closed":
        file.close()
        assert file.closed
    del file
    for thread in threads:
        thread.join(5.0)

    assert ([each for each in threads if each.is_alive()], fs.cat("/f")) == (
        [],
        content if end == "collected" else b"old",
    )
