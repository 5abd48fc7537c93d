"""A clock's own data set and its `Announce`, pure (IEEE 1588-2019, 8.2.1 and 13.5)."""

from __future__ import annotations

import msgspec

from .bmca import DataSet
from .messages import Announce, PortIdentity

SLAVE_ONLY_CLASS = 255
"""The class of a clock that never leads: every other one is better (7.6.2.5)."""


class Defaults(msgspec.Struct, frozen=True):
    """The settings of a clock (8.2.1). `announce` and `sync` are intervals, log2 of seconds."""

    identity: PortIdentity
    priority1: int = 128
    clock_class: int = 248
    accuracy: int = 0xFE
    variance: int = 0xFFFF
    priority2: int = 128
    domain: int = 0
    announce: int = 0
    sync: int = 0
    receipt_timeout: int = 3
    """A master is gone after so many intervals without an `Announce` (7.7.3.1)."""
    is_slave_only: bool = False
    asymmetry_ns: int = 0
    """By how much the path from the master takes longer than the mean of both paths (7.4.2)."""


def data_set(own: Defaults) -> DataSet:
    """The clock's own data set, to be compared with those of announced masters."""
    worst = (255, SLAVE_ONLY_CLASS) if own.is_slave_only else (own.priority1, own.clock_class)
    data = (*worst, own.accuracy, own.variance, own.priority2, own.identity.clock, 0)
    return DataSet(*data, own.identity, own.identity)


def announcement(own: Defaults, sequence: int) -> Announce:
    """The `Announce` that it sends while it is master."""
    return Announce(
        source=own.identity,
        sequence=sequence,
        grandmaster=own.identity.clock,
        priority1=own.priority1,
        clock_class=own.clock_class,
        accuracy=own.accuracy,
        variance=own.variance,
        priority2=own.priority2,
        interval=own.announce,
        domain=own.domain,
    )
