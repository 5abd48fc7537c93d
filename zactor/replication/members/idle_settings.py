"""Finds the settings with which no group can work, and the settings and links that are senseless or have no effect.

The first kind is an error. The second kind is only a finding of `zactor check`, since the group starts all the same.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from zactor.actor import NodeConfig
from zactor.replication.clients.client import GIVE_UP_S
from zactor.replication.members.membership import GROUP_LINKS
from zactor.units import format_duration, format_size

HEARTBEAT_NS_MIN = 10**6

SNAPSHOT_BYTES_MIN = 4 << 10
"""A journal of less than a block is full after a few entries."""


def wrong_settings(setting: Callable[[str], int]) -> Iterator[tuple[str, str]]:
    """Yield each setting with which no group can work, with a description of the expected value."""
    heartbeat = setting("heartbeat")
    timeout = setting("election_timeout")
    if heartbeat < HEARTBEAT_NS_MIN:
        yield "heartbeat", f"expected at least 1ms, found {format_duration(heartbeat)}"
    elif timeout < 3 * heartbeat:
        found = format_duration(timeout)
        yield "election_timeout", f"expected at least 3 times heartbeat ({format_duration(heartbeat)}), found {found}"
    for name in ("snapshot_bytes", "lease"):
        if setting(name) < 1:
            yield name, f"expected more than {setting(name)}"


def unknown_peers(placed: NodeConfig) -> Iterator[str]:
    """Yield a sentence if a peer does not know all peers of its peers. Two majorities could then be disjoint."""
    if "acceptors" in placed.links:
        return
    known = {*placed.instances[:1], *placed.links.get("peers", ())}
    theirs = {name for other in others_of(placed) for name in other.links.get("peers", ())}
    if unknown := sorted(theirs - known):
        yield f"it lacks {', '.join(unknown)}, so the peers could form separate groups; link all peers"


def idle_settings_of_member(placed: NodeConfig) -> Iterator[str]:
    """Yield a sentence for each setting or link of a member that cannot be what its operator wants."""
    yield from _of_own_settings(placed)
    yield from _of_replicas(placed)
    for other in others_of(placed):
        yield from _of_other(placed, other)


def others_of(placed: NodeConfig) -> list[NodeConfig]:
    """Return the other nodes of a member's group, each once."""
    linked = [other for role in GROUP_LINKS for other in placed.linked.get(role, ())]
    others = {other.name: other for other in linked if "election_timeout" in other.settings}
    return [other for name, other in others.items() if name != placed.name]


def _targets(placed: NodeConfig) -> set[str]:
    return {target for role in GROUP_LINKS for target in placed.links.get(role, ())}


def _of_own_settings(placed: NodeConfig) -> Iterator[str]:
    settings = placed.settings
    timeout_ns = settings["election_timeout"]
    timeout = format_duration(timeout_ns)
    if settings.get("lease", timeout_ns) < timeout_ns:
        lease = format_duration(settings["lease"])
        yield f"its lease of {lease} is shorter than its election_timeout of {timeout}, so clients lose their sessions"
    if timeout_ns >= GIVE_UP_S * 1e9:
        yield f"its election_timeout of {timeout} is so long that clients give up before another peer leads"
    if settings["snapshot_bytes"] < SNAPSHOT_BYTES_MIN:
        size = format_size(settings["snapshot_bytes"])
        yield f"its snapshot_bytes of {size} causes a snapshot after nearly each write; expected a size such as 64MiB"
    if settings["keep_bytes"] < 0:
        yield f"its keep_bytes of {settings['keep_bytes']} has no effect; expected 0 or more"


def _of_replicas(placed: NodeConfig) -> Iterator[str]:
    """Find replicas that do not know each other."""
    targets = _targets(placed)
    unknown = [name for name in placed.instances[1:] if name not in targets]
    if unknown and not targets:
        yield f"its replicas have no peers, so each is a group of its own; write `links: {{peers: {placed.name}}}`"
    elif unknown and "acceptors" not in placed.links:
        yield f"its link `peers` lacks {', '.join(unknown)}, so its replicas do not agree on who is in the group"


def _of_other(placed: NodeConfig, other: NodeConfig) -> Iterator[str]:
    """Find what does not fit between two nodes of one group."""
    both_learn = "acceptors" in placed.links and "machine" in placed.settings and "machine" in other.settings
    if not _targets(other).intersection(placed.instances) and not both_learn:
        yield f"it links to {other.name}, which does not link back; each member of a group must know the others"
    mine = placed.settings.get("machine")
    theirs = other.settings.get("machine")
    if mine and theirs and mine != theirs:
        yield f"its machine is {mine}, but {other.name} has {theirs}; all members must run the same state machine"
    timeout_ns = placed.settings["election_timeout"]
    heartbeat_ns = other.settings["heartbeat"]
    if timeout_ns < 3 * heartbeat_ns and "machine" in other.settings:
        yield (
            f"its election_timeout of {format_duration(timeout_ns)} is below 3 times the heartbeat of {other.name}, "
            f"{format_duration(heartbeat_ns)}, so it will consider a live leader dead"
        )
