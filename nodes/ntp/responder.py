"""The responses of a time server (RFC 5905, 14, and RFC 9769, 2 for the interleaved mode). No I/O.

A client that asks too often gets one kiss-o'-death, and then no response until the client has slowed down.

Many programs ask from a new UDP port each time, while the clocks of one computer each keep a port of their own. So the
first request from a port counts as a request of its host, and only later requests count for the port.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable

import msgspec

from .messages import ONCE, PRECISION, Request, Response
from .packet import POLL_MAX, STRATUM_MAX, UNSYNCHRONIZED, code, from_ns

CLIENTS_MAX = 10_000
"""The number of clients that a server remembers. A new client replaces the client that has been quiet longest."""
BURST = 64
"""The number of requests that a client may send at once after a pause: the size of its token bucket."""

REACH_POLLS = 8
"""A client or a server counts as gone after this many silent polls: the bits of `reach` (RFC 5905, 13)."""

RATE = code("RATE")


class Reference(msgspec.Struct, frozen=True):
    """The system variables that a server sends: its stratum, its error, and its own source (RFC 5905, 11.1)."""

    stratum: int
    root_delay_ns: int = 0
    root_dispersion_ns: int = 0
    id: int = 0
    time_ns: int = 0
    """When the server's clock was last corrected."""
    leap: int = 0
    disputed: int = 0
    """The bits of the leap indicators that only a minority of the server's own sources has."""


UNKNOWN = Reference(STRATUM_MAX, leap=UNSYNCHRONIZED)
"""The system variables of a server that does not know the time."""


class _Client:
    """A server's state for one client."""

    __slots__ = ("is_warned", "last_receive", "last_transmit", "polled_ns", "reach_ns", "seen_ns", "tokens")

    def __init__(self, now_ns: int) -> None:
        # The token bucket of the rate limit.
        self.tokens = float(BURST)
        self.seen_ns = now_ns
        self.is_warned = False  # the client has got a kiss-o'-death, and no response since
        # The client counts as following this server for `reach_ns` after its last poll.
        self.polled_ns = 0
        self.reach_ns = 0
        # For the interleaved mode: the `receive` of the last response, and when that response really left.
        self.last_receive = 0
        self.last_transmit = 0


class Responder:
    """Answers the requests of all clients, up to `rate` per second from each. `counts` has the requests by result."""

    def __init__(self, rate: int) -> None:
        self._rate = rate
        self._clients: OrderedDict[str, _Client] = OrderedDict()
        self.counts: Counter[str] = Counter()

    def answer(
        self,
        source: str,
        request: Request,
        received_ns: int,
        now: Callable[[], int],
        reference: Reference | None,
        udp: str = "",
    ) -> Response | None:
        """Return the response to a request from `source`, and count the request against the client's rate.

        A client beyond its rate gets one kiss-o'-death, and then None. `received_ns` is t2, and `now` is called as late
        as possible for t3. Without a `reference`, the response says that the server does not know the time. `udp` is
        the address for datagrams, which an actor is told.
        """
        is_new = source not in self._clients
        client = self._client(source, received_ns)
        counted = self._client(_host_of(source), received_ns) if is_new else client
        if request.poll != ONCE:
            client.polled_ns = received_ns
            client.reach_ns = (REACH_POLLS * 1_000_000_000) << min(POLL_MAX, max(0, request.poll))
        if not self._take_token(counted, received_ns):
            self.counts["too often"] += 1
            if counted is not client:
                del self._clients[source]
            if counted.is_warned:
                return None
            counted.is_warned = True
            return _kiss(request, RATE)
        counted.is_warned = False
        self.counts["answered"] += 1
        is_follow_up = request.origin != 0 and request.origin == counted.last_receive
        previous_transmit = counted.last_transmit if is_follow_up else 0  # if known, the response is interleaved
        for each in (client, counted):
            each.last_receive = from_ns(received_ns)
            each.last_transmit = 0
        reference = reference or UNKNOWN
        return Response(
            reference=from_ns(min(reference.time_ns, received_ns)),  # the clock may have stepped back since
            reference_id=reference.id,
            root_delay_ns=reference.root_delay_ns,
            root_dispersion_ns=reference.root_dispersion_ns,
            leap=reference.leap,
            precision=PRECISION + reference.disputed,
            stratum=reference.stratum,
            poll=request.poll,
            version=request.version,
            udp=udp,
            origin=request.receive if previous_transmit else request.transmit,
            receive=client.last_receive,
            transmit=previous_transmit or from_ns(now()),
        )

    def left(self, source: str, response: Response, sent_ns: int) -> None:
        """Note when a response really left, so that the next response can report that time (interleaved mode)."""
        for client in map(self._clients.get, (source, _host_of(source))):
            if client is not None and client.last_receive == response.receive:
                client.last_transmit = from_ns(sent_ns)

    def is_asked_by(self, source: str, now_ns: int) -> bool:
        """Return whether a client has polled this server within eight of the client's poll intervals."""
        client = self._clients.get(source)
        return client is not None and now_ns - client.polled_ns < client.reach_ns

    def _client(self, key: str, now_ns: int) -> _Client:
        """Return the state of a client or of a host, and keep it longest."""
        client = self._clients.pop(key, None) or _Client(now_ns)
        self._clients[key] = client
        if len(self._clients) > CLIENTS_MAX:
            self._clients.popitem(last=False)
        return client

    def _take_token(self, client: _Client, now_ns: int) -> bool:
        """Refill the client's token bucket, and take a token for a request. Return False if the bucket is empty."""
        earned = max(0, now_ns - client.seen_ns) * self._rate / 1e9
        client.seen_ns = now_ns
        client.tokens = min(BURST, client.tokens + earned)
        if client.tokens < 1:
            return False
        client.tokens -= 1
        return True


def _host_of(source: str) -> str:
    """Return a UDP address without its port. The name of an actor stays as it is."""
    host, _, _ = source.rpartition(":")
    return host or source


def _kiss(request: Request, kiss_code: int) -> Response:
    """Return a kiss-o'-death (RFC 5905, 7.4). It repeats the request's timestamp, since ntpd ignores empty times."""
    return Response(
        origin=request.transmit,
        receive=request.transmit,
        transmit=request.transmit,
        stratum=0,
        leap=UNSYNCHRONIZED,
        poll=request.poll,
        reference_id=kiss_code,
        version=request.version,
    )
