"""The status of a clock, the same for all protocols: `zactor time status` asks nodes for it."""

from __future__ import annotations

from typing import Literal

import msgspec

from zactor.message import Message

Stamps = Literal["kernel", "user", "zeromq"]
"""The source of timestamps: `kernel`, the operating system, when datagrams come and leave; `user`, the process, when it
reads and writes them; `zeromq`, the actors, when they handle messages."""


class SourceStatus(msgspec.Struct, frozen=True):
    """A server or master as seen by a clock that asks it. `offset_ns` is from that clock to the source.

    `state` is the result of the last selection (RFC 5905, 11.2), or the reason why its answers are refused. With PTP it
    is the state of the port (IEEE 1588, 9.2.5).
    """

    name: str
    state: str
    stratum: int
    reach: int
    poll_s: float
    offset_ns: int
    delay_ns: int
    jitter_ns: int
    root_distance_ns: int
    stamps: Stamps
    refused: dict[str, int]
    """Responses that were dropped, by their reason."""
    contradicts: tuple[str, ...] = ()
    """Servers whose time cannot be right if this one's is. Empty where a majority agrees."""


class ClockStatus(msgspec.Struct, frozen=True):
    """The status of one clock. `bound_ns` is the most that it can be wrong by."""

    status: str
    source: str
    bound_ns: int
    frequency_ppb: int
    stratum: int
    sources: tuple[SourceStatus, ...] = ()
    problem: str = ""
    """Why it follows no source, if it should follow one."""


class Status(Message[ClockStatus]):
    """Ask a node for the status of its clock."""


class PtpExchange(msgspec.Struct, frozen=True):
    """The four timestamps by which a PTP slave measures its master (IEEE 1588-2019, 11.3), in nanoseconds since 1970.

    The master sends `Sync` at t1, and the slave receives it at t2. The slave sends `Delay_Req` at t3, and the master
    receives it at t4. Each has read its own clock.
    """

    master: str
    t1_ns: int
    t2_ns: int
    t3_ns: int
    t4_ns: int

    @property
    def offset_ns(self) -> int:
        """How far the slave is ahead of the master, if both paths took equally long."""
        return ((self.t2_ns - self.t1_ns) - (self.t4_ns - self.t3_ns)) // 2

    @property
    def delay_ns(self) -> int:
        """The mean time of the two paths."""
        return ((self.t2_ns - self.t1_ns) + (self.t4_ns - self.t3_ns)) // 2


class LastExchange(Message[PtpExchange | None]):
    """Ask a PTP clock for its last exchange with its master. The answer is None if it is no slave, or has had none."""
