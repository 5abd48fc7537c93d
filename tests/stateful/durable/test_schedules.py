"""A schedule of `on_start` follows the stored settings from the next start on."""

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


@pytest.mark.parametrize(
    ("code", "digests"), [("self.other = 2;", 2), ("self.pause_s = 2;", 8), ("self.pause_s = 100; self.follow();", 0)]
)
def test_a_schedule_follows_a_stored_setting_or_a_new_timer(code, digests):
    ground = Ground(p={"a": Tenant})
    ground.ask(code)
    ground.restart()
    ground.virtual.run(25)

    assert min(ground.ask("len(self.seen)"), 8) == digests, "an entity first starts at the old time"


class InMinutes(Tenant):
    def on_start(self) -> None:
        self.pause_s *= 2
        super().on_start()


def test_a_setting_that_a_start_changes_is_not_changed_twice():
    ground = Ground(p={"a": InMinutes})
    ground.ask("self.other = 2;")
    ground.restart()
    ground.virtual.run(45)

    assert ground.ask("len(self.seen)") == 2
