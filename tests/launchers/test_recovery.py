"""A launcher takes over a run, survives hosts, restarts nodes that end, and saves without a minority. Virtual time."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.launchers.story import QUICK, life
from tests.launchers.virtual_runs import EVENTS, HOSTS, VirtualRun, built, node, now_s, settled, virtual
from zactor.kernel.actors.stopping import OWN_ENDS
from zactor.kernel.connections.rights import Rights
from zactor.launchers.local import HOST_LOST, Last
from zactor.live.book import Book, BookEntry
from zactor.live.home.folders import Late
from zactor.live.process import ProcessReport
from zactor.topology.model import Restart

ALWAYS = replace(QUICK, when="always", backoff_min_ns=10**9, backoff_max_ns=10**9)
SPREAD = built(node("kv", 3, hosts=tuple(HOSTS), asked=True, repairs=True))


# --- another launcher
@virtual
async def test_a_launcher_that_takes_over_goes_on_with_what_the_last_book_says(tmp_path: Path) -> None:
    names = ["runs", "ended", "newer", "gone", "stopped"]
    entries = {name: BookEntry(number, 4, f"ipc://{name}") for number, name in enumerate(names, 1)}
    entries["gone"] = BookEntry(4, 4, None, "it failed too often")
    last = Book(7, "r", {}, entries, {"stopped": "enough"}, key="key", dead_letters={"runs": 2}, lost={"runs": 3})
    async with VirtualRun(tmp_path, built(*map(node, names)), is_up=False) as story:
        story.engine.found = {"runs": Last(4, True), "ended": Last(4, False), "newer": Last(8, False)}
        story.run.first_version = 100

        await story.run.resume(last, 5)

        book = story.run.book
        assert {each.assignment.process: each.assignment.incarnation for each in story.engine.started} == {
            "runs": 4,
            "ended": 5,
            "newer": 9,
        }
        assert (book.version, book.key, book.stopped) == (101, "key", {"stopped": "enough"})
        assert (book.dead_letters, book.lost) == (last.dead_letters, last.lost)
        assert book.processes["gone"].gone == "it failed too often"
        story["runs"].on_exit(1)
        await settled()
        assert story["runs"].assignment.incarnation == 5


@pytest.mark.invariants_of("Processes", "LaunchedProcess")
@virtual
async def test_a_launcher_that_hands_over_stops_nothing_and_starts_nothing_more(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, built(node("a", restart=ALWAYS), node("b"))) as story:
        story["a"].on_exit(1)
    story["b"].on_exit(1)
    await asyncio.sleep(60)

    assert (EVENTS, story.engine.is_closed) == ([], True)


@virtual
async def test_a_key_that_is_revoked_reaches_every_process_at_once(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, built(node("a"), node("b"))) as story:
        story.run.curve = "secret"
        revoked = {"public": Rights("ann", ())}

        await story.run.use_programs(revoked)

        assert [story[name].books[-1].programs for name in "ab"] == [revoked, revoked]
        await story.run.restart_nodes(["a"], "again", 5)
        assert story["a"].assignment.programs == revoked


@virtual
async def test_the_losses_of_an_incarnation_count_once(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, built(node("a"))) as story:
        first = story["a"]
        first.on_report(ProcessReport("losses", dead_letters={"a": 2}, lost={"a": 3}))
        for _ in range(2):
            story["a"].on_exit(1)
            await settled()
            first.on_exit(1)

        assert (story.run.book.dead_letters, story.run.book.lost) == ({"a": 2}, {"a": 3})


# --- hosts
@virtual
async def test_a_host_that_was_off_uses_up_no_restart_and_revives_no_stopped_node(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, built(node("a", restart=Restart(when="never"), hosts=("a",)))) as story:
        for _ in range(3):
            story["a"].on_exit(HOST_LOST)
            await settled()
        assert story.run.nodes["a"].state == "ready"
        story["a"].stops = False
        await story.run.stop_nodes(["a"], "enough", 1)

        story["a"].on_exit(HOST_LOST)
        await settled()

        assert [*["start a"] * 3, "stop a"] == EVENTS


@virtual
async def test_a_host_that_is_away_is_in_the_book_and_holds_up_no_stop(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, SPREAD) as story:
        story.lose("a")
        assert list(story["kv/1"].books[-1].away) == ["a"]
        story.lose("b", "c")
        assert list(story["kv/0"].books[-1].away) == ["b", "c"]
        story["kv/1"].stops = story["kv/2"].stops = False

        assert (await story.run.stop_nodes(["kv/1"], "enough", 5)).failed == {}
        await story.down()

        assert (sorted(EVENTS), now_s(), story.engine.is_closed) == (["stop kv/0", "stop kv/1", "stop kv/2"], 0, False)


@virtual
async def test_a_new_host_revives_only_its_own_processes_that_may_restart(tmp_path: Path) -> None:
    here = [node(name, hosts=("a",)) for name in ("failed", "stopped", "runs")]
    others = [node("never", hosts=("a",), restart=Restart(when="never")), node("elsewhere", hosts=("b",))]
    async with VirtualRun(tmp_path, built(*here, *others)) as story:
        await story.run.stop_nodes(["stopped"], "enough", 5)
        story.engine.failing = {"failed", "elsewhere"}
        for name in ("failed", "never", "elsewhere"):
            story[name].on_exit(1)
        await settled()
        EVENTS.clear()

        story.run.revive(["a"])
        await settled()

        assert ["start failed"] * (1 + QUICK.limit_count) == EVENTS


# --- nodes that end by themselves
@virtual
async def test_a_node_that_has_finished_stays_so_when_its_process_restarts(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, built(node("job"), node("b"), shared=["job", "b"])) as story:
        story["shared"].on_report(life("job", "stopped", OWN_ENDS[0]))
        story["shared"].on_exit(1)
        await settled()

        assert [each.name for each in story["shared"].assignment.instances] == ["b"]
        assert list(story.run.book.stopped) == ["job"]


@virtual
async def test_a_node_that_always_restarts_does_so_inside_its_process_up_to_its_limit(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, built(node("job", restart=ALWAYS), node("b"), shared=["job", "b"])) as story:
        for _ in range(ALWAYS.limit_count + 1):
            assert story.run.nodes["job"].state == "ready"
            story["shared"].on_report(life("job", "stopped", OWN_ENDS[0]))
            await settled()
            assert story.run.nodes["job"].state == "stopped"
            await asyncio.sleep(2)

        assert story["shared"].commands == [("start", "job")] * ALWAYS.limit_count
        assert list(story.run.book.stopped) == ["job"]


@pytest.mark.parametrize(("stopped", "running"), [("job", ["b"]), ("b", ["job"])])
@virtual
async def test_a_stop_during_a_backoff_holds_for_the_named_node_alone(
    tmp_path: Path, stopped: str, running: list[str]
) -> None:
    async with VirtualRun(tmp_path, built(node("job", restart=ALWAYS), node("b"), shared=["job", "b"])) as story:
        story["shared"].on_report(life("job", "stopped", OWN_ENDS[0]))

        await story.run.stop_nodes([stopped], "enough", 5)
        await asyncio.sleep(2)

        assert [name for name, each in story.run.nodes.items() if each.state == "ready"] == running


@virtual
async def test_each_node_that_stops_gives_its_process_the_whole_stop_timeout_again(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, built(node("a"), node("b"), shared="ab")) as story:
        story["shared"].stops = False
        asyncio.get_running_loop().call_later(8, story["shared"].on_report, life("a", "stopped", "done"))

        await story.down()

        assert (now_s(), story.run.has_lost_work) == (pytest.approx(8 + 10 + 2.5), True)


@virtual
async def test_new_secrets_reach_only_the_nodes_that_start(tmp_path: Path) -> None:
    def with_key(key: str):
        return built(node("a", settings={"key": key}), node("b", settings={"key": key}), shared="ab")

    async with VirtualRun(tmp_path, with_key("old")) as story:
        await story.run.stop_nodes(["a"], "enough", 5)

        await story.run.start_nodes(["a", "b"], 5, with_key("new").processes)
        assert [each.instance.settings["key"] for each in story.run.nodes.values()] == ["new", "old"]

        await story.run.restart_nodes(["a", "b"], "again", 5, with_key("newer").processes)
        assert [each.settings["key"] for each in story["shared"].assignment.instances] == ["newer", "newer"]


# --- snapshots
def keeping(story: VirtualRun, degraded: str = "") -> None:
    for name in story.run.nodes:
        story[name].on_report(replace(life(name, "ready"), keeps=True, degraded="lost" if name == degraded else ""))


@virtual
async def test_a_silent_peer_is_left_out_of_a_snapshot_only_at_the_last_attempt(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, SPREAD) as story:
        keeping(story)
        story["kv/2"].answers = False

        await story.run.images.take(SPREAD)

        assert list(story.run.images.left_out) == ["kv/2"]
        assert [step.do for step in story["kv/2"].steps] == ["hold", "end"] * 5
        assert await story.run.images.end() == {}


@pytest.mark.parametrize(("away", "silent", "degraded"), [("ab", "kv/1", ""), ("a", "kv/1", ""), ("a", "", "kv/1")])
@virtual
async def test_a_snapshot_needs_a_majority_that_answers_and_has_its_state(
    tmp_path: Path, away: str, silent: str, degraded: str
) -> None:
    async with VirtualRun(tmp_path, SPREAD) as story:
        keeping(story, degraded)
        story.lose(*away)
        for name in ("kv/0", silent or "kv/0"):
            story[name].answers = False

        with pytest.raises(Late, match="kv/0: host a does not answer"):
            await story.run.images.take(SPREAD)

        assert story.run.images.number == 0


@virtual
async def test_a_snapshot_is_invalid_if_a_process_does_not_confirm_its_end(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, SPREAD) as story:
        keeping(story)
        story.lose("a")
        number = await story.run.images.take(SPREAD)
        story["kv/0"].on_report(ProcessReport("image", number=number, state="lost", because="it is left out"))
        story["kv/1"].answers = False

        assert list(await story.run.images.end()) == ["kv/1"]


@pytest.mark.parametrize("stalled", [["kv/0"], ["kv/0", "kv/1"]])
@virtual
async def test_a_snapshot_waits_for_the_disks_of_a_majority(tmp_path: Path, stalled: list[str]) -> None:
    async with VirtualRun(tmp_path, SPREAD) as story:
        keeping(story)
        for name in stalled:
            answer = story[name].use_image
            story[name].use_image = lambda step, answer=answer: step.do == "take" or answer(step)

        if len(stalled) == 1:
            await story.run.images.take(SPREAD)
            assert list(story.run.images.left_out) == stalled
        else:
            with pytest.raises(Late, match="it still waits for its disk"):
                await story.run.images.take(SPREAD)
