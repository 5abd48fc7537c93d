"""The answers of the leading metadata server when `up` takes file servers away or adds some.

A server goes when it is marked as leaving, and neither a file nor a put has a chunk there. Each function returns its
verdict, and the changes of the namespace that lead towards `yes`. None keeps anything: `up` repeats its message.
"""

from __future__ import annotations

from collections.abc import Collection

from zactor.replication.resizing import ResizeVerdict
from zactor.units import format_size

from ..operations import Drain
from .health import Health, State
from .namespace import Namespace
from .placement import fits


def may_go(namespace: Namespace, health: Health, going: Collection[str], coming: Collection[str]) -> ResizeVerdict:
    """Decide whether the other servers, and those that come, can take all copies of those that go."""
    table, copies, who = namespace.servers, namespace.copies, ", ".join(going)
    states = {each.server: each for each in health.servers}
    staying = [each for each in table.space() if each.server in states and each.server not in going]
    staying = [each for each in staying if states[each.server].is_linked]
    usable = [each for each in staying if states[each.server].is_up and not each.is_leaving]
    if not any(each.chunks for each in table.space() if each.server in going):
        left = sum(each.is_linked and each.server not in going for each in health.servers) + len(coming)
        return ResizeVerdict("yes", f"nothing can be put on fewer than {copies} file servers" if left < copies else "")
    if stranded := _stranded(namespace, health, going, ("away", "lost")):
        return ResizeVerdict("no", stranded)
    if len(usable) + len(coming) < copies:
        unusable = ", ".join(each.server for each in staying if each not in usable)
        hint = (
            f"start or undrain {unusable}" if unusable else "keep more, or lower `copies` first, by an `up` of its own"
        )
        left = len(usable) + len(coming)
        return ResizeVerdict(
            "no", f"each file has {copies} copies, and without {who} the usable file servers are {left}: {hint}"
        )
    rooms = [each.used + each.reserved + each.room for each in usable]
    if not coming and not fits(rooms, namespace.byte_count, copies):
        needed = f"{copies} copies of {format_size(namespace.byte_count)}"
        return ResizeVerdict(
            "no",
            f"without {who} the file servers have {format_size(sum(rooms))}, too little for {needed}: "
            "remove files, or raise `capacity` first, by an `up` of its own",
        )
    zones, before = {each.zone for each in usable}, {table.zone(name) for name in states if name in table.numbers}
    if not coming and len(zones) < min(copies, len(before)):
        return ResizeVerdict("yes", f"without {who}, copies of one file lie in the same zone")
    return ResizeVerdict("yes")


def let_go(namespace: Namespace, health: Health, going: Collection[str]) -> tuple[ResizeVerdict, list[Drain]]:
    """Decide whether the servers that go are empty."""
    known = [each for each in namespace.servers.space() if each.server in going]
    if changes := [Drain(each.server) for each in known if not each.is_leaving]:
        return ResizeVerdict("wait", f"draining {', '.join(going)}"), changes
    if stranded := _stranded(namespace, health, going, ["lost"]):
        return ResizeVerdict("no", stranded), []
    left = [
        f"{each.server} has {each.chunks} chunks left" if each.chunks else f"{each.server} has puts in flight"
        for each in known
        if each.chunks or each.reserved
    ]
    return ResizeVerdict("wait" if left else "yes", ", ".join(left)), []


def welcome(namespace: Namespace, health: Health, coming: Collection[str]) -> tuple[ResizeVerdict, list[Drain]]:
    """Decide whether the servers that come take files. One that comes back is not leaving any more."""
    known = {each.server: each for each in namespace.servers.space()}
    changes = [Drain(name, is_leaving=False) for name in coming if name in known and known[name].is_leaving]
    because = {each.server: each.because for each in health.servers}
    waiting = [
        f"{name} takes no files yet" + (f" ({because[name]})" if because.get(name) else "")
        for name in coming
        if name not in known or not known[name].is_up or known[name].is_leaving
    ]
    return ResizeVerdict("wait" if waiting else "yes", ", ".join(waiting)), changes


def _stranded(namespace: Namespace, health: Health, going: Collection[str], states: Collection[State]) -> str:
    """Return why chunks of these servers cannot be copied while servers in these states give none, or ""."""
    lost = {each.server for each in health.servers if each.state in states}
    for numbers in namespace.servers.placements:
        names = namespace.servers.names(numbers)
        if lost.issuperset(names) and any(name in going for name in names):
            return f"the last copies of some files are on {' and '.join(names)}, out of service: start that first"
    lacking = [each.server for each in health.servers if each.lacking and each.server in going]
    if lacking and health.out_of_reach and all(each.is_up for each in health.servers):
        return f"{lacking[0]} lacks chunks that no server has: remove the files that zactor fs fsck names"
    return ""
