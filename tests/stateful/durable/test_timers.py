"""`every` in a durable actor, and timers under a clock that was wrong."""

from __future__ import annotations

import pytest

from tests.stateful.durable.harness import Do, Doer, Ground, Odd, Tidier, see
from tests.stateful.durable.shapes import JOURNAL, KEYED, WITHOUT_KEYS, only_in
from zactor import Cron, Duration
from zactor.stateful.durable.messages import ListAside
from zactor.stateful.durable.timers import timers_in

pytestmark = [pytest.mark.costly, pytest.mark.usefixtures("shape")]

SECOND = 10**9


class Ticking(Doer):
    ticks: tuple[tuple[Duration, str], ...] = ()

    def on_start(self) -> None:
        super().on_start()
        self.timers = [self.every(interval, see(name)) for interval, name in self.ticks]


def ticking(*ticks: tuple[float, str]) -> Ground:
    ground = Ground(p={"a": Ticking})
    ground.run(0.05)
    change(ground, *ticks)
    return ground


def change(ground: Ground, *ticks: tuple[float, str]) -> None:
    ground.given = {"ticks": tuple((int(seconds * SECOND), name) for seconds, name in ticks)}
    ground.restart()


@only_in(*WITHOUT_KEYS)  # an entity that only has its `on_start` is not stored
def test_it_begins_when_new_code_adds_it_never_doubles_and_ends_when_it_is_gone():
    ground = ticking((10, "x"), (10, "x"), (25, "y"))

    began_s = ground.virtual.now_ns / SECOND
    for number in range(1, 11):
        ground.run_until(began_s + 3 * number)
        ground.restart()
    assert sorted(ground.ask("self.seen")) == ["x"] * 6 + ["y"]

    change(ground, (25, "y"))
    ground.run_until(began_s + 52)
    assert ground.ask("self.seen[7:]") == ["y"]


@only_in(*WITHOUT_KEYS)  # an entity that only has its `on_start` is not stored
def test_times_that_were_missed_count_as_one():
    ground = ticking((10, "x"))
    ground.kill("p")
    ground.run(95)

    ground.restart()
    assert ground.ask("self.seen") == ["x"]
    ground.run(6)
    assert ground.ask("self.seen") == ["x"] * 2


@pytest.mark.parametrize("changed", [(2, "x"), (2, "y")])
@only_in(*WITHOUT_KEYS)  # an entity that only has its `on_start` is not stored
def test_a_changed_timer_keeps_its_number_and_a_cancelled_one_stays_so(changed):
    ground = ticking((1000, "x"))
    number = next(int(key) for key, _ in ground.context().entries.of("t"))

    change(ground, changed)
    ground.run(5)
    assert ground.ask(f"self.cancel({number}), self.cancel({number}), self.seen") == (True, False, [changed[1]] * 2)

    ground.restart()
    ground.run(5)
    assert ground.ask("len(self.seen)") == 2


@only_in(JOURNAL)  # all shapes share the declarations
def test_changed_timers_are_matched_by_their_messages_and_a_new_line_counts_at_once(monkeypatch):
    ground = ticking((100, "x"), (100, "y"))
    ground.given = {}
    for declared, expected in [
        ([(50, see("y")), (60, see("x")), (9, Odd())], {1: 60, 2: 50, 5: 9}),
        ([(70, see("y")), (8, Odd())], {2: 70, 5: 8}),
        ([(80, see("z")), (Cron("0 9 * * *", "UTC"), Odd())], {2: 80, 5: 86_400}),
    ]:
        monkeypatch.setattr(Upgraded, "DECLARED", declared)
        ground.deploy(Upgraded)
        timers = timers_in(ground.context().entries)
        assert {number: timer.span_ns // SECOND for number, timer in timers.items()} == expected
    assert timers[5].due_ns // SECOND % 86_400 == 9 * 3600


def test_it_goes_on_after_its_handler_has_raised_and_outlives_restarts_until_it_cancels_itself(ground):
    code = (
        "self.seen.append(1 / (round((self.now_ns() - self.began_ns) / 1e10) - 3)); "
        "len(self.seen) == 3 and self.cancel(self.timer)"
    )
    ground.ask(f"self.began_ns = self.now_ns(); self.timer = self.every(10, Do(code={code!r}));")

    ground.run(25)
    ground.restart()
    ground.run(50)

    assert (ground.ask("self.seen"), ground.ask(ListAside())) == ([-0.5, -1, 1], ())


def test_a_duration_in_the_state_is_one_after_a_restart():
    ground = ticking((3, "x"))
    ground.ask("self.pause = self.ticks[0][0];")

    change(ground)
    ground.ask("self.after(self.pause, see('late'));")
    ground.run(4)

    assert ground.ask("self.seen") == ["late"]


@pytest.mark.parametrize("ahead_s", [5, 3600])
@pytest.mark.parametrize("is_back_before", [False, True])
def test_a_timer_that_is_due_fires_at_the_start_whatever_the_clock_did(error_ns, ahead_s, is_back_before):
    error_ns[0] = ahead_s * SECOND
    ground = Ground()
    ground.ask("None")
    error_ns[0] *= not is_back_before
    ground.ask("self.after(10, see('due')); self.after(20, see('later'));")
    error_ns[0] = 0
    ground.kill("p")
    ground.run(11)

    ground.restart()

    assert ground.ask("self.seen") == ["due"]
    ground.run(9.5)
    assert ground.ask("self.seen") == ["due", "later"]


@only_in(JOURNAL)  # it writes an entry; `test_shapes.py` moves timers between computers
def test_the_steady_clock_of_another_boot_makes_no_timer_due(ground):
    ground.ask("self.after(100, see('due'));")
    entries = ground.context().entries
    entries.put("t1", (*entries.values["t1"][:4], 77, 1))
    ground.ask(Do(code="self.x = 1;"))

    ground.restart()

    assert ground.ask("self.seen") == []


class Upgraded(Tidier, version=2):
    DECLARED = ((10, Odd()),)

    def on_start(self) -> None:
        super().on_start()
        for each in self.DECLARED:
            self.every(*each)

    def upgrade(self, version: int) -> None:
        self.seen.append(f"was {version}")


def test_a_copy_of_an_older_version_gets_a_schedule_that_the_upgrade_has_added():
    old = Ground()
    old.ask("self.seen.append('old')")
    new = Ground(p={"a": Upgraded})

    new.restore(old.export())
    new.run(11)

    assert new.ask("self.seen") == ["old", "was 1", "tidied"]


@pytest.mark.parametrize(("before_s", "after_s", "due_s"), [(4, 100, 4), (100, 3, 5)])
@only_in(JOURNAL)  # all shapes share the declarations
def test_a_changed_interval_ends_no_later_than_the_old_or_the_new_one_would(before_s, after_s, due_s):
    ground = ticking((before_s, "x"))
    began_s = ground.virtual.now_ns / SECOND
    ground.run(2)

    change(ground, (after_s, "x"))

    ground.run_until(began_s + due_s - 0.3)
    assert ground.ask("self.seen") == []
    ground.run(0.6)
    assert ground.ask("self.seen") == ["x"]


@only_in(JOURNAL)  # a shard has its timers sorted on the disk
def test_timers_that_became_due_during_a_stop_fire_in_the_order_of_their_times(ground):
    ground.ask("[self.after(seconds, see(seconds)) for seconds in (3, 1, 2)];")
    ground.kill("p")
    ground.run(5)

    ground.restart()

    assert ground.ask("self.seen") == [1, 2, 3]


@pytest.mark.parametrize("counts", [(1, 3), (3, 1)], ids=str)
@only_in(JOURNAL, KEYED)  # one shape for each store
def test_after_a_restore_a_new_timer_has_a_number_that_neither_state_has_used(counts):
    old, new = Ground(), Ground()
    for ground, count in zip((old, new), counts, strict=True):
        ground.ask(f"[self.after(100, see(0)) for _ in range({count})];")

    new.restore(old.export())

    assert new.ask("self.after(1, see(1))") > 3


class Muted(Ticking):
    def on_start(self) -> None:
        super().on_start()
        self.cancel(self.after(1, see("once")))
        for timer in self.timers[:-1]:
            self.cancel(timer)


@pytest.mark.parametrize("last", ["x", "y"])
@only_in(JOURNAL, KEYED)  # one shape for each store
def test_a_stored_timer_that_on_start_declares_and_cancels_neither_goes_on_nor_doubles(last):
    ground = Ground(p={"a": Muted})
    for ticks in ([(2, "x")], [(2, "x"), (2, last)], [(2, "x"), (2, last)]):
        change(ground, *ticks)
        ground.ask("self.limit += 1;")
    ground.run(2.5)
    assert ground.ask("self.seen") == [last]


@pytest.mark.parametrize(("changed", "seen"), [((2, "x"), []), ((3, "y"), ["y"])])
@only_in(JOURNAL)  # all shapes share the declarations
def test_a_cancelled_timer_begins_again_only_with_another_message(changed, seen):
    ground = ticking((3, "x"))
    ground.ask("self.cancel(1)")
    change(ground, changed)
    ground.run(4)
    assert ground.ask("self.seen") == seen
