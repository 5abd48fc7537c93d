"""One seed of each trial of the file system. `bin/fuzz files` runs more, and hunts the mutants."""

from __future__ import annotations

import msgspec
import pytest

from tests.nodes.files.mutants import MUTANTS
from tests.nodes.files.operator_mutants import BY_FAULT
from tests.nodes.files.other_mutants import IDS_WITHOUT_FAULTS, LINKS_WITHOUT_FAULTS, RANGES_WITHOUT_FAULTS
from tests.support.mutants import Mutant
from tests.support.trials import ROOT, result_of, verdict_of
from zactor.sim.heap import SECOND_NS
from zactor.sim.runner import plan_of, run
from zactor.sim.world import Log
from zactor.topology.read import load, read
from zactor.topology.trials import Fault

pytestmark = pytest.mark.costly

TRIALS = ROOT / "configs" / "trials"
TRIAL = TRIALS / "files-trial.yaml"

SESSIONS_LOST = [
    f"{{at: {at + later}ms, do: partition, between: [metadata, '@client-{client}'], {how}}}"
    for at in range(1_000, 20_000, 5_000)
    for later, how in ((0, "for: 1s, one_way: true"), (500, "for: 3500ms"))
    for client in range(4)
]
"""Faults that few seeds draw: the answers to a client are lost, and then it is cut off until its session has ended."""


@pytest.mark.extra
@pytest.mark.parametrize("name", ["files", "files-operators", "files-slips"])
def test_a_seed_finds_nothing_wrong(name: str) -> None:
    assert verdict_of(TRIALS / f"{name}-trial.yaml") == ("ok", "")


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


@pytest.mark.extra(but_every=4)
def test_a_file_outlives_the_disk_of_a_host_since_its_copies_lie_apart() -> None:
    assert verdict_of(TRIALS / "hosts-trial.yaml", 2) == ("ok", "")


@pytest.mark.extra
def test_copies_move_to_servers_that_are_back_while_files_are_put_and_read() -> None:
    moved = []

    def listen(log: Log) -> None:
        moved.append(log[3] == "chunk_copied" and log[4].get("because") == "server_was_fuller")

    result = result_of(TRIALS / "moving-trial.yaml", listen=listen)

    assert (result.verdict, result.because) == ("ok", "")
    assert sum(moved) >= 5


@pytest.mark.extra
def test_a_change_that_is_made_again_in_the_next_session_is_found() -> None:
    (mutant,) = [each for each in MUTANTS if "session was lost" in each.name]
    topology = read(f"{TRIAL.read_text()}nemesis: [{', '.join(SESSIONS_LOST)}]\n", TRIAL)

    with mutant.applied():
        plans = (plan_of(topology, seed) for seed in range(1, 21))
        plan = next(plan for plan in plans if run(topology, plan).verdict == "violation")

    assert run(topology, plan).verdict in ("ok", "idle")  # partitions alone are too few classes to count


@pytest.mark.extra
@pytest.mark.parametrize("mutant", IDS_WITHOUT_FAULTS, ids=lambda mutant: mutant.name)
def test_the_model_finds_a_wrong_id(mutant: Mutant) -> None:
    topology = load(TRIAL)

    with mutant.applied():
        result = run(topology, msgspec.structs.replace(plan_of(topology, 1), faults=()))

    assert (result.verdict, result.rule) == ("violation", "linearizable")


@pytest.mark.extra
@pytest.mark.parametrize("mutant", [*RANGES_WITHOUT_FAULTS, *LINKS_WITHOUT_FAULTS], ids=lambda mutant: mutant.name)
def test_wrong_bytes_in_a_range_and_wrong_links_are_found(mutant: Mutant) -> None:
    topology = load(TRIAL)

    with mutant.applied():
        results = (run(topology, msgspec.structs.replace(plan_of(topology, seed), faults=())) for seed in range(1, 7))
        result = next(each for each in results if each.verdict == "violation")

    assert result.rule in ("linearizable", "answer")


def test_each_fault_of_operators_has_a_mutant() -> None:
    operators = load(TRIALS / "files-operators-trial.yaml").sim.operators

    assert set(BY_FAULT) == {fault for faults in operators.values() for fault in faults}
