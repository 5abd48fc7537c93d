"""Windows: commands name WSL, and files that its editors have saved are read."""

from __future__ import annotations

import codecs

import msgspec
import pytest

from tests.nodes.gateway.serving import make_certificate
from zactor import UserError
from zactor.live.home.keyfile import KeyFile, KeyHome
from zactor.servers.http.access import read_certificate
from zactor.topology.plugins import registry
from zactor.version import VERSION

SENTENCE = "on Windows, install and run zactor inside WSL, which `wsl --install` sets up"

MARKS = {"ascii": b"", "utf-8": codecs.BOM_UTF8, "utf-16-le": codecs.BOM_UTF16_LE, "utf-16-be": codecs.BOM_UTF16_BE}


@pytest.mark.costly
@pytest.mark.linux
def test_the_version_is_shown_and_commands_and_clients_name_wsl(place_on):
    windows = place_on("win32")
    (windows.folder / "program.py").write_text("""
import zactor
from zactor.cli.main import run
for line in ("--version", "help workflows", "new shop", "check bank.yaml", "up --help", ""):
    run(line.split())
for name in ("Actor", "launch", "Client"):
    try:
        getattr(zactor, name)
    except zactor.UserError as error:
        print(name, error)
""")

    done = windows.shell("python program.py")

    assert done.err.splitlines() == [f"zactor: {SENTENCE}"] * 5
    assert done.out.splitlines() == [f"zactor {VERSION}", f"launch {SENTENCE}", f"Client {SENTENCE}"]


def save(path, text, encoding):
    path.write_bytes(MARKS[encoding] + text.replace("\n", "\r\n").encode(encoding))
    return path


@pytest.mark.parametrize("encoding", MARKS)
def test_a_key_file(tmp_path, encoding):
    key = KeyFile("shop", "report", "a" * 40, "b" * 40, ("tcp://127.0.0.1:7400",))
    text = msgspec.json.format(msgspec.json.encode(key)).decode()

    assert KeyHome(save(tmp_path / "report.key", text, encoding))._key == key


@pytest.mark.parametrize("encoding", MARKS)
def test_a_certificate_and_its_private_key(tmp_path, encoding):
    pems = [save(each, each.read_text(), encoding) for each in (make_certificate(tmp_path), tmp_path / "tls.key")]

    read_certificate(*pems)  # OpenSSL checks that the two belong together
    with pytest.raises(UserError, match=r"tls\.key with the key .*tls\.pem \("):
        read_certificate(*reversed(pems))


def test_a_source_in_utf_16_gets_its_fix(tmp_path):
    save(tmp_path / "wide.py", "class Wide: ...\n", "utf-16-le")

    with pytest.raises(UserError, match="save it as UTF-8"):
        registry.find("./wide.py:Wide", tmp_path)
