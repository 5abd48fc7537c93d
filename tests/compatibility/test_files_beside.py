"""The file system beside zactor 0.3.0 and 0.4.0: stored files, an upgrade in place, clients, and the way back."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from nodes.files import Files, NotUpgraded
from nodes.files.operations import Guard, MakeEntry, Settings
from nodes.files.operations import Place as Name
from tests.cli.transcript import Place
from tests.live.running import eventually
from tests.support.older import ROOT, python_with

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """\
name: mixed
nodes:
  metadata: {kind: files.metadata, replicas: 2, links: {servers: store}, settings: {copies: 1, lease: 60s}}
  store: {kind: files.server}
"""
OLD = bytes(range(256)) * 1_000


def test_content_is_shared_once_all_replicas_are_upgraded_and_older_clients_read_it(
    tmp_path_factory: pytest.TempPathFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    older = Path(python_with("0.3.0", tmp_path_factory)).parent
    installed = tmp_path / "installed"
    installed.symlink_to(older)
    place = Place(has_own_code=True)
    monkeypatch.setenv("XDG_RUNTIME_DIR", place.environment["XDG_RUNTIME_DIR"])
    (place.folder / "mixed.yaml").write_text(TOPOLOGY)
    (place.folder / "old").write_bytes(OLD)

    def zactor(line: str, code: Path = installed, *, fails: bool = False) -> str:
        done = place.shell(f"PYTHONPATH={code} {sys.executable} -P -m zactor.cli.main {line}")
        assert bool(done.code) == fails, done.err
        return done.out + done.err

    def install(code: Path) -> None:
        installed.unlink()
        installed.symlink_to(code)

    try:
        zactor("up -d mixed.yaml --timeout 60s")
        zactor("fs put old /old")
        with Files("mixed") as files:
            with pytest.raises(NotUpgraded, match="the leader runs an older version"):
                files.append(b"new", "/old")
            assert json.loads(zactor("fs du --json", ROOT)) == {"path": "/", "size": len(OLD), "stored": len(OLD)}
        install(ROOT)
        zactor("restart metadata/0")
        with Files("mixed") as files:
            with pytest.raises(NotUpgraded):
                files.snapshot("/", "early")
            files.copy("/old", "/by-bytes")
            assert files.content("/by-bytes").chunks != files.content("/old").chunks
        zactor("restart metadata/1")
        with Files("mixed") as files:
            files.copy("/old", "/log")
            for _ in range(4):
                files.append(b"line\n", "/log")
            files.snapshot("/", "monday")
            zactor("fs get /log /.snapshots/monday/old .", older)
            zactor("restart store")
            eventually(lambda: len(files.content("/log").chunks) == 2, 60)
        assert [(place.folder / name).read_bytes() for name in ("log", "old")] == [OLD + b"line\n" * 4, OLD]
        assert "no problem" in zactor("fs fsck --verify", older)
        zactor("down")
        install(older)

        assert "a snapshot in format 4" in zactor("up -d mixed.yaml --timeout 60s", fails=True)
    finally:
        place.shell("zactor down")
        place.close()


def test_ids_begin_once_all_replicas_have_left_0_4_and_its_clients_go_on(
    tmp_path_factory: pytest.TempPathFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    older = Path(python_with("0.4.0", tmp_path_factory)).parent
    installed = tmp_path / "installed"
    installed.symlink_to(older)
    place = Place(has_own_code=True)
    monkeypatch.setenv("XDG_RUNTIME_DIR", place.environment["XDG_RUNTIME_DIR"])
    (place.folder / "mixed.yaml").write_text(TOPOLOGY)

    def zactor(line: str, code: Path = installed, *, fails: bool = False) -> str:
        done = place.shell(f"PYTHONPATH={code} {sys.executable} -P -m zactor.cli.main {line}")
        assert bool(done.code) == fails, done.err
        return done.out + done.err

    def install(code: Path) -> None:
        installed.unlink()
        installed.symlink_to(code)

    try:
        zactor("up -d mixed.yaml --timeout 60s")
        with Files("mixed") as files:
            files.put(OLD, "/old")
            files.snapshot("/", "monday")
            install(ROOT)
            zactor("restart metadata/0")
            old = files.append(b"line\n", "/old")
            with pytest.raises(NotUpgraded, match=r"a mount needs zactor 0\.5 or later on all metadata servers"):
                files.run(lambda client: client._metadata.check_ids())
            zactor("restart metadata/1")
            eventually(lambda: files.stat("/old").id, 60)
            files.change((MakeEntry(Guard(), Name(1, "pipe"), "file", Settings(owner=7), special="pipe"),))
            zactor("fs get /old /pipe /.snapshots/monday . -r", older)
            zactor("fs put old /old", older)

            assert (old.id, files.stat("/old").id) == (0, old.inode)
        found = [(place.folder / name).read_bytes() for name in ("old", "pipe", "monday/old")]
        assert found == [OLD + b"line\n", b"", OLD]
        assert "differ" not in zactor("logs", ROOT)
        zactor("down")
        install(older)

        assert "a snapshot in format 4" in zactor("up -d mixed.yaml --timeout 60s", fails=True)
    finally:
        place.shell("zactor down")
        place.close()
