"""Erasing beside zactor 0.2.0: during an upgrade in place, and with what that version has erased."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from tests.cli.transcript import Place
from tests.live.running import PATIENCE_S, eventually
from tests.stateful.erasing.customers import Leave, Register
from tests.support.older import ROOT, python_with
from zactor import AnswerErased, Client, PurgeIncomplete
from zactor.kernel.connections.rights import Rights
from zactor.live.book import Book

pytestmark = [pytest.mark.live, pytest.mark.costly]

TOPOLOGY = "{name: mixed, nodes: {people: {kind: './customers.py:Customer', copies: 3, shards: 3}}}"
KEYS = [f"people:Quokka{number}" for number in range(8)]


def test_it_reads_an_address_book_with_the_right_erase(tmp_path_factory: pytest.TempPathFactory) -> None:
    book = Book(1, "run", {}, {}, programs={"a": Rights("privacy", ("ask",), may_erase=True)})
    code = "import msgspec, zactor.live.book as b; print(msgspec.json.decode(input(), type=b.Book).programs['a'])"

    words = [python_with("0.2.0", tmp_path_factory), "-P", "-c", code]

    assert subprocess.check_output(words, input=msgspec.json.encode(book)) == b"ask *\n"


@pytest.mark.extra
def test_a_purge_names_older_processes_and_the_upgrade_removes_what_they_have_erased(
    tmp_path_factory: pytest.TempPathFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    installed = tmp_path / "installed"
    installed.symlink_to(Path(python_with("0.2.0", tmp_path_factory)).parent)
    place = Place(has_own_code=True)
    monkeypatch.setenv("XDG_RUNTIME_DIR", place.environment["XDG_RUNTIME_DIR"])
    shutil.copy(ROOT / "tests/stateful/erasing/customers.py", place.folder)
    (place.folder / "mixed.yaml").write_text(TOPOLOGY)

    def zactor(line: str) -> None:
        done = place.shell(f"PYTHONPATH={installed} {sys.executable} -P -m zactor.cli.main {line}")
        assert done.code == 0, done.err

    def grep(folder: str) -> str:
        return place.shell(f"grep -rla Quokka .zactor/mixed/{folder} --exclude='*.jsonl'").out

    try:
        zactor("up -d mixed.yaml --timeout 60s")
        with Client("mixed") as client:
            for key in KEYS:
                client.ask(key, Register(address="Quokkaweg"), PATIENCE_S, idempotency_key="first")
            for key in KEYS[:4]:
                client.ask(key, Leave(), PATIENCE_S)
            installed.unlink()
            installed.symlink_to(ROOT)
            zactor("restart people/0")

            with pytest.raises(PurgeIncomplete, match="people/2 runs an older zactor") as mixed:
                client.erase(*KEYS[4:], purge=True)

            assert mixed.value.erasure.erased == tuple(KEYS[4:])
            assert "people/0" not in str(mixed.value)
            zactor("restart people/1")
            zactor("restart people/2")
            eventually(lambda: not grep("state"))
            for key in KEYS:
                with pytest.raises(AnswerErased):
                    client.ask(key, Register(address="Quokkaweg"), PATIENCE_S, idempotency_key="first")
            client.erase(*KEYS, purge=True)
        assert grep("") == ""
    finally:
        place.shell("zactor down")
        place.close()
