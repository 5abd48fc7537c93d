"""`restore --check` finds damage, and code that does not open the saved state. It changes nothing."""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import sys
from functools import partial
from pathlib import Path

import pytest
import typer
from msgspec.structs import replace

from tests.launchers.keeping import operating
from tests.launchers.virtual_runs import built
from tests.support.user_modules import forgotten_afterwards
from zactor.cli.backups.checking import check_save
from zactor.cli.backups.saving import save_state
from zactor.cli.commands.save import restore, save
from zactor.cli.common import say
from zactor.errors import UserError
from zactor.launchers.backup.archive import read_save
from zactor.launchers.backup.forms import given_save
from zactor.launchers.backup.purges import purges_in_later_save
from zactor.live.home.folders import Home
from zactor.stateful.checks.trial import try_return
from zactor.stateful.erasing.purge_list import listed_purge
from zactor.stateful.erasing.saved_purges import purges_in_state
from zactor.topology.read import load

pytestmark = pytest.mark.costly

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
    assert "the backup was not checked against any code" in capsys.readouterr().err

    largest = max(Path("copy/state/patients").rglob("journal.*"), key=lambda path: path.stat().st_size)
    largest.write_bytes(largest.read_bytes() + b"\0")
    with pytest.raises(UserError, match="is damaged"):
        restore(Path("copy"), check=True)


@pytest.mark.parametrize(
    ("old", "new", "lost", "objections"),
    [
        ("", "", [], 0),
        ("    rings: int = 0\n", "", ["Chart.rings"], 0),
        ("await self.sleep(message.seconds)", "pass", [], 1),
    ],
    ids=["the same", "without a field", "other steps"],
)
def test_a_return_tries_each_sort_of_node_in_its_folders(saved, tmp_path, old, new, lost, objections) -> None:
    with forgotten_afterwards():
        topology = load(Path(project(tmp_path, NODES, CODE.replace(old, new))))
        names = [name for node in topology.nodes.values() for name in node.instances()]
        verdict = try_return(Home(saved.parent / ".zactor/t", "t"), topology, names, 30, None)

    assert (list(verdict.losses), len(verdict.objections), verdict.is_upgraded) == (lost, objections, False)
    for places in verdict.losses.values():
        assert [name for name in ("desk", "copied", "1 entity of patients") if name not in " ".join(places)] == []


@pytest.mark.parametrize(
    ("restored", "refusal", "warns"),
    [
        ({}, "", False),
        ({"time": "9999"}, "older than", False),
        ({"topology": "renamed"}, "", False),
        ({"cluster": "other"}, "", True),
        ({"topology": "other", "cluster": "other"}, "but you are restoring a backup of other", False),
    ],
)
def test_purges_are_taken_only_from_a_later_save_of_the_same_topology(
    saved, tmp_path, capsys, restored, refusal, warns
):
    head = replace(read_save(saved)[0], **restored)

    with pytest.raises(UserError, match=refusal) if refusal else contextlib.nullcontext():
        purges_in_later_save(str(saved), head, tmp_path, say)

    assert ("its list may lack purges" in capsys.readouterr().err) == warns


SAVED_NS = 128 * 10**9
"""A whole second that is also a whole stamp of the hybrid logical clock."""


@pytest.mark.parametrize(
    ("purged_ns", "is_erased", "nodes", "note"),
    [
        (SAVED_NS, True, NODES, "patients: 1 entity was purged again"),
        (SAVED_NS, True, {"desk": NODES["desk"]}, "patients: 1 entity was purged again"),
        (SAVED_NS - 1, True, NODES, "these entities stay: they were purged before the backup was made"),
        (SAVED_NS - 1, False, NODES, "patients: 0 entities were purged again"),
    ],
    ids=["at the save", "the file lacks the node", "before the save", "former values before the save"],
)
def test_an_unlisted_purge_is_repeated_from_the_moment_of_the_save_on(
    saved, tmp_path, purged_ns, is_erased, nodes, note
):
    head, files = read_save(saved)
    listed = dict([listed_purge("ada", 1, purged_ns, is_erased=is_erased)])
    with forgotten_afterwards():
        wanted = load(Path(project(tmp_path, nodes)))
    head = replace(head, time="1970-01-01 00:02:08 UTC")
    given = given_save(saved, head, files, wanted, {"patients": listed, "copied": listed})

    with given.dealt(Home(tmp_path / "t", "t")):
        content = b"".join(piece for path, read in given.files() if path.startswith("patients") for piece in read())

    assert given.notes[-1].startswith(note)
    assert (b"flu" in content) == (purged_ns < SAVED_NS)
    assert (given.head.nodes, given.saved.plain["patients"].kind) == (head.nodes, "@keyed:2")


def test_a_shard_that_was_damaged_before_fails_the_save_its_check_and_the_search_for_purges(
    saved, tmp_path, capsys, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    home = Home(tmp_path / ".zactor/t", "t")
    shutil.copytree(saved / "state", home.state)
    for journal in (home.state / "patients").rglob("journal.*"):
        journal.write_bytes(bytes(range(200)))
    with forgotten_afterwards():
        wanted = load(Path(project(tmp_path, NODES)))

    for command in (partial(save_state, "new", wanted, home, is_running=False), partial(check_save, Path("new"), None)):
        with pytest.raises(typer.Exit):
            command()
        assert "damaged before it was saved" in capsys.readouterr().err
    with pytest.raises(UserError, match="list of purges in new cannot be read"):
        purges_in_later_save("new", read_save(saved)[0], tmp_path, say)
    with pytest.raises(UserError, match="list of purged entities of the node patients cannot be read"):
        purges_in_state(home, wanted)


def test_no_purge_is_read_from_a_file_with_a_wrong_checksum(saved, tmp_path):
    copy = shutil.copytree(saved, tmp_path / "copy")
    largest = max((copy / "state/patients").rglob("journal.*"), key=lambda path: path.stat().st_size)
    largest.write_bytes(largest.read_bytes() + b"\0")
    head, files = read_save(copy)

    with pytest.raises(UserError, match="has changed since it was saved"):
        purges_in_later_save(str(copy), head, tmp_path, say)
    with pytest.raises(UserError, match="has changed since it was saved"):
        given_save(copy, head, files, built(), {"patients": dict([listed_purge("ada", 1, 1, is_erased=True)])})
