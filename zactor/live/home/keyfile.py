"""The home of a topology for a client that has only a key file, and not the topology's folder.

The key file has the client's secret key, the topology's public key, and some addresses of processes. The client asks
those processes for the address book. `KeyHome` offers the same methods as a `Home`, so that commands and clients work
unchanged, as far as the key allows.

The client learns only the addresses that concern its nodes. It does not know the secret key of the processes, so it
cannot pose as a process. `kernel/connections/rights.py` checks its rights.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any

import msgspec

from zactor.errors import UserError
from zactor.live.home.folders import Home, LockFile, NotRunning
from zactor.live.net.book_client import Inquiry
from zactor.live.net.curve import KeyPair
from zactor.live.net.sockets import BESIDE
from zactor.live.world import Book
from zactor.topology.model import Instance, Process, Topology, node_name
from zactor.values.texts.text import decode_text

FIRST_S = 5.0
"""The seconds to wait for the first answer of any process, and before an accepted key counts as revoked."""

REFUSED_S = 1.0
"""The seconds before a key that was never accepted counts as refused. Processes need a moment to learn a new key."""

Z85Key = Annotated[str, msgspec.Meta(pattern=r"^[0-9A-Za-z.:+=^!/*?&<>()\[\]{}@%$#-]{40}$")]
Address = Annotated[str, msgspec.Meta(pattern=r"^tcp://.+:[0-9]+$")]


class KeyFile(msgspec.Struct, frozen=True):
    """The content of a client's key file.

    `secret` and `public` are the client's key pair; a plain ZeroMQ socket needs both. `server` is the public key of the
    topology's processes and gateways. A topology without hosts has no `addresses`. `behind` has, for each kind that
    forwards messages undecoded, the kinds at the ends of each link: the client may send their messages, too.
    """

    topology: str
    name: str
    secret: Z85Key
    server: Z85Key
    addresses: tuple[Address, ...]
    behind: dict[str, dict[str, tuple[str, ...]]] = {}
    public: str = ""


class KeyHome(Home):
    """A topology as a client with a key file sees it. Any use of the topology's folder raises `UserError`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._folder = path.parent.resolve()  # the folder for files with kinds
        try:
            self._key = msgspec.json.decode(decode_text(path.read_bytes(), path), type=KeyFile)
        except msgspec.MsgspecError as problem:
            raise UserError(f"{path} is not a zactor key file ({problem})") from None
        if not self._key.addresses:
            raise UserError(
                f"{path}: zactor's clients cannot connect with this key file. They connect to a topology's hosts, and "
                f"the topology {self._key.topology} has no hosts (no `hosts` section in its file). The key works only "
                "with plain ZeroMQ sockets"
            )
        self.name = self._key.topology
        self._book: Book | None = None

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        raise self._needs_folder()

    def _needs_folder(self) -> UserError:
        return UserError(
            f"{self._path}: a key file only lets a client ask, tell and watch nodes. This operation needs the "
            "topology's own folder. Run it without the key file, on the computer where `zactor up` was called"
        )

    def running(self) -> LockFile:
        """Return a stand-in `LockFile` with the pid 0. Only the processes can show whether the topology runs."""
        return LockFile(0, "", self.name, str(self._path))

    @property
    def only_reads(self) -> bool:
        """Whether the key has the right `read`, and so no other. This is known once a client has connected."""
        return self._book is not None and self._book.rights is not None and self._book.rights.may_read

    def books(self) -> ReceivedBooks:
        """Return a source of the address books that the topology's processes send."""
        return ReceivedBooks(self._path, self._key, self._keep)

    def _keep(self, book: Book) -> None:
        self._book = book

    def read_run(self, _run: str) -> Topology:
        """Return a topology with the nodes for which the key has rights, as far as the last address book tells."""
        book = self._book
        if book is None:  # a caller that is no connected client
            raise self._needs_folder()
        processes = []
        for process, entry in book.processes.items():
            instances = []
            for node, process_of_node in book.nodes.items():
                if process_of_node == process:
                    kind, machine = book.kinds.get(node_name(node), ("", ""))
                    instances.append(self._instance(node, kind, machine))
            processes.append(Process(process, entry.number, "tcp", tuple(instances), entry.host))
        # Placeholders for the nodes behind other nodes: only their kinds are known, and the client cannot ask them.
        kinds = dict.fromkeys(kind for links in self._key.behind.values() for ends in links.values() for kind in ends)
        behind = Process("", 0, "tcp", tuple(self._instance(kind, kind) for kind in kinds))
        return Topology(self.name, str(self._path), str(self._folder), {}, (*processes, behind), ())

    def _instance(self, name: str, kind: str, machine: str = "") -> Instance:
        settings = {"machine": machine} if machine else {}
        links = self._key.behind.get(kind, {})
        return Instance(name, node_name(name), kind, str(self._folder), settings, links, None)


class ReceivedBooks:
    """Gets the address book by asking the topology's processes. `keep` gets each new book. See `Books`."""

    def __init__(self, path: Path, key: KeyFile, keep: Callable[[Book], None]) -> None:
        self.name = key.topology
        self._path = path
        self._key = key
        self._keep = keep
        self._inquiry = Inquiry(key.addresses, KeyPair.of(key.secret), key.server)
        self._run = ""
        self._version = -1
        self._began_s = time.monotonic()

    def look(self) -> tuple[str, Book | None]:
        """Return the run, and the book if a process has sent a newer version. See `Books.look`."""
        answer = self._inquiry.look()
        if answer is None:
            self._check_silence()
            return self._run or self.name, None
        book = msgspec.json.decode(answer, type=Book)
        if book.version <= self._version:  # a process that was cut off may not know the next run
            return self._run, None
        self._run = book.run
        self._version = book.version
        endpoints = [entry.endpoint for entry in book.processes.values() if entry.endpoint is not None]
        self._inquiry.use(endpoint.partition(BESIDE)[0] for endpoint in endpoints)
        book = msgspec.structs.replace(book, curve=self._key.secret, server=self._key.server)
        self._keep(book)
        return self._run, book

    async def wait(self) -> None:
        """Wait until a process may have answered."""
        await self._inquiry.wait()

    def _check_silence(self) -> None:
        """Raise `UserError` if processes keep refusing the key, and `NotRunning` if none has ever answered."""
        silent_s = time.monotonic() - (self._inquiry.heard_s or self._began_s)
        refused = self._inquiry.refused()
        if refused and silent_s > (FIRST_S if self._run else REFUSED_S):
            self._version = -1  # if the key is accepted again, that is a change
            raise UserError(f"{self._path}: {self.name} has rejected the key {self._key.name}: {refused}")
        if not self._run and silent_s > FIRST_S:
            places = ", ".join(f"{address}: {problem}" for address, problem in self._inquiry.problems.items())
            raise NotRunning(f"{self._path}: no process of {self.name} answers ({places})")

    def close(self) -> None:
        """Stop asking the processes."""
        self._inquiry.close()
