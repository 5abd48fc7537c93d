"""Rights of a client with its own key: the allowed operations, and their nodes.

They are checked for each letter that the client sends. Processes, and clients that can read the topology's own book,
have no limits.
"""

from __future__ import annotations

import fnmatch
import functools
from typing import Literal

import msgspec

from zactor.kernel.addresses import ASKED, INSPECTED, REPEATED, ROUTED, SENT, WAITING, WhoLeads
from zactor.kernel.formats.wire import AGAIN, CREDIT, FIRST, Chain, Letter
from zactor.message import BUILT_IN, CLIENT_NUMBER, INCARNATION_BITS, SEQUENCE_BITS

Right = Literal["ask", "tell", "watch", "erase"]
RIGHTS: tuple[Right, ...] = ("ask", "tell", "watch")
"""The rights that a client key has unless they are named. Only these may stand in `Rights.may`."""

_OWN = ("$beat", "$bye", "$layout", "$pause", "$resume", "$cancel", "$take_back", "$unwatch", "$reply", "$error")
CONTROLS = frozenset((*_OWN, CREDIT, "$taken", "$layouts", "$inspect", "$progress", "$describe", "$write", "$show"))
"""Letters between kernels that any client may send: each concerns only its own asks and its own connection, or gets an
answer that its rights allow. The others are for processes, which trust each other."""

FOR_PROGRAMS = {f"{BUILT_IN}{name}" for name in ("ListKeys", "CountShard", "StartRun")}
"""The built-in messages of durable nodes that a client may ask."""

_ERASING = (
    "EraseEntity",
    "EraseRun",
    "OpenReserve",
    "CountLeftovers",
    "PurgeEntities",
    "CheckPurge",
    "PurgeRecordings",
)
FOR_ERASERS = {f"{BUILT_IN}{name}" for name in _ERASING}
"""The built-in messages that need the right `erase`."""

_ABOUT_SHARDS = {WhoLeads.wire, f"{BUILT_IN}CountShard"}
"""Questions that an erasure asks, too."""

FOR_OPERATORS = {"zactor.RecoverShards", "zactor.StepAside"}
"""Other messages that only commands may send, since they change the shards of a node."""

NAMES_MAX = 4096
"""Most names whose patterns are remembered as checked."""


class Rights(msgspec.Struct, frozen=True):
    """The rights of one client. `name` is that of its key, and `nodes` are names and patterns.

    A name means all replicas of a node, too; and the actors below a node belong to it.
    """

    name: str
    may: tuple[Right, ...] = RIGHTS
    nodes: tuple[str, ...] = ("*",)
    may_erase: bool = False
    """The right `erase`. In `may` it would keep zactor 0.2.0 from reading the address book."""

    @property
    def granted(self) -> tuple[Right, ...]:
        """All rights. A client key that was revoked has none."""
        return (*self.may, "erase") if self.may_erase else self.may

    def needed_for(self, wire: str, usual: Right) -> Right:
        """Return the right by which this client may send a message: `erase`, or else the usual one."""
        return "erase" if wire in FOR_ERASERS or (self.may_erase and wire in _ABOUT_SHARDS) else usual

    def allow(self, what: Right, actor: str) -> bool:
        """Return whether the client may do that to an actor."""
        return (self.may_erase if what == "erase" else what in self.may) and covers(self.nodes, actor)

    def concern(self, actor: str) -> bool:
        """Return whether the client may do anything to an actor."""
        return covers(self.nodes, actor)

    def refusal(self, what: Right, actor: str) -> str:
        """Explain why the client may not do that to an actor."""
        return f"key {self.name} does not let you {what} {actor}; it is for: {self}"

    def __str__(self) -> str:
        return f"{', '.join(self.granted)} {' '.join(self.nodes)}"

    def objection(self, process: str, kind: str, target: str, sender: str, letter: Letter) -> str:
        """Return why a letter of this client is refused, or "". `process` is the client's name in this run."""
        if kind[:1] == "$":
            if kind in ("$watch", "$subscribe"):
                return "" if self.allow("watch", target) else self.refusal("watch", target)
            return "" if kind.partition("#")[0] in CONTROLS else f"{kind} is for processes"
        if sender.partition("/")[0] != process or letter.id >> _ORIGIN_BITS != CLIENT_NUMBER:
            return f"a client does not speak as {sender}"
        wire, chain = kind.partition("#")[0], () if letter.ask is None else letter.ask.chain
        if wire == WhoLeads.wire:
            return "" if self.concern(target) else self.refusal("ask", target)
        is_open = wire in FOR_PROGRAMS or wire in FOR_ERASERS
        if (kind.startswith(BUILT_IN) and not is_open) or wire in FOR_OPERATORS:
            return f"key {self.name} does not let you see or change what {target} keeps; do it where `up` was called"
        if chain and not _is_of_a_session(chain):
            return "a client asks for nobody else"
        has_session = bool(chain) and chain[1][0] not in (INSPECTED, WAITING)
        if has_session and not all(_may_use(self.name, *each) for each in chain[::3]):
            return "a client uses only its own idempotency keys"
        what: Right = "tell" if letter.ask is None or (chain and chain[1][0] == SENT) else "ask"
        what = self.needed_for(wire, what)
        return "" if self.allow(what, target) else self.refusal(what, target)


_ORIGIN_BITS = INCARNATION_BITS + SEQUENCE_BITS


def _is_of_a_session(chain: Chain) -> bool:
    """Return whether a chain has only the numbers of an ask to a durable actor. These are too low for ids of asks."""
    sorts = {2: (FIRST, AGAIN), 3: ROUTED, 4: (ASKED, REPEATED)}.get(len(chain), ())
    is_named = chain[0][0][:1] == "$" and bool(sorts) and chain[1][0] in sorts
    return is_named and not any(number >> SEQUENCE_BITS for _, number in chain)


def _may_use(owner: str, session: str, number: int) -> bool:
    """Return whether a client may use a session. Number 0 has an idempotency key: see `durability/idempotency.py`."""
    return number > 0 or session.startswith(f"$-{owner} ")


@functools.lru_cache(maxsize=NAMES_MAX)
def covers(nodes: tuple[str, ...], actor: str) -> bool:
    """Return whether an actor is one of these nodes, one of their replicas, below one of them, or their entity."""
    parts = actor.partition(":")[0].partition("#")[0].split("/")
    names = ["/".join(parts[:count]) for count in range(1, len(parts) + 1)]
    return any(fnmatch.fnmatchcase(name, node) for name in names for node in nodes)
