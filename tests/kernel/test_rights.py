"""Programs with keys of their own: what their rights forbid is refused where it comes in, whoever wrote the program."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.kernel.balance import assert_balanced
from tests.kernel.raw import RawClient, welcomed_client
from zactor.actor import Actor, on
from zactor.kernel.connections.lane import FrameBuilder, frame, greeting
from zactor.kernel.connections.rights import Rights, covers
from zactor.kernel.formats.wire import BOOK, BULK, CONTROL, MAIL, PROTOCOL_VERSION, ConnectionRoute
from zactor.kernel.scheduler import Kernel
from zactor.message import CLIENT_NUMBER, Bulk, Message, encode, first_id
from zactor.sim.virtual import Virtual

OWN = first_id(CLIENT_NUMBER, 1)
"""The ids that a client gives are above it."""

ASK = (10**12, ())


class Count(Message[int]):
    by: int


class Load(Message[None]):
    body: Bulk


class Counter(Actor):
    def on_start(self) -> None:
        self.total = 0
        self.loads: list[bytes] = []

    @on
    def load(self, message: Load) -> None:
        self.loads.append(message.body)

    @on
    def add(self, message: Count) -> int:
        self.total += message.by
        return self.total


class Seal(Message[None]):
    pass


class Sealed(Counter):
    @on
    def seal(self, message: Seal) -> None: ...


def joined(rights: Rights) -> tuple[Virtual, Kernel, RawClient]:
    """A program that has greeted a process with two nodes, and checks nothing by itself."""
    virtual = Virtual()
    back = virtual.add("back")
    back.life.add("open", Counter)
    back.life.add("shut", Sealed)
    back.peers.us.secret = "the run's"
    back.hooks.rights_of = lambda source: rights if source.startswith("@") else None
    virtual.start()
    virtual.run(seconds=0.01)
    program = welcomed_client(virtual, back)
    virtual.run(seconds=0.01)
    return virtual, back, program


def totals(kernel: Kernel) -> dict[str, int]:
    return {name: getattr(kernel.cells[name].actor, "total", 0) for name in ("open", "shut")}


def test_a_program_greets_without_the_key_of_the_run_and_is_not_told_it() -> None:
    _, _, program = joined(Rights("report"))

    assert program.letters() == [("$welcome", 0, ["", 1, PROTOCOL_VERSION, True])]


@pytest.mark.parametrize(
    ("may", "told", "asked"),
    [(("tell",), 1, 0), (("ask",), 0, 2), (("ask", "tell"), 1, 2), (("watch",), 0, 0)],
    ids=["tell", "ask", "both", "neither"],
)
def test_each_right_is_for_itself_and_for_its_nodes_alone(may: Any, told: int, asked: int) -> None:
    virtual, back, program = joined(Rights("report", may, ("open",)))

    for node in ("open", "shut"):
        program.letter(Count.wire, node, (1,), OWN + 1)
        program.letter(Count.wire, node, (2,), OWN + 2, ask=ASK)
    virtual.run(seconds=0.01)

    assert totals(back) == {"open": told + asked, "shut": 0}
    assert back.dead["forbidden"] == 4 - (told + asked + 1) // 2
    errors = [body for kind, _, body in program.letters() if kind == "$error"]
    assert all(
        wire == "zactor.Forbidden" and "client key report does not let you ask" in text for wire, text, _ in errors
    )
    assert len(errors) == (1 if asked else 2)
    assert ("warning", "shut", "dead_letter") in [entry[:3] for entry in virtual.logs]
    assert {entry[3]["sender"] for entry in virtual.logs if entry[2] == "dead_letter"} == {"key report"}
    assert_balanced(back)


def test_who_may_not_watch_a_node_is_told_that_it_is_down_for_good_and_why() -> None:
    virtual, back, program = joined(Rights("report", ("watch",), ("open",)))

    program.letter("$watch", "open", None)
    program.letter("$watch", "shut", None)
    program.letter("$subscribe", "shut", ((), 0))
    virtual.run(seconds=0.01)

    heard = [(kind, body) for kind, _, body in program.letters() if kind in ("$up", "$down", "$subscribed")]
    refusal = "client key report does not let you watch shut; it is for: watch open"
    assert sorted(heard) == [("$down", [refusal, True]), ("$subscribed", refusal), ("$up", None)]
    assert back.peers.rejections == {"forbidden": 2}
    assert list(back.watching.watchers) == ["open"]


def test_what_only_processes_say_is_refused() -> None:
    _, back, program = joined(Rights("report"))

    for kind in ("$break", "$probe", "$down", "$up", "$of a later version"):
        program.letter(kind, "open", (OWN, "a ring"))

    assert back.peers.rejections == {"forbidden": 5}


@pytest.mark.parametrize(
    ("number", "ask"), [(first_id(2, 1) + 1, None), (OWN + 1, (10**12, (("shut", 7),)))], ids=["an id", "a chain"]
)
def test_a_program_cannot_speak_for_others(number: int, ask: Any) -> None:
    virtual, back, program = joined(Rights("report"))

    program.letter(Count.wire, "open", (1,), number, ask=ask)
    program.name = "open"  # as whose child it calls itself the sender; its connection is still its own
    source = program.source
    program.source = lambda lane=CONTROL: source(lane).replace("open", "@raw")  # type: ignore[method-assign]
    program.letter(Count.wire, "open", (1,), OWN + 2)
    virtual.run(seconds=0.01)

    assert totals(back)["open"] == 0
    assert back.dead == {"forbidden": 2}


def test_a_program_cannot_greet_as_a_process_or_as_another_program() -> None:
    virtual, back, program = joined(Rights("report"))
    assert program.hello()
    back.hooks.rights_of = lambda _source: Rights("other")

    assert not program.hello()
    assert not RawClient(virtual, back, "kv/0").hello()
    assert back.peers.rejections == {"false name": 2}


def test_a_report_tells_of_the_nodes_that_a_program_may_watch_and_of_nothing_else() -> None:
    virtual, _, program = joined(Rights("report", nodes=("open",)))

    program.letter("$inspect", "back", (), OWN + 1, ask=ASK)
    program.letter("$layouts", "back", (), OWN + 2, ask=ASK)
    virtual.run(seconds=0.01)

    (about, layouts) = [body for kind, _, body in program.letters() if kind.startswith("$reply")]
    assert [actor["name"] for actor in about["actors"]] == ["open"]
    assert not {"books", "peers", "dead_letters", "strangers"} & about.keys()
    assert "shut" not in str(msgspec.msgpack.encode(about))
    assert sorted(layouts) == sorted([Count.wire, Load.wire])


def test_a_program_learns_nothing_of_open_handlers() -> None:
    virtual, _, program = joined(Rights("report", nodes=("open",)))

    program.letter("$work", "back", (), OWN + 1, ask=ASK)
    virtual.run(seconds=0.01)

    assert not [body for kind, _, body in program.letters() if kind.startswith("$reply")]


def test_a_frame_of_which_a_part_is_forbidden_brings_the_rest_with_its_bulk() -> None:
    virtual, back, program = joined(Rights("report", nodes=("open",)))
    batch = FrameBuilder()
    for node, sealed in (("shut", b"a"), ("open", b"b"), ("shut", b"c"), ("open", b"d")):
        batch.add(Load.wire, node, "@raw/1", OWN + 1, 0, 0, 0, (b"",), None, (sealed,))
    blobs = batch.blobs

    back.receive(program.source(BULK), frame(1, 1, (0, 0, 0), batch.close()), blobs)
    virtual.run(seconds=0.01)

    assert getattr(back.cells["open"].actor, "loads", None) == [b"b", b"d"]
    assert (back.dead, back.peers.rejections) == ({"forbidden": 2}, {})
    assert_balanced(back)


def test_letters_of_a_program_that_make_no_sense_are_counted_and_harm_nobody() -> None:
    _, back, program = joined(Rights("report", nodes=("open",)))

    for number, letter in enumerate(
        (
            (9, 0, 0, OWN + 1, 0, 0, 0, 1),  # an index beyond the names
            (0, 1, 2, OWN + 1, 0, 0, 0, (1,), None, 3),  # pieces that nobody sent
            (0, 3, 2, OWN + 1, 0, 0, 0, (1,), None, 0, None, 2, 7),  # messages that are none
            (0, 3, 2, OWN + 1, 0, 0, 0, (1,), None, 0, None, 127, [1] * 127),
        ),
        1,
    ):
        letters = [letter] * (2 if number == 4 else 1)
        names = [Count.wire, "open", "@raw/1", "shut"]
        data = encode((PROTOCOL_VERSION, 1, number, (0, 0, 0), names, letters))
        assert back.receive(program.source(MAIL), data)

    assert back.peers.rejections == {"bad letter": 4}
    assert not back.dead


def test_who_asks_for_the_book_cannot_take_the_name_of_another() -> None:
    _, back, _ = joined(Rights("report"))
    asked: list[str] = []

    def tell_book(source: str) -> bool:
        asked.append(source)
        return True

    back.hooks.tell_book = tell_book

    def ask(name: str) -> bool:
        return back.receive(str(ConnectionRoute(name, 1, CONTROL, "other")), greeting(0, BOOK, None))

    assert not ask("@raw")
    assert ask("@new")
    assert len(asked) == 1


@pytest.mark.parametrize(
    ("pattern", "inside", "outside"),
    [
        ("kv", ["kv", "kv/0", "kv/0/child"], ["kvs", "kvs/0"]),
        ("kv*", ["kv", "kvs/0/child"], ["k"]),
        ("kv/1", ["kv/1", "kv/1/child"], ["kv", "kv/0", "kv/10"]),
        ("*/1", ["kv/1", "store/1/child"], ["kv/0", "kv"]),
    ],
)
def test_a_pattern_means_replicas_and_children_too(pattern: str, inside: list[str], outside: list[str]) -> None:
    assert [name for name in [*inside, *outside] if covers((pattern,), name)] == inside
