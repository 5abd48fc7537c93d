"""The address book of a run: where each process listens. The launcher writes it for processes and clients."""

from __future__ import annotations

import msgspec

from zactor.kernel.connections.rights import Rights

PEER_TIMEOUT_NS = 5_000_000_000
"""How long another process may be silent before it counts as lost, unless the topology sets another time."""


class BookEntry(msgspec.Struct, frozen=True):
    """The address of one process. `endpoint` is None while the process does not run; `gone` says why it has ended."""

    number: int
    incarnation: int
    endpoint: str | None = None
    gone: str | None = None
    pid: int | None = None
    host: str = ""


class Book(msgspec.Struct, frozen=True):
    """The addresses of all processes, and the process of each node. Each change gives the book a higher version."""

    version: int
    run: str
    nodes: dict[str, str]
    processes: dict[str, BookEntry]
    stopped: dict[str, str] = {}  # why each node has stopped, also after the end of its process
    key: str = ""
    """A secret that only readers of this book know. Each HELLO carries the secret."""
    peer_timeout_ns: int = PEER_TIMEOUT_NS
    curve: str = ""
    """The secret key by which processes and clients encrypt their connections (CURVE); empty for none."""
    away: dict[str, str] = {}
    """The hosts that do not answer the launcher, each with the reason. Entries of their processes may be outdated."""
    programs: dict[str, Rights] = {}
    """The rights of clients with key files, by public key. A revoked key has no rights."""
    kinds: dict[str, tuple[str, str]] = {}
    """For clients with key files: the kind of each node, and its state machine or ""."""
    rights: Rights | None = None
    """In the book of a client with a key file: the rights of this client."""
    server: str = ""
    """In the book of such a client: the public key of the processes. `curve` is then the client's secret key."""
    errors: dict[str, str] = {}
    """The last error of each node. An error is kept after the end of the node's process."""
    dead_letters: dict[str, int] = {}
    """The dead letters of processes that have ended, by reason."""
    lost: dict[str, int] = {}
    """The number of messages that ended processes may have lost, by the process at the other end."""
    durable: tuple[str, ...] = ()
    """The durable nodes, which clients ask in a session."""
    links: dict[str, dict[str, tuple[str, ...]]] = {}
    """The targets of the links that follow replicas, by node and role: see `zactor.topology.links`."""
    gateway_curve: str = ""
    """The topology's secret key for its gateways, while clients have keys. A run without hosts has no `curve`."""
    sharded: dict[str, bool] = {}
    """The nodes with keys or copies; True for a keyed node. `durable` does not list their instances."""
    has_metrics: bool = False
    """Whether the launcher serves metrics, so that processes measure their handlers."""
    is_on_hold: bool = False
    """Whether the topology is held. A launcher that takes over keeps the hold."""
