"""Draws the weather of a short run: which moves its storm makes, how often, and for how long.

Each sort of weather suits another family of bugs, and a mixture of all would find fewer of each (Groce et al. 2012,
"Swarm Testing"). `README.md` gives the reasons for the tactics.
"""

from __future__ import annotations

from typing import NamedTuple

from zactor.sim.heap import MILLISECOND_NS, SECOND_NS, IntegerRng


class Weather(NamedTuple):
    """The rules of one storm. A chance is in percent, and applies in full only to a message of a rare kind."""

    scale_ns: int  # a guess of the protocol's timeouts: a fault lasts for up to three times as long
    span_ns: int  # how long the storm lasts
    lose_chance: int  # that a partition ends with the loss of what it has held
    answer_delay_ns: int  # of the answers to clients, so that these make few operations
    partition_chance: int = 0  # that the sender or receiver is cut off from the other nodes, in place of the last one
    is_patient: bool = False  # whether such a partition runs its full time before the next one comes
    wanders: bool = False  # whether half of these partitions are around any nodes
    hold_chance: int = 0  # that the message's path holds it back, or loses it
    crash_chance: int = 0  # that the sender ends, and starts again
    other_chance: int = 0  # that the sender or receiver gets any fault of the trial
    early_chance: int = 20  # that a further client begins at once
    late_chance: int = 30  # that a further client joins during the storm


def draw_weather(rng: IntegerRng) -> Weather:
    """Draw the weather of a short run."""
    scale_ns, span_ns = rng.pick(_TIMES_NS)
    answer_delay_ns = rng.pick((0, 0, 0, 30, 100, 300)) * MILLISECOND_NS
    calm = Weather(scale_ns, span_ns, rng.pick((0, 0, 30, 100)), answer_delay_ns)
    return rng.pick(_SORTS)(rng, calm)


def _flapping(rng: IntegerRng, calm: Weather) -> Weather:
    """Cut each new leader off, so that logs differ, as in figure 8 of the Raft paper."""
    return calm._replace(
        partition_chance=rng.pick((30, 50, 80)),
        wanders=rng.percent(33),
        hold_chance=rng.pick((0, 0, 10)),
        crash_chance=rng.pick((0, 0, 4)),
    )


def _deposing(_rng: IntegerRng, calm: Weather) -> Weather:
    """Cut a node off until it is replaced, while new clients come to it."""
    return calm._replace(
        scale_ns=SECOND_NS, span_ns=4 * SECOND_NS, partition_chance=30, is_patient=True, early_chance=0, late_chance=100
    )


def _shuffling(rng: IntegerRng, calm: Weather) -> Weather:
    """Let single messages come late or never, and let nodes restart between two messages."""
    return calm._replace(
        span_ns=4 * SECOND_NS,
        hold_chance=rng.pick((12, 25, 50)),
        crash_chance=rng.pick((0, 5, 15)),
        early_chance=rng.pick((20, 60, 100)),
    )


def _striking(rng: IntegerRng, calm: Weather) -> Weather:
    """Aim the faults of a long run, those of disks and clocks too."""
    return calm._replace(partition_chance=rng.pick((0, 20)), other_chance=rng.pick((5, 15, 40)), early_chance=60)


_SORTS = (_flapping, _flapping, _deposing, _shuffling, _shuffling, _shuffling, _striking)

_TIMES_NS = ((300 * MILLISECOND_NS, 3 * SECOND_NS), (SECOND_NS, 6 * SECOND_NS), (SECOND_NS, 6 * SECOND_NS))
"""The choices of `scale_ns` and `span_ns`."""
