"""The start and the handlers of an entity: which of their changes are stored, and which are refused."""

import pytest

from tests.stateful.entities.test_reports import Ring, do, rings, script  # noqa: F401
from zactor import ActorFailed, NoSuchEntity
from zactor.stateful.durable.messages import GetCopy
from zactor.stateful.entities import entity
from zactor.stateful.entities.messages import CountShard
from zactor.stateful.feeds.messages import ReadFeed

# ruff: noqa: F811


def test_a_first_start_counts_once_a_handler_draws_a_number_and_only_that_start_sets_a_timer(virtual, do):
    script["start"] = lambda self: self.after(1 + self.rng.random(), Ring())
    do(rings)
    do(lambda self: self.erase())
    for message in (GetCopy(offset=0), ReadFeed(after=1)):
        with pytest.raises(NoSuchEntity):
            virtual.ask("grains:1", message)

    do(lambda self: self.rng.random())
    do(lambda self: self.emit(Ring()))
    virtual.run(3)

    assert (do(rings), virtual.ask("grains#0", CountShard()).stored) == (1, 1)


def test_a_due_timer_ends_if_new_code_declares_it_no_longer(virtual, do):
    script["start"] = lambda self: self.every(2, Ring())
    do(lambda self: self.emit(1))
    del script["start"]
    virtual._leader("grains:1").durable.active["1"].close()

    virtual.run(3)

    assert do(rings) == 0


def test_timers_count_for_the_limit_and_an_entity_above_the_limit_may_shrink_or_go(virtual, do, monkeypatch):
    script["start"] = lambda self: delattr(self, "rows")
    do(lambda self: setattr(self, "text", "x" * 5000))
    monkeypatch.setattr(entity, "ENTITY_SIZE_MAX", virtual._leader("grains:1").durable.size + 1)
    do(lambda self: (setattr(self, "text", "x" * 5001), self.emit(1)))  # exactly the limit, without the feed
    do(lambda self: setattr(self, "text", "x" * 5000))
    do(lambda self: setattr(self, "text", "x" * 5001))
    monkeypatch.setattr(entity, "ENTITY_SIZE_MAX", 3000)
    do(lambda self: setattr(self, "text", "y" * 5001))
    do(lambda self: setattr(self, "text", "x" * 4000))
    do(lambda self: setattr(self, "text", ""))

    for grow in (lambda self: self.after(9, Ring(what="x" * 3000)), lambda self: setattr(self, "text", "x" * 3000)):
        with pytest.raises(ActorFailed, match="would have"):
            do(grow)
    do(lambda self: (grow(self), self.erase()))

    assert virtual.keys("grains") == []


@pytest.mark.parametrize(("boot", "count"), [(0, 3), (1, 0)])
def test_after_a_clock_is_set_back_only_the_timers_of_this_boot_are_corrected(virtual, do, monkeypatch, boot, count):
    monkeypatch.setattr("zactor.stateful.entities.timers.PAGE", 1)
    do(lambda self: [self.after(5, Ring()) for _ in range(3)])
    world = virtual.kernel("grains").world
    wall_ns = world.wall_ns
    world.boot, world.wall_ns = boot, lambda: wall_ns() - 3600 * 10**9

    virtual.run(6)

    assert virtual.actor("grains:1").rings == count


def test_the_size_of_an_entry_counts_texts_and_bytes_by_length_and_other_values_as_8():
    assert list(map(entity._size_of, (None, "abc", 0.5, ["ab", b"c", None, (1,)]))) == [0, 3, 8, 11]
