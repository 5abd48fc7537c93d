"""`restore --check` finds damage, and code that does not open the saved state. It changes nothing."""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
from pathlib import Path

import pytest
import typer

from tests.launchers.keeping import operating
from tests.support.user_modules import forgotten_afterwards
from zactor.cli.commands.save import restore, save
from zactor.errors import UserError

CODE = Path(__file__).with_name("clinic.py").read_text()
NODES = {
    "desk": {"kind": "./clinic.py:Desk"},
    "copied": {"kind": "./clinic.py:Desk", "copies": 1},
    "patients": {"kind": "./clinic.py:Patient", "shards": 2},
    "treatments": {"kind": "./clinic.py:Treatment", "shards": 1},
}


def project(folder: Path, nodes: dict, code: str = CODE) -> str:
    (folder / "clinic.py").write_text(code)
    (folder / "t.yaml").write_text(json.dumps({"name": "t", "nodes": nodes}))
    return str(folder / "t.yaml")


@pytest.fixture(scope="module")
def saved(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("check")
    file = project(folder, NODES)

    async def fill() -> None:
        async with operating(folder) as operator:
            await operator.up({name: ("", node) for name, node in NODES.items()})
            clinic = sys.modules["clinic"]
            for address in ("desk", "copied", "patients:ada"):
                await operator.ask(address, clinic.Note(text="flu"))
            await operator.client.start("treatments:1", clinic.Treat())
            await operator.down()
            await asyncio.to_thread(save, folder / "saved", file)

    with forgotten_afterwards():
        asyncio.run(fill())
    return folder / "saved"


def test_a_whole_save_opens_also_with_other_shards_and_nothing_is_written(saved, tmp_path, capsys) -> None:
    before = {path: path.read_bytes() for path in saved.rglob("*") if path.is_file()}

    restore(saved, project(tmp_path, NODES | {"patients": NODES["patients"] | {"shards": 3}}), check=True)

    assert "opens the state of desk, copied, patients" in capsys.readouterr().out
    assert not (tmp_path / ".zactor").exists()
    assert before == {path: path.read_bytes() for path in saved.rglob("*") if path.is_file()}


def test_code_that_does_not_fit_is_named_for_each_sort_of_node(saved, tmp_path, capsys) -> None:
    code = CODE.replace("class Chart:", "class Chart:\n    ward: int").replace("Chart()", "Chart(1)")
    code = code.replace("await self.sleep(message.seconds)", "pass")

    with pytest.raises(typer.Exit):
        restore(saved, project(tmp_path, NODES, code), check=True)

    said = capsys.readouterr().err
    assert [
        name for name in ("code of desk", "code of copied", "patients:ada", "treatments:1") if name not in said
    ] == []


def test_without_a_topology_each_checksum_is_checked(saved, tmp_path, capsys, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.copytree(saved, "copy")
    restore(Path("copy"), check=True)
    assert "no code was tried" in capsys.readouterr().err

    largest = max(Path("copy/state/patients").rglob("journal.*"), key=lambda path: path.stat().st_size)
    largest.write_bytes(largest.read_bytes() + b"\0")
    with pytest.raises(UserError, match="is damaged"):
        restore(Path("copy"), check=True)
