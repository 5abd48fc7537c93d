"""A schedule of `on_start` is that of the defaults, until a handler replaces the timer."""

from __future__ import annotations

import pytest

from tests.stateful.durable.harness import Ground, Odd, Tidier

pytestmark = [pytest.mark.usefixtures("shape"), pytest.mark.costly]


class Tenant(Tidier):
    pause_s: int = 10

    def on_start(self) -> None:
        super().on_start()
        self.timer = self.every(self.pause_s, Odd())

    def follow(self) -> None:
        self.cancel(self.timer)
        self.timer = self.every(self.pause_s, Odd())


@pytest.mark.parametrize(("code", "digests"), [("self.pause_s = 100;", 2), ("self.pause_s = 100; self.follow();", 0)])
def test_a_changed_attribute_changes_a_schedule_only_through_a_new_timer(code, digests):
    ground = Ground(p={"a": Tenant})
    ground.ask(code)
    ground.restart()
    ground.virtual.run(25)

    assert ground.ask("len(self.seen)") == digests
