"""Each tiny bound of our trials acts: it reaches all code that uses it, and some trial has enough data to meet it."""

from __future__ import annotations

import functools
import importlib
import operator
import sys
from collections.abc import Callable, Mapping
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from tests.sim.bound_tables import uses_of
from tests.support.trials import ROOT
from zactor.sim import runner
from zactor.sim.bounds import constant_of, tiny
from zactor.sim.runner import SeedResult
from zactor.stored_names import present_name
from zactor.topology.read import load
from zactor.topology.trial_reader import bound_tables

pytestmark = [pytest.mark.costly, pytest.mark.platform]

TRIALS = {
    "kernel": ("streams", "durable", "entities"),
    "journals": ("durable",),
    "replication": ("raft", "entities"),
    "machines": ("raft", "files"),
    "raft": ("raft",),
    "paxos": ("paxos-kv",),
    "kv": ("raft", "paxos-kv"),
    "files": ("files",),
    "durable": ("durable", "feeds", "limits", "entities"),
    "entities": ("feeds", "limits", "entities", "half-faults"),
}
"""The trials in which the bounds of each table are looked for."""

SEEDS = (2, 4, 6, 8)
"""Each change of the code moves what a seed does. So a bound that one seed does not meet gets the next one."""


def test_each_table_has_trials() -> None:
    assert bound_tables().keys() == TRIALS.keys()


@pytest.mark.parametrize("table", TRIALS)
def test_a_draw_reaches_each_use_of_a_bound_and_leaves_none_changed(table: str) -> None:
    for bound, values in bound_tables()[table].items():
        uses = list(uses_of(bound))
        names = {(importlib.import_module(use.module), use.name) for use in uses}
        real = {each: getattr(*each) for each in names}

        with tiny({bound: max(values)}):
            unchanged = [each for each in names if getattr(*each) == real[each]]

        assert max(values) < getattr(*constant_of(bound)), f"{bound} is drawn no smaller than it is"
        assert any(use.is_read_by_each_call for use in uses), f"no function reads {bound}"
        fixed = {(use.module, use.name) for use in uses if not (use.is_read_by_each_call or use.computes)}
        assert not fixed, f"a default, an annotation or an object keeps one value of {bound}"
        assert unchanged == []
        assert {each: getattr(*each) for each in names} == real


def test_no_drawn_bound_is_computed_from_another_which_would_overwrite_it() -> None:
    bounds = {".".join(present_name(*bound.rsplit(".", 1))) for table in bound_tables().values() for bound in table}

    assert not bounds & {f"{use.module}.{use.computes}" for bound in bounds for use in uses_of(bound)}


# --- in the trials
def _comparison(compare: Callable[[int, int], bool]) -> Callable[[WatchedBound, int], bool]:
    def method(self: WatchedBound, other: int) -> bool:
        outcome = compare(int(self), other)
        self.has_decided |= outcome != compare(self.real, other)
        return outcome

    return method


class WatchedBound(int):
    """A tiny value that notes when a comparison with it comes out otherwise than with the `real` value."""

    real = 0
    has_decided = False

    __lt__ = _comparison(operator.lt)
    __le__ = _comparison(operator.le)
    __gt__ = _comparison(operator.gt)
    __ge__ = _comparison(operator.ge)


class TraceWatcher:
    """An adversary without faults. It notes the trace in each step, and ends a run that departs from `expected`."""

    def __init__(self, expected: list[str] | None = None) -> None:
        self.events_max = sys.maxsize
        self.traces: list[str] = []
        self._expected = expected

    def begin(self, sim, nemesis) -> None:
        self.traces.append(sim.trace.hexdigest())
        if self._expected is not None and self.traces != self._expected[: len(self.traces)]:
            self.events_max = 0
        sim.push(sim.now_ns + runner.STEP_NS, self.begin, sim, nemesis)


class TinyRun(NamedTuple):
    """A long run in which all bounds of its trial are tiny."""

    result: SeedResult
    bounds: dict[str, int]
    traces: list[str]


@functools.cache
def _topology(trial: str):
    name = f"{trial}-trial.yaml"
    folders = ("tests/kernel", "configs/trials", "tests/stateful/*/trial")
    return load(next(file for folder in folders for file in ROOT.glob(f"{folder}/{name}")))


def _run(trial: str, seed: int, bounds: Mapping[str, int], watcher: TraceWatcher) -> SeedResult:
    topology = _topology(trial)
    return runner.run(topology, replace(runner.plan_of(topology, seed), bounds=bounds), adversary=watcher)


@functools.cache
def tiny_run(trial: str, seed: int) -> TinyRun:
    bounds = {}
    for number, (bound, values) in enumerate(_topology(trial).sim.bounds.items()):
        bounds[bound] = values[(number + seed // 2) % len(values)]
        if any(use.is_compared and bound.endswith(f".{use.name}") for use in uses_of(bound)):
            bounds[bound] = WatchedBound(bounds[bound])
            bounds[bound].real = getattr(*constant_of(bound))
    watcher = TraceWatcher()
    return TinyRun(_run(trial, seed, bounds, watcher), bounds, watcher.traces)


def decides(bound: str, trial: str, seed: int) -> bool:
    """Return whether a comparison in a run comes out otherwise than with the real bound."""
    run = tiny_run(trial, seed)
    assert (run.result.verdict, run.result.because) == ("ok", ""), f"{trial}, seed {seed}, with {run.bounds}"
    return getattr(run.bounds[bound], "has_decided", False)


def changes_trace(bound: str, trial: str, seed: int) -> bool:
    """Return whether a run goes otherwise with the real bound. That takes a second run, up to the first difference."""
    run = tiny_run(trial, seed)
    watcher = TraceWatcher(run.traces)
    _run(trial, seed, {name: value for name, value in run.bounds.items() if name != bound}, watcher)
    return watcher.traces != run.traces


def acts(bound: str, trials: tuple[str, ...], seed: int) -> bool:
    if any(decides(bound, trial, seed) for trial in trials):
        return True
    is_size = not all(use.is_compared or use.computes for use in uses_of(bound))
    return is_size and any(changes_trace(bound, trial, seed) for trial in trials)


@pytest.mark.extra
@pytest.mark.parametrize("table", TRIALS)
def test_a_trial_meets_each_bound_and_finds_nothing_wrong(table: str) -> None:
    for bound in bound_tables()[table]:
        assert any(acts(bound, TRIALS[table], seed) for seed in SEEDS), f"no trial meets {bound}"
