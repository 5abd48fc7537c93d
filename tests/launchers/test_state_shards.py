"""`up`, `save` and `restore` keep the state of nodes with keys or copies, or refuse by name."""

from __future__ import annotations

import asyncio
import io
import shutil
import sys
from contextlib import redirect_stderr
from pathlib import Path

import pytest
import typer

from tests.launchers.keeping import PATIENCE_S, Operator, story
from tests.launchers.test_exported import export
from zactor.cli.commands.save import restore, save
from zactor.errors import UserError
from zactor.launchers.state import custodian, files
from zactor.launchers.state.memory import forget
from zactor.launchers.state.plan import StateRefused
from zactor.live.state.state_folders import check_sharding
from zactor.stateful.durable import homefiles
from zactor.stateful.entities import rows, shard_files
from zactor.topology.plugins import registry
from zactor.topology.read import read
from zactor.topology.resizes import placed

pytestmark = [pytest.mark.platform, pytest.mark.costly]

FILE = str(Path(__file__).with_name("shardkeepers.py"))
kinds = sys.modules[registry.find(f"{FILE}:Cart", Path("/")).__module__]

KEYS = [f"k{number}" for number in range(20)] + ["a:b/ü c"]
HOSTS = {"a": "a", "b": "b", "c": "c"}


def node(kind: str, **keys) -> tuple[str, dict]:
    return kind, {"kind": f"{FILE}:{kind}"} | keys


def carts(kind: str = "Cart", shards: int = 2, **keys) -> dict:
    return {"carts": node(kind, shards=shards, **keys)}


async def add(operator: Operator, name: str, count: int = 1) -> int:
    return await operator.ask(name, kinds.Add(count=count))


async def add_to_all(operator: Operator, count: int = 1) -> set[int]:
    return set(await asyncio.gather(*(add(operator, f"carts:{key}", count) for key in KEYS)))


async def until_total(operator: Operator, name: str, total: int) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while (found := await add(operator, name, 0)) < total:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    assert found == total


async def saved(operator: Operator, nodes: dict, **more) -> Path:
    await operator.down()
    file, folder = operator.folder / "t.yaml", operator.folder / "saved"
    file.write_text(operator.text(nodes, **more))
    shutil.rmtree(folder, ignore_errors=True)
    await asyncio.to_thread(save, folder, str(file))
    return folder


async def restored(operator: Operator, nodes: dict, **more) -> None:
    await operator.down()
    file = operator.folder / "t.yaml"
    file.write_text(operator.text(nodes, **more))
    await asyncio.to_thread(restore, operator.folder / "saved", str(file), yes=True)
    assert await operator.up(nodes, **more) == {}


@story
async def test_a_change_that_a_state_cannot_follow_is_refused_by_name(operator: Operator) -> None:
    nodes = carts() | {"ledger": node("Ledger"), "books": node("Ledger", copies=1), "docs": "Filer"}
    await operator.up(nodes)
    assert (await add_to_all(operator), await add(operator, "ledger"), await add(operator, "books")) == ({1}, 1, 1)
    await operator.add("docs")
    changes = [
        (carts(shards=3), r"carts was stored with `shards: 2`, but .* `shards: 3`.* `zactor restore DIR`"),
        (carts(shards=3, replicas=2), "carts was stored with `shards: 2`"),
        ({"carts": node("Ledger")}, "carts has stored a state for each key, but its class is not keyed"),
        ({"carts": node("Ledger", copies=1)}, "carts has stored a state for each key, but its class is not keyed"),
        ({"ledger": node("Cart")}, "ledger has a state without keys, .* --discard-state ledger"),
        ({"ledger": node("Cart", replicas=2)}, "ledger has a state without keys"),
        ({"books": node("Cart")}, "books has a state without keys"),
        ({"docs": node("Cart")}, "docs has a state without keys"),
        ({"books": node("Ledger")}, "books was stored with `copies`, .* set `copies: 1`"),
        ({"carts": None, "bags": node("Cart", shards=2, was="carts")}, "carts cannot become bags"),
    ]
    for is_down in (False, True):
        for change, text in changes:
            if is_down:
                await operator.down()
            wanted = {name: each for name, each in (nodes | change).items() if each}
            with pytest.raises(StateRefused, match=text):
                await operator.up(wanted)
            instances = placed(read(operator.text(wanted), operator.folder / "t.yaml"))
            instance = next(each for _, each in instances.values() if each.node in change or each.node == "bags")
            if "bags" not in change:
                with pytest.raises(UserError, match=text):  # a process that no launcher has started
                    check_sharding(operator.home.state, instance)
    forget(operator.home)
    with pytest.raises(StateRefused, match=changes[0][1]):
        await operator.up(nodes | changes[0][0])

    await operator.up(nodes | carts("Basket"))
    assert (await add_to_all(operator), await add(operator, "ledger"), await add(operator, "books")) == ({2}, 2, 2)
    await operator.up(nodes | carts(shards=3) | {"ledger": node("Cart", shards=1)}, discard=["carts", "ledger"])
    assert (await add_to_all(operator), await add(operator, "ledger:x")) == ({1}, 1)


@pytest.mark.extra
@pytest.mark.parametrize("how", ["running", "down", "hosts", "restore"])
@story
async def test_a_durable_actor_that_gets_copies_keeps_its_state_and_its_messages(operator: Operator, how) -> None:
    def nodes(**keys) -> dict:
        place = {"host": "c"} if how == "hosts" else {}
        keys = keys | {"hosts": list(HOSTS)} if keys and place else keys | place
        return {
            "sender": node("Ledger", links={"next": "ledger"}, **place),
            "ledger": node("Ledger", links={"next": "receiver"}, **keys),
            "receiver": node("Ledger", **place),
        }

    more = {"hosts": HOSTS} if how == "hosts" else {}
    await operator.up(nodes(), **more)
    await operator.ask("sender", kinds.Pass())
    await operator.ask("ledger", kinds.Pass())
    await until_total(operator, "ledger", 1)
    await until_total(operator, "receiver", 1)
    await operator.ask("ledger", kinds.Note(text="tea"))
    await operator.launcher.run.stop_nodes(["receiver"], "so that messages wait", PATIENCE_S)
    await operator.ask("ledger", kinds.Pass())
    await operator.ask("ledger", kinds.Later(seconds=0.5))
    await operator.launcher.run.stop_nodes(["ledger"], "so that messages wait", PATIENCE_S)
    await operator.ask("sender", kinds.Pass())

    if how == "restore":
        await saved(operator, nodes())
        await restored(operator, nodes(copies=3))
    else:
        if how == "down":
            await operator.down()
        assert await operator.up(nodes(copies=3), **more) == {}
        assert operator.has_said("ledger: its state goes into its copies")
    await operator.ask("sender", kinds.Pass())
    await operator.ask("ledger", kinds.Pass())
    await until_total(operator, "ledger", 103)
    await until_total(operator, "receiver", 3)
    assert await operator.ask("ledger", kinds.Note()) == ["tea"]

    await operator.down()
    forget(operator.home)
    await operator.up(nodes(copies=3), **more)
    assert await add(operator, "ledger") == 104
    assert not list(operator.folder.rglob("first.rows"))


@pytest.mark.parametrize(
    "how",
    [
        (shard_files, "write_imported"),
        (files.StateFiles, "_give"),
        (homefiles, "write_home"),
        (custodian, "Record"),
    ],
    ids=lambda how: how[1],
)
@pytest.mark.extra
@story
async def test_an_import_that_is_interrupted_is_finished_by_the_next_up(operator: Operator, how) -> None:
    await operator.up({"ledger": node("Ledger")})
    await add(operator, "ledger", 5)
    await operator.down()

    def crash(*_values: object, **_named: object) -> None:
        raise OSError("the power fails")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*how, crash)
        with pytest.raises((UserError, OSError), match="the power fails"):
            await operator.up({"ledger": node("Ledger", copies=1)})
    with pytest.raises(StateRefused, match="with the topology file that has ledger/0"):
        await operator.up({"ledger": node("Ledger")})
    await operator.up({"ledger": node("Ledger", copies=1)})
    assert await add(operator, "ledger") == 6


@pytest.mark.parametrize(
    "how",
    [
        ({}, {"shards": 5}),
        ({}, {}),
        ({"replicas": 3, "copies": 3}, {"replicas": 3, "copies": 3}),
        ({"replicas": 3, "copies": 3, "shards": 3}, {"shards": 1}),
        ({"replicas": 2}, {"replicas": 3, "copies": 3}),
    ],
    ids=["shards", "same", "copies", "fewer", "more"],
)
@pytest.mark.extra
@story
async def test_a_save_comes_back_with_its_timers_also_in_other_shards_and_processes(operator: Operator, how) -> None:
    before, after = carts(**how[0]), carts(**how[1])
    await operator.up(before)
    for _ in range(4):
        await add_to_all(operator)
    await operator.ask("carts:k3", kinds.Note(text="tea"))
    await operator.ask("carts:timed", kinds.Later(seconds=1.0))
    await saved(operator, before)
    await operator.up(before)
    await add_to_all(operator, 1000)

    await restored(operator, after)
    assert await add_to_all(operator) == {5}
    assert await operator.ask("carts:k3", kinds.Note()) == ["tea"]
    await until_total(operator, "carts:timed", 100)
    await operator.down()
    await operator.up(after)
    assert await add_to_all(operator) == {6}
    assert [key async for key in operator.client.keys("carts")] == sorted([*KEYS, "timed"])


@pytest.mark.extra
@story
async def test_a_save_may_be_taken_with_the_new_file(operator: Operator) -> None:
    await operator.up(carts(replicas=2))
    await add_to_all(operator)
    await saved(operator, carts(shards=3))
    await restored(operator, carts(shards=3))
    assert await add_to_all(operator) == {2}


@pytest.mark.extra
@story
async def test_a_save_that_does_not_fit_or_lacks_a_shard_replaces_nothing(operator: Operator) -> None:
    await operator.up(carts(replicas=2))
    await add_to_all(operator)
    await saved(operator, carts(replicas=2))
    with pytest.raises(UserError, match="nothing was restored: the node carts has stored a state for each key"):
        await restored(operator, {"carts": node("Ledger")})
    (operator.home.state / "carts/1").rename(operator.folder / "away")
    with pytest.raises(Exception, match=r"^1?$"):
        await saved(operator, carts(replicas=2))
    (operator.folder / "away").rename(operator.home.state / "carts/1")
    with pytest.raises(UserError, match=r"the keys of carts cannot be moved to other shards: shard \d has no copy"):
        await restored(operator, carts(shards=4))
    await operator.up(carts(replicas=2))
    assert await add_to_all(operator) == {2}


@pytest.mark.extra
@story
async def test_a_row_of_an_undeclared_kind_stops_a_change_of_shards_and_is_not_lost(operator: Operator) -> None:
    await operator.up(carts())
    await add_to_all(operator)
    await saved(operator, carts())
    before = {path: path.read_bytes() for path in operator.home.state.rglob("*") if path.is_file()}

    with pytest.MonkeyPatch.context() as patch:
        patch.delitem(rows.ENTRY_KINDS, rows.STORED)
        with pytest.raises(UserError, match=r"nothing was restored: .* of the kind 'sE'"):
            await restored(operator, carts(shards=3))
        assert {path: path.read_bytes() for path in before} == before
    await restored(operator, carts(shards=3))

    assert await add_to_all(operator) == {2}


@pytest.mark.parametrize(
    ("before", "after", "text"),
    [
        (carts(), carts(shards=3), "carts was stored with `shards: 2`"),
        ({"carts": node("Ledger")}, carts(), "carts has a state without keys"),
        ({"ledger": node("Ledger")}, {"ledger": node("Ledger", copies=3)}, "ledger.* would start without .* state"),
    ],
)
def test_an_export_refuses_what_its_volumes_cannot_follow(tmp_path: Path, before, after, text) -> None:
    export(tmp_path, before)
    with pytest.raises(UserError, match=text):
        export(tmp_path, after)


@story
async def test_a_save_names_a_shard_that_was_damaged(operator: Operator) -> None:
    await operator.up(carts())
    await add_to_all(operator)
    await saved(operator, carts())
    await restored(operator, carts(shards=1))  # so the rows are in a sorted file
    await saved(operator, carts(shards=1))
    (file,) = operator.home.state.glob("carts/@shards/@0/snapshot.*")
    file.write_bytes(file.read_bytes().replace(b"ek7\0", b"ek8\0"))

    with pytest.raises(typer.Exit), redirect_stderr(io.StringIO()) as said:
        await saved(operator, carts(shards=1))

    assert "keep an earlier backup: carts, shard 0: snapshot." in said.getvalue()


@story
async def test_was_is_not_suggested_where_it_would_be_refused(operator: Operator) -> None:
    await operator.up(carts(links={"next": "ledger"}) | {"ledger": node("Ledger")})

    await operator.up(carts(links={"next": "books"}) | {"books": node("Ledger")}, discard=["books"])
    assert operator.has_said("ledger: not in the file")
    assert not operator.has_said("`was")

    await operator.up({"bags": node("Cart", shards=2), "books": node("Ledger")}, discard=["bags"])
    assert operator.has_said("carts: not in the file")
    assert not operator.has_said("`was")
