"""The measurement of another node's clock against a client's own, for `zactor time matrix`. No clock is steered."""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.clocks.bounds import Exchange
from zactor.message import Message, Ref

from .messages import ONCE, Request, Response, Skew
from .packet import STRATUM_MAX, to_ns
from .system import SystemProcess

if TYPE_CHECKING:
    from zactor.actor import Actor
    from zactor.context import Later

MEASURE_COUNT = 8
"""The number of exchanges in a measurement. The exchange with the shortest round trip gives the result."""

MEASURE_S = 0.25
"""The timeout of each exchange."""


class MeasureOn(Message[None]):
    """A client's own timer: exchange `number` of the measurement of the node `of` has timed out."""

    of: str
    number: int


class _Measurement:
    def __init__(self, node: Ref[Request], later: Later[Skew | None]) -> None:
        self.node = node
        self.askers = [later]  # they wait for at most MEASURE_COUNT * MEASURE_S
        self.best: Exchange | None = None
        # The open exchange.
        self.number = 0
        self.transmit = 0
        self.t1 = 0


class SkewMeter:
    """Runs the measurements of one client: at most one for each other node."""

    def __init__(self, client: Actor, system: SystemProcess) -> None:
        self._client = client
        self._system = system
        self._measurements: dict[str, _Measurement] = {}

    def begin(self, name: str, later: Later[Skew | None]) -> None:
        """Begin to measure how far the clock of the node `name` is ahead of this clock. `later` gets the result.

        If that node is being measured already, `later` gets the result of the running measurement.
        """
        if name in self._measurements:
            self._measurements[name].askers.append(later)
            return
        self._measurements[name] = _Measurement(Ref(name, drop=True), later)
        self._go_on(name)

    def awaits(self, name: str, response: Response) -> bool:
        """Return whether a response from the node `name` answers the open request of a measurement."""
        return name in self._measurements and response.origin == self._measurements[name].transmit

    def on_response(self, name: str, response: Response, t4: int) -> None:
        """Keep the exchange if the node knows the time and the round trip is the shortest so far, and go on."""
        measurement = self._measurements[name]
        if 0 < response.stratum < STRATUM_MAX:
            near_ns = self._client.wall_ns()
            exchange = Exchange(measurement.t1, to_ns(response.receive, near_ns), to_ns(response.transmit, near_ns), t4)
            if measurement.best is None or exchange.delay_ns < measurement.best.delay_ns:
                measurement.best = exchange
        self._go_on(name)

    def on_timeout(self, timer: MeasureOn) -> None:
        """Go on without a response, unless the timer's exchange is over already."""
        if timer.of in self._measurements and self._measurements[timer.of].number == timer.number:
            self._go_on(timer.of)

    def _go_on(self, name: str) -> None:
        """Send the next request, or after the last exchange reply with the result."""
        client = self._client
        measurement = self._measurements[name]
        if measurement.number == MEASURE_COUNT:
            del self._measurements[name]
            skew = self._skew(name, measurement.best)
            for later in measurement.askers:
                later.reply(skew)
            return
        measurement.number += 1
        measurement.transmit = client.rng.getrandbits(64) | 1
        client.after(MEASURE_S, MeasureOn(of=name, number=measurement.number))
        measurement.t1 = client.clock.raw_ns()
        client.tell(measurement.node, Request(transmit=measurement.transmit, poll=ONCE))

    def _skew(self, name: str, best: Exchange | None) -> Skew | None:
        steering = self._system.steering
        if best is None or steering is None:
            return None
        ahead_ns = best.middle_ns + best.offset_ns - steering.guess(best.middle_ns)
        return Skew(name, ahead_ns, best.delay_ns // 2)
