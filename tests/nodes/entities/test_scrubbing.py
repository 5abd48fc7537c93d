"""The pace of scrubbing, which is all that a worker does while its jobs wait."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from nodes.entities.scrubbing import CALM_RATE, PASS_S, QUICK_SIZE, RATE, Scrubber


@pytest.mark.parametrize(
    ("size", "read_size", "rate"),
    [
        (50 << 20, 0, RATE / 4),
        (5 << 20, QUICK_SIZE + 1, CALM_RATE / 4),
        (1 << 30, QUICK_SIZE + 1, (1 << 30) / PASS_S),
        (1 << 40, QUICK_SIZE + 1, RATE / 4),
    ],
)
def test_a_pass_slows_down_after_its_first_bytes_but_takes_an_hour_at_most_if_it_can(size, read_size, rate):
    storage = SimpleNamespace(snapshot_size=size, durable_length=SimpleNamespace(size=0))
    placement = SimpleNamespace(runtime=SimpleNamespace(sharding=SimpleNamespace(shards=4)))
    scrubber = Scrubber(SimpleNamespace(disk=None, storage=storage, placement=placement), None)
    scrubber._read_size = read_size

    assert scrubber._rate == rate
