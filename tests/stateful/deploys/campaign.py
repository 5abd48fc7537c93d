"""The campaign of `test_random_deploys.py`. Its workers share one server that forks the commands."""

from __future__ import annotations

import contextlib
import importlib
import io
import traceback

from tests.fuzz.campaigns import Campaign, Order, failed
from tests.support.mutants import Mutant
from zactor.sim.runner import SeedResult


class RandomDeploys(Campaign):
    """Real commands and processes. The module `source` has `operate(seed)`, which returns the marks of a seed."""

    def prepare(self) -> None:
        importlib.import_module(self.source)
        importlib.import_module("tests.cli.forks").address()

    def run(self, order: Order, mutant: Mutant | None) -> SeedResult:
        with contextlib.redirect_stdout(io.StringIO()) as transcript:
            try:
                marks = importlib.import_module(self.source).operate(order.seed)
            except AssertionError:
                return failed(order.seed, "going back", transcript.getvalue() + traceback.format_exc())
        return SeedResult(seed=order.seed, verdict="ok", marks=marks)
