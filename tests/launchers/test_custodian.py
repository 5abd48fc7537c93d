"""The custodian's memory is never ahead of the disks, and no step of it loses a state. Real folders, no processes."""

from __future__ import annotations

import asyncio
import errno
import shutil
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.launchers.virtual_runs import EVENTS, VirtualRun, built, node, virtual
from zactor.errors import UserError
from zactor.launchers.state import custodian as custodian_module
from zactor.launchers.state import files as files_module
from zactor.launchers.state.custodian import StateCustodian, erase_on_hosts
from zactor.launchers.state.files import ASIDE, MOVING, StateFiles, StateJob, note_for, states_in
from zactor.launchers.state.memory import FORMAT, MEMORY, NO_CONSENT, Consent, Record, StatePlace, read_memory
from zactor.launchers.state.plan import StatePlan
from zactor.live.home.folders import Home
from zactor.live.state.cow_snapshot import IMAGES
from zactor.live.state.stamps import Stamped
from zactor.live.state.statenote import prepare_folder, read_note
from zactor.storage.setbacks import SETBACK, Setback
from zactor.topology.model import Host, NodeSpec, Topology
from zactor.topology.resizes import placed

CLUSTER = "0123456789abcdef"
KIND = "hello.greeter"


def home_in(folder: Path) -> Home:
    home = Home(folder / "t", "t")
    home.make()
    home.cluster(CLUSTER)
    return home


def write(home: Home, name: str, text: str = "text") -> None:
    prepare_folder(home.state / name, name, KIND, CLUSTER)
    (home.state / name / "file").write_text(text)


def texts(folder: Path) -> dict[str, str]:
    return {str(path.parent.relative_to(folder)): path.read_text() for path in folder.rglob("file")}


def on_hosts(folder: Path, *nodes: NodeSpec) -> Topology:
    return built(*nodes, hosts={name: Host("127.0.0.1", folder=str(folder / name)) for name in "ab"})


def keeping(home: Home, topology: Topology) -> StateCustodian:
    """Return a custodian, after each node has written its name into its folder."""
    custodian = StateCustodian(home)
    for name, (process, instance) in placed(topology).items():
        write(home_in(Path(topology.hosts[process.host].folder)) if process.host else home, name, name)
        custodian.keeps(instance, process, topology)
    custodian.use(topology)
    custodian.flush()
    return custodian


def failing(patch: pytest.MonkeyPatch, method: str) -> None:
    def fail(*_given: Any) -> None:
        raise OSError(errno.EIO, "the disk fails")

    patch.setattr(StateFiles, method, fail)


# --- the memory
@virtual
async def test_a_stamp_goes_back_only_after_a_setback_or_in_a_new_run(tmp_path: Path) -> None:
    topology = built(node("docs"))
    process, instance = placed(topology)["docs"]
    custodian = StateCustodian(home_in(tmp_path))

    def after(stamp: int, **more: Any) -> int:
        custodian.stamped(Stamped("docs", stamp, inode=9, **more), process, instance, topology)
        return custodian.expected(process, [instance], topology)["docs"].stamp

    assert [after(5), after(4), after(6), after(3, setback="older")] == [5, 5, 6, 3]
    assert custodian.expected(process, [instance], topology)["docs"].inode == 9
    await asyncio.sleep(1)
    custodian = StateCustodian(home_in(tmp_path))
    assert custodian.expected(process, [instance], topology)["docs"].stamp == 3
    assert after(2) == 2


@virtual
async def test_a_process_may_repair_a_node_only_if_a_peer_of_its_group_has_had_a_state(tmp_path: Path) -> None:
    topology = built(*(node(name, 2, asked=True, repairs=True) for name in ("kv", "other")), node("plain", 2))
    custodian = StateCustodian(home_in(tmp_path))

    def repairs(*kept: str) -> bool:
        for process, instance in map(placed(topology).__getitem__, kept):
            custodian.keeps(instance, process, topology)
        return custodian.expected(process, [instance], topology)[instance.name].repairs

    assert [repairs("other/0", "kv/0"), repairs("kv/1"), repairs("plain/0", "plain/1")] == [False, True, False]


@virtual
async def test_a_new_durable_node_expects_the_journals_of_its_process(tmp_path: Path) -> None:
    topology = built(node("shop", durable=1))
    process, instance = placed(topology)["shop"]
    custodian = StateCustodian(home_in(tmp_path))

    custodian.stamped(Stamped("@durable/shop", 5), process, None, topology)

    assert [each.stamp for each in custodian.expected(process, [instance], topology).values()] == [5]


@virtual
async def test_the_memory_is_written_when_the_disk_has_room_again(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    custodian = keeping(home, built(node("docs")))
    custodian.let_go(["a", "b"], are_leaving=True)
    assert read_memory(home).leaving == ("a", "b")

    def full(*_given: Any) -> None:
        raise OSError(errno.ENOSPC, "full")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(custodian_module, "write_memory", full)
        custodian.let_go(["a"], are_leaving=False)
        await asyncio.sleep(5)
    await asyncio.sleep(5)

    assert read_memory(home).leaving == ("b",)


@virtual
async def test_a_state_stays_released_until_its_node_returns(tmp_path: Path) -> None:
    custodian = keeping(home_in(tmp_path), built(node("kv", 3)))

    def after(replicas: int, *released: str) -> list[tuple[bool, bool]]:
        custodian.use(built(node("kv", replicas)), released)
        return [(each.is_active, each.is_released) for each in custodian.memory.records.values()]

    assert after(1, "kv/0", "kv/1") == after(1) == [(True, False), (False, True), (False, False)]
    assert after(3) == [(True, False)] * 3


@pytest.mark.parametrize(("text", "says"), [(f'{{"format": {FORMAT + 1}}}', "use the version"), ("{", "is damaged")])
def test_a_memory_that_cannot_be_read_is_not_taken_for_none(tmp_path: Path, text: str, says: str) -> None:
    home = home_in(tmp_path)
    (home.folder / MEMORY).write_text(text)

    with pytest.raises(UserError, match=says):
        StateCustodian(home)


@virtual
async def test_a_first_memory_has_no_state_of_another_topology(tmp_path: Path) -> None:
    foreign = Home(tmp_path / "b" / "t", "t")
    foreign.make()
    foreign.cluster("f" * 16)
    write(foreign, "theirs")
    write(home_in(tmp_path / "a"), "docs")
    custodian = StateCustodian(home_in(tmp_path))

    custodian.plan_launch(on_hosts(tmp_path, node("docs", hosts=("a",))), NO_CONSENT, {})

    assert list(custodian.memory.records) == ["docs"]


# --- steps
@pytest.mark.parametrize(("step", "place", "copies"), [("receive", "a", "a"), ("leave", "b", "ab"), ("mark", "b", "b")])
@virtual
async def test_a_move_that_fails_leaves_the_state_where_the_memory_says(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str, place: str, copies: str
) -> None:
    home = home_in(tmp_path)
    custodian = keeping(home, on_hosts(tmp_path, node("docs", hosts=("a",))))
    wanted = on_hosts(tmp_path, node("docs", hosts=("b",)))
    custodian.memory.stamps[custodian.memory.records["docs"].key] = 5
    failing(monkeypatch, step)

    moving = custodian.carry_out(StatePlan(moves={"docs": StatePlace("b", wanted.hosts["b"])}), wanted)
    await asyncio.gather(moving, return_exceptions=True)

    assert read_memory(home).records["docs"].place.name == place
    assert custodian.memory.stamp_of(custodian.memory.records["docs"]) == 5
    assert texts(tmp_path) == {f"{host}/t/state/docs": "docs" for host in copies}


@virtual
async def test_a_rename_that_fails_is_on_record_and_only_the_same_rename_may_follow(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    before, wanted = built(node("docs")), built(node("texts", was="docs"))
    with pytest.MonkeyPatch.context() as patch:
        failing(patch, "rename")
        with pytest.raises(UserError, match="the disk fails"):
            await keeping(home, before).carry_out(StatePlan(renames={"docs": "texts"}), wanted)
    custodian = StateCustodian(home)

    with pytest.raises(UserError, match="was being renamed to texts"):
        custodian.plan_launch(before, NO_CONSENT, {})
    await custodian.carry_out(custodian.plan_launch(wanted, NO_CONSENT, {}).state, wanted)

    assert read_memory(home).records == {"texts": Record(StatePlace(), "texts", KIND)}
    assert texts(home.state) == {"texts": "docs"}


@pytest.mark.parametrize("starts", [True, False])
@virtual
async def test_a_node_does_not_start_on_a_state_that_could_not_be_discarded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, starts: bool
) -> None:
    home = home_in(tmp_path)
    custodian = keeping(home, built(node("docs")))
    failing(monkeypatch, "discard")

    discarding = custodian.carry_out(StatePlan({"docs": (StatePlace(),)}), built(node("docs" if starts else "other")))
    (result,) = await asyncio.gather(discarding, return_exceptions=True)

    assert isinstance(result, UserError) == ("docs" in read_memory(home).records) == starts


@virtual
async def test_an_adopted_state_loses_its_stamp_and_its_node_is_told(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    topology = built(node("docs"), node("other"))
    custodian = keeping(home, topology)
    custodian.memory.stamps = {record.key: 5 for record in custodian.memory.records.values()}

    await custodian.carry_out(StatePlan(adopts=["docs"]), topology)

    assert list(read_memory(home).stamps) == [" other"]
    assert [path.parent.name for path in home.state.rglob(SETBACK)] == ["docs"]


@virtual
async def test_erasing_reaches_every_host_with_state(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    keeping(home, on_hosts(tmp_path, node("docs", 2, hosts=("a", "b"))))

    erase_on_hosts(home)

    assert texts(tmp_path) == {}


# --- a run that changes
def running(folder: Path, topology: Topology) -> VirtualRun:
    story = VirtualRun(folder, topology)
    story.home.cluster(CLUSTER)
    story.run.custodian = keeping(story.home, topology)
    return story


@virtual
async def test_a_state_is_discarded_only_after_the_end_of_its_whole_process(tmp_path: Path) -> None:
    topology = built(node("docs"), node("mate"), node("other"), shared=["docs", "mate"])
    async with running(tmp_path, topology) as story:
        story["shared"].stops = False
        with pytest.raises(UserError, match="not stopped in time"):
            await story.run.change(topology, lambda _changes: None, 1, Consent(("docs",)))
        assert "docs" in texts(story.home.state)
        await asyncio.sleep(60)

        await story.run.change(topology, lambda _changes: None, 1, Consent(("docs",)))

        assert EVENTS == ["stop shared", "start shared"]
        assert texts(story.home.state).keys() == {"mate", "other"}


@virtual
async def test_no_state_is_changed_during_a_save(tmp_path: Path) -> None:
    async with running(tmp_path, built(node("docs"))) as story:
        await story.run.images.take()

        with pytest.raises(UserError, match="is being saved"):
            await story.run.change(story.run.topology, lambda _changes: None, 5, Consent(("docs",)))

        assert (EVENTS, texts(story.home.state)) == ([], {"docs": "docs"})


@virtual
async def test_a_node_whose_state_is_half_renamed_cannot_be_started(tmp_path: Path) -> None:
    wanted = built(node("texts", was="docs"), node("other", settings={"new": True}))
    async with running(tmp_path, built(node("docs"), node("other"))) as story:
        with pytest.MonkeyPatch.context() as patch:
            failing(patch, "rename")
            with pytest.raises(UserError, match="these nodes stay stopped: docs"):
                await story.run.change(wanted, lambda _changes: None, 5)

        assert [name for name, each in story.run.nodes.items() if each.runs] == ["other"]
        for start in (story.run.start_nodes(["docs"], 5), story.run.restart_nodes(["docs"], "again", 5)):
            with pytest.raises(UserError, match="is being moved"):
                await start
        await story.run.change(wanted, lambda _changes: None, 5)
        assert (await story.run.restart_nodes(["texts"], "again", 5)).failed == {}
        assert story["texts"].assignment.expected["texts"].folder == "texts"


# --- files
@virtual
async def test_the_folders_of_replicas_are_no_part_of_the_state_of_their_node(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    for name in ("docs", "docs/1"):
        write(home, name, name)
    for name in ("7", IMAGES):
        (home.state / "docs" / name).mkdir()
        (home.state / "docs" / name / "file").write_text(name)
    files = StateFiles(home)

    assert list(files.survey().plain) == ["docs", "docs/1"]
    assert {path for path, _ in files.export(StateJob("export", ("docs",))) if "file" in path} == {"file", "7/file"}
    files.do(StateJob("discard", ("docs",)))
    assert texts(home.state) == {"docs/1": "docs/1"}


@pytest.mark.parametrize(("path", "is_empty"), [("@child/file", False), (f"{IMAGES}/1", True)])
@virtual
async def test_a_state_is_empty_only_if_no_actor_has_written_there(tmp_path: Path, path: str, is_empty: bool) -> None:
    prepare_folder(tmp_path / "s" / "docs", "docs", KIND, CLUSTER)
    (tmp_path / "s" / "docs" / path).parent.mkdir(exist_ok=True)
    (tmp_path / "s" / "docs" / path).write_text("text")

    assert states_in(tmp_path / "s").plain["docs"].is_empty == is_empty


@virtual
async def test_a_rename_that_was_cut_off_is_finished_and_overwrites_nothing(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    write(home, "docs", "docs")
    write(home, "texts", "in the way")
    (home.state / "docs").rename(home.state / f"{MOVING}.texts")

    for _ in range(2):
        StateFiles(home).do(StateJob("rename", ("docs",), note_for("texts", KIND, CLUSTER)))

    assert texts(home.state) == {"texts": "docs"}
    assert list(texts(home.folder / ASIDE).values()) == ["in the way"]


@virtual
async def test_received_files_appear_together_after_their_sync(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    job = StateJob("receive", note=note_for("docs", KIND, CLUSTER))
    synced = []
    with pytest.raises(UserError, match="points outside the state"):
        StateFiles(home).do(job, iter([("half/file", [b"x"]), ("../other/file", [b"x"])]))
    assert states_in(home.state).plain == {}

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(files_module, "sync_tree", lambda _part: synced.append(texts(home.state)))
        patch.setattr(files_module, "sync", lambda folder: synced.append((folder, texts(home.state))))
        StateFiles(home).do(job, iter([("file", [b"a", b"b"])]))

    assert (synced[0], synced[-1]) == ({files_module.ARRIVING: "ab"}, (home.state, {"docs": "ab"}))
    assert (home.state / "docs" / "file").stat().st_mode & 0o077 == 0


@virtual
async def test_a_peer_with_a_state_never_becomes_a_founder(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    write(home, "kv/0")
    job = StateJob("found", setback=Setback("new", 1, ("kv/0", "kv/1")))

    for name in ("kv/0", "kv/1"):
        StateFiles(home).do(replace(job, note=note_for(name, KIND, CLUSTER)))

    assert [path.parent.name for path in home.state.rglob(SETBACK)] == ["1"]


@virtual
async def test_a_discard_empties_a_folder_on_another_disk_and_leaves_it_in_place(tmp_path: Path) -> None:
    home, large = home_in(tmp_path), home_in(tmp_path / "large")
    write(large, "docs")
    (home.state / "docs").symlink_to(large.state / "docs")

    StateFiles(home).do(StateJob("discard", ("docs",)))

    assert ((home.state / "docs").is_symlink(), texts(tmp_path)) == (True, {})


@virtual
async def test_the_state_of_a_topology_that_runs_is_not_erased(tmp_path: Path) -> None:
    home = home_in(tmp_path)
    write(home, "docs")

    with home.at_rest("being saved"), pytest.raises(UserError, match="being saved"):
        StateFiles(home).do(StateJob("erase"))

    assert texts(home.state) == {"docs": "text"}


@pytest.mark.parametrize("moves", range(6))
@virtual
async def test_a_rename_beside_replicas_that_is_cut_off_after_any_file_is_finished(tmp_path: Path, moves: int) -> None:
    home = home_in(tmp_path)
    for name in ("docs", "docs/1", "texts/1"):
        write(home, name, name)
    (home.state / "docs" / "sub").mkdir()
    (home.state / "docs" / "sub" / "file").write_text("sub")
    job = StateJob("rename", ("docs",), note_for("texts", KIND, CLUSTER))
    move, left = shutil.move, [None] * moves
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(shutil, "move", lambda *given: (move(*given), left.pop()))
        with pytest.raises(IndexError):
            StateFiles(home).do(job)

    StateFiles(home).do(job)

    assert texts(home.state) == {"texts": "docs", "texts/sub": "sub", "docs/1": "docs/1", "texts/1": "texts/1"}
    assert (read_note(home.state / "texts").node, (home.folder / ASIDE).exists()) == ("texts", False)
    assert not list(home.state.glob(f"{MOVING}*"))
