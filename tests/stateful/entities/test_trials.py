"""The trial of entities: a seed counts, its faults are real, its judges are right. `bin/fuzz entities` runs more."""

from __future__ import annotations

import random
import sys
from collections import Counter

import pytest

from tests.support.trials import ROOT, verdict_of
from zactor.errors import UserError
from zactor.judges import Call, History
from zactor.judges.judge import judge_named
from zactor.sim.runner import as_drawn, plan_of, run
from zactor.topology.plugins import registry
from zactor.topology.read import load, read

TRIAL = ROOT / "configs" / "trials" / "entities-trial.yaml"

statements = sys.modules[registry.load("./payments/statements.py:Notes", TRIAL.parent).__module__]

SENT, GOT = ("a:1", "sent", "b:1", "0.1/0", -5), ("b:1", "got", "a:1", "0.1/0", 5)
SENT_NEXT, GOT_NEXT = ("a:1", "sent", "b:1", "0.1/1", -5), ("b:1", "got", "a:1", "0.1/1", 5)


def changed(before: str, after: str, allowed: str = ""):
    text = TRIAL.read_text()
    assert before in text
    if allowed:
        text = text.replace("  allow:\n", f"  allow:\n    - {allowed}\n")
    return read(text.replace(before, after), TRIAL)


@pytest.mark.extra
@pytest.mark.parametrize("name", ["entities", "entities-alone"])
def test_a_seed_counts_and_finds_nothing_wrong(name: str) -> None:
    assert verdict_of(TRIAL.with_stem(f"{name}-trial"), 11) == ("ok", "")


@pytest.mark.extra
@pytest.mark.parametrize("seed", [2])
def test_one_damaged_disk_costs_three_copies_nothing(seed: int) -> None:
    # A seed counts only if a fault meets a call in flight. Clients rest for seconds, so the damage is spread widely.
    moments_ms = [3000 + 257 * number for number in range(60)]
    faults = [f"{{at: {at_ms}ms, do: rot, host: b}}" for at_ms in moments_ms]
    faults += ["{at: 10s, do: kill, host: b}", "{at: 17s, do: power, host: a}"]
    faults += ["{at: 2s, do: slow, host: c, for: 16s, by: 20ms}"]  # so that calls are long in flight
    faults += ["{at: 90s, do: slow, host: c, for: 1s, by: 20ms}"]  # a run with few operations goes on until it counts
    topology = changed("sim:\n", f"nemesis: [{', '.join(faults)}]\nsim:\n  damage: 1\n", allowed="late_faults")

    result = run(topology, plan_of(topology, seed))

    assert (result.verdict, result.because, result.acted["rot"]) == ("ok", "", 60)


@pytest.mark.extra
def test_without_a_budget_the_faults_lose_data_and_the_node_says_so() -> None:
    faults = [f"{{at: 5s, do: {do}, host: {host}}}" for do in ("rot, times: 500", "kill") for host in "abcd"]
    topology = changed("sim:\n", f"nemesis: [{', '.join(faults)}]\nsim:\n  damage: unbounded\n  heal: 5s\n")
    events: Counter[str] = Counter()

    result = run(topology, plan_of(topology, 1), lambda log: events.update([log[3]]))

    assert result.verdict in ("violation", "stuck")
    assert events["copy_damaged"] >= 3


def test_seeds_draw_one_copy_and_three_with_a_process_for_each() -> None:
    topology = load(TRIAL)
    plans = [plan_of(topology, seed) for seed in range(1, 13)]

    ledgers = [as_drawn(topology, plan.replicas, plan.sharding).nodes["ledger"] for plan in plans]

    assert {(each.sharding.copies, each.replicas, each.repairs) for each in ledgers} == {(1, 1, False), (3, 3, True)}


@pytest.mark.parametrize(
    ("drawn", "problem"),
    [
        ("post: {copies: 1}", "post has neither keys nor copies"),
        ("savings: {copies: [1, 3]}", "expected a number from 1 to 1"),
        ("savings: {shards: []}", "expected a number from 1 to 2"),
        ("savings: {active: 1}", "active"),
    ],
)
def test_numbers_that_a_node_cannot_have_are_refused(drawn: str, problem: str) -> None:
    with pytest.raises(UserError, match=problem):
        changed("savings: {shards: [1, 2]}", drawn)


@pytest.mark.parametrize(
    ("lines", "balance", "outcome", "problem"),
    [
        ([SENT, SENT_NEXT, GOT, GOT_NEXT], 0, "ok", "4 lines agree"),
        ([], 0, "unknown", "0 lines agree"),
        ([SENT, SENT_NEXT, GOT_NEXT, GOT], 0, "ok", "which got 0.1/1 in its place"),
        ([SENT, GOT, GOT], 0, "ok", "sent nothing"),
        ([SENT], 0, "ok", "got nothing"),
        ([SENT, GOT], 5, "ok", "together have 5"),
        ([], 0, "ok", "done 0 times"),
        ([SENT, GOT], 0, "failed", "done 1 times"),
        ([SENT, SENT, GOT, GOT], 0, "unknown", "done 2 times"),
    ],
)
def test_the_judge_of_the_books(lines: list, balance: int, outcome: str, problem: str) -> None:
    history = History(lambda: 0)
    end = {"ok": history.complete, "failed": history.fail, "unknown": history.unknown}[outcome]
    end(history.invoke("client", "pay", "0.1", key="a:1"))
    history.complete(history.invoke("auditor", "audit"), (lines, balance))

    verdict = statements.books_balance(history.operations())

    assert problem in verdict.because
    assert (verdict.word == "ok") == ("agree" in problem)


def crowded_history(seed: int, stale: bool = False) -> History:
    """A right history of one key, with outages in which dozens of operations wait. `stale` spoils one late read."""
    rng, history, note, waiting, notes = random.Random(seed), History(lambda: 0), "", [], []
    for number in range(1500):
        function = rng.choice(("read", "read", "read", "swap", "swap", "close"))
        arguments = {"read": (), "swap": (f"0.{number}", rng.random() < 0.5), "close": (f"0.{number}",)}[function]
        waiting.append((history.invoke(f"client {number % 5}", function, *arguments, key="a"), function, arguments))
        if rng.random() < (0.02 if number % 300 < 100 else 0.5):
            rng.shuffle(waiting)
            for call, function, arguments in waiting:
                is_lost = len(waiting) > 20 and rng.random() < 0.4
                history.unknown(call) if is_lost else history.complete(call, note)
                notes += [] if is_lost else [note]
                if not is_lost or rng.random() < 0.3:
                    note = statements.Notes().step(note, Call(function, "a", arguments, known=False))[1]
            waiting = []
    if stale:
        history.complete(history.invoke("client 0", "read", key="a"), next(filter(None, notes)))
    return history


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.extra
def test_the_model_of_notes_decides_crowded_histories(seed: int) -> None:
    judge = judge_named("linearizable")

    assert judge(crowded_history(seed).operations(), statements.Notes()).word == "ok"
    assert judge(crowded_history(seed, stale=True).operations(), statements.Notes()).word == "violation"
