"""A file system of 0.5.0 is upgraded server by server while it is written. Its clients then never misread ranges."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from nodes.files import Files, NotUpgraded
from nodes.files.clients.client import IdClient
from nodes.files.clients.splicing_user import TrialSplice
from tests.compatibility.upgraded import Installation
from tests.live.running import eventually
from tests.support.older import ROOT

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """\
name: mixed
nodes:
  metadata: {kind: files.metadata, replicas: 3, links: {servers: store}, settings: {copies: 1, lease: 60s}}
  store: {kind: files.server}
"""
OLD = bytes(range(256)) * 1_000


def test_ranges_begin_once_all_replicas_have_left_0_5_and_its_clients_are_refused_them(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    def append_and_read() -> bytes:
        log = b""
        while not is_over.wait(0.1):
            line = b"%d\n" % len(log)
            files.append(line, "/log")
            log += line
            assert files.read("/log") == log
        return log

    def has_ranges() -> bool:
        return files.run(lambda client: IdClient(client).metadata.has_format())

    is_over = threading.Event()
    splice = TrialSplice(len(OLD), len(OLD), [(9, b"new")])
    with Installation("0.5.0", TOPOLOGY, tmp_path_factory) as installation:
        zactor, older, place = installation.zactor, installation.older, installation.place
        monkeypatch.setenv("XDG_RUNTIME_DIR", place.environment["XDG_RUNTIME_DIR"])
        zactor("up -d mixed.yaml --timeout 60s")
        with Files("mixed") as files, ThreadPoolExecutor(1) as threads:
            old = files.put(OLD, "/old")
            load = threads.submit(append_and_read)
            try:
                installation.install(ROOT)
                for number in range(3):
                    assert not has_ranges()
                    with pytest.raises(NotUpgraded, match="hard links and extended attributes need"):
                        files.hard_link("/old", "/linked")
                    zactor(f"restart metadata/{number}")
                eventually(has_ranges, 60)
                files.run(lambda client: splice.store(client, old))
                eventually(lambda: "parts_not_merged" in zactor("logs", ROOT).out, 60)
                assert "upgrade this client" in zactor("fs get /old .", older, fails=True).err
                assert files.read("/old") == splice.applied(OLD)
            finally:
                is_over.set()
            log = load.result()
            zactor("restart store")
            files.hard_link("/old", "/linked")
            files.set_xattrs("/old", {b"user.a": b"b"})
            eventually(lambda: not files.content("/old").ranges, 60)
        zactor("fs get /linked /log .", older)
        assert [(place.folder / name).read_bytes() for name in ("linked", "log")] == [splice.applied(OLD), log]
        assert "no problem" in zactor("fs fsck --verify", older).out
        assert "differ" not in zactor("logs", ROOT).out
        zactor("down")
        installation.install(older)

        assert "a snapshot in format 5" in zactor("up -d mixed.yaml --timeout 60s", fails=True).err
