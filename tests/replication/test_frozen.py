"""A frozen view gives the map as it was, however the map changes between its blocks."""

from __future__ import annotations

from random import Random

import pytest

from zactor.replication.requests.frozen import Frozen

KEYS = [b"%02d" % number for number in range(12)]


@pytest.mark.parametrize("limit", [1, 2, 5])
def test_each_key_comes_once_and_in_order_with_its_old_value(limit: int) -> None:
    rng = Random(limit)
    now: dict[bytes, float] = {}

    for _ in range(30):
        now.update(dict.fromkeys(rng.sample(KEYS, 6), 0.0))
        before = sorted(now.items())
        frozen = Frozen(now, lambda place: (key for key in sorted(now) if key > place))
        taken = []
        while True:
            for key in rng.choices(KEYS, k=rng.randrange(8)):
                frozen.keep(key, now.pop(key, None))
                if rng.random() < 0.4:
                    now[key] = rng.random()
            if not (block := frozen.take(limit)):
                break
            taken += block

        assert taken == before
