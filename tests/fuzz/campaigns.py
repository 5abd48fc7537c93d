"""The sorts of campaigns. A campaign turns a seed into a result, in the process of a worker."""

from __future__ import annotations

import importlib
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, NamedTuple

import msgspec

from tests.support.invariants import BrokenInvariant, checking
from tests.support.mutants import ROOT, Mutant
from tests.support.user_modules import unwatched_tests
from zactor.sim import runner
from zactor.sim.bounds import tiny
from zactor.sim.runner import SeedResult
from zactor.sim.search.seed import search
from zactor.topology.plugins import registry
from zactor.topology.read import load

EXPLORED_STATES = (10_000, 100_000, 2_000_000)
"""The bounds of an explorer's rounds. The last one takes minutes and a gigabyte for a scope."""


class Order(NamedTuple):
    """A seed to run. `is_calm`: without its faults."""

    seed: int
    is_calm: bool = False


Answer = Callable[[SeedResult], None]


@dataclass(frozen=True, eq=False)
class Campaign:
    """A check that runs under many seeds. `name` is `SUBJECT/PART`.

    `mutants` are the bugs that the campaign must find, and `units` the unit tests that should miss them.
    """

    name: str
    source: Any
    mutants: Sequence[Mutant] = ()
    units: Sequence[str] = ()

    has_faults: ClassVar[bool] = False
    """Whether results have operations and faults, and a seed can be run without its faults."""

    seed_s_max: ClassVar[float] = 300.0
    """A seed that takes longer hangs. Usual ones take seconds."""

    @property
    def subject(self) -> str:
        return self.name.partition("/")[0]

    def prepare(self) -> None:
        """Import what all workers need, before they are forked."""

    def own_seeds(self, mutant: Mutant | None) -> range | None:
        """Return the seeds of a campaign that draws nothing, or None if it takes fresh ones."""
        return None

    def hint(self, seed: int) -> str:
        """Return a command that shows more of a failure, or ""."""
        return ""

    def serve(self, orders: Iterable[Order], answer: Answer, mutant: Mutant | None) -> None:
        """Answer each order. The mutant is applied already."""
        for order in orders:
            try:
                with checking(), unwatched_tests():
                    result = self.run(order, mutant)
            except BrokenInvariant as error:
                result = failed(order.seed, str(error), traceback.format_exc())
            except Exception:
                result = failed(order.seed, "exception", traceback.format_exc())
            answer(result)

    def run(self, order: Order, mutant: Mutant | None) -> SeedResult:
        raise NotImplementedError


def failed(seed: int, rule: str, because: str) -> SeedResult:
    return SeedResult(seed=seed, verdict="violation", rule=rule, because=because)


@dataclass(frozen=True, eq=False)
class Trial(Campaign):
    """`zactor sim` of the topology `source`.

    `calm`: settings with which the nodes cause no trouble themselves. `bounds`: bounds that are tiny in each seed.
    """

    calm: Sequence[str] = ()
    bounds: Mapping[str, int] = field(default_factory=dict)

    has_faults = True

    def prepare(self) -> None:
        registry.names()

    def hint(self, seed: int) -> str:
        return "" if self.bounds else f"bin/zactor sim {self.source} --seed {seed} --shrink"

    def run(self, order: Order, mutant: Mutant | None = None) -> SeedResult:
        topology = load(ROOT / self.source, overrides=self.calm if order.is_calm else ())
        plan = runner.plan_of(topology, order.seed)
        with tiny(self.bounds):
            if order.is_calm:
                return runner.run(topology, msgspec.structs.replace(plan, faults=()))
            return search(topology, plan, runner.run(topology, plan)).result


class Simulation(Campaign):
    """A simulation that no topology describes. The module `source` has `result_of(seed, is_calm=...)`."""

    has_faults = True

    def run(self, order: Order, mutant: Mutant | None) -> SeedResult:
        return importlib.import_module(self.source).result_of(order.seed, is_calm=order.is_calm)


class Exploration(Campaign):
    """All states within bounds. The module `source` has `Explorer`, `Violation`, `SCOPES` and `scope_for`.

    Its seeds only number the steps: each scope with the first bound of `EXPLORED_STATES`, then each with the next.
    """

    seed_s_max = 3600.0

    def own_seeds(self, mutant: Mutant | None) -> range:
        return range(len(self._scopes(mutant)) * len(EXPLORED_STATES))

    def run(self, order: Order, mutant: Mutant | None) -> SeedResult:
        module, scopes = importlib.import_module(self.source), self._scopes(mutant)
        depth, place = divmod(order.seed, len(scopes))
        scope, explorer = scopes[place], module.Explorer(scopes[place])
        try:
            is_whole = explorer.run(EXPLORED_STATES[min(depth, len(EXPLORED_STATES) - 1)])
        except module.Violation as violation:
            return failed(order.seed, f"{explorer.count:,} states of {scope.name!r}", str(violation))
        marks = {f"all states of {scope.name!r}": 1} if is_whole else {}
        return SeedResult(seed=order.seed, verdict="ok", operations=explorer.count, marks=marks)

    def _scopes(self, mutant: Mutant | None) -> Sequence[Any]:
        module = importlib.import_module(self.source)
        return module.SCOPES if mutant is None else [module.scope_for(mutant)]


@dataclass(frozen=True, eq=False)
class SeededTests(Campaign):
    """The tests `source`, each as `FILE::NAME` below `tests`, with fresh values for their `parameter`.

    The parameter `zactor_seed` is the seed of the fixture `simulated`.
    """

    parameter: str = "seed"

    def prepare(self) -> None:
        importlib.import_module("pytest")

    def serve(self, orders: Iterable[Order], answer: Answer, mutant: Mutant | None) -> None:
        words = [*(f"tests/{each}" for each in self.source), "--zactor-seed=1"]  # which makes that a parameter
        _pytest(words, _TestLoop(self.parameter, orders, answer))


class UnitTests(Campaign):
    """The unit tests `source`, run once. Tests that draw faults at random are left out, and so are real processes,
    which would not have the mutant.
    """

    seed_s_max = 3600.0

    def own_seeds(self, mutant: Mutant | None) -> range:
        return range(1)

    def serve(self, orders: Iterable[Order], answer: Answer, mutant: Mutant | None) -> None:
        drawing = ("trial", "at_random", "explorer", "crashes", "deploys")
        left_out = [*(f"--ignore-glob=*/test_*{word}*.py" for word in drawing), "-k=not whatever", "-m=not live"]
        _pytest([*(f"tests/{each}" for each in self.source), *left_out], _TestLoop(None, orders, answer))


def _pytest(words: Sequence[str], loop: _TestLoop) -> None:
    """Run pytest with this loop. Raises if it does not get as far as the loop."""
    import pytest

    quiet = ["-p", "no:cacheprovider", "--tb=short", "-W", "ignore::pytest.PytestAssertRewriteWarning"]
    code = pytest.main([*quiet, *words], plugins=[loop])
    raise RuntimeError(f"pytest {' '.join(words)} has ended with {code!r}")


class _TestLoop:
    """A plugin that takes the place of pytest's loop: it runs the collected tests once for each order."""

    def __init__(self, parameter: str | None, orders: Iterable[Order], answer: Answer) -> None:
        self._parameter = parameter
        self._orders = orders
        self._answer = answer
        self._reports: list[Any] = []

    def pytest_runtest_logreport(self, report: Any) -> None:
        self._reports.append(report)

    def pytest_runtestloop(self, session: Any) -> bool:
        items = list(self._cases(session.items))
        if items and not session.testsfailed:
            for order in self._orders:
                self._answer(self._run(items, order.seed))
        return True

    def _cases(self, items: Iterable[Any]) -> Iterator[Any]:
        """Yield one of the items that differ only by their seeds."""
        first_seeds: dict[str, object] = {}
        for item in items:
            seed = self._parameter and item.callspec.params[self._parameter]
            if first_seeds.setdefault(item.nodeid.partition("[")[0], seed) == seed:
                yield item

    def _run(self, items: Sequence[Any], seed: int) -> SeedResult:
        self._reports.clear()
        for item, following in zip(items, [*items[1:], None], strict=True):
            if self._parameter:
                item.callspec.params[self._parameter] = seed
            item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
            for report in self._reports[-3:]:  # set-up, call and teardown
                if report.failed:
                    return failed(seed, f"{Path(item.path).name}::{item.originalname}", report.longreprtext)
        if not any(report.when == "call" and report.passed for report in self._reports):
            return SeedResult(seed=seed, verdict="idle", because="all tests were skipped")
        return SeedResult(seed=seed, verdict="ok")
