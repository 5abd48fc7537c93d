"""A schedule of `on_start` is that of the defaults, until a handler replaces the timer."""

from __future__ import annotations

import pytest

from tests.stateful.durable.harness import Doer, Ground, Odd
from zactor import on

pytestmark = [pytest.mark.usefixtures("shape"), pytest.mark.costly]


class Tenant(Doer):
    pause_s: int = 10

    def on_start(self) -> None:
        self.digests = 0
        self.timer = self.every(self.pause_s, Odd())

    def follow(self) -> None:
        self.cancel(self.timer)
        self.timer = self.every(self.pause_s, Odd())

    @on
    def digest(self, message: Odd) -> None:
        self.digests += 1


@pytest.mark.parametrize(("code", "digests"), [("self.pause_s = 100;", 2), ("self.pause_s = 100; self.follow();", 0)])
def test_a_changed_attribute_changes_a_schedule_only_through_a_new_timer(code, digests):
    ground = Ground(p={"a": Tenant})
    ground.ask(code)
    ground.restart()
    ground.virtual.run(25)

    assert ground.ask("self.digests") == digests
