"""The home of a topology for a client that has only a key file.

The file has the client's secret key, the public one of the topology, and the addresses of its processes. From these a
client learns the rest. So everything that the client may do works as it does beside the launcher.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any

import msgspec

from zactor.errors import UserError
from zactor.home.folders import Home, LockFile, NotRunning
from zactor.live.net.book_client import Inquiry
from zactor.live.net.curve import KeyPair
from zactor.live.net.sockets import BESIDE
from zactor.live.world import Book
from zactor.topology.model import Instance, Process, Topology
from zactor.values.text import decode_text

FIRST_S = 5.0
"""Seconds for the first answer of a process; and after all processes have refused a client that they once accepted."""

REFUSED_S = 1.0
"""Seconds for all processes to learn a key: a new one may be used before that."""

Z85Key = Annotated[str, msgspec.Meta(pattern=r"^[0-9A-Za-z.:+=^!/*?&<>()\[\]{}@%$#-]{40}$")]
Address = Annotated[str, msgspec.Meta(pattern=r"^tcp://.+:[0-9]+$")]


class KeyFile(msgspec.Struct, frozen=True):
    """The content of a key file. `server` is the public key of the topology's processes and gateways.

    `behind`: for each kind that passes messages on undecoded, the kinds at the ends of its links, whose messages it
    accepts, too. `public` belongs to `secret`: a socket of plain ZeroMQ needs both. A topology without hosts has no
    `addresses`.
    """

    topology: str
    name: str
    secret: Z85Key
    server: Z85Key
    addresses: tuple[Address, ...]
    behind: dict[str, dict[str, tuple[str, ...]]] = {}
    public: str = ""


class KeyHome(Home):
    """A topology as a client with a key sees it. It has no folder here: code that needs one gets an error."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._folder = path.parent.resolve()  # the folder for files with kinds
        try:
            self._key = msgspec.json.decode(decode_text(path.read_bytes(), path), type=KeyFile)
        except msgspec.MsgspecError as problem:
            raise UserError(f"{path}: this is no key file: {problem}") from None
        if not self._key.addresses:
            raise UserError(f"{path}: {self._key.topology} has no hosts, so this key is only for plain ZeroMQ")
        self.name = self._key.topology
        self._book: Book | None = None

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        raise self._beyond()

    def _beyond(self) -> UserError:
        return UserError(
            f"{self._path}: a key lets clients ask, tell and watch nodes; this takes the topology's own folder"
        )

    def running(self) -> LockFile:
        """Return a lock without a launcher. Only a query to the processes shows whether the topology runs."""
        return LockFile(0, "", self.name, str(self._path))

    def books(self) -> ReceivedBooks:
        """Return the books that its processes send."""
        return ReceivedBooks(self._path, self._key, self._keep)

    def _keep(self, book: Book) -> None:
        self._book = book

    def read_run(self, _run: str) -> Topology:
        """Return the nodes for which the key has rights, as far as the book describes them."""
        book = self._book
        if book is None:  # only clients ask
            raise self._beyond()
        processes = tuple(
            Process(
                process,
                entry.number,
                "tcp",
                tuple(
                    self._instance(node, *book.kinds.get(node.partition("/")[0], ("", "")))
                    for node, home in book.nodes.items()
                    if home == process
                ),
                entry.host,
            )
            for process, entry in book.processes.items()
        )
        # These nodes stand for those behind other nodes. Only their kinds are known, and nobody here can ask them.
        kinds = dict.fromkeys(kind for links in self._key.behind.values() for ends in links.values() for kind in ends)
        behind = Process("", 0, "tcp", tuple(self._instance(kind, kind) for kind in kinds))
        return Topology(self.name, str(self._path), str(self._folder), {}, (*processes, behind), ())

    def _instance(self, name: str, kind: str, machine: str = "") -> Instance:
        settings = {"machine": machine} if machine else {}
        links = self._key.behind.get(kind, {})
        return Instance(name, name.partition("/")[0], kind, str(self._folder), settings, links, None)


class ReceivedBooks:
    """The books of a topology that its processes send to a client: see `zactor.home.address_books.Books`."""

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
        """See `Books`."""
        answer = self._inquiry.look()
        if answer is None:
            self._complain()
            return self._run or self.name, None
        book = msgspec.json.decode(answer, type=Book)
        if book.version <= self._version:  # a process that was cut off may not know the next run
            return self._run, None
        self._run, self._version = book.run, book.version
        endpoints = [entry.endpoint for entry in book.processes.values() if entry.endpoint is not None]
        self._inquiry.use(endpoint.partition(BESIDE)[0] for endpoint in endpoints)
        book = msgspec.structs.replace(book, curve=self._key.secret, server=self._key.server)
        self._keep(book)
        return self._run, book

    async def wait(self) -> None:
        """See `Books`."""
        await self._inquiry.wait()

    def _complain(self) -> None:
        """Raise `UserError` if all processes refuse the key, and `NotRunning` if none has ever answered."""
        silent_s = time.monotonic() - (self._inquiry.heard_s or self._began_s)
        refused = self._inquiry.refused()
        if refused and silent_s > (FIRST_S if self._run else REFUSED_S):
            self._version = -1  # if the key is accepted again, that is a change
            raise UserError(f"{self._path}: {self.name} does not let {self._key.name} in: {refused}")
        if not self._run and silent_s > FIRST_S:
            places = ", ".join(f"{address}: {problem}" for address, problem in self._inquiry.problems.items())
            raise NotRunning(f"{self._path}: nobody of {self.name} answers ({places})")

    def close(self) -> None:
        """Stop asking."""
        self._inquiry.close()


Told = ReceivedBooks  # the former name, which programs may import
