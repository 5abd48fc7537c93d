"""The faults of operators: how a trial names them, and how their histories are judged."""

from __future__ import annotations

import msgspec
import pytest

from tests.support.trials import ROOT, verdict_of
from zactor.errors import UserError
from zactor.judges.history import History
from zactor.sim import runner
from zactor.sim.faults.timelines import LostSpan, timelines
from zactor.topology.read import load, read
from zactor.topology.trials import OPERATIONS

TRIALS = {name: ROOT / "configs" / "trials" / f"{name}-operators-trial.yaml" for name in ("raft", "paxos")}

EACH = """
nemesis:
  - {at: 1s, do: cut_journal, node: kv}  # first: after a snapshot, a journal may be too short for a cut
  - {at: 1s, do: lose_folder, node: kv/1}
  - {at: 1s, do: old_folder, node: kv}
  - {at: 1s, do: replicas, node: kv, to: 4}
  - {at: 1s, do: remove, node: kv/0}
  - {at: 1s, do: recover, node: kv/2}
  - {at: 1s, do: restore, node: kv}
  - {at: 1s, do: lose_host, node: kv}
  - {at: 1s, do: split, node: kv}
  - {at: 1s, do: flip_copies, node: kv}
"""


def scheduled(name: str, text: str = EACH) -> tuple[runner.Topology, runner.SeedPlan]:
    topology = read(TRIALS[name].read_text() + text, TRIALS[name])
    return topology, msgspec.structs.replace(runner.plan_of(topology, 1), replicas={"kv": 3})


@pytest.mark.parametrize("name", ["raft", "paxos"])
@pytest.mark.extra
def test_each_fault_of_operators_acts_and_loses_nothing_without_a_word(name: str) -> None:
    result = runner.run(*scheduled(name))

    assert (result.verdict, result.because) == ("ok", "")
    assert result.faults == dict.fromkeys(OPERATIONS.keys() - {"discard"}, 1)  # the schedule has none
    assert result.marks["watch_compacted"]


@pytest.mark.extra
@pytest.mark.parametrize("fault", ["recover", "restore"])
def test_answers_are_lost_by_going_back(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """So the faults are real: the history is wrong without the word of the command."""
    monkeypatch.setattr(runner, "timelines", lambda operations, *_others: [operations])
    text = "nemesis: [" + ", ".join(f"{{at: {at}s, do: {fault}, node: kv}}" for at in (1, 6, 11)) + "]"

    assert runner.run(*scheduled("raft", text)).verdict == "violation"


def test_operators_change_none_of_the_other_faults_that_a_seed_draws() -> None:
    topology = load(TRIALS["raft"])
    without = msgspec.structs.replace(topology, sim=msgspec.structs.replace(topology.sim, operators={}))

    plans = [runner.plan_of(topology, seed).faults for seed in range(1, 11)]

    assert [tuple(each for each in faults if each.do not in OPERATIONS) for faults in plans] == [
        runner.plan_of(without, seed).faults for seed in range(1, 11)
    ]
    elsewhere = {"lose_host", "split", "cut_journal", "flip_copies"}  # the trials of entities draw these
    elsewhere.add("discard")  # and the trials of the stores draw this
    assert {each.do for faults in plans for each in faults} >= OPERATIONS.keys() - elsewhere


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        ("lose_folder,", "loose_folder,", "there is no fault 'loose_folder'. Did you mean 'lose_folder'?"),
        ("operators: {kv:", "operators: {store:", "there is no key 'store'"),
    ],
)
def test_a_wrong_name_under_operators_is_refused(before: str, after: str, said: str) -> None:
    with pytest.raises(UserError) as refusal:
        read(TRIALS["raft"].read_text().replace(before, after), TRIALS["raft"])

    assert said in str(refusal.value)


def test_a_timeline_lacks_what_a_command_has_given_up_and_nothing_else() -> None:
    spans = {"kept": (1, 2), "doubtful": (3, 12), "lost": (13, 14), "guard": (15, 16), "repeated": (17, 22)}
    events = sorted((at, name, at == span[0]) for name, span in spans.items() for at in span)
    now, calls = [0], {}
    history = History(lambda: now[0])
    for now[0], name, begins in events:
        if begins:
            calls[name] = history.invoke("ann", name)
        else:
            history.complete(calls[name])

    found = timelines(history.operations(), [[LostSpan(10, 10, 20, is_whole=False)]], beside=["guard"])

    before, after = ({each.call.function: each.outcome for each in timeline} for timeline in found)
    assert before == dict.fromkeys(spans, "ok") | {"repeated": "unknown"}
    assert after == {"kept": "ok", "doubtful": "unknown", "guard": "ok", "repeated": "ok"}


@pytest.mark.extra
@pytest.mark.parametrize("name", TRIALS)
def test_a_seed_finds_nothing_wrong(name: str) -> None:
    assert verdict_of(TRIALS[name]) == ("ok", "")
