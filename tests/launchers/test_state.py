"""`up` gives each node its state, or refuses."""

from __future__ import annotations

import asyncio
import shutil

import pytest
import typer

from tests.launchers.keeping import PATIENCE_S, Operator, kinds, story
from zactor.cli.commands.save import restore, save
from zactor.errors import UserError
from zactor.launchers.state import custodian
from zactor.launchers.state.files import StateFiles
from zactor.launchers.state.memory import MEMORY, forget, read_memory

pytestmark = pytest.mark.costly

BOTH = {"shop": "Counter", "docs": "Filer"}
HOSTS = {"a": "a", "b": "b"}


def on(host: str) -> dict:
    return {name: (kind, {"host": host}) for name, kind in BOTH.items()}


async def counts(operator: Operator, *names: str) -> list[int]:
    return [await operator.add(name) for name in names or BOTH]


async def until(condition) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.005)


@pytest.mark.platform
@story
async def test_state_follows_its_nodes_to_hosts_between_them_and_back(operator: Operator) -> None:
    await operator.up(BOTH)
    await counts(operator)
    await operator.down()

    await operator.up(on("a"), hosts=HOSTS)
    assert operator.has_said("shop: its state moves from the topology's own folder to host a")
    assert await counts(operator) == [2, 2]
    await operator.up(on("b"), hosts=HOSTS)
    assert await counts(operator) == [3, 3]
    await operator.up(on("b"), hosts=HOSTS | {"b": "larger"})
    assert await counts(operator) == [4, 4]
    await operator.down()

    (operator.folder / "larger").rename(operator.folder / "by-hand")
    await operator.up(on("b"), hosts=HOSTS | {"b": "by-hand"})
    assert (await counts(operator), operator.said) == ([5, 5], [])
    await operator.down()
    await operator.up(BOTH)
    assert await counts(operator) == [6, 6]
    assert not list(operator.folder.glob("[!.]*/t/state/docs"))


@pytest.mark.platform
@story
async def test_discarding_a_state_that_is_not_there_is_said(operator: Operator) -> None:
    await operator.up(BOTH, discard=["shop"])

    assert operator.has_said("shop: no state of it is known, so none is discarded")


@pytest.mark.platform
@story
async def test_a_node_that_is_taken_out_keeps_its_state_and_was_gives_it_to_another(operator: Operator) -> None:
    await operator.up(BOTH)
    await counts(operator)

    with pytest.raises(UserError, match="shop would leave its state behind, while the new node store starts empty"):
        await operator.up({"store": "Counter", "files": "Filer"})
    await operator.up({"store": "Counter", "files": "Filer"}, discard=["store", "files"])
    assert operator.has_said("not in the file, and the state is kept; `was: ")
    renamed = {"store": ("Counter", {"was": "shop"}), "files": ("Filer", {"was": "docs"})}
    with pytest.raises(UserError, match=r"store would take over the state of shop, .* --discard-state store"):
        await operator.up(renamed)

    await operator.up(renamed, discard=["store"])
    assert await counts(operator, "store", "files") == [2, 2]
    await operator.up(renamed)
    assert operator.said == []
    await operator.up(BOTH, discard=list(BOTH))
    assert await counts(operator) == [1, 1]


@pytest.mark.platform
@story
async def test_messages_between_durable_nodes_count_once_across_a_rename(operator: Operator) -> None:
    await operator.up({"from": ("Counter", {"links": {"next": "to"}}), "to": "Counter"})
    for _ in range(3):
        await operator.ask("from", kinds.Pass())
    while await operator.add("to", 0) < 3:
        pass
    await operator.launcher.run.stop_nodes(["to"], "so that messages wait", PATIENCE_S)
    await operator.ask("from", kinds.Pass())

    await operator.up({"a": ("Counter", {"was": "from", "links": {"next": "b"}}), "b": ("Counter", {"was": "to"})})
    await operator.ask("a", kinds.Pass())

    async with asyncio.timeout(PATIENCE_S):
        while (total := await operator.add("b", 0)) < 5:
            pass
    assert total == 5


@pytest.mark.platform
@story
async def test_a_first_replica_takes_over_if_its_kind_inherits_or_the_operator_says_so(operator: Operator) -> None:
    await operator.up(BOTH)
    await counts(operator)
    several = {name: (kind, {"replicas": 2}) for name, kind in BOTH.items()}

    with pytest.raises(UserError, match=r"docs/0 would start without the state of docs; .* --adopt-state docs/0"):
        await operator.up(several)
    await operator.up(several, adopt=["docs/0"])
    assert await counts(operator, "shop/0", "docs/0", "shop/1", "docs/1") == [2, 2, 1, 1]

    await operator.up(BOTH)
    assert await counts(operator) == [3, 3]
    await operator.up(several, adopt=["docs/0"])
    assert await counts(operator, "shop/0", "docs/0", "shop/1", "docs/1") == [4, 4, 2, 2]


@story
async def test_the_files_of_another_kind_are_refused_before_anything_stops(operator: Operator) -> None:
    await operator.up({"docs": "Filer"})
    await operator.add("docs")

    with pytest.raises(UserError, match=r"belongs to the kind \S+:Filer, not to \S+:Refiler"):
        await operator.up({"docs": "Refiler"})

    assert operator.incarnation("docs") == 1
    await operator.up({"docs": "Refiler"}, adopt=["docs"])
    assert await operator.add("docs") == 2


@pytest.mark.platform
@story
async def test_a_folder_that_is_missing_or_older_is_refused_with_the_commands(operator: Operator) -> None:
    state, copy = operator.home.state, operator.folder / "copy"
    await operator.up(BOTH)
    await counts(operator)
    shutil.copytree(state, copy)
    await counts(operator)
    await operator.down()

    shutil.rmtree(state)
    with pytest.raises(UserError, match=r"(?s)the state of the node shop is missing in .* --discard-state"):
        await operator.up(BOTH)
    shutil.copytree(copy, state, dirs_exist_ok=True)
    with pytest.raises(UserError, match=r"(?s)the state of the node docs in \S+ is an older copy .* --adopt-state"):
        await operator.up(BOTH)

    await operator.up(BOTH, adopt=["docs"], discard=["shop"])
    assert await counts(operator) == [1, 2]
    assert await operator.ask("docs", kinds.Ask()) == "restored"


@pytest.mark.parametrize("how", ["docs", "@durable/shop"])
@pytest.mark.platform
@story
async def test_a_folder_that_is_replaced_under_a_process_keeps_its_node_from_starting(operator: Operator, how) -> None:
    await operator.up(BOTH)
    await counts(operator)
    folder, name, run = operator.home.state / how, how.rpartition("/")[2], operator.launcher.run
    shutil.copytree(folder, operator.folder / "copy")
    shutil.rmtree(folder)
    (operator.folder / "copy").rename(folder)

    outcome = await run.restart_nodes([name], "to see", PATIENCE_S)

    assert f"the state of the node {name} in {folder} is an older copy" in outcome.failed[name]


@pytest.mark.platform
@story
async def test_a_folder_that_is_removed_while_in_use_stops_that_node_alone(operator: Operator) -> None:
    await operator.up(BOTH, processes={"one": {"nodes": ["*"]}})
    await counts(operator)

    shutil.rmtree(operator.home.state / "docs")

    await until(lambda: "is missing" in operator.launcher.run.book.stopped.get("docs", ""))
    assert await operator.add("shop") == 2
    await operator.up(BOTH, processes={"one": {"nodes": ["*"]}}, discard=["docs"])
    assert await counts(operator) == [3, 1]


@pytest.mark.platform
@story
async def test_the_memory_learns_of_changes_while_a_node_runs(operator: Operator) -> None:
    await operator.up({"shop": "Counter"})
    first = read_memory(operator.home).stamps

    await operator.add("shop")

    await until(lambda: read_memory(operator.home).stamps != first)


@pytest.mark.platform
@story
async def test_a_save_says_which_state_it_lacks(operator: Operator) -> None:
    await operator.up(BOTH)
    await counts(operator)
    await operator.down()
    (operator.folder / "t.yaml").write_text(operator.text(BOTH))
    shutil.rmtree(operator.home.state / "docs")

    with pytest.raises(typer.Exit):
        save(operator.folder / "saved", str(operator.folder / "t.yaml"))


@story
async def test_a_peer_repairs_itself_unless_all_have_lost_their_state(operator: Operator) -> None:
    nodes = {"shard": ("Shard", {"replicas": 3})}
    await operator.up(nodes)
    await operator.down()

    shutil.rmtree(operator.home.state / "shard" / "1")
    await operator.up(nodes, discard=["shard/2"])
    assert [await operator.ask(f"shard/{index}", kinds.Ask()) for index in range(3)] == ["", "lost", "lost"]
    assert operator.has_said("only shard/0 has all of its state, which is not a majority")
    await operator.down()

    shutil.rmtree(operator.home.state / "shard")
    with pytest.raises(UserError, match=r"--discard-state shard$"):
        await operator.up(nodes)
    await operator.up(nodes, discard=["shard"])
    assert await operator.ask("shard/0", kinds.Ask()) == ""


@pytest.mark.platform
@story
async def test_state_without_a_memory_is_adopted_also_under_another_name_and_host(operator: Operator) -> None:
    await operator.up(on("a"), hosts=HOSTS)
    await counts(operator)
    await operator.down()
    (operator.home.folder / MEMORY).write_text("{")
    with pytest.raises(UserError, match="is damaged"):
        await operator.up(on("a"), hosts=HOSTS)
    forget(operator.home)

    await operator.up(
        {"store": ("Counter", {"was": "shop", "host": "b"}), "docs": ("Filer", {"host": "b"})}, hosts=HOSTS
    )

    assert await counts(operator, "store", "docs") == [2, 2]


@pytest.mark.platform
@story
async def test_the_state_on_hosts_is_erased_while_the_topology_is_down(operator: Operator) -> None:
    await operator.up(on("a"), hosts=HOSTS)
    await counts(operator)
    await operator.down()

    custodian.erase_on_hosts(operator.home)
    forget(operator.home)

    await operator.up(on("b"), hosts=HOSTS)
    assert await counts(operator) == [1, 1]


@pytest.mark.parametrize(
    "how", [pytest.param(count, marks=[pytest.mark.extra] * (count != 3)) for count in range(1, 13)]
)
@pytest.mark.platform
@story
async def test_a_change_that_is_interrupted_after_any_step_is_finished_by_the_next_up(operator: Operator, how) -> None:
    await operator.up(on("a"), hosts=HOSTS)
    await counts(operator)
    wanted = {f"{name}2": (kind, {"was": name, "host": "b"}) for name, kind in BOTH.items()}
    left = iter(range(how - 1))

    def failing(function):
        def fail_afterwards(*values):
            result = function(*values)
            if getattr(values[-1], "do", "") != "survey" and next(left, None) is None:
                raise OSError("the power fails")
            return result

        return fail_afterwards

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StateFiles, "do", failing(StateFiles.do))
        patch.setattr(custodian, "write_memory", failing(custodian.write_memory))
        try:
            await operator.up(wanted, hosts=HOSTS)
        except UserError as problem:
            assert "no state is lost" in str(problem)  # noqa: PT017
        await operator.down()

    await operator.up(wanted, hosts=HOSTS)
    assert await counts(operator, *wanted) == [2, 2]


@pytest.mark.platform
@story
async def test_a_save_is_restored_after_a_class_was_renamed_and_nodes_are_told(operator: Operator) -> None:
    file, saved = operator.folder / "t.yaml", operator.folder / "saved"
    await operator.up(BOTH)
    await counts(operator)
    await operator.down()
    file.write_text(operator.text(BOTH))
    save(saved, str(file))
    await operator.up(BOTH)
    await counts(operator)
    await operator.down()

    file.write_text(operator.text(BOTH | {"shop": "Stranger"}))
    with pytest.raises(
        UserError, match="to load the saved state into the new class, set version=2 on the durable class"
    ):
        restore(saved, str(file), yes=True)
    file.write_text(operator.text(BOTH | {"shop": "Tally"}))
    restore(saved, str(file), yes=True)

    await operator.up(BOTH | {"shop": "Tally"})
    assert await counts(operator) == [2, 2]
    assert await operator.ask("docs", kinds.Ask()) == "restored"


@pytest.mark.platform
@story
async def test_files_that_may_hold_secrets_are_private_and_hidden_from_git(operator: Operator) -> None:
    await operator.up(BOTH)

    run = operator.home.run_folder(operator.launcher.run.id)
    paths = (run / "run.json", run / "book.json", operator.home.folder / MEMORY)
    assert {path.stat().st_mode & 0o777 for path in paths} == {0o600}
    assert (operator.folder / ".zactor" / ".gitignore").read_text() == "*\n"
