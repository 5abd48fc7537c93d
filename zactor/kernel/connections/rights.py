"""The rights of a client that has a client key: the allowed operations, and the nodes.

Such a client runs a kernel, too, and could write any letter. So the receiving process checks each letter, and checks
more than the target. A forged sender, chain or control letter could pose as another actor, or fetch the stored answer
for another client's idempotency key.

Processes of the topology, and clients that can read the address book, have no limits.
"""

from __future__ import annotations

import fnmatch
import functools
from typing import Literal

import msgspec

from zactor.kernel.addresses import ASKED, INSPECTED, READ_FEED, REPEATED, ROUTED, SENT, WAITING, WhoLeads, sort_in
from zactor.kernel.formats.wire import AGAIN, CREDIT, FIRST, Chain, Letter
from zactor.message import BUILT_IN, CLIENT_NUMBER, INCARNATION_BITS, SEQUENCE_BITS

Right = Literal["ask", "tell", "watch", "erase", "query", "work", "read"]
RIGHTS: tuple[Right, ...] = ("ask", "tell", "watch")
"""The rights that a client key has unless they are named. Only these may stand in `Rights.may`."""

_OWN = ("$beat", "$bye", "$layout", "$pause", "$resume", "$cancel", "$take_back", "$unwatch", "$reply", "$error")
CONTROLS = frozenset((*_OWN, CREDIT, "$taken", "$layouts", "$inspect", "$progress", "$describe", "$write", "$show"))
"""The control letters that any client may send.

Each concerns only the client's own asks and connection, or gets an answer that is cut to the client's rights.
"""

_FOR_RUNS = ("StartRun", "StartRunAgain", "RetryRun", "CancelFoundRun", "RetryFoundRun")
_FOR_LIMITS = ("PauseLimit", "ResumeLimit", "GetLimitPause")
FOR_PROGRAMS = {f"{BUILT_IN}{name}" for name in ("ListKeys", "CountShard", *_FOR_RUNS, *_FOR_LIMITS)}
"""The built-in messages of durable nodes that a client may ask."""

_ERASING = (
    "EraseEntity",
    "EraseRun",
    "OpenReserve",
    "CountLeftovers",
    "PurgeEntities",
    "PurgeFormerValues",
    "CheckPurge",
    "PurgeRecordings",
)
FOR_ERASERS = {f"{BUILT_IN}{name}" for name in _ERASING}
"""The built-in messages that need the right `erase`."""

FOR_QUERIES = f"{BUILT_IN}ScanState"
"""The built-in message that needs the right `query`."""

FOR_READERS = {
    *(f"replication.{name}" for name in ("Query", "Watch", "FindTermStart")),
    *(f"files.{name}" for name in ("ReadChunk", "ReadChecksums", "ReadSmall")),
}
"""All messages that the right `read` allows: the questions to a replicated state machine and to a file server.

None opens a session or enters a log. A session would let a reader end the sessions of others, and so their locks.
"""

_ABOUT_SHARDS = {WhoLeads.wire, f"{BUILT_IN}CountShard"}
"""Questions that an erasure and a query ask, too."""

FOR_OPERATORS = {
    *(f"zactor.{name}" for name in ("RecoverShards", "StepAside", "MayRestart")),
    *(f"replication.{name}" for name in ("LendState", "ReadLoan", "ReadResults")),
}
"""Other messages that no such client may send, since they move shards or leaders, or read a whole state."""

NAMES_MAX = 4096
"""The size of the cache of `covers`."""


class Rights(msgspec.Struct, frozen=True):
    """The rights of one client. `name` is the name of the client key, and `nodes` are names and patterns.

    The name of a node includes the node's replicas, children and entities.
    """

    name: str
    may: tuple[Right, ...] = RIGHTS
    nodes: tuple[str, ...] = ("*",)
    may_erase: bool = False
    """The right `erase`."""
    may_query: bool = False
    """The right `query`."""
    may_work: bool = False
    """The right `work`: a program may be a worker of a balancer, and so reads the requests of others."""
    may_read: bool = False
    """The right `read`. Such a key has no other right."""

    @property
    def granted(self) -> tuple[Right, ...]:
        """All rights. A client key that was revoked has none."""
        named: dict[Right, bool] = {
            "erase": self.may_erase,
            "query": self.may_query,
            "work": self.may_work,
            "read": self.may_read,
        }
        return (*self.may, *(right for right, is_granted in named.items() if is_granted))

    def needed_for(self, wire: str, usual: Right) -> Right:
        """Return the right by which this client may send a message: a special right, or else the usual one."""
        if self.may_read and usual == "ask" and wire in FOR_READERS:
            return "read"
        if wire == READ_FEED:
            return "watch"
        if wire == FOR_QUERIES or (self.may_query and wire in _ABOUT_SHARDS):
            return "query"
        return "erase" if wire in FOR_ERASERS or (self.may_erase and wire in _ABOUT_SHARDS) else usual

    def allow(self, what: Right, actor: str) -> bool:
        """Return whether the client may do that to an actor."""
        return (what in self.may or what in self.granted) and covers(self.nodes, actor)

    def concern(self, actor: str) -> bool:
        """Return whether the client may do anything to an actor."""
        return covers(self.nodes, actor)

    def refusal(self, what: Right, actor: str) -> str:
        """Explain why the client may not do that to an actor."""
        if what in ("ask", "tell") and self.allow("read", actor):
            return f"client key {self.name} lets you only read a store or files at {actor}; it is for: {self}"
        return f"client key {self.name} does not let you {what} {actor}; it is for: {self}"

    def __str__(self) -> str:
        return f"{', '.join(self.granted)} {' '.join(self.nodes)}"

    def objection(self, process: str, kind: str, target: str, sender: str, letter: Letter) -> str:
        """Return why a letter of this client is refused, or "". `process` is the name of the client's kernel."""
        if kind[:1] == "$":
            if kind in ("$watch", "$subscribe"):
                return "" if self.allow("watch", target) else self.refusal("watch", target)
            return "" if kind.partition("#")[0] in CONTROLS else f"only a process of the topology may send {kind}"
        if sender.partition("/")[0] != process or letter.id >> _ORIGIN_BITS != CLIENT_NUMBER:
            return f"a client may not send under the name {sender}"
        wire = kind.partition("#")[0]
        chain = () if letter.ask is None else letter.ask.chain
        if wire == WhoLeads.wire:  # any right is enough, so this comes before the refusal of built-in messages
            return "" if self.concern(target) else self.refusal("ask", target)
        is_open = wire in FOR_PROGRAMS or wire in FOR_ERASERS or wire in (FOR_QUERIES, READ_FEED)
        if (kind.startswith(BUILT_IN) and not is_open) or wire in FOR_OPERATORS:
            hint = "run this on the computer where the topology was started"
            return f"client key {self.name} does not let you see or change what {target} keeps; {hint}"
        if chain and not _is_of_a_session(chain):
            return "a client may not ask on behalf of another actor"
        sort = sort_in(chain)
        has_session = bool(chain) and sort not in (INSPECTED, WAITING)
        sessions = chain[::3]  # the client's session, and that of an idempotency key: see `addresses.ROUTED`
        if has_session and not all(_may_use(self.name, session, number) for session, number in sessions):
            return "a client uses only its own idempotency keys"
        what: Right = "tell" if letter.ask is None or sort == SENT else "ask"
        what = self.needed_for(wire, what)
        if what == "read" and chain:
            return "a client with a read-only key may not open a session"
        return "" if self.allow(what, target) else self.refusal(what, target)


_ORIGIN_BITS = INCARNATION_BITS + SEQUENCE_BITS

_SORTS_BY_LENGTH = {2: (FIRST, AGAIN), 3: ROUTED, 4: (ASKED, REPEATED)}


def _is_of_a_session(chain: Chain) -> bool:
    """Return whether a chain has only the numbers of an ask to a durable actor. These are too low for ids of asks."""
    session, _ = chain[0]
    is_named = session.startswith("$") and sort_in(chain) in _SORTS_BY_LENGTH.get(len(chain), ())
    return is_named and not any(number >> SEQUENCE_BITS for _, number in chain)


def _may_use(owner: str, session: str, number: int) -> bool:
    """Return whether a client may use a session. Number 0 has an idempotency key."""
    return number > 0 or session.startswith(f"$-{owner} ")  # `$-` is `PREFIX` of `durable/idempotency.py`


@functools.lru_cache(maxsize=NAMES_MAX)
def covers(nodes: tuple[str, ...], actor: str) -> bool:
    """Return whether an actor is one of these nodes, or a replica, child or entity of such a node."""
    parts = actor.partition(":")[0].partition("#")[0].split("/")
    names = ["/".join(parts[:count]) for count in range(1, len(parts) + 1)]
    return any(fnmatch.fnmatchcase(name, node) for name in names for node in nodes)
