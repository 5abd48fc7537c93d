"""The file system beside zactor 0.3.0 and 0.4.0: stored files, an upgrade in place, clients, and the way back."""

from __future__ import annotations

import json

import pytest

from nodes.files import Files, NotUpgraded
from nodes.files.operations import Guard, MakeEntry, Place, Settings
from tests.compatibility.upgraded import Installation
from tests.live.running import eventually
from tests.support.older import ROOT

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """\
name: mixed
nodes:
  metadata: {kind: files.metadata, replicas: 2, links: {servers: store}, settings: {copies: 1, lease: 60s}}
  store: {kind: files.server}
"""
OLD = bytes(range(256)) * 1_000


def test_content_is_shared_once_all_replicas_are_upgraded_and_older_clients_read_it(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Installation("0.3.0", TOPOLOGY, tmp_path_factory) as installation:
        zactor, older, place = installation.zactor, installation.older, installation.place
        monkeypatch.setenv("XDG_RUNTIME_DIR", place.environment["XDG_RUNTIME_DIR"])
        zactor("up -d mixed.yaml --timeout 60s")
        (place.folder / "old").write_bytes(OLD)
        zactor("fs put old /old")
        with Files("mixed") as files:
            with pytest.raises(NotUpgraded, match="metadata servers runs an older version"):
                files.append(b"new", "/old")
            assert json.loads(zactor("fs du --json", ROOT).out) == {"path": "/", "size": len(OLD), "stored": len(OLD)}
        installation.install(ROOT)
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
        assert "no problem" in zactor("fs fsck --verify", older).out
        zactor("down")
        installation.install(older)

        assert "a snapshot in format 5" in zactor("up -d mixed.yaml --timeout 60s", fails=True).err


def test_ids_begin_once_all_replicas_have_left_0_4_and_its_clients_go_on(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Installation("0.4.0", TOPOLOGY, tmp_path_factory) as installation:
        zactor, older, place = installation.zactor, installation.older, installation.place
        monkeypatch.setenv("XDG_RUNTIME_DIR", place.environment["XDG_RUNTIME_DIR"])
        zactor("up -d mixed.yaml --timeout 60s")
        with Files("mixed") as files:
            files.put(OLD, "/old")
            files.snapshot("/", "monday")
            installation.install(ROOT)
            zactor("restart metadata/0")
            old = files.append(b"line\n", "/old")
            with pytest.raises(NotUpgraded, match=r"a mount needs zactor 0\.5 or later on all metadata servers"):
                files.run(lambda client: client._metadata.check_ids())
            zactor("restart metadata/1")
            eventually(lambda: files.stat("/old").id, 60)
            files.change((MakeEntry(Guard(), Place(1, "pipe"), "file", Settings(owner=7), special="pipe"),))
            zactor("fs get /old /pipe /.snapshots/monday . -r", older)
            zactor("fs put old /old", older)

            assert (old.id, files.stat("/old").id) == (0, old.inode)
        found = [(place.folder / name).read_bytes() for name in ("old", "pipe", "monday/old")]
        assert found == [OLD + b"line\n", b"", OLD]
        assert "differ" not in zactor("logs", ROOT).out
        zactor("down")
        installation.install(older)

        assert "a snapshot in format 5" in zactor("up -d mixed.yaml --timeout 60s", fails=True).err
