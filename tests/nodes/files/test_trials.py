"""Trials of the file system: what is right passes them, and what was broken on purpose does not."""

from __future__ import annotations

import re
from typing import Any

import msgspec
import pytest

from nodes.files.clients.plans import TransferPlanner
from nodes.files.metaserver.repair import RepairPlanner
from tests.nodes.files.mutants import LEFT_BEHIND, MOVING, MUTANTS, Mutant
from tests.support.mutants import mistaken
from tests.support.mutation import TRIAL, WRONG, checkout, hunt_in, patched
from zactor.sim.heap import SECOND_NS
from zactor.sim.runner import plan_of, run
from zactor.sim.world import Log
from zactor.topology import hosts
from zactor.topology.read import load
from zactor.topology.trials import Fault

FOUND = [mutant for mutant in MUTANTS if mutant.seed]

USUAL = frozenset(
    [
        "a chunk that is being healed is not called damaged any more",
        "a copy whose answer is lost is taken for made",
        "a seal is answered before the servers behind are done",
    ]
)
"""The mistakes that each run has to find; the others are looked for with `--all`."""

CASES = [pytest.param(mutant, marks=[] if mutant.name in USUAL else pytest.mark.extra) for mutant in FOUND]

ON_HOSTS = TRIAL.with_name("hosts-trial.yaml")
"""One in which the disk that three of four file servers share is ruined."""

UNEQUAL = TRIAL.with_name("moving-trial.yaml")
"""One in which small file servers are away until their copies are made elsewhere, and are back then."""

SEEDS_TRIED = 100
"""A mutant's seed is where its hunt begins. After a change of the simulator a later seed finds it."""

SESSIONS_LOST = [
    f"{{at: {at + later}ms, do: partition, between: [metadata, '@client-{client}'], {how}}}"
    for at in range(1_000, 20_000, 5_000)
    for later, how in ((0, "for: 1s, one_way: true"), (500, "for: 3500ms"))
    for client in range(4)
]
"""Faults that few seeds draw: the answers to a client are lost, and then it is cut off until its session has ended."""

LONG_LIFE = 8
"""A seed in which a client makes more changes by one session than its window has places."""


@pytest.mark.parametrize("seed", sorted({1, 4, LONG_LIFE, 9, 75, *(mutant.seed for mutant in FOUND)}))
@pytest.mark.share(20)
def test_a_seed_finds_nothing_wrong(seed: int) -> None:
    """75: a put that had ended kept a place in the window of its session."""
    topology = load(TRIAL)

    result = run(topology, plan_of(topology, seed))

    assert (result.verdict, result.because) == ("ok", "")


@pytest.mark.extra
def test_damage_beyond_what_copies_can_mend_is_reported_as_loss() -> None:
    """So the faults are real: no number of copies outlives that all of them rot."""
    topology = load(TRIAL)
    assert topology.sim is not None
    unbounded = msgspec.structs.replace(topology, sim=msgspec.structs.replace(topology.sim, damage=None))
    plan = plan_of(unbounded, 3)
    stores = tuple(f"store/{index}" for index in range(plan.replicas["store"]))
    rot = tuple(Fault(at_ns=at * SECOND_NS, do="rot", nodes=stores, times=40) for at in range(4, 12))

    result = run(unbounded, msgspec.structs.replace(plan, faults=rot))

    assert result.verdict == "violation"
    # Who reads it sees it first, or who counts copies.
    assert (result.rule == "answer" and " is lost: chunk " in result.because) or (
        result.rule == "files.is_whole" and "damaged chunks that are not repaired" in result.because
    )


@pytest.mark.parametrize("seed", [2, 4, 35, 63])
@pytest.mark.share(4)
def test_a_file_outlives_the_disk_of_a_host_since_its_copies_lie_apart(seed: int) -> None:
    """35: the only server of the other zone rested after a failed copy. 63: a client had avoided it."""
    assert on_hosts(seed) == ("ok", "")


@pytest.mark.parametrize(
    ("owner", "function", "before", "after", "says"),
    [
        (
            hosts,
            "in_zone",
            "if not missing:",
            "if missing:",
            "damaged chunks that are not repaired|is lost: chunk",
        ),  # no server knows its host
        (
            RepairPlanner,
            "_better",
            "if self._is_wanting(chunk):",
            "if True:",
            "which fail together",
        ),  # copies stay where they are
    ],
)
@pytest.mark.extra
def test_copies_that_lie_together_are_found(owner: Any, function: str, before: str, after: str, says: str) -> None:
    with mistaken(owner, function, before, after):
        verdict, because = on_hosts(4 if owner is hosts else 2)

    assert verdict == "violation"
    assert re.search(says, because)


def on_hosts(seed: int) -> tuple[str, str]:
    """The verdict of a seed in which the disk of three file servers is ruined."""
    topology = load(ON_HOSTS)
    result = run(topology, plan_of(topology, seed))
    return result.verdict, result.because


@pytest.mark.extra
def test_copies_move_to_servers_that_are_back_while_files_are_put_and_read() -> None:
    topology = load(UNEQUAL)
    moved = []

    def listen(log: Log) -> None:
        moved.append(log[3] == "chunk_copied" and log[4].get("because") == "server_was_fuller")

    result = run(topology, plan_of(topology, 1), listen)

    assert (result.verdict, result.because) == ("ok", "")
    assert sum(moved) >= 5


@pytest.mark.parametrize("mutant", MOVING, ids=lambda mutant: mutant.name)
@pytest.mark.extra
def test_a_mistake_in_moving_is_found(mutant: Mutant) -> None:
    with checkout(mutant) as copy:
        found = hunt_in(copy, mutant.seed, mutant.seed + SEEDS_TRIED, UNEQUAL)

    assert found.seed


@pytest.mark.parametrize("mutant", CASES, ids=lambda mutant: mutant.name)
def test_a_mistake_is_found_under_faults_and_not_without_them(mutant: Mutant, thorough: bool) -> None:
    with checkout(mutant) as copy:
        found = hunt_in(copy, mutant.seed, mutant.seed + SEEDS_TRIED, TRIAL, () if thorough else None)

    assert found.counts()


@pytest.mark.extra
def test_a_change_that_is_made_again_in_the_next_session_is_found() -> None:
    (mutant,) = [each for each in MUTANTS if "session was lost" in each.name]
    with checkout(mutant) as copy:
        trial = copy / "configs" / "scheduled.yaml"
        trial.write_text(f"{TRIAL.read_text()}nemesis: [{', '.join(SESSIONS_LOST)}]\n")
        found = hunt_in(copy, 1, 5, trial)
        assert found.counts()
        topology = load(trial)

        assert run(topology, plan_of(topology, found.seed)).verdict not in WRONG


@pytest.mark.extra
def test_a_place_that_is_never_given_back_is_found_by_a_client_that_lives_long() -> None:
    with checkout(LEFT_BEHIND) as copy:
        assert hunt_in(copy, LONG_LIFE, LONG_LIFE).seed == LONG_LIFE


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_mistake_can_still_be_made(mutant: Mutant) -> None:
    compile(patched(mutant), mutant.file, "exec")


@pytest.mark.extra
@pytest.mark.parametrize("check", ["", "_check_others", "_replaces_source"])
def test_wrong_commands_lose_a_file_only_if_the_planner_lacks_a_check(
    monkeypatch: pytest.MonkeyPatch, check: str
) -> None:
    if check:
        monkeypatch.setattr(TransferPlanner, check, lambda *_: None)
    topology = load(TRIAL.with_name("files-slips-trial.yaml"))

    result = run(topology, plan_of(topology, 2))

    assert "has lost" in result.because if check else result.verdict == "ok"
