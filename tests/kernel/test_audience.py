"""The index of a publisher's subscribers finds what a look at each of them finds."""

from __future__ import annotations

import random
from collections import Counter

from zactor.kernel.topics.publishing import Audience
from zactor.message import Message
from zactor.topics import Interest, wants


class Reading(Message[None]):
    pass


def test_the_index_agrees_with_a_plain_list_after_each_change() -> None:
    rng, audience = random.Random(1), Audience()
    model: dict[str, tuple[str, tuple[Interest, ...]]] = {}
    choices = [Interest(topic, key) for topic in ("", "t", "u") for key in ("*", "a", "b", "a*", "?", "")]

    for _ in range(200):
        name = rng.choice("vwxyz")
        if rng.random() < 0.3:
            audience.remove(name)
            model.pop(name, None)
        else:
            model[name] = rng.choice("pq"), tuple(rng.choices(choices, k=rng.randrange(4)))
            audience.set(name, *model[name])
            assert not audience.subscribers[name].is_away
            audience.subscribers[name].is_away = True

        for key in ("a", "b", "ab", ""):
            expected = [each for each, (_, interests) in model.items() if wants(interests, "t", Reading, key)]
            assert audience.wanting("t", Reading, key) == expected
        assert dict(audience.of_process) == dict(Counter(process for process, _ in model.values()))
        assert audience.keyed == sum(each.key != "*" for _, interests in model.values() for each in interests)
