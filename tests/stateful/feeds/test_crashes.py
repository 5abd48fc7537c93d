"""A reader goes on through a power failure of the leader, at any item."""

from __future__ import annotations

import pytest

from tests.stateful.feeds.kinds import Begin, KeyedSpeaker, Speak, Speaker, Speech, read, shown

pytestmark = pytest.mark.costly

SHAPES = {
    "actor": ("talks", Speaker, {}),
    "copies": ("talks", Speaker, {"copies": 3}),
    "entity": ("talks:1", KeyedSpeaker, {"shards": 1}),
    "run": ("talks:1", Speech, {"shards": 1, "copies": 3}),
}


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize("shape", SHAPES)
def test_the_text_is_whole_and_not_doubled(simulated, shape, count):
    feed, kind, keys = SHAPES[shape]
    simulated.add("talks", kind, **keys)
    if kind is Speech:
        simulated.start(feed, Begin())
    simulated.ask(feed, Speak(text="abc", is_async=count == 2, pause_s=1))

    items = []
    for offset, item in simulated.follow(feed, timeout_s=60):
        items.append((offset, item))
        if len(items) == count:
            simulated.power(simulated.leader(feed) if keys else feed)
        if item == "spoken":
            break

    assert shown(items) == "abc"
    assert len(items) == count + len(["reset", *"abc", "spoken"])
    assert list(read(simulated, feed).items()) == items
