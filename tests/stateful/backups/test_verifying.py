"""`save` fails in each form if its copy of a journal or a snapshot could not start."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import nullcontext
from pathlib import Path

import pytest
import typer

from nodes.entities.blocks import LOCATOR_SIZE, BlockWriter, index_offset_in
from nodes.files import chunks
from tests.launchers.keeping import operating
from tests.live.running import eventually_in_loop
from tests.stateful.backups.clinics import clinic, command, node
from zactor.cli.commands.save import save
from zactor.launchers.backup.archive import SaveHead
from zactor.launchers.backup.hold import is_held
from zactor.launchers.backup.verifying import StateVerifier
from zactor.launchers.state.files import states_in
from zactor.live.home.folders import Home
from zactor.message import encode
from zactor.replication.log.snapshots import SnapshotTrailer
from zactor.stateful.entities import rows
from zactor.stateful.entities.shard_files import sharded_folders
from zactor.stateful.entities.store import ENTITY
from zactor.storage.journal import OURS, origin_of, record

pytestmark = pytest.mark.costly

NODES = {
    "desk": node("Desk"),
    "patients": node("Patient", shards=1),
    "copied": node("Patient", shards=1, copies=3),
}


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("verified")

    async def fill() -> None:
        async with operating(folder) as operator:
            await operator.up(NODES)
            for name in ("patients", "copied"):
                await operator.ask(f"{name}:ada", clinic().Note(text="in-a-snapshot"))
                await operator.client.erase(f"{name}:bob", purge=True)
            for address in ("desk", "patients:cy", "copied:cy"):
                await operator.ask(address, clinic().Note(text="in-a-journal"))
            await operator.down()
            (folder / "t.yaml").write_text(operator.text(NODES))

    asyncio.run(fill())
    return folder


def damage(folder: Path, text: bytes, how: str) -> None:
    files = [each for each in folder.rglob("*.[0-9]*") if each.is_file() and text in each.read_bytes()]
    assert files
    for file in files:
        content = file.read_bytes()
        file.unlink()
        if how != "removed":
            file.write_bytes(content.replace(text, text.upper()) if how == "flipped" else content[: content.find(text)])


@pytest.mark.parametrize("target", ["saved", "file://saved.tar"])
@pytest.mark.parametrize(
    ("folders", "text", "how", "fails"),
    [
        ((), b"", "", False),
        *((["@durable"], b"in-a-journal", how, True) for how in ("flipped", "cut", "removed")),
        *((["patients"], b"in-a-journal", how, True) for how in ("flipped", "cut", "removed")),
        *((["patients"], b"in-a-snapshot", how, True) for how in ("flipped", "cut", "removed")),
        (["copied/0"], b"in-a-snapshot", "cut", False),
        (["copied/0", "copied/1"], b"in-a-snapshot", "flipped", False),
        (["copied/0", "copied/1"], b"in-a-snapshot", "cut", True),
    ],
    ids=str,
)
def test_a_save_fails_for_damage_that_no_copy_mends(project, tmp_path, monkeypatch, target, folders, text, how, fails):
    monkeypatch.chdir(shutil.copytree(project, tmp_path / "own", ignore=shutil.ignore_patterns("runs")))
    for folder in folders:
        damage(next(Path().rglob("state")) / folder, text, how)

    with pytest.raises(typer.Exit) if fails else nullcontext():
        save(target, "t.yaml")


def journal(name: str, *payloads: bytes) -> bytes:
    content = b""
    for each in payloads:
        content += record(each, origin_of(name) + len(content))
    return content


HEAD = SaveHead(zactor="", topology="t", file="", cluster="c0ffee", time="", nodes={"own": ""})
AMOUNTS = journal("amounts", OURS + b"first", b"second", b"third")
SNAPSHOT = record(b"hhead") + record(b"pvalue") + record(b"e" + encode(SnapshotTrailer(1, 5)))


@pytest.mark.parametrize(
    ("name", "content", "is_damaged"),
    [
        ("amounts", AMOUNTS, False),
        ("amounts", AMOUNTS[:-2], False),
        ("amounts", AMOUNTS.replace(b"second", b"Second"), True),
        ("amounts", bytes(8) + AMOUNTS[8:], True),
        ("amounts.old", AMOUNTS, False),
        ("journal.1", b"a diary in plain text", False),
        ("snapshot.1", b"a photograph", False),
        ("snapshot.1", SNAPSHOT, False),
        ("snapshot.1", SNAPSHOT.replace(b"value", b"Value"), True),
        ("snapshot.1", record(b"hhead") + record(b"pvalue"), True),
        ("given-up.1/amounts", AMOUNTS.replace(b"second", b"Second"), False),
        ("identity", b"of a user's node", False),
        ("@node.json", b'{"cluster":"c0ffee"}', False),
        ("@node.json", b'{"cluster":"c0ffef"}', True),
    ],
    ids=range(14),
)
@pytest.mark.parametrize("piece_size", [60, 1000])
def test_only_a_file_of_records_is_judged_and_a_torn_end_is_no_damage(name, content, is_damaged, piece_size):
    verifier = StateVerifier(HEAD)
    pieces = [content[at : at + piece_size] for at in range(0, len(content), piece_size)]

    assert b"".join(verifier.verified(f"own/{name}", pieces)) == content
    assert bool(verifier.faults()) == is_damaged


@pytest.mark.parametrize("piece_size", [100, 5000, 1 << 20])
def test_each_damaged_block_of_a_shard_is_found_in_a_stream(piece_size):
    writer = BlockWriter(200)
    keys = sorted(sort + b"%03d" % number for sort in (ENTITY, rows.OWN) for number in range(50))
    writer.add(keys, [b"value"] * len(keys))
    content, _ = writer.finish(b"")
    whole = content[-LOCATOR_SIZE:] + content[LOCATOR_SIZE:]

    def faults(content: bytes) -> list[str]:
        verifier = StateVerifier(HEAD)
        pieces = [content[at : at + piece_size] for at in range(0, len(content), piece_size)]
        assert b"".join(verifier.verified("own/@shards/@0/snapshot.1", pieces)) == content
        return verifier.faults(is_stream=True)

    assert faults(whole) == []
    for at in range(0, index_offset_in(whole[:LOCATOR_SIZE]), 29):
        assert faults(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]), at
        assert faults(whole[:at]), at


@pytest.mark.parametrize("piece_size", [1000, 65_536, 100_000, 1 << 20])
@pytest.mark.parametrize("flipped", [(), (0,), (150_000,), (-1,), (0, None)], ids=str)
def test_a_chunk_of_a_file_server_needs_one_whole_copy(piece_size, flipped):
    content = bytes(range(251)) * 800
    name = chunks.SealedName(7, len(content), chunks.content_crc(content))
    verifier = StateVerifier(HEAD)
    for server, offset in enumerate(flipped or [None]):
        file = bytearray(content + chunks.write_footer(7, len(content), chunks.block_checksums(content)))
        if offset is not None:
            file[offset] ^= 1
        pieces = [bytes(file[start : start + piece_size]) for start in range(0, len(file), piece_size)]
        assert list(verifier.verified(f"own/{server}/{name}", pieces)) == pieces

    assert bool(verifier.faults()) == (len(flipped) == 1)


def test_the_identity_of_a_peer_is_verified():
    verifier = StateVerifier(HEAD)
    for name, content in (("identity", record(b"token").replace(b"t", b"T")), ("length", b"torn")):
        list(verifier.verified(f"own/{name}", [content]))

    assert verifier.faults() == ["own/identity is damaged at offset 0"]


@pytest.mark.parametrize("is_of_0_9_0", [False, True])
def test_a_schedule_of_0_9_0_is_restored_with_a_hold(tmp_path, monkeypatch, is_of_0_9_0):
    nodes = {"rounds": node("Round", shards=1)}

    async def is_restored_held() -> bool:
        async with operating(tmp_path) as operator:
            with monkeypatch.context() as patch:
                if is_of_0_9_0:
                    patch.setattr(rows, "ScheduleEntry", without_salt(rows.ScheduleEntry))
                await operator.up(nodes)
                await eventually_in_loop(lambda: "round" in clinic().calls)
                await command(operator, "save", "first", nodes, {})
            clinic().calls.clear()
            await command(operator, "restore", "first", nodes, {}, yes=True)
            return is_held(operator.home)

    assert asyncio.run(is_restored_held()) == is_of_0_9_0


@pytest.mark.parametrize("name", ["t", "south"])
def test_only_a_topology_of_the_same_name_gets_the_keys_of_a_saved_schedule(tmp_path, name):
    nodes = {"rounds": node("Round", shards=1)}

    async def saved() -> None:
        async with operating(tmp_path) as operator:
            await operator.up(nodes)
            await eventually_in_loop(lambda: "round" in clinic().calls)
            await command(operator, "save", "first", nodes, {})
            clinic().calls.clear()
            await command(operator, "restore", "first", nodes, {"name": name}, yes=True)

    def salts_in(state: Path) -> set[str]:
        (folders,) = sharded_folders(state, states_in(state))
        entries = rows.own_entries(folders.own_rows(rows.OWN + rows.SCHEDULE.encode()))
        return {rows.schedule_in(each).salt for each in entries.values()}

    asyncio.run(saved())
    home = Home(tmp_path / ".zactor" / name, name)
    (before,) = salts_in(tmp_path / "first" / "state")
    (after,) = salts_in(home.state)

    assert before
    assert after
    assert (after == before, is_held(home)) == (name == "t", name != "t")


def without_salt(entry: type) -> type:
    class Unsalted(entry):
        def __new__(cls, line, zone, due_ns, _salt=""):
            return super().__new__(cls, line, zone, due_ns)

    return Unsalted
