"""`restore` repeats the purges that were made after its save, and no others."""

from __future__ import annotations

import asyncio
import shutil
import uuid
from datetime import timedelta
from pathlib import Path

import pytest

from tests.launchers.keeping import PATIENCE_S, Operator, story
from tests.live.running import eventually_in_loop
from tests.stateful.backups.clinics import clinic, command, node
from zactor.cli.backups import restoring, saving
from zactor.errors import UserError
from zactor.launchers.backup.archive import moment_of
from zactor.launchers.backup.hold import note_hold
from zactor.launchers.state.files import states_in
from zactor.stateful.entities import dealing
from zactor.stateful.entities.messages import CountShard
from zactor.stateful.erasing.saved_purges import purges_in_save, receivers_in_save

pytestmark = pytest.mark.costly


@pytest.fixture(autouse=True)
def hosts_without_agents(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saving, "free_hosts", lambda *_given, **_named: {})
    monkeypatch.setattr(restoring, "free_hosts", lambda *_given: {})


PATIENTS = {"patients": node("Patient", shards=1)}


def files_with(folder: Path, *words: bytes) -> list[str]:
    files = [path for path in folder.rglob("*") if path.is_file() and path.suffix != ".jsonl"]
    return [str(path) for path in files if any(word in path.read_bytes() for word in words)]


async def keys(operator: Operator, name: str = "patients") -> list[str]:
    return [key async for key in operator.client.keys(name)]


async def admit(operator: Operator, *names: str) -> None:
    for name in names:
        note = clinic().Note(text=f"flu of {name}")
        await operator.client.ask(f"patients:{name}", note, PATIENCE_S, idempotency_key=uuid.uuid4().hex)
        await operator.ask(f"patients:{name}", clinic().Remind(seconds=1000))


@story
async def test_later_purges_are_repeated_also_by_a_second_restore_and_earlier_ones_are_not(operator: Operator) -> None:
    await operator.up(PATIENTS)
    await admit(operator, "adalbert", "berenike", "cornelia")
    await operator.client.erase("patients:berenike", purge=True)
    await admit(operator, "berenike")
    await command(operator, "save", "first", PATIENTS, {})
    await operator.up(PATIENTS)
    await operator.client.erase("patients:adalbert", purge=True)
    await operator.client.purge_former_values("patients:cornelia")

    for _ in range(2):  # the second finds the list in what the first has restored
        said = await command(operator, "restore", "first", PATIENTS, {}, yes=True)

        assert "patients: 1 entity was purged again" in said
        assert "change these entities and purge them again: patients:cornelia" in said
        assert "starts held" in said
        assert files_with(operator.home.folder, b"adalbert") == []
    await operator.up(PATIENTS)
    assert await keys(operator) == ["berenike", "cornelia"]
    assert (await operator.ask("patients#0", CountShard())).stored == 2


@story
async def test_a_rehearsal_repeats_the_purges_of_the_real_state_and_starts_held(operator: Operator) -> None:
    await operator.up(PATIENTS)
    await admit(operator, "adalbert", "berenike")
    await command(operator, "save", "first", PATIENTS, {})
    await operator.up(PATIENTS)
    await operator.client.erase("patients:adalbert", purge=True)
    drill = operator.folder / "drill"

    said = await command(operator, "restore", "first", PATIENTS, {}, rehearsal=True, home_folder=drill)

    assert "starts held" in said
    assert (files_with(drill, b"adalbert"), bool(files_with(drill, b"berenike"))) == ([], True)


@story
async def test_a_purge_removes_the_recordings_of_a_receiver_in_another_process(operator: Operator) -> None:
    await operator.up(
        {"patients": node("Patient", shards=1, links={"next": "bell"}), "bell": node("Bell", record="ring")}
    )
    await operator.ask("patients:adalbert", clinic().Forward(text="Quokkaweg"))
    await eventually_in_loop(lambda: any("bell" in each for each in files_with(operator.home.folder, b"Quokkaweg")))

    await operator.client.erase("patients:adalbert", purge=True)

    assert files_with(operator.home.folder, b"Quokkaweg") == []


@story
async def test_a_later_save_has_the_list_and_a_purged_run_fails_its_asker(operator: Operator) -> None:
    nodes = {
        "treatments": node("Treatment", shards=1),
        "referrals": node("Referral", shards=1, links={"treatments": "treatments"}),
    }
    await operator.up(nodes)
    await operator.client.start("referrals:1", clinic().Treat(text="adalbert"))
    await eventually_in_loop(lambda: keys(operator, "treatments"))
    await command(operator, "save", "first", nodes, {})
    await operator.up(nodes)
    await operator.client.erase("treatments:adalbert", purge=True)
    await command(operator, "save", "second", nodes, {})
    shutil.rmtree(operator.home.folder)

    await command(operator, "restore", "first", nodes, {}, purges=operator.folder / "second")

    assert files_with(operator.home.state / "treatments", b"adalbert") == []
    await operator.up(nodes)
    assert await operator.client.result("referrals:1", PATIENCE_S) == "NoSuchEntity"


@story
async def test_restore_names_the_nodes_whose_list_is_lost_or_ends(operator: Operator) -> None:
    nodes = PATIENTS | {"visitors": node("Patient", shards=1)}
    await operator.up({"visitors": nodes["visitors"]})
    await command(operator, "save", "early", {"visitors": nodes["visitors"]}, {})
    await operator.up(nodes)
    await operator.client.erase("patients:adalbert", purge=True)
    await command(operator, "save", "late", nodes, {})

    assert "deletes the list of purges of patients" in await command(operator, "restore", "early", nodes, {}, yes=True)
    assert "was found for patients, so" in await command(operator, "restore", "late", nodes, {}, yes=True)
    shutil.rmtree(operator.home.folder)
    await operator.up(nodes)
    assert "present state has started from an empty" in await command(operator, "restore", "late", nodes, {}, yes=True)
    assert "purge" not in await command(operator, "restore", "late", nodes, {}, yes=True)


@pytest.mark.extra
@story
async def test_restore_says_when_purges_come_back_or_are_not_repeated(operator: Operator) -> None:
    await operator.up(PATIENTS)
    await admit(operator, "adalbert")
    await command(operator, "save", "first", PATIENTS, {})
    await asyncio.sleep(1)  # a save has its time in seconds
    await operator.up(PATIENTS)
    await operator.client.erase("patients:adalbert", purge=True)
    await command(operator, "save", "second", PATIENTS, {})
    first, second = operator.folder / "first", operator.folder / "second"

    with pytest.raises(UserError, match="which is older than"):
        await command(operator, "restore", "second", PATIENTS, {}, yes=True, purges=first)
    for journal in operator.home.state.rglob("journal.*"):
        journal.unlink()
    with pytest.raises(UserError, match=r"list of purged entities of the node patients cannot be read.*--purges SAVE"):
        await command(operator, "restore", "first", PATIENTS, {}, yes=True)
    assert "1 entity was purged" in await command(operator, "restore", "first", PATIENTS, {}, yes=True, purges=second)
    shutil.rmtree(operator.home.folder)
    assert "the present state has no list of purges" in await command(operator, "restore", "first", PATIENTS, {})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dealing, "moment_of", lambda head: moment_of(head) + timedelta(hours=1))
        said = await command(operator, "restore", "first", PATIENTS, {}, yes=True, purges=second)
    assert "does not include that purge: patients:adalbert" in said


@pytest.mark.extra
@story
async def test_purges_are_repeated_with_copies_hosts_other_shards_and_without_the_node(operator: Operator) -> None:
    more = {"hosts": {"a": "a", "b": "b", "c": "c"}}
    desk = {"desk": node("Desk", links={"next": "bell"}, host="a"), "bell": node("Bell", host="a")}
    nodes = {"patients": node("Patient", shards=2, copies=3, hosts=["a", "b", "c"], links={"next": "desk"})} | desk
    note_hold(operator.home, is_on=True)
    await operator.up(nodes, **more)
    await admit(operator, "adalbert", "berenike", "cornelia")
    await operator.ask("patients:berenike", clinic().Forward(text="+"))
    await command(operator, "save", "first", nodes, more)
    await operator.up(nodes, **more)
    assert (await operator.launcher.run.release_hold(PATIENCE_S)).failed == {}
    await operator.client.erase("patients:adalbert", "patients:berenike", purge=True)
    nodes["patients"][1]["shards"] = 3

    said = await command(operator, "restore", "first", nodes, more, yes=True)

    assert "restored to the hosts a (127.0.0.1), b (127.0.0.1), c (127.0.0.1)" in said
    assert "still wait; purge again when they are delivered: patients:berenike" in said
    assert [path for host in "abc" for path in files_with(operator.folder / host, b"adalbert")] == []
    await operator.up(nodes, **more)
    assert await keys(operator) == ["cornelia"]

    await command(operator, "save", "second", nodes, more)
    await operator.up(nodes, **more)
    await operator.client.erase("patients:cornelia", purge=True)
    await command(operator, "save", "third", nodes, more)
    await command(operator, "restore", "second", desk, more, yes=True, purges=operator.folder / "third")
    assert [path for host in "abc" for path in files_with(operator.folder / host, b"cornelia")] == []


@story
async def test_the_receivers_of_all_waiting_messages_are_found_and_each_purge_is_listed(operator) -> None:
    nodes = PATIENTS | {"desk": node("Desk")}
    note_hold(operator.home, is_on=True)
    await operator.up(nodes, processes={"all": {"nodes": list(nodes)}})
    await operator.client.erase("patients:berenike", purge=True)
    for address, to in (("desk", "patients:cornelia"), ("patients:adalbert", "desk")):
        await operator.ask(address, clinic().Forward(text="+", to=to))
    await operator.down()
    found = operator.home.state, states_in(operator.home.state)

    assert sorted(receivers_in_save(*found)) == ["desk", "patients:cornelia"]
    assert len(purges_in_save(*found)["patients"]) == 1
