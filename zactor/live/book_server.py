"""The book server sends the address book to clients with key files, cut down to the rights of each client.

Such a client cannot read the book's file. The client asks any process, and gets each later version on the same
connection. The client repeats the query to check the connection; the answer is empty if the book has not changed.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from zactor.kernel.connections.rights import Rights
from zactor.live.book import Book


class BookServer:
    """Answers the queries for the book that reach one process, and sends each newer book to the same clients.

    `rights_of` returns the rights of a connection with a client key. `send` returns whether a frame has left.
    """

    def __init__(self, rights_of: Callable[[str], Rights | None], send: Callable[[str, bytes], bool]) -> None:
        self._rights_of = rights_of
        self._send = send
        self._book: Book | None = None
        self._askers: dict[str, int] = {}  # by connection: the version that the client has
        self._excerpts: dict[Rights, bytes] = {}  # of the present book

    def answer(self, source: str) -> bool:
        """Send the address book to a client with a key file, now and at each change. Return False for other senders."""
        if self._rights_of(source) is None:
            return False
        self._tell(source, self._askers.setdefault(source, -1))
        return True

    def use(self, book: Book) -> None:
        """Keep a newer address book, and send each client that has asked the part that its rights allow."""
        self._book = book
        self._excerpts.clear()
        for source, version in list(self._askers.items()):
            self._tell(source, version)

    def _tell(self, source: str, version: int) -> None:
        rights = self._rights_of(source)
        book = self._book
        if rights is None:  # the connection has ended
            del self._askers[source]
        elif book is not None:
            if rights not in self._excerpts:
                self._excerpts[rights] = msgspec.json.encode(excerpt(book, rights))
            news = self._excerpts[rights] if version < book.version else b""
            if self._send(source, news):
                self._askers[source] = book.version


def excerpt(book: Book, rights: Rights) -> Book:
    """Return the part of a book that a client may know: the nodes in its rights, their processes, and no secret."""
    nodes = {node: process for node, process in book.nodes.items() if rights.concern(node)}
    homes = set(nodes.values())
    groups = {name.partition("/")[0] for name in nodes}
    processes = {name: entry for name, entry in book.processes.items() if name in homes}
    hosts = {entry.host for entry in processes.values()}
    return msgspec.structs.replace(
        book,
        nodes=nodes,
        processes=processes,
        stopped={node: because for node, because in book.stopped.items() if node in nodes},
        away={host: because for host, because in book.away.items() if host in hosts},
        kinds={node: kind for node, kind in book.kinds.items() if node in groups},
        errors={node: error for node, error in book.errors.items() if rights.allow("watch", node)},
        durable=tuple(node for node in book.durable if node in nodes),
        sharded={node: is_keyed for node, is_keyed in book.sharded.items() if node in groups},
        dead_letters={},
        lost={},
        links={},  # only processes follow links, which may name any node
        key="",
        curve="",
        gateway_curve="",
        programs={},
        rights=rights,
    )
