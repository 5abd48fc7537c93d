"""The search for an order keeps its counts right, also when it goes back."""

from __future__ import annotations

from collections.abc import Generator

import pytest

from tests.judges.test_brute_force import histories
from tests.support import invariants
from zactor.judges import search
from zactor.judges.linearizability import LINEARIZABLE, judge_order
from zactor.judges.models import BUILT_IN


@pytest.mark.invariants_of("LinearizationSearch")
@pytest.mark.parametrize("model", ["register", "counter", "kv"])
def test_the_rules_of_the_search_hold_after_each_step(model: str, monkeypatch: pytest.MonkeyPatch) -> None:
    run = search.LinearizationSearch.run

    def checked_run(self: search.LinearizationSearch) -> Generator[None, None, bool]:
        steps = run(self)
        while True:
            try:
                next(steps)
            except StopIteration as ended:
                return ended.value
            invariants.check(self)
            yield

    monkeypatch.setattr(search, "SLICE_STEPS", 1)
    monkeypatch.setattr(search.LinearizationSearch, "run", checked_run)

    words = {judge_order(operations, BUILT_IN[model], LINEARIZABLE).word for operations in histories(model, 15)}

    assert words == {"ok", "violation"}
