"""The answers of a time server, pure (RFC 5905, 14; RFC 9769, 2 for the interleaved mode).

A client that asks too often gets one kiss-o'-death, and then no answer until it has waited. At most `CLIENTS_MAX`
clients are remembered: for a new one, the client that has not asked for longest is forgotten.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable

import msgspec

from .messages import ONCE, Request, Response
from .packet import POLL_MAX, STRATUM_MAX, UNSYNCHRONIZED, code, from_ns

CLIENTS_MAX = 10_000
BURST = 64
"""Requests that may come at once from a client that was quiet."""

REACHED = 8
"""After so many polls without a message, a client or a server counts as gone (RFC 5905, 13)."""

RATE = code("RATE")


class Reference(msgspec.Struct, frozen=True):
    """A server's own time: how far it can be from the truth, and which server it comes from."""

    stratum: int
    root_delay_ns: int = 0
    root_dispersion_ns: int = 0
    id: int = 0
    time_ns: int = 0
    """When its clock was set right last."""
    leap: int = 0


UNKNOWN = Reference(STRATUM_MAX, leap=UNSYNCHRONIZED)


class _Client:
    __slots__ = ("credit", "is_warned", "polled_ns", "reach_ns", "received", "seen_ns", "sent")

    def __init__(self, now_ns: int) -> None:
        self.credit = float(BURST)
        self.seen_ns = now_ns
        self.is_warned = False
        self.polled_ns = self.reach_ns = 0  # when it asked last what it asks regularly, and for how long that counts
        self.received = self.sent = 0  # of the last response: its `receive`, and when it really left


class Responder:
    """Answers requests. `rate`: how many a second one client may send. `counts`: what became of them."""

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
        """The response to a client; None if it asks too often. Without a `reference` it reports that no time is known.

        `received_ns` and `now` are by this server's time; `now` is read as late as possible. `udp`: the address for
        datagrams, which an actor is told.
        """
        client = self._clients.pop(source, None) or _Client(received_ns)
        self._clients[source] = client
        if request.poll != ONCE:
            client.polled_ns = received_ns
            client.reach_ns = REACHED * 1_000_000_000 << min(POLL_MAX, max(0, request.poll))
        if len(self._clients) > CLIENTS_MAX:
            self._clients.popitem(last=False)
        if not self._may_ask(client, received_ns):
            self.counts["too often"] += 1
            if client.is_warned:
                return None
            client.is_warned = True
            return _kiss(request, RATE)
        client.is_warned = False
        self.counts["answered"] += 1
        receive, left = from_ns(received_ns), 0
        if request.origin and request.origin == client.received:
            left = client.sent
        client.received, client.sent = receive, 0
        reference = reference or UNKNOWN
        return Response(
            reference=from_ns(reference.time_ns),
            reference_id=reference.id,
            root_delay_ns=reference.root_delay_ns,
            root_dispersion_ns=reference.root_dispersion_ns,
            leap=reference.leap,
            stratum=reference.stratum,
            poll=request.poll,
            version=request.version,
            udp=udp,
            origin=request.receive if left else request.transmit,
            receive=receive,
            transmit=left or from_ns(now()),
        )

    def left(self, source: str, response: Response, sent_ns: int) -> None:
        """Note when a response really left."""
        client = self._clients.get(source)
        if client is not None and client.received == response.receive:
            client.sent = from_ns(sent_ns)

    def is_asked_by(self, source: str, now_ns: int) -> bool:
        """Whether a client has asked within the last eight of its polls."""
        client = self._clients.get(source)
        return client is not None and now_ns - client.polled_ns < client.reach_ns

    def _may_ask(self, client: _Client, now_ns: int) -> bool:
        earned = max(0, now_ns - client.seen_ns) * self._rate / 1e9
        client.seen_ns = now_ns
        client.credit = min(BURST, client.credit + earned)
        if client.credit < 1:
            return False
        client.credit -= 1
        return True


def _kiss(request: Request, why: int) -> Response:
    """A kiss-o'-death (RFC 5905, 7.4). All its times are that of the request: ntpd ignores one without times."""
    return Response(
        origin=request.transmit,
        receive=request.transmit,
        transmit=request.transmit,
        stratum=0,
        leap=UNSYNCHRONIZED,
        poll=request.poll,
        reference_id=why,
        version=request.version,
    )
