"""Clients that may join a topology from other computers. Their public keys and rights are beside the topology's key.

A running launcher has them in its book, so that all processes know them. Commands that change them while it runs ask
the launcher to do so.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain, zip_longest

import msgspec

from zactor.errors import UserError
from zactor.home.folders import Home
from zactor.kernel.connections.rights import Rights
from zactor.live.net import addresses
from zactor.live.net.sockets import BESIDE
from zactor.live.world import Book
from zactor.plugins.registry import did_you_mean
from zactor.storage.atomic import write_whole
from zactor.topology.model import Topology

FILE = "programs.json"

REVOKED_MAX = 100
"""The number of revoked keys whose names are kept, the last ones, so that the log can name refused clients."""

ADDRESSES_MAX = 30
"""Most addresses in a key file. A client needs one that answers, and gets all others from there."""

Programs = Mapping[str, Rights]
"""The rights of clients by their public keys."""


class _Kept(msgspec.Struct):
    programs: dict[str, Rights] = {}


def read(home: Home) -> Programs:
    """Read the clients of a topology. Raises `UserError` for a damaged file."""
    path = home.folder / FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Kept).programs
    except FileNotFoundError:
        return {}
    except msgspec.MsgspecError as problem:
        raise UserError(f"{path}: {problem}; without this file no client has a key") from None


def write(home: Home, programs: Programs) -> None:
    """Write the clients of a topology to its folder. Raises OSError."""
    write_whole(home.folder / FILE, msgspec.json.format(msgspec.json.encode(_Kept(dict(programs)))))


def admitted(programs: Programs, public: str, rights: Rights) -> Programs:
    """Return the clients with another one. Raises `UserError` if its name is taken."""
    if any(rights.name == each.name and each.granted for each in programs.values()):
        raise UserError(f"there is a key {rights.name} already; give this one another name, or revoke that one")
    return {**programs, public: rights}


def revoked(programs: Programs, name: str) -> Programs:
    """Return the clients with a revoked key, which has no rights any more. Raises `UserError` if there is none."""
    valid = {public: rights for public, rights in programs.items() if rights.granted}
    found = next((public for public, rights in valid.items() if rights.name == name), None)
    if found is None:
        names = [rights.name for rights in valid.values()]
        raise UserError(f"there is no key {name!r}.{did_you_mean(name, names)} There are: {', '.join(names) or 'none'}")
    void = [*(public for public, rights in programs.items() if not rights.granted), found][-REVOKED_MAX:]
    del valid[found]
    return valid | {public: Rights(programs[public].name, ()) for public in void}


def addresses_of(topology: Topology, book: Book | None) -> tuple[str, ...]:
    """Return addresses that a client can ask: those of running processes, or of future ones. Hosts take turns."""
    places: dict[str, list[str]] = {name: [] for name in topology.hosts}
    if book is not None:
        for entry in book.processes.values():
            if entry.endpoint is not None:
                places.setdefault(entry.host, []).append(entry.endpoint.partition(BESIDE)[0])
    else:
        for process in topology.processes:
            host, known = topology.hosts[process.host], places[process.host]
            if host.ports is not None:  # each process has two ports, in turn
                known.append(addresses.join(host.address, host.ports[0] + 2 * len(known)))
    return tuple(_in_turn(places))[:ADDRESSES_MAX]


def kinds_of(topology: Topology) -> dict[str, tuple[str, str]]:
    """Return for each node what the book tells clients: its kind and its state machine, or ""."""
    return {name: (node.kind, str(node.settings.get("machine", ""))) for name, node in topology.nodes.items()}


def _in_turn(places: Mapping[str, list[str]]) -> Iterator[str]:
    return (address for address in chain(*zip_longest(*places.values())) if address is not None)
