"""The address book of a run: where each process listens. The launcher writes it; processes and clients read it."""

from __future__ import annotations

import msgspec

from zactor.kernel.connections.rights import Rights

PEER_TIMEOUT_NS = 5_000_000_000
"""How long another process may be silent before it counts as lost, unless the topology sets another time."""


class BookEntry(msgspec.Struct, frozen=True):
    """A process in the book. `endpoint` is None while it is not running."""

    number: int
    incarnation: int
    endpoint: str | None = None
    gone: str | None = None
    pid: int | None = None
    host: str = ""


class Book(msgspec.Struct, frozen=True):
    """The addresses of all processes, with their nodes. Each change has a higher version."""

    version: int
    run: str
    nodes: dict[str, str]
    processes: dict[str, BookEntry]
    stopped: dict[str, str] = {}  # by node: the reason, also if its process has ended
    key: str = ""
    """A secret that only readers of this book know: each HELLO shows it."""
    peer_timeout_ns: int = PEER_TIMEOUT_NS
    curve: str = ""
    """The secret key by which processes and clients encrypt their connections (CURVE); empty for none."""
    away: dict[str, str] = {}
    """The hosts that do not answer their launcher, and why. The entries of their processes may be outdated."""
    programs: dict[str, Rights] = {}
    """The clients with keys of their own, by their public keys. A client whose key was revoked has no rights."""
    kinds: dict[str, tuple[str, str]] = {}
    """For those clients: the kind of each node, and the state machine that it hosts, if it does."""
    rights: Rights | None = None
    """In the book for such a client: its own rights."""
    server: str = ""
    """In the book for such a client: the public key of the processes, since `curve` is the client's secret key."""
    errors: dict[str, str] = {}
    """The last error of each node that has had one, which outlives its process."""
    dead_letters: dict[str, int] = {}
    """The dead letters of processes that have ended, by reason."""
    lost: dict[str, int] = {}
    """The messages that those processes may have lost with others, by the other process."""
    durable: tuple[str, ...] = ()
    """The durable nodes, which clients ask in a session."""
    links: dict[str, dict[str, tuple[str, ...]]] = {}
    """The targets of the links that follow replicas, by node and role: see `zactor.topology.following`."""
    gateway_curve: str = ""
    """The topology's secret key for its gateways, while clients have keys. A run without hosts has no `curve`."""
    sharded: dict[str, bool] = {}
    """The nodes with keys or copies, each with whether it is keyed. Their instances are not among the `durable`."""
