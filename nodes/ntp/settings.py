"""Checks of an NTP client's settings: those with which it could never work, and those that have no effect."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from zactor.actor import NodeConfig
from zactor.clocks.steps import check_step_max
from zactor.units import format_duration

from .hosts import FORMS, is_abroad, parse_host
from .packet import POLL_MAX

SECOND_NS = 1_000_000_000

POLL_MIN = -4
"""The binary logarithm of the shortest interval between two requests, in seconds."""

POLL_NS, POLL_NS_MAX = SECOND_NS, 8 * SECOND_NS
"""The shortest and the longest interval between two requests to an actor."""

POLL_HOST_NS, POLL_HOST_TIMES_MAX = 64 * SECOND_NS, 16
"""The shortest interval between two requests to an external server, and the factor to the longest, as in ntpd."""

POLL_ABROAD_NS_MIN = 16 * SECOND_NS
"""Servers on other machines are never asked more often (RFC 5905, 7.2: MINPOLL)."""


def client_errors(placed: NodeConfig) -> Iterator[tuple[str, str]]:
    """Yield each setting with which a client would never get the time, and what is expected of it."""
    settings = placed.settings
    hosts = [parse_host(each) for each in settings["hosts"]]
    count = len(placed.links.get("servers", ())) + len(set(hosts))
    if not count:
        yield "servers", "the client has no server: expected `servers`, or `hosts` for external ones"
    for written, host in zip(settings["hosts"], hosts, strict=True):
        if host is None:
            yield "hosts", f"expected {FORMS}, found {written[:200]!r}"
    if count and not 0 <= settings["agree"] <= count:
        yield "agree", f"expected a number from 1 to {count}, the number of its servers, found {settings['agree']}"
    yield from check_step_max(settings["step_max"])


def client_idle_settings(placed: NodeConfig) -> Iterator[str]:
    """Yield a sentence for each setting of a client that has no effect."""
    settings = placed.settings
    hosts = [host for each in settings["hosts"] if (host := parse_host(each))]
    for host, count in Counter(hosts).items():
        if count > 1:
            yield f"its hosts name {host.host} {count} times, and it counts as one server"
    poll_ns = settings["poll"] or (POLL_HOST_NS if hosts else POLL_NS)
    if 0 < settings["poll_max"] < poll_ns:
        yield f"its poll_max has no effect where it is below the poll of {format_duration(poll_ns)}"
    abroad = [host.host for host in hosts if is_abroad(host.at(host.host))]
    if abroad and poll_ns < POLL_ABROAD_NS_MIN:
        yield f"its poll has no effect on {abroad[0]}: other computers are asked at most every 16s"
    least_ns, most_ns = SECOND_NS >> -POLL_MIN, SECOND_NS << POLL_MAX
    for name in ("poll", "poll_max"):
        if settings[name] and not least_ns <= settings[name] <= most_ns:
            limits = f"{format_duration(least_ns)} to {format_duration(most_ns)}"
            yield f"its {name} has no effect beyond the limits of {limits}"
    if settings["stamps"] == "zeromq" and hosts:
        yield "`stamps: zeromq` has no effect on its hosts, which are asked by UDP"
    if settings["rate"] <= 0:
        yield f"with a rate of {settings['rate']} it stops answering each of its own clients after a few requests"
    for server in placed.linked.get("servers", ()):
        if server.settings.get("stratum") == 15 and "offset" in server.settings:
            yield f"it cannot pass on the time of {server.name}, whose stratum 15 is the last one"
