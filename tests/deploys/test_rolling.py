"""Shards and workers restart one at a time, and each restart waits for its handover. In virtual time."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.launchers.story import life
from tests.launchers.virtual_runs import EVENTS, HOSTS, SCRIPT, VirtualRun, built, node, now_s, virtual
from zactor.deploys.rollout.resizer import STOPPED, Resizer
from zactor.deploys.rollout.rolling import to_empty
from zactor.errors import Refused, Unhandled, UserError
from zactor.replication.members.resizing import LetGo, MayGo, PeerStanding, ResizeVerdict
from zactor.topology.model import READ_LOG, Host, Topology
from zactor.topology.resizes import Resize

YES, NO, WAIT, PASS = (ResizeVerdict(word, word) for word in ("yes", "no", "wait", "pass"))
SHARDS = ["s/0", "s/1", "s/2"]
POOL = built(node("pool", to="w", only_drains=True), node("w", 2))


def shards(version: int = 1, **facts: Any) -> Topology:
    return built(node("s", 3, copies=3, version=version, **facts), node("plain", settings={"version": version}))


def turn(name: str) -> list[str]:
    return [f"StepAside {name}", f"stop {name}", f"start {name}"]


def unseen(_changes: object) -> None: ...


async def renewed(story: VirtualRun, how: str) -> Any:
    """Restart all nodes: by the command, or by a change of their version."""
    if how == "restart":
        return await story.run.restart_nodes([*SHARDS, "plain"], "again", 5)
    return await story.run.change(shards(2), unseen, 5)


@pytest.mark.parametrize("how", ["restart", "up"])
@virtual
async def test_each_process_of_shards_hands_over_and_is_back_before_the_next_stops(tmp_path: Path, how: str) -> None:
    async with VirtualRun(tmp_path, shards()) as story:
        SCRIPT["StepAside s/1"] = [WAIT, WAIT, YES]
        SCRIPT["StepAside s/2"] = [PASS]

        outcome = await renewed(story, how)

        assert outcome.failed == {}
        assert EVENTS[-11:] == ["stop plain", "start plain", *turn("s/0"), *turn("s/1"), *turn("s/2")]
        assert now_s() < 1


@pytest.mark.parametrize("how", ["restart", "up"])
@pytest.mark.parametrize("answer", [NO, WAIT, None], ids=["refuses", "never ends", "does not come back"])
@virtual
async def test_a_turn_that_fails_leaves_the_later_processes_running(tmp_path: Path, how: str, answer: Any) -> None:
    async with VirtualRun(tmp_path, shards()) as story:
        SCRIPT["StepAside s/1"] = [answer or YES]
        story.engine.failing = {"s/1"}

        outcome = await renewed(story, how)

        assert (set(outcome.failed), outcome.late) == ({"s/1", "s/2"}, answer is WAIT)
        assert (story["s/1"].stopped, story["s/2"].stopped) == (False, False)
        assert [story[name].assignment.incarnation for name in SHARDS] == [2, 1 if answer else 2, 1]


@pytest.mark.parametrize("how", ["restart", "up"])
@pytest.mark.parametrize("failing", [set(), {"s/2"}], ids=["all come back", "a later turn fails"])
@virtual
async def test_work_that_a_turn_left_undone_is_in_the_outcome(tmp_path: Path, how: str, failing: set[str]) -> None:
    left = "postponed: the step pay was cut off"
    async with VirtualRun(tmp_path, shards()) as story:
        story.engine.failing = failing
        tired = story["s/1"]
        stop = tired.stop
        tired.stop = lambda because, **_how: (tired.on_report(life("s/1", "stopped", left)), stop(because))

        outcome = await renewed(story, how)

        assert (outcome.cut_short, set(outcome.failed)) == ({"s/1": left}, failing)


@virtual
async def test_a_change_that_would_cost_a_shard_its_majority_changes_nothing(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, shards()) as story:
        SCRIPT["StepAside? s/2"] = [NO]

        with pytest.raises(UserError, match="nothing was changed: the node s/2 has to be restarted"):
            await renewed(story, "up")

        assert [f"StepAside? {name}" for name in SHARDS] == EVENTS


@virtual
async def test_a_change_starts_a_stopped_copy_before_it_asks_the_others(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, shards()) as story:
        await story.run.stop_nodes(["s/2"], "enough", 5)
        SCRIPT["StepAside? s/0"] = [NO]

        assert (await renewed(story, "up")).failed == {}
        assert EVENTS.index("start s/2") < EVENTS.index("StepAside s/0")


@virtual
async def test_a_process_with_the_only_copies_moves_only_when_it_is_empty(tmp_path: Path) -> None:
    def on(*hosts: str) -> Topology:
        return built(node("s", 2, copies=1, hosts=hosts))

    async with VirtualRun(tmp_path, on("a", "b")) as story:
        for state in story.run.nodes.values():
            state.keeps = False
        SCRIPT["LetGo s/0"] = [NO]
        assert list((await story.run.change(on("a", "c"), unseen, 5)).failed) == ["s/1"]
        assert ("stop s/1" in EVENTS, EVENTS[-1]) == (False, "Welcome s/1 s/1")
        SCRIPT.clear()

        assert (await story.run.change(on("a", "c"), unseen, 5)).failed == {}
        assert EVENTS[-6:] == ["LetGo s/1 s/1", *turn("s/1"), "Welcome s/0 s/1", "Welcome s/1 s/1"]


@pytest.mark.parametrize(
    ("copies", "replicas", "host", "version", "is_emptied"),
    [(2, 3, "b", 1, True), (3, 4, "b", 1, False), (2, 2, "b", 1, False), (1, 3, "a", 1, False), (1, 3, "b", 2, False)],
)
def test_a_process_is_emptied_only_if_it_moves_and_others_cannot_serve_its_shards(
    copies: int, replicas: int, host: str, version: int, is_emptied: bool
) -> None:
    running = built(node("s", replicas, copies=copies, hosts=("a",), version=1))
    wanted = built(node("s", replicas, copies=copies, hosts=(host,), version=version))

    assert to_empty(["s/0"], running, wanted) == (["s/0"] if is_emptied else [])


@virtual
async def test_a_worker_is_drained_for_its_restart_but_not_for_longer_than_its_stop_timeout(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, POOL) as story:
        SCRIPT["LetGo pool"] = [WAIT, YES, WAIT]

        outcome = await story.run.restart_nodes(["w/0", "w/1"], "again", 5)

        steps = ("LetGo pool", "stop", "start", "Welcome pool")
        assert [f"{step} {name}" for name in ("w/0", "w/1") for step in steps] == EVENTS
        assert (outcome.failed, round(now_s())) == ({}, 10)
        assert sum("has not drained in time" in news[-1] for news in story.told) == 1


@virtual
async def test_workers_take_turns_only_behind_a_balancer_that_goes_on(tmp_path: Path) -> None:
    workers = ["w/0", "w/1"]
    async with VirtualRun(tmp_path, built(*POOL.nodes.values(), node("web", to="other"), node("other"))) as story:
        run = story.run
        assert list(run.turns([*workers, "other"], run.topology)) == workers
        assert run.turns([*workers, "pool"], run.topology) == {}
        await run.stop_nodes(["pool"], "enough", 5)
        assert run.turns(workers, run.topology) == {}


@virtual
async def test_only_a_process_that_runs_and_can_be_reached_waits_for_a_turn(tmp_path: Path) -> None:
    spread = node("s", 3, copies=3, hosts=tuple(HOSTS))
    async with VirtualRun(tmp_path, built(spread, node("one", 1, copies=1, hosts=("a",)))) as story:
        run = story.run
        assert list(run.turns([*SHARDS, "one/0"], run.topology)) == SHARDS
        assert list(run.turns(SHARDS, built(spread, shared=["s/0"]))) == ["s/1", "s/2"]
        assert list(run.turns(SHARDS, built(spread, hosts=HOSTS | {"c": Host("127.0.0.9")}))) == ["s/0", "s/1"]
        assert run.turns(SHARDS, built(node("s", 3, hosts=tuple(HOSTS)))) == {}
        await run.stop_nodes(["s/0"], "enough", 5)
        story.lose("b")
        assert list(run.turns(SHARDS, run.topology)) == ["s/2"]


@virtual
async def test_no_actor_is_let_go_unless_its_successor_runs_and_is_taken_in(tmp_path: Path) -> None:
    def linked(name: str) -> Topology:
        return built(node("kv", to=name, asked=True, follows=("to",)), node(name))

    for case in ("fails", "refused"):
        async with VirtualRun(tmp_path / case, linked("old")) as story:
            story.engine.failing = {"new"} if case == "fails" else set()
            SCRIPT["Welcome kv"] = [YES if case == "fails" else NO]

            outcome = await story.run.change(linked("new"), unseen, 5)

            assert set(outcome.failed) == {"old", "new"}
            assert not any(event.startswith(("LetGo", "stop")) for event in EVENTS)


# --- the peers of a group
PEERS = ["g/0", "g/1", "g/2"]


def group(version: int = 1, count: int = 3, shared: tuple[str, ...] = ()) -> Topology:
    peers = node("g", count, settings={"version": version}, handles=(READ_LOG, "raft.Status"))
    return built(replace(peers, links={"peers": ("g",)}), shared=shared)


async def renewed_group(story: VirtualRun, how: str) -> Any:
    if how == "restart":
        return await story.run.restart_nodes(PEERS, "again", 5)
    return await story.run.change(group(2), unseen, 5)


def restarts() -> list[str]:
    return [event for event in EVENTS if event.startswith(("stop", "start"))]


@pytest.mark.parametrize("how", ["restart", "up"])
@virtual
async def test_an_unfit_peer_restarts_first_and_the_leader_last(tmp_path: Path, how: str) -> None:
    async with VirtualRun(tmp_path, group()) as story:
        SCRIPT["MayRestart g/0"] = [PeerStanding("yes", leads=True)]
        SCRIPT["MayRestart g/1"] = [PeerStanding("yes")]
        SCRIPT["MayRestart g/2"] = [PeerStanding("no", is_unfit=True), PASS, WAIT, YES]

        assert (await renewed_group(story, how)).failed == {}
        assert restarts() == [f"{step} {name}" for name in reversed(PEERS) for step in ("stop", "start")]
        assert EVENTS.index("start g/1") < EVENTS.index("MayRestart g/0 g/0") < EVENTS.index("stop g/0")


@pytest.mark.parametrize("how", ["restart", "up"])
@pytest.mark.parametrize("answer", [NO, WAIT, PASS], ids=["halts", "stays behind", "is silent"])
@virtual
async def test_no_peer_restarts_after_one_that_does_not_catch_up(tmp_path: Path, how: str, answer: Any) -> None:
    async with VirtualRun(tmp_path, group()) as story:
        SCRIPT["MayRestart g/0"] = [YES, YES, YES, answer]

        outcome = await renewed_group(story, how)

        assert (restarts(), set(outcome.failed), outcome.late) == (["stop g/0", "start g/0"], {*PEERS}, answer != NO)
        assert outcome.failed["g/0"] == f"it has started, but {answer.text}"


@pytest.mark.parametrize("how", ["restart", "up"])
@virtual
async def test_peers_without_a_leader_restart_together_and_fail_if_they_halt_again(tmp_path: Path, how: str) -> None:
    async with VirtualRun(tmp_path, group()) as story:
        for name, answer in zip(PEERS, (YES, PASS, NO), strict=True):
            SCRIPT[f"MayRestart {name}"] = [PeerStanding("no", is_leaderless=True, is_unfit=True), answer]

        assert set((await renewed_group(story, how)).failed) == {"g/2"}
        assert [event.split()[0] for event in restarts()] == ["stop"] * 3 + ["start"] * 3


@pytest.mark.parametrize(("small", "count"), [(group(), 3), (group(count=2), 0), (group(shared=("g/0", "g/1")), 0)])
@virtual
async def test_only_a_group_of_three_processes_takes_turns(tmp_path: Path, small: Topology, count: int) -> None:
    async with VirtualRun(tmp_path, small) as story:
        assert len(story.run.turns(PEERS, small)) == count


# --- the questions
def resizer(*forced: str, because: str = "") -> Resizer:
    return Resizer(lambda: None, lambda name: {name: because}, lambda _text: None, 5, forced)  # type: ignore[arg-type,return-value]


@pytest.mark.parametrize(
    ("answer", "word", "seconds"),
    [
        (YES, "yes", 0),
        (NO, "no", 0),
        (True, "no", 0),
        (Unhandled("no handler"), "no", 0),
        (Refused("never"), "no", 0),
        (OSError("lost"), "pass", 5),
        (WAIT, "wait", 5),
    ],
    ids=str,
)
@virtual
async def test_only_a_yes_lets_an_actor_go(answer: Any, word: str, seconds: int) -> None:
    SCRIPT["MayGo kv"] = SCRIPT["LetGo kv"] = SCRIPT["Welcome kv"] = [answer]
    resizes = {"kv": Resize(("kv/1",), ()), "other": Resize(("other/1",), ())}

    assert ((await resizer().poll("kv", MayGo(going=("kv/1",)))).word, round(now_s())) == (word, seconds)
    gone = await resizer().let_go(resizes)
    welcomed = await resizer().welcome({"kv": ["kv/2"], "other": ["other/2"]})

    assert (list(gone.failed), list(welcomed.failed)) == (
        ([], []) if word == "yes" else (["kv/1", "other/1"], ["kv/2"])
    )
    assert gone.late == welcomed.late == bool(seconds)
    if word != "yes":
        with pytest.raises(UserError, match="nothing was changed"):
            await resizer().may_go({"first": Resize((), ("first/1",))} | resizes, "up")


@virtual
async def test_a_kind_is_waited_for_as_long_as_it_makes_progress() -> None:
    SCRIPT["LetGo kv"] = [*(ResizeVerdict("wait", f"{step // 40} done") for step in range(120)), YES]
    assert (await resizer().let_go({"kv": Resize(("kv/1",), ())})).failed == {}

    SCRIPT["LetGo kv"] = [*(ResizeVerdict("wait", f"{step % 2} done") for step in range(120)), YES]
    assert (await resizer().let_go({"kv": Resize(("kv/1",), ())})).late


@virtual
async def test_a_refusal_is_overridden_only_for_actors_that_are_all_discarded() -> None:
    SCRIPT["MayGo kv"] = SCRIPT["LetGo kv"] = [NO]
    resizes = {"kv": Resize(("kv/1", "kv/2"), ())}
    with pytest.raises(UserError, match="refuses"):
        await resizer("kv/1").may_go(resizes, "up")
    forcing = resizer("kv/1", "kv/2")

    await forcing.may_go(resizes, "up")

    assert (await forcing.let_go(resizes)).failed == {}
    assert EVENTS == ["MayGo kv kv/1 kv/2"]


@pytest.mark.parametrize(("because", "seconds"), [(STOPPED, 0), ("it is not ready", 5)])
@virtual
async def test_a_node_that_cannot_be_asked_has_not_agreed(because: str, seconds: int) -> None:
    with pytest.raises(UserError, match="has not confirmed"):
        await resizer(because=because).may_go({"kv": Resize(("kv/1",), ())}, "up")

    assert (EVENTS, round(now_s())) == ([], seconds)


# --- changes that fail midway
@pytest.mark.parametrize("how", ["restart", "up"])
@virtual
async def test_a_worker_that_does_not_come_back_is_undrained_and_the_next_one_goes_on(tmp_path: Path, how: str) -> None:
    async with VirtualRun(tmp_path, POOL) as story:
        story.engine.failing = {"w/0"}

        if how == "restart":
            outcome = await story.run.restart_nodes(["w/0", "w/1"], "again", 5)
        else:
            outcome = await story.run.change(built(POOL.nodes["pool"], node("w", 2, settings={"new": 1})), unseen, 5)

        assert (set(outcome.failed), EVENTS[0], EVENTS[-1]) == ({"w/0", "w/1"}, "LetGo pool w/0", "Welcome pool w/0")
        assert not story["w/1"].stopped


@virtual
async def test_a_restart_that_is_cancelled_gives_the_worker_back_to_its_balancer() -> None:
    async def restart() -> None:
        async with resizer().drained({"pool": ("w/0",)}, 60):
            EVENTS.append("restarted")

    SCRIPT["LetGo pool"] = [WAIT]

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(restart(), 1)

    assert EVENTS == ["LetGo pool w/0", "Welcome pool w/0"]


@virtual
async def test_a_drain_waits_for_the_slowest_balancer_and_names_only_those_with_work_left() -> None:
    SCRIPT.update({"LetGo quick": [WAIT, YES], "LetGo slow": [WAIT]})

    left = await resizer().drain(dict.fromkeys(("quick", "slow", "idle"), LetGo(going=("w",))), 3)

    assert (left, round(now_s())) == ({"slow": "wait"}, 3)


@virtual
async def test_all_nodes_take_their_actors_back_if_one_does_not_let_go(tmp_path: Path) -> None:
    def groups(replicas: int) -> Topology:
        return built(*(node(name, replicas, to=name, asked=True, follows=("to",)) for name in "ab"))

    async with VirtualRun(tmp_path, groups(2)) as story:
        SCRIPT["LetGo b/0"] = [NO]

        outcome = await story.run.change(groups(1), unseen, 5)

        assert set(outcome.failed) == {"a/1", "b/1"}
        assert {"LetGo a/0 a/1", "Welcome a/0 a/1", "Welcome b/0 b/1"} <= set(EVENTS)
        assert all(each.state == "ready" for each in story.run.nodes.values())


# --- changes that are repeated
def pool_beside(version: int, other: int = 0) -> Topology:
    return built(POOL.nodes["pool"], node("w", 3, settings={"v": version}), node("other", settings={"v": other}))


async def rolled(story: VirtualRun, how: str, version: int = 1, other: int = 0) -> Any:
    if how == "restart":
        return await story.run.restart_nodes(["w/0", "w/1", "w/2", "other"], "again", 5)
    return await story.run.change(pool_beside(version, other), unseen, 5)


@pytest.mark.parametrize("first", ["restart", "up"])
@pytest.mark.parametrize("then", ["restart", "up"])
@pytest.mark.parametrize("fault", ["failing", "hanging"])
@pytest.mark.parametrize("victim", ["w/0", "other"])
@virtual
async def test_a_repeated_change_halts_at_its_first_failure_until_that_is_repaired(
    tmp_path, first, then, fault, victim
):
    async with VirtualRun(tmp_path, pool_beside(0)) as story:
        getattr(story.engine, fault).add(victim)

        for how in (first, then, first):
            assert f"the restart of {victim} has failed" in (await rolled(story, how, other=1)).failed["w/1"]
            assert (story.run.down, "stop w/1" in EVENTS) == ({victim}, False)

        getattr(story.engine, fault).clear()
        assert (await rolled(story, then, 2, other=2)).failed == {}
        assert (story.run.down, "stop w/2" in EVENTS, story.run.halts.causes_for(["w/0"])) == (set(), True, [])


@pytest.mark.parametrize("how", ["restart", "up"])
@pytest.mark.parametrize("broken", ["other", "w/0"])
@virtual
async def test_a_node_that_was_down_before_holds_up_only_its_replicas(tmp_path, how, broken):
    async with VirtualRun(tmp_path, pool_beside(0)) as story:
        await story.run.stop_nodes([broken], "enough", 5)
        story.engine.failing = {broken}

        outcome = await rolled(story, how)

        assert (outcome.down_before, "stop w/2" in EVENTS) == ((broken,), broken == "other")


@pytest.mark.parametrize(
    ("failed_with", "then", "goes_on"), [("a", "b", True), ("a", "a", False), ("b", "c", False), ("", "b", False)]
)
@virtual
async def test_a_replica_that_fails_with_its_old_code_holds_up_no_new_code(tmp_path, failed_with, then, goes_on):
    workers = ["w/0", "w/1", "w/2"]
    async with VirtualRun(tmp_path, pool_beside(0)) as story:
        await story.run.restart_nodes(workers, "first", 5, code=failed_with and "a")
        story.engine.failing = {"w/2"}
        assert (await story.run.restart_nodes(["w/2"], "again", 5, code=failed_with)).failed
        EVENTS.clear()

        await story.run.restart_nodes(workers, "deploy", 5, code=then)

        assert ("stop w/0" in EVENTS, "stop w/1" in EVENTS, story.run.down) == (goes_on, goes_on, {"w/2"})


@pytest.mark.parametrize("how", ["restart", "up"])
@pytest.mark.parametrize("fault", ["crash", "host"])
@pytest.mark.parametrize("is_good", [True, False])
@virtual
async def test_a_replica_that_is_down_for_its_own_reason_holds_up_no_other(tmp_path, how, fault, is_good):
    def pool(version):
        return built(POOL.nodes["pool"], node("w", 3, settings={"v": version}, hosts=("a", "b", "c")))

    async with VirtualRun(tmp_path, pool(0)) as story:
        story.engine.failing = {"w/0"} if is_good else {"w/0", "w/1", "w/2"}
        if fault == "host":
            story.lose("a")
        else:
            story["w/0"].on_exit(1)
        await asyncio.sleep(60)

        for _ in range(2):
            if how == "restart":
                await story.run.restart_nodes(["w/0", "w/1", "w/2"], "again", 5)
            else:
                await story.run.change(pool(1), unseen, 5)
            assert ("stop w/1" in EVENTS, "stop w/2" in EVENTS) == (True, is_good)


@pytest.mark.parametrize("fault", ["failing", "hanging"])
@virtual
async def test_a_repeated_change_lets_no_actor_go_while_its_successor_fails(tmp_path, fault):
    def linked(name: str, version: int = 0) -> Topology:
        return built(node("kv", to=name, asked=True, follows=("to",)), node(name, settings={"v": version}))

    async with VirtualRun(tmp_path, linked("old")) as story:
        getattr(story.engine, fault).add("new")
        for _ in range(3):
            assert set((await story.run.change(linked("new"), unseen, 5)).failed) == {"old", "new"}

        getattr(story.engine, fault).clear()
        assert (await story.run.change(linked("new", 1), unseen, 5)).failed == {}
        assert EVENTS.index("Welcome kv new") < EVENTS.index("LetGo kv old")
        assert story.run.ready == {"kv", "new"}
