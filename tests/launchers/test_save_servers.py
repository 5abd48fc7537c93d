"""Saves go to a real sshd, and come from a web server that knows no ranges. Both listen on loopback."""

from __future__ import annotations

import getpass
import random
import socket
import subprocess
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import fsspec
import pytest

from tests.cli.test_alert_rules import program
from tests.launchers.test_saves import home_with
from tests.launchers.virtual_runs import built, node
from tests.live.running import eventually
from tests.support.groups import imported_from
from tests.support.ports import free_port
from zactor.cli.backups.saving import save_state
from zactor.errors import Refused, UserError
from zactor.launchers.backup import places

pytestmark = [pytest.mark.extra, pytest.mark.live]

CONTENT = random.Random(1).randbytes(300_000)


def save(folder: Path, url: str) -> None:
    save_state(url, built(node("a")), home_with(folder, {"a/log": CONTENT}), is_running=False)


def fetched(url: str) -> bytes:
    with places.as_folder(url, None) as folder:
        return (folder / "state/a/log").read_bytes()


@pytest.mark.parametrize("has_length", [True, False])
def test_a_web_server_needs_no_ranges_and_a_download_that_is_cut_is_no_save(tmp_path, monkeypatch, has_length) -> None:
    class Handler(SimpleHTTPRequestHandler):
        def send_header(self, keyword: str, value: str) -> None:
            if has_length or keyword != "Content-Length":
                super().send_header(keyword, value)

    imported_from("urls", "aiohttp")
    monkeypatch.setattr(places, "PART_SIZE", 1024)
    save(tmp_path, f"file://{tmp_path}/whole.tar")
    (tmp_path / "cut.tar").write_bytes((tmp_path / "whole.tar").read_bytes()[:200_000])
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Handler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            assert fetched(f"http://127.0.0.1:{server.server_port}/whole.tar") == CONTENT
            with pytest.raises(UserError, match="cut off"):
                fetched(f"http://127.0.0.1:{server.server_port}/cut.tar")
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    command = program("sshd")
    imported_from("urls", "paramiko")
    folder = tmp_path_factory.mktemp("sshd")
    keys = {}
    for name, sort in {"host": "ed25519", "second": "ecdsa", "user": "ed25519"}.items():
        subprocess.run(["ssh-keygen", "-q", "-t", sort, "-N", "", "-f", folder / name], check=True)
        keys[name] = (folder / f"{name}.pub").read_text().strip()
    port = free_port()
    lines = [f"ListenAddress 127.0.0.1:{port}", f"HostKey {folder}/host", f"HostKey {folder}/second", "PidFile none"]
    lines += [f"AuthorizedKeysFile {folder}/user.pub", "StrictModes no", "UsePAM yes", "PasswordAuthentication no"]
    lines += ["KbdInteractiveAuthentication no", "DisableForwarding yes", "Subsystem sftp internal-sftp -u 022"]
    (folder / "sshd.conf").write_text("\n".join(lines) + "\n")
    Path("/run/sshd").mkdir(exist_ok=True)

    def listens() -> bool:
        with socket.socket() as tried:
            return tried.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([command, "-D", "-f", folder / "sshd.conf", "-E", folder / "log"]) as server:
        try:
            eventually(listens)
            yield SimpleNamespace(port=port, keys=keys, user_key=str(folder / "user"))
        finally:
            server.terminate()


@pytest.mark.parametrize(
    ("known", "outcome"),
    [
        ("{name} {host}", "known"),
        ("{name} {second}", "known"),
        ("# old\n@cert-authority * {user}\nnonsense in here\n{name} {user}\n{name}  {host}", "known"),
        ("{name} {user}", "changed"),
        ("{hashed} {user}", "changed"),
        ("other,[127.0.*]:* {user}", "changed"),
        ("*,!{name} {user}", "unknown"),
        ("", "unknown"),
    ],
)
def test_sftp_writes_a_private_file_and_only_to_the_known_server(sshd, tmp_path, monkeypatch, known, outcome):
    from zactor.launchers.backup import sftp

    name = f"[127.0.0.1]:{sshd.port}"
    hashed = imported_from("urls", "paramiko").HostKeys.hash_host(name)
    (tmp_path / "known").write_text(known.format(name=name, hashed=hashed, **sshd.keys))
    monkeypatch.setattr(sftp, "KNOWN_HOSTS", (str(tmp_path / "known"), str(tmp_path / "missing")))
    options = {"key_filename": sshd.user_key, "look_for_keys": False, "allow_agent": False}
    monkeypatch.setitem(fsspec.config.conf, "sftp", options)
    file = tmp_path / "new" / "folder" / "monday.tar"
    url = f"sftp://{getpass.getuser()}@127.0.0.1:{sshd.port}{file}"

    if outcome != "known":
        for use in (partial(save, tmp_path), fetched):
            with pytest.raises(Refused, match="is not the one in" if outcome == "changed" else "has no host key"):
                use(url)
        assert not (tmp_path / "new").exists()
        return
    save(tmp_path, url)

    assert [each.stat().st_mode & 0o777 for each in (file, file.parent)] == [0o600, 0o700]
    assert fetched(url) == CONTENT
