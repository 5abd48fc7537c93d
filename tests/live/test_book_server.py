"""What a program is told of a topology: its nodes, and no secret."""

from __future__ import annotations

import msgspec

from zactor.kernel.connections.rights import Rights
from zactor.live.book import BookServer, excerpt
from zactor.live.world import Book, BookEntry

BOOK = Book(
    version=7,
    run="r",
    nodes={"kv/0": "one", "kv/1": "both", "hidden": "both", "hidden/1": "gone"},
    processes={
        "one": BookEntry(1, 1, "tcp://10.0.0.1:5000", host="a"),
        "both": BookEntry(2, 1, "tcp://10.0.0.2:5000", host="b"),
        "gone": BookEntry(3, 1, gone="exit 1", host="c"),
    },
    stopped={"kv/1": "it was stopped", "hidden/1": "exit 1"},
    key="SECRET",
    curve="SECRET",
    away={"b": "no answer", "c": "no answer"},
    programs={"a public key": Rights("hidden")},
    kinds={"kv": ("raft.peer", "kv.store"), "hidden": ("hello.greeter", "")},
    errors={"kv/0": "it failed", "hidden": "it failed"},
    dead_letters={"full": 1},
    lost={"hidden": 1},
    durable=("kv/0", "hidden"),
    links={"kv/0": {"peers": ("hidden/1",)}, "hidden": {"peers": ("kv/0",)}},
    gateway_curve="SECRET",
    sharded={"kv": False, "hidden": True},
)


def test_an_excerpt_has_the_nodes_of_a_program_and_nothing_of_others() -> None:
    rights = Rights("report", ("watch",), ("kv",))

    told = excerpt(BOOK, rights)

    assert told.nodes == {"kv/0": "one", "kv/1": "both"}
    assert list(told.processes) == ["one", "both"]
    assert (told.stopped, told.away) == ({"kv/1": "it was stopped"}, {"b": "no answer"})
    assert (told.version, told.run, told.rights) == (7, "r", rights)
    written = msgspec.json.encode(told)
    assert b"SECRET" not in written
    assert b"hidden" not in written
    assert (told.durable, told.sharded, told.dead_letters) == (("kv/0",), {"kv": False}, {})


def test_only_a_key_that_may_watch_a_node_is_told_its_errors() -> None:
    told = [excerpt(BOOK, Rights("report", (right,), ("kv",))).errors for right in ("watch", "ask")]

    assert told == [{"kv/0": "it failed"}, {}]


def test_only_a_client_with_a_key_gets_the_book_and_each_version_once_it_could_be_sent() -> None:
    keys = {"@ada": Rights("ada", nodes=("kv",))}
    sent: list[int | None] = []
    has_room = True

    def send(_source: str, frame: bytes) -> bool:
        if has_room:
            sent.append(msgspec.json.decode(frame, type=Book).version if frame else None)
        return has_room

    server = BookServer(keys.get, send)
    assert (server.answer("@ada"), sent) == (True, []), "there is no book yet"
    server.use(BOOK)
    assert [server.answer(source) for source in ("@stranger", "@ada", "@ada")] == [False, True, True]

    has_room = False
    server.use(msgspec.structs.replace(BOOK, version=8))
    has_room = True
    server.answer("@ada")
    keys.clear()
    server.use(msgspec.structs.replace(BOOK, version=9))

    assert sent == [7, None, None, 8]
