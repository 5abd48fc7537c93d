"""The keys of the clients that may join a topology from other computers, with the rights of each key.

The public keys are in a file in the topology's folder. A running launcher also puts the keys into the address book, so
that all processes know them. While the topology runs, commands ask the launcher to change the keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain, zip_longest

import msgspec

from zactor.errors import UserError
from zactor.kernel.connections.rights import Rights
from zactor.live.home.folders import Home
from zactor.live.net import addresses
from zactor.live.net.sockets import BESIDE
from zactor.live.world import Book
from zactor.storage.atomic import write_whole
from zactor.topology.model import Topology
from zactor.topology.plugins.registry import did_you_mean

FILE = "programs.json"

REVOKED_MAX = 100
"""The names of this many revoked keys are kept, so that the log can name a refused client."""

ADDRESSES_MAX = 30
"""The most addresses in a key file. A client needs one address that answers, and learns the others from there."""

Programs = Mapping[str, Rights]
"""The rights of each client, by the client's public key."""


class _KeysFile(msgspec.Struct):
    programs: dict[str, Rights] = {}


def read(home: Home) -> Programs:
    """Read the keys and rights of a topology's clients. Raises `UserError` for a damaged file."""
    path = home.folder / FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=_KeysFile).programs
    except FileNotFoundError:
        return {}
    except msgspec.MsgspecError as problem:
        raise UserError(f"{path}: {problem}; repair this file, or remove it to revoke all client keys") from None


def write(home: Home, programs: Programs) -> None:
    """Replace the file with the keys and rights of a topology's clients. Raises OSError."""
    write_whole(home.folder / FILE, msgspec.json.format(msgspec.json.encode(_KeysFile(dict(programs)))))


def admitted(programs: Programs, public: str, rights: Rights) -> Programs:
    """Return a copy of `programs` with one more key. Raises `UserError` if a valid key has the same name."""
    if any(rights.name == each.name and each.granted for each in programs.values()):
        raise UserError(f"a key named {rights.name} already exists; choose another name, or revoke the existing key")
    return {**programs, public: rights}


def revoked(programs: Programs, name: str, *more: str) -> Programs:
    """Return a copy of `programs` in which the named keys have no rights. Raises `UserError` if none is valid.

    Only the last `REVOKED_MAX` revoked keys are kept.
    """
    valid = {public: rights for public, rights in programs.items() if rights.granted}
    named = {name, *more}
    found = [public for public, rights in valid.items() if rights.name in named]
    if not found:
        names = [rights.name for rights in valid.values()]
        raise UserError(f"there is no key {name!r}.{did_you_mean(name, names)} There are: {', '.join(names) or 'none'}")
    void = [*(public for public, rights in programs.items() if not rights.granted), *found][-REVOKED_MAX:]
    kept = {public: rights for public, rights in valid.items() if rights.name not in named}
    return kept | {public: Rights(programs[public].name, ()) for public in void}


def addresses_of(topology: Topology, book: Book | None) -> tuple[str, ...]:
    """Return the addresses for a key file: those in the `book`, or else those that the processes will have."""
    places: dict[str, list[str]] = {name: [] for name in topology.hosts}
    if book is not None:
        for entry in book.processes.values():
            if entry.endpoint is not None:
                places.setdefault(entry.host, []).append(entry.endpoint.partition(BESIDE)[0])
    else:
        for process in topology.processes:
            host = topology.hosts[process.host]
            known = places[process.host]
            if host.ports is not None:  # each process has two ports, in turn
                known.append(addresses.join(host.address, host.ports[0] + 2 * len(known)))
    return tuple(_in_turn(places))[:ADDRESSES_MAX]


def kinds_of(topology: Topology) -> dict[str, tuple[str, str]]:
    """Return the kind and the state machine, or "", of each node, as the address book tells them to clients."""
    return {name: (node.kind, str(node.settings.get("machine", ""))) for name, node in topology.nodes.items()}


def _in_turn(places: Mapping[str, list[str]]) -> Iterator[str]:
    """Yield the first address of each host, then the second of each, so that a short list covers many hosts."""
    return (address for address in chain(*zip_longest(*places.values())) if address is not None)
