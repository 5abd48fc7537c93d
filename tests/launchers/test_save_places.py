"""A save goes through a pipe or to a URL and comes back whole. A stream that is cut or crafted changes nothing."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import math
import os
import random
import signal
import sys
import tarfile
from contextlib import nullcontext
from pathlib import Path

import fsspec
import pytest
from fsspec.spec import AbstractBufferedFile, AbstractFileSystem

from tests.launchers.test_saves import NEW, OLD, home_with, kept
from zactor.cli import main
from zactor.cli.commands import save as commands
from zactor.errors import Refused, UserError
from zactor.launchers.backup import archive, places, transfer
from zactor.launchers.backup.archive import save_age_s
from zactor.launchers.backup.tarstream import unpack
from zactor.live.home.folders import Home
from zactor.live.home.scratch import SCRATCH, scratch_folder
from zactor.live.state.cow_snapshot import SizedPieces
from zactor.storage import atomic
from zactor.topology.read import read
from zactor.values.secrets.urls import is_url, masked

TOPOLOGY = "name: t\nnodes: {kv: {kind: raft.peer, replicas: 1, links: {peers: kv}, settings: {machine: kv.store}}}"
FILES = NEW | {"b/" + "long" * 40: b"its name needs a header of its own"}


class Upload(AbstractBufferedFile):
    def _initiate_upload(self) -> None:
        self.parts = b""

    def _upload_chunk(self, final: bool = False) -> None:
        self.parts += self.buffer.getvalue()
        if len(self.parts) > Bucket.capacity:
            raise ConnectionError(f"{self.fs.storage_options} is full")
        if final:
            Bucket.objects[self.path] = self.parts[: len(self.parts) - Bucket.loses]

    def _fetch_range(self, start: int, end: int) -> bytes:
        return Bucket.objects[self.path][start:end]


class Bucket(AbstractFileSystem):
    """An object store, as fsspec's own classes make one: `close` commits an upload."""

    protocol = "bucket"
    cachable = False
    objects: dict[str, bytes]
    capacity: int
    loses: int

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, str]:
        return {"login": path.partition("://")[2].rpartition("@")[0]}

    def ls(self, path: str, detail: bool = True, **_options: object) -> list:
        below = {name[len(path) + 1 :].partition("/") for name in self.objects if name.startswith(f"{path}/")}
        found = [{"name": f"{path}/{name}", "type": "directory" if more else "file"} for name, more, _ in below]
        found = [each | {"size": len(self.objects.get(each["name"], b""))} for each in found]
        return found if detail else [each["name"] for each in found]

    def _open(self, path: str, mode: str = "rb", block_size: int = 0, **_options: object) -> Upload:
        return Upload(self, path, mode, block_size)


@pytest.fixture(autouse=True)
def world(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    fsspec.register_implementation("bucket", Bucket, clobber=True)
    Bucket.objects = {}
    Bucket.capacity = sys.maxsize
    Bucket.loses = 0
    topology = read(TOPOLOGY, tmp_path / "t.yaml")
    monkeypatch.setattr(commands, "stopped_topology", lambda _file: topology)
    monkeypatch.setattr(places, "PART_SIZE", 1024)
    monkeypatch.setattr(archive, "sync_tree", lambda _folder: None)
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.chdir(tmp_path)


def save(target: str, folder: Path = Path("one")) -> Home:
    home = home_with(folder, FILES)
    commands.save(target, "t.yaml", folder)
    return home


def restore(source: str, folder: Path = Path("other")) -> dict[str, bytes]:
    commands.restore(source, "t.yaml", True, folder)
    return {path: content for path, content in kept(Home(folder / "t", "t")).items() if "@setback" not in path}


def stream() -> bytes:
    save("bucket://b/stream")
    return Bucket.objects["b/stream"]


def tar_of(*members: tuple[str, bytes]) -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as made:
        for name, sort in members:
            member = tarfile.TarInfo(name)
            member.type = sort
            member.linkname = "../outside"
            made.addfile(member)
    return content.getvalue()


def test_a_save_goes_through_a_pipe_and_nothing_else_does(capfdbinary, monkeypatch) -> None:
    save("-")
    out, err = capfdbinary.readouterr()
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(out)))

    assert restore("-") == FILES
    assert err.startswith(b"t: saved 5 files")
    assert sorted(os.listdir("other/t")) == ["hand.lock", "lock", "memory.json", "state"]


@pytest.mark.parametrize("url", ["bucket://nightly/monday", "file://saves/monday.tar"])
def test_a_save_goes_to_a_new_url_and_says_that_it_is_not_encrypted(url: str, capsys) -> None:
    home = save(url)

    assert "not encrypted" in capsys.readouterr().err
    assert save_age_s(home) < math.inf
    assert restore(url) == FILES
    said = capsys.readouterr().err
    assert "old, and will be restored to other/t/state on this computer" in said
    assert said.endswith("t.yaml --dir other\n")
    with pytest.raises(UserError, match="exists; name a new file"):
        save(url)


def test_a_url_with_a_slash_gets_a_name_which_restore_lists() -> None:
    save("bucket://nightly/shop/")

    with pytest.raises(UserError, match=r"is a folder; name a backup in it, such as: t-\d{8}T\d{6}Z.tar"):
        restore("bucket://nightly/shop/")


def test_tar_makes_a_folder_of_a_stream_and_a_folder_may_be_packed_or_uploaded(tmp_path: Path) -> None:
    unpack(io.BytesIO(stream()), "it", (tmp_path / "saved").mkdir() or tmp_path / "saved")
    with tarfile.open("packed.tgz", "w:gz") as packed:
        packed.add("saved")
    Bucket.objects |= {f"b/{path}": path.read_bytes() for path in Path("saved").rglob("*") if path.is_file()}

    assert [restore(each) for each in ("saved", "packed.tgz", "bucket://b/saved")] == [FILES] * 3


def test_a_stream_that_is_cut_or_changed_anywhere_changes_nothing() -> None:
    whole = stream()
    home = home_with(Path("other"), OLD)
    cuts = {0, 1, len(whole) - 1, *range(0, len(whole), 512), *random.Random(1).sample(range(len(whole)), 5)}
    broken = [whole[:cut] for cut in cuts] + [whole.replace(b"after", b"later", 1), gzip.compress(whole)[:-30]]

    for content in broken:
        Path("cut.tar").write_bytes(content)
        with pytest.raises(UserError, match=r"^cut\.tar(/state/a/0/both is damaged| is not a backup)"):
            restore("cut.tar")

    assert kept(home) == OLD
    assert not list(home.folder.glob("*.*.*")) + list(home.folder.glob(f"{SCRATCH}*"))


@pytest.mark.parametrize(
    "members",
    [
        [("../outside", tarfile.REGTYPE)],
        [("state/a/../../../outside", tarfile.REGTYPE)],
        [("/outside", tarfile.REGTYPE)],
        [("state", tarfile.SYMTYPE)],
        [("state/a", tarfile.LNKTYPE)],
        [("state/a", tarfile.FIFOTYPE)],
    ],
)
def test_a_tar_that_leads_outside_is_refused(members: list, tmp_path: Path) -> None:
    members = [
        (name.replace("/outside", f"{tmp_path}/outside") if name[0] == "/" else name, sort) for name, sort in members
    ]
    Path("bad.tar").write_bytes(tar_of(*members))
    reason = "points? outside the backup" if members[0][1] == tarfile.REGTYPE else "is not a regular file"

    with pytest.raises(UserError, match=reason):
        restore("bad.tar")

    assert not list(tmp_path.rglob("outside"))
    assert not Path("other/t").exists()


def test_the_folder_that_a_killed_restore_has_left_is_removed() -> None:
    left = Path("other/t", f"{SCRATCH}x", "state")
    left.mkdir(parents=True)
    save("saved")

    restore("saved")

    assert not left.parent.exists()


def test_a_start_removes_what_a_killed_restore_has_left_but_no_folder_in_use() -> None:
    home = home_with(Path("other"), OLD)
    with scratch_folder(home.folder) as used:
        left = [home.folder / f"{SCRATCH}x" / "state", home.partly_restored / "a"]
        for folder in (*left, used / "state"):
            folder.mkdir(parents=True)

        with home.at_rest("starting"):
            assert [folder.parent.exists() for folder in left] == [False, False]
        assert (used / "state").exists()


def test_sigterm_ends_a_save_like_ctrl_c(monkeypatch) -> None:
    handlers = []
    monkeypatch.setattr(commands, "save_state", lambda *_, **__: handlers.append(signal.getsignal(signal.SIGTERM)))
    before = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    save("saved")

    assert (handlers, signal.signal(signal.SIGTERM, before)) == ([signal.default_int_handler], signal.SIG_DFL)


@pytest.mark.parametrize("compression", [gzip, bz2, lzma])
def test_a_compressed_stream_may_have_several_members_and_needs_its_end(compression) -> None:
    whole = stream()
    packed = compression.compress(whole[:700]) + compression.compress(whole[700:])
    Path("packed").write_bytes(packed)
    assert restore("packed") == FILES

    for content in (packed[:3], packed[:-1], packed[:40] + bytes(20) + packed[60:]):
        Path("packed").write_bytes(content)
        with pytest.raises(UserError, match=r"^packed is not a backup"):
            restore("packed")


@pytest.mark.parametrize("module", ["gzip", "bz2", "lzma", "compression.zstd"])
def test_a_compressed_stream_may_be_padded_to_a_block(module: str) -> None:
    compression = pytest.importorskip(module, reason="Python has zstd from 3.14 on")
    whole = stream()
    first, second = compression.compress(whole[:700]), compression.compress(whole[700:])
    Path("packed").write_bytes(first + second + bytes(1000))
    assert restore("packed") == FILES

    Path("packed").write_bytes(first + bytes(1000))
    with pytest.raises(UserError, match=r"^packed is not a backup"):
        restore("packed")


@pytest.mark.parametrize("way", ["unnamed file", "named file", "upload"])
def test_the_later_of_two_saves_at_once_does_not_replace_the_first(way: str, monkeypatch) -> None:
    url = "bucket://b/x" if way == "upload" else "file://saves/x"
    monkeypatch.setattr(places, "_OBJECT_STORES", ("bucket://",))
    if way == "named file":
        monkeypatch.setattr(atomic, "open_unnamed", lambda *_given: None)

    with pytest.raises(UserError, match="exists; name a new file"), places.writing(url) as write:  # noqa: PT012
        write(b"later")
        save(url)

    assert restore(url) == FILES
    assert not list(Path().rglob("*.part"))


@pytest.mark.parametrize("has_conditions", [True, False])
def test_s3_itself_refuses_a_name_that_is_taken_at_the_last_moment(has_conditions: bool, monkeypatch) -> None:
    def commit(upload: Upload) -> None:
        if upload.mode == "xb" and has_conditions:
            Bucket.objects[upload.path] = b"first"
            raise FileExistsError
        if upload.mode == "xb":
            raise OSError("NotImplemented")
        Bucket.objects[upload.path] = b"".join(written)

    written = [b"later"]
    monkeypatch.setattr(places, "_S3", ("bucket://",))
    monkeypatch.setattr(Upload, "commit", commit)
    monkeypatch.setattr(Upload, "_upload_chunk", lambda *_given, **_named: None)

    refused = pytest.raises(UserError, match="exists; name a new") if has_conditions else nullcontext()
    with refused, places.writing("bucket://b/x") as write:
        write(*written)

    assert Bucket.objects == {"b/x": b"first" if has_conditions else b"later"}


def test_the_later_of_two_saves_into_one_folder_leaves_the_first(monkeypatch) -> None:
    save("saved")
    head, _ = archive.read_save(Path("saved"))

    with monkeypatch.context() as patch:
        patch.setattr(Path, "iterdir", lambda _self: iter(()))  # the first save begins right after this look
        with pytest.raises(UserError, match="is not empty"), archive.new_save(Path("saved"), head):
            pass

    assert restore("saved") == FILES


def test_localhost_in_a_file_url_is_no_folder(tmp_path: Path) -> None:
    save(f"file://localhost{tmp_path}/x.tar")

    assert restore("x.tar") == FILES


@pytest.mark.parametrize(("capacity", "loses"), [(3000, 0), (sys.maxsize, 1)])
def test_a_target_that_is_full_or_loses_bytes_fails_the_save_without_its_secret(capacity: int, loses: int) -> None:
    Bucket.capacity = capacity
    Bucket.loses = loses

    with pytest.raises(Refused, match=r"the backup to bucket://me:\*\*\*@b/x failed: .*(is full|were sent)") as caught:
        save("bucket://me:hunter2@b/x")

    assert "hunter2" not in str(caught.value)
    assert save_age_s(Home(Path("one/t"), "t")) == math.inf


def test_an_upload_is_not_committed_if_the_save_fails(monkeypatch) -> None:
    def files(_self: object):
        yield "a/file", SizedPieces(5000, iter([b"1" * 5000]))
        raise UserError("host a: gone")

    monkeypatch.setattr(transfer.LocalState, "files", files)
    with pytest.raises(UserError, match="gone"):
        save("bucket://b/x")

    assert Bucket.objects == {}


def test_a_host_sends_the_sizes_of_its_files_to_who_asks(monkeypatch) -> None:
    home = home_with(Path("host"), {"a/file": b"123", "a/empty": b""})
    request = transfer.TransferRequest(with_sizes=True)
    asked = io.BytesIO()
    answer = io.BytesIO()
    transfer.Frames(answer, asked).say(transfer.msgspec.json.encode(request))
    transfer.serve(home, io.BytesIO(asked.getvalue()), answer)
    remote = transfer.RemoteState("a", [], request)
    remote._frames = transfer.Frames(io.BytesIO(answer.getvalue()), asked)

    found = {
        path: (pieces.size, b"".join(pieces)) for path, pieces in remote.files() if isinstance(pieces, SizedPieces)
    }

    assert found == {"a/file": (3, b"123"), "a/empty": (0, b"")}


@pytest.mark.parametrize(
    ("url", "text"),
    [
        ("gs://nightly/monday", "needs the package gcsfs, .* install gcsfs"),
        ("s4://nightly/monday", "fsspec does not know the protocol s4://"),
        ("memory://monday", "would exist only in memory, and would be lost when this command"),
        ("s3:/nightly/monday", "write s3:// to begin a URL"),
    ],
)
def test_a_url_that_cannot_hold_a_save_is_named(url: str, text: str, monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "gcsfs", None)

    with pytest.raises(UserError, match=text):
        save(url)


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("sftp://me:a%40b@host:22/x", "sftp://me:***@host:22/x"),
        ("s3://KEY:se/cr+et@bucket/x", "s3://KEY:***@bucket/x"),
        ("https://token@host/x?X-Amz-Signature=abc&b=2", "https://***@host/x?X-Amz-Signature=***&b=***"),
        ("simplecache::ftp://me:pw@host/x", "simplecache::ftp://me:***@host/x"),
        ("ftp://me:two words@host/x", "ftp://me:***@host/x"),
        ("s3://KEY:7/secret@bucket/x", "s3://KEY:***@bucket/x"),
        ("sftp://me@host:22/shop@2", "sftp://me@host:22/shop@2"),
        ("sftp://host:22/shop@2", "sftp://host:22/shop@2"),
    ],
)
def test_the_secrets_of_a_url_are_masked(url: str, shown: str) -> None:
    assert is_url(url)
    assert masked(url) == shown


def test_a_secret_that_a_library_has_split_or_decoded_is_masked() -> None:
    assert masked("no bucket KEY:se, no key cr+et", "s3://KEY:se/cr+et@bucket/x") == "no bucket KEY:***, no key ***"
    assert masked("wrong password a@b:c", "sftp://me:a%40b%3Ac@host/x") == "wrong password ***"


@pytest.mark.parametrize(
    "line",
    [
        "graph t.yaml -o URL",
        "up URL",
        "ps --dir URL",
        "ps -t URL",
        "logs -r URL",
        "new URL",
        "kv save URL",
        "fs get /a URL",
        "fs save URL",
        "save saved --dir URL",
    ],
)
def test_no_other_local_path_takes_a_url(line: str, capsys) -> None:
    assert main.run(line.replace("URL", "s3://me:hunter2@nightly/x").split()) == 2

    assert "s3://me:***@nightly/x is a URL" in capsys.readouterr().err
    assert not list(Path().glob("s3*"))


def test_the_variable_for_the_folder_takes_no_url(monkeypatch, capsys) -> None:
    monkeypatch.setenv("ZACTOR_DIR", "s3://nightly")

    assert main.run(["up"]) == 2
    assert "is a URL" in capsys.readouterr().err


def test_a_name_that_is_taken_is_refused_before_the_first_byte() -> None:
    Bucket.objects["b/x"] = b""
    Path("x").touch()

    for url in ("bucket://b/x", "file://x"):
        with pytest.raises(UserError, match="exists; name a new file"), places.writing(url):
            pytest.fail("the save has begun")


def forbid(*_given: object, **_named: object) -> None:
    raise PermissionError("this account may only write")


def test_an_account_that_may_only_write_saves_and_does_not_replace_a_save_that_it_cannot_see(monkeypatch) -> None:
    def commit(upload: Upload) -> None:
        if upload.mode == "xb":
            raise FileExistsError
        Bucket.objects[upload.path] = b"later"

    monkeypatch.setattr(Bucket, "info", forbid)
    with places.writing("bucket://b/x") as write:
        write(b"first")

    monkeypatch.setattr(places, "_S3", ("bucket://",))
    monkeypatch.setattr(Upload, "commit", commit)
    monkeypatch.setattr(Upload, "_upload_chunk", lambda *_given, **_named: None)
    with pytest.raises(Refused, match="FileExistsError"), places.writing("bucket://b/x") as write:
        write(b"later")

    assert Bucket.objects == {"b/x": b"first"}


@pytest.mark.parametrize("seed", range(20))
def test_all_parts_of_an_upload_but_the_last_have_one_size_of_which_few_enough_suffice(monkeypatch, seed) -> None:
    rng = random.Random(seed)
    pieces = [rng.randbytes(rng.choice((0, 1, 512, 1024, rng.randrange(9000)))) for _ in range(rng.randrange(3, 40))]
    sizes = []
    upload = Upload._upload_chunk
    monkeypatch.setattr(places, "PARTS_PLANNED", 7)
    monkeypatch.setattr(
        Upload, "_upload_chunk", lambda self, final: (sizes.append(self.buffer.tell()), upload(self, final))[1]
    )

    with places.writing("bucket://b/x", lambda: sum(map(len, pieces))) as write:
        for piece in pieces:
            write(piece)

    *full, last = sizes
    assert len(set(full)) <= 1
    assert last < max(full, default=math.inf)
    assert len(list(filter(None, sizes))) <= 7
    assert Bucket.objects["b/x"] == b"".join(pieces)


def test_the_parts_follow_the_size_of_the_state(monkeypatch) -> None:
    sizes = []
    upload = Upload._upload_chunk
    monkeypatch.setattr(places, "PARTS_PLANNED", 3)
    monkeypatch.setattr(
        Upload, "_upload_chunk", lambda self, final: (sizes.append(self.buffer.tell()), upload(self, final))[1]
    )

    assert len(stream()) > 10 * places.PART_SIZE
    assert 1 < len(sizes) <= 3


def test_a_host_tells_the_size_of_its_state() -> None:
    home = home_with(Path("host"), {"a/file": b"123", "a/empty": b""})
    request = transfer.TransferRequest(with_sizes=True, with_total=True)
    asked = io.BytesIO()
    answer = io.BytesIO()
    transfer.Frames(answer, asked).say(transfer.msgspec.json.encode(request))
    transfer.serve(home, io.BytesIO(asked.getvalue()), answer)
    remote = transfer.RemoteState("a", [], request)
    remote._frames = transfer.Frames(io.BytesIO(answer.getvalue()), asked)

    assert remote.expected_size() == 3 + 2 * transfer.FILE_OVERHEAD
    assert {path: b"".join(pieces) for path, pieces in remote.files()} == {"a/file": b"123", "a/empty": b""}


def test_a_failed_save_removes_its_file_from_a_place_that_writes_at_once(monkeypatch) -> None:
    monkeypatch.setattr(Bucket, "_open", lambda _self, *_given, **_named: Path("remote").open("wb"))  # noqa: SIM115
    monkeypatch.setattr(Bucket, "rm_file", lambda _self, _path: Path("remote").unlink())

    with pytest.raises(KeyboardInterrupt), places.writing("bucket://b/x"):
        raise KeyboardInterrupt

    assert not Path("remote").exists()


def test_a_pipe_that_takes_few_bytes_at_a_time_gets_them_all(capfdbinary, monkeypatch) -> None:
    write_some = os.write
    with monkeypatch.context() as patch, places.writing("-") as write:
        patch.setattr(os, "write", lambda handle, content: write_some(handle, content[:3]))
        write(b"0123456789")

    assert capfdbinary.readouterr().out == b"0123456789"


def test_a_terminal_takes_and_gives_no_save_and_standard_input_has_only_one(monkeypatch) -> None:
    with pytest.raises(UserError, match="only one input"):
        commands.restore("-", "t.yaml", purges="-")
    with pytest.raises(UserError, match="only one input"):
        commands.restore("-", "-")
    with pytest.raises(UserError, match="is empty"):
        save("")

    for name, command in (("stdin", restore), ("stdout", save)):
        with monkeypatch.context() as patch:
            patch.setattr(sys, name, type("Terminal", (io.StringIO,), {"isatty": lambda _self: True})())
            with pytest.raises(UserError, match="a terminal"):
                command("-")


@pytest.mark.parametrize("names", [("a", "a"), ("a", "a/b"), ("a/b", "a")])
def test_a_tar_with_a_name_twice_is_no_save(names: tuple[str, str], tmp_path: Path) -> None:
    with pytest.raises(UserError, match="twice"):
        unpack(io.BytesIO(tar_of(*((name, tarfile.REGTYPE) for name in names))), "it", tmp_path / "out")


@pytest.mark.parametrize(("tops", "found"), [("a", "out/a"), ("ab", "out")])
def test_no_save_is_picked_from_a_tar_with_several_and_its_padding_is_read(tops: str, found: str) -> None:
    source = io.BytesIO(tar_of(*((f"{top}/{archive.ABOUT}", tarfile.REGTYPE) for top in tops)) + bytes(200_000))

    assert (unpack(source, "it", Path("out")), source.read()) == (Path(found), b"")


@pytest.mark.parametrize("size", [4, 12, 20_000])
def test_the_streams_of_an_xz_file_may_each_be_padded(size: int) -> None:
    whole = stream()
    Path("packed").write_bytes(b"".join(lzma.compress(part) + bytes(size) for part in (whole[:700], whole[700:])))

    assert restore("packed") == FILES
