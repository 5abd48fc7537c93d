"""The invariants of the kernel notice a wrong condition, in a story that asserts nothing itself."""

from __future__ import annotations

import pytest

from tests.kernel.pools import Limited, Pool, Serial
from tests.support.invariants import BrokenInvariant, checking
from tests.support.mutants import mistaken
from zactor.kernel.actors.dispatcher import Dispatcher
from zactor.kernel.actors.life import Lifecycle
from zactor.kernel.actors.waits import Waits

MISTAKES = {
    "a handler runs at most as often": (Dispatcher, "give", ">= queue.places", "> queue.places"),
    "`bytes` is the size of the waiting mail": (Dispatcher, "_admit", "if size:", "if False:"),
    "the alarm comes no later": (Waits, "at", "when_ns < self.alarm_ns or ", ""),
    "a stopped actor waits for nothing": (Lifecycle, "_abandon", "if cell.outstanding:", "if False:"),
}


def story() -> None:
    pool = Pool()
    pool.start(*(Limited(n=n) for n in range(1, 6)), Serial(n=0, seconds=0.5))
    pool.run()
    pool.kernel("worker").life.stop("worker")
    pool.run()


def test_the_right_code_breaks_no_rule() -> None:
    with checking("all", expected=["Kernel"]):
        story()


@pytest.mark.parametrize("rule", MISTAKES)
def test_a_wrong_condition_breaks_a_rule(rule: str) -> None:
    with mistaken(*MISTAKES[rule]), pytest.raises(BrokenInvariant, match=rule), checking("all"):
        story()
