"""The leader's answers when `zactor up` removes or adds file servers.

`up` first asks whether the servers may go (`may_go`), and then repeats `let_go` until the servers are empty: they are
marked as leaving, and no file and no put has a chunk there. For new servers `up` repeats `welcome`. The functions keep
no state. Each returns a verdict, and the last two also return the changes of the namespace that lead towards `yes`.
"""

from __future__ import annotations

from collections.abc import Collection

from zactor.replication.members.resizing import ResizeVerdict
from zactor.units import format_size

from ..operations import Drain
from .health import Health, State
from .namespace import Namespace
from .placement import fits


def may_go(namespace: Namespace, health: Health, going: Collection[str], coming: Collection[str]) -> ResizeVerdict:
    """Decide whether the remaining servers and the `coming` servers can take all copies of the `going` servers."""
    copies = namespace.superblock.copies
    spaces = namespace.servers.space()
    who = ", ".join(going)
    linked = {each.server for each in health.servers if each.is_linked and each.server not in going}
    if not any(each.chunks for each in spaces if each.server in going):
        if len(linked) + len(coming) < copies:
            return ResizeVerdict("yes", f"nothing can be put on fewer than {copies} file servers")
        return ResizeVerdict("yes")
    if stranded := _stranded(namespace, health, going, ("away", "lost")):
        return ResizeVerdict("no", stranded)

    states = {each.server: each for each in health.servers}
    staying = [each for each in spaces if each.server in linked]
    usable = [each for each in staying if states[each.server].is_up and not each.is_leaving]
    left = len(usable) + len(coming)
    if left < copies:
        hint = "keep more, or lower `copies` first, by an `up` of its own"
        unusable = [each.server for each in staying if each not in usable]
        if unusable:
            hint = f"start or undrain {', '.join(unusable)}"
        return ResizeVerdict(
            "no", f"each file has {copies} copies, and without {who} the usable file servers are {left}: {hint}"
        )
    if coming:  # the space and the zones of new servers are not known yet
        return ResizeVerdict("yes")

    rooms = [each.used + each.reserved + each.room for each in usable]
    if not fits(rooms, namespace.servers.stored, copies):
        needed = f"{copies} copies of {format_size(namespace.servers.stored)}"
        return ResizeVerdict(
            "no",
            f"without {who} the file servers have {format_size(sum(rooms))}, too little for {needed}: "
            "remove files, or raise `capacity` first, by an `up` of its own",
        )
    zones_before = {each.zone for each in spaces if each.server in states}
    zones_after = {each.zone for each in usable}
    if len(zones_after) < min(copies, len(zones_before)):
        return ResizeVerdict("yes", f"without {who}, copies of one file lie in the same zone")
    return ResizeVerdict("yes")


def let_go(namespace: Namespace, health: Health, going: Collection[str]) -> tuple[ResizeVerdict, list[Drain]]:
    """Decide whether the `going` servers are empty. Also return a `Drain` for each that is not marked as leaving."""
    known = [each for each in namespace.servers.space() if each.server in going]
    changes = [Drain(each.server) for each in known if not each.is_leaving]
    if changes:
        return ResizeVerdict("wait", f"draining {', '.join(going)}"), changes
    if stranded := _stranded(namespace, health, going, ["lost"]):  # an `away` server may return, so `up` waits
        return ResizeVerdict("no", stranded), []
    left = []
    for each in known:
        if each.chunks:
            left.append(f"{each.server} has {each.chunks} chunks left")
        elif each.reserved:
            left.append(f"{each.server} has puts in flight")
    return ResizeVerdict("wait" if left else "yes", ", ".join(left)), []


def welcome(namespace: Namespace, health: Health, coming: Collection[str]) -> tuple[ResizeVerdict, list[Drain]]:
    """Decide whether the `coming` servers take files. Also return the changes that undrain servers that come back."""
    known = {each.server: each for each in namespace.servers.space()}
    changes = [Drain(name, is_leaving=False) for name in coming if name in known and known[name].is_leaving]
    reasons = {each.server: f" ({each.because})" for each in health.servers if each.because}
    taking = {name for name, space in known.items() if space.is_up and not space.is_leaving}
    waiting = [f"{name} takes no files yet{reasons.get(name, '')}" for name in coming if name not in taking]
    return ResizeVerdict("wait" if waiting else "yes", ", ".join(waiting)), changes


def _stranded(namespace: Namespace, health: Health, going: Collection[str], states: Collection[State]) -> str:
    """Return why a chunk of the `going` servers has no copy that can be read, with the fix, or "".

    Servers whose state is in `states` count as unreadable.
    """
    lost = {each.server for each in health.servers if each.state in states}
    for numbers in namespace.servers.placements:
        names = namespace.servers.names(numbers)
        if lost.issuperset(names) and any(name in going for name in names):
            return f"the last copies of some files are on {' and '.join(names)}, out of service: start that first"
    lacking = [each.server for each in health.servers if each.lacking and each.server in going]
    if lacking and health.out_of_reach and all(each.is_up for each in health.servers):
        return f"{lacking[0]} lacks chunks that no server has: remove the files that zactor fs fsck names"
    return ""
