"""The actor of a primary NTP server, which serves the wall clock of its machine."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from zactor.actor import Actor, NodeConfig, on
from zactor.clocks.status import ClockStatus, Status
from zactor.clocks.steps import MachineJumps, signed
from zactor.message import Envelope
from zactor.units import Duration, UdpAddress, format_duration

from .association import DISTANCE_NS_MAX
from .gateway import NtpGateway, Reading
from .messages import ORDERED_LEAP, Request
from .packet import STRATUM_MAX, code
from .responder import Reference

LEAPS = {"none": 0, "insert": 1, "delete": 2}
"""The leap indicator for each value of the setting `leap` (RFC 5905, 7.3)."""


class NtpServer(Actor):
    """An NTP server, which tells this machine's time to actors, and to any NTP client at `listen`.

    - `dispersion`: the largest error of the machine's clock, which clients add to their bounds.
    - `offset`: makes the served time wrong by this much, to test clients.
    - `stamps`: who takes the timestamps of datagrams.
    - `rate`: how many requests per second one client may send.
    - `leap`: announces a leap second at the end of the day, also in the middle of a month.
    """

    listen: UdpAddress = "udp://127.0.0.1:*"
    stratum: int = 1
    dispersion: Duration = 0
    offset: Duration = 0
    stamps: Literal["kernel", "user"] = "kernel"
    rate: int = 100
    leap: Literal["none", "insert", "delete"] = "none"

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Report a stratum that no server can have, and a rate at which the server would answer nobody."""
        stratum = placed.settings["stratum"]
        if not 0 < stratum < STRATUM_MAX:
            yield "stratum", f"expected a number from 1 to {STRATUM_MAX - 1}, found {stratum}"
        if placed.settings["rate"] <= 0:
            yield "rate", f"expected at least 1 request a second for each client, found {placed.settings['rate']}"

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        if placed.settings["dispersion"] > DISTANCE_NS_MAX:
            yield f"clients refuse its time, since its dispersion is above {format_duration(DISTANCE_NS_MAX)}"

    async def on_start(self) -> None:
        """Open the UDP port. Raises `Refused` if that is not possible."""
        self._jumps = MachineJumps()
        self._gateway = NtpGateway(self, self._read, self.rate)
        await self._gateway.open(self.listen, self.stamps)
        self._gateway.flush()

    def status(self) -> str:
        """Return a line for `zactor ps`: the stratum, the address, and the number of requests by result."""
        counts = ", ".join(f"{count} {name}" for name, count in sorted(self._gateway.counts.items()))
        return f"stratum {self.stratum} at {self._gateway.address}: {counts or 'no request yet'}"

    def _read(self) -> tuple[Reading, Reference | None]:
        """Return a function from the raw clock to the served time, and this server's stratum and error.

        Warn if the machine's clock was set, since all clients will follow.
        """
        raw_ns, wall_ns = self.clock.machine()
        if moved_ns := self._jumps.since_last(raw_ns, wall_ns):
            because = "this machine's clock was set, so the time of all clients will change too"
            self.log.warning("machine_clock_jumped", by=signed(moved_ns), because=because)
        ahead_ns = wall_ns - raw_ns + self.offset
        reference = Reference(
            stratum=self.stratum,
            root_dispersion_ns=self.dispersion,
            id=code("LOCL" if self.leap == "none" else ORDERED_LEAP),
            time_ns=wall_ns + self.offset,
            leap=LEAPS[self.leap],
        )
        return lambda time_ns: time_ns + ahead_ns, reference

    @on
    def request(self, message: Request, envelope: Envelope) -> None:
        """Answer an actor's request for the time."""
        self._gateway.on_request(message, envelope)

    @on
    def report(self, message: Status) -> ClockStatus:  # noqa: ARG002 - it has no fields
        """Return the status for `zactor time status`. A primary server is `synced` by definition."""
        return ClockStatus("synced", "this machine", self.dispersion, 0, self.stratum)

    def on_turn_end(self) -> None:
        """Begin to receive the next datagrams, without blocking."""
        self._gateway.flush()
