"""What a durable class may not have, and what happens to its attributes while its process lives."""

from __future__ import annotations

from typing import Any, ClassVar

import pytest

from tests.stateful.durable.harness import Do, Doer, Ground, Odd, Plain, ref, see
from tests.stateful.durable.shapes import WITHOUT_KEYS, only_in
from zactor import ActorFailed, Bulk, Forbidden, Message, Opaque, Overloaded, Ref, Refused, Table, TooLarge, Unhandled
from zactor.actor import describe
from zactor.kernel.connections.rights import FOR_ERASERS, Rights
from zactor.kernel.formats.wire import AGAIN, NO_MORE, TOLD, Asked, Letter
from zactor.message import CLIENT_NUMBER, first_id
from zactor.stateful.durable import client_sessions, outbox
from zactor.stateful.durable.durable_asks import unwrapped, wrapped
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.kinds import ITEMS_MAX
from zactor.stateful.durable.messages import GetCopy, GiveBack, ListAside

in_all_shapes = pytest.mark.usefixtures("shape")


class Big(Message[None]):
    content: Bulk


def make(body: str, words: str = "") -> None:
    imports = "from zactor import Actor, method, on"
    exec(f"{imports}\nclass Kind(Actor, durable=True, {words}):\n {body}", dict(globals()))


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ("@on\n async def do(self, message: Do) -> Any: pass", "Kind.do is async.*a separate plain"),
        ("async def on_start(self): pass", "on_start is async"),
        ("@method\n async def wait(self) -> None: ...", "a durable actor cannot wait"),
        ("def f(self):\n  self.ask(1, 2)", ":4: Kind.f uses self.ask.*plain actor beside it"),
        ("def f(me): return [me.spawn(x) for x in 'ab']", "has no children"),
        ("@property\n def f(self): return self.disk", "no disk of its own"),
        ("def f(self): return lambda: self.in_thread(print)", "use self.step"),
        ("def f(self): self.later()", "answer at once"),
        ("__slots__ = ('x',)", "__slots__"),
        ("pass\n def on_stop(self): pass", ":4: Kind has on_stop"),
        ("rng = 5", "has rng"),
        ("pass\nclass Keyed(Kind, keyed=True): key: str", "Keyed defines `key`"),
        ("@on\n def upgrade(self, message: Do) -> Any: pass", "upgrade is a handler"),
        ("pass\nclass Keyed(Kind, keyed=True): erase = 5", "Keyed defines `erase`"),
        ("pass\nclass Keyed(Kind, keyed=True): pass\nclass Child(Keyed, keyed=False): pass", "base class is keyed"),
        ("def upgrade(self, version): pass", "never be called.*version=2"),
        ("@on\n def f(self, message: Big) -> None: pass", "Big.content is Bulk"),
        ("store: Ref[Big]", "Big.content is Bulk"),
        ("@on\n def f(self, message: Opaque) -> Opaque: pass", "Opaque"),
    ],
)
def test_what_cannot_be_kept_is_refused_when_the_class_is_made(body: str, text: str) -> None:
    with pytest.raises(TypeError, match=text):
        make(body)


def test_names_of_its_own_are_not_refused_and_built_in_messages_are_not_shown() -> None:
    make("def f(self, other):\n  self.ask = other.disk\n  return self.ask, self.send()\n def send(self): pass")
    make("def f(): pass\nKind.disk", f"feed_items={ITEMS_MAX}")
    make("@on\n def cancel(self, message: Do) -> Any: pass", "feed_items=1")
    for words in ("version='2'", "version=0", f"version={1 << 63}", "feed_items=0", "feed_items=1.0", "keyed=1"):
        with pytest.raises(TypeError, match=words):
            make("pass", words)

    assert (list(describe(Doer).messages), list(describe(Doer).settings)) == (["Do"], ["limit", "names"])


@pytest.mark.costly
@pytest.mark.parametrize(
    ("code", "text"),
    [
        ("1 / 0", "ZeroDivisionError"),
        ("self.big = bytes(70_000);", "TooLarge: Doer.big has 70,005 bytes.*Table"),
        ("self.table['k'] = bytes(2 << 20);", "TooLarge: Doer.table: the row 'k'"),
        ("self.table[2] = Table();", "Doer.table: a Table cannot be kept here"),
        ("self.file = object();", "Doer.file: a object cannot"),
        ("bytes(9 << 20)", "the answer has"),
        ("self.disk", "no disk of its own"),
        ("self.publish(self.news, 5)", "no topic"),
    ],
)
def test_a_handler_that_fails_never_happened_and_the_others_of_its_turn_did(ground, code: str, text: str) -> None:
    ground.ask("self.table.update({1: [], 2: 2}); self.timer = self.after(1, see('timer'));")
    everything = (
        "self.seen.append(0); self.table[1].append(0); del self.table[2]; self.names.append('x'); self.limit = 1; "
        "self.tell(self.ref, see(0)); self.after(0, see(0)); self.cancel(self.timer); "
    )

    ground.say("a", see("before"))
    with pytest.raises(TooLarge if "9 << 20" in code else ActorFailed, match=text):
        ground.ask(everything + code)
    ground.run()

    state = ground.ask("self.seen, dict(self.table), self.names, self.limit")
    assert state == (["before", "timer"], {1: [], 2: 2}, [], 5)


def test_an_answer_is_that_of_its_moment_and_a_refusal_is_no_failure(ground) -> None:
    first = ground.outside.ask(ref("a"), Do(code="self.seen"))

    ground.fails("self.seen.append(1); throw(Refused('no'))", "no", error=Refused)

    assert (ground.virtual.result(first), ground.ask("self.seen")) == ([], [1])


def test_one_sync_serves_all_actors_of_a_process_and_a_read_needs_none() -> None:
    ground = Ground(p=dict.fromkeys("abcde", Doer))
    ground.run()
    ground.cell("@durable/p").actor.journals.snapshot_bytes = 1 << 20
    ground.ask("1")
    before = ground.disk.syncs

    for name in "abcde" * 3:
        ground.say(name, see(1))
    ground.run()

    assert (ground.ask("self.seen", "asker"), ground.disk.syncs) == ([1, 1, 1], before + 1)


@pytest.mark.costly
@pytest.mark.parametrize("process", "pq")
@in_all_shapes
@only_in(*WITHOUT_KEYS)  # an entity always handles what a durable actor tells it
def test_a_full_outbox_holds_up_senders_and_loses_nothing(process: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox, "MESSAGES_MAX", 3)
    ground = Ground(
        1, **{"p": {"a": Doer}, "r": {"c": Doer}} | {process: {"b": Doer, "z" if process == "q" else "a": Doer}}
    )
    ground.pause("r")

    for number in range(6):  # three wait at `b` for `c`, and three at `a` for `b`
        ground.ask(f"""self.tell(Ref('b'), Do(code="self.tell(Ref('c'), see({number}))"))""")
        ground.run()
    ground.fails("self.tell(Ref('b'), see(0))", "outbox of a for b", error=Overloaded)
    ground.resume("r")
    ground.run(5)

    assert ground.ask("self.seen", "c") == list(range(6))


def test_the_limit_of_an_outbox_holds_within_one_handler(pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox, "SIZE_MAX", 3000)
    tell = "[self.tell(Ref('b'), see('x' * 1000)) for _ in range({})];"

    pair.ask(tell.format(3))
    pair.run()
    pair.fails(tell.format(4), r"Overloaded: one handler of a(:k)? tells b(:k)? more than")
    pair.ask(f"self.after(0, Do(code={tell.format(4)!r}));")
    pair.run()

    assert pair.ask("len(self.seen)", "b") == 3
    assert len(pair.ask(ListAside())) == 1  # it would never fit, so it does not come again and again


def test_a_told_message_that_fails_or_has_no_handler_is_set_aside(pair) -> None:
    pair.ask("[self.tell(Ref('b'), each) for each in (Do(code='self.n += 1;'), Odd(), see(1))];")
    pair.run()

    assert pair.ask("self.seen", "b") == [1]
    parked = [(each.id[0], each.message) for name in "ab" for each in pair.ask(ListAside(), name)]
    assert parked == [("a", "Odd"), ("b", "Do")]
    for target, name in ((ref("b").name, "Odd"), ("other", "Do")):
        pair.shell("b").parked.discard(target, name)
    with pytest.raises(ActorFailed, match="AttributeError"):
        pair.give_back("b")
    pair.ask("self.n = 0;", "b")
    number = pair.give_back("b")
    pair.fails(GiveBack(number=number), f"no parked message with the id b[:#]{number}", "b", error=Refused)
    assert pair.ask("self.n", "b") == 1


@in_all_shapes
def test_a_session_is_for_durable_actors_and_commands_are_for_operators() -> None:
    ground, rights = Ground(p={"a": Plain, "b": Doer}), Rights("report")

    def objection(kind: str, how: str) -> str:
        letter = Letter(0, 0, 0, first_id(CLIENT_NUMBER, 1), 0, 0, 0, NO_MORE, Asked(1, (("$1", 1), (how, 1))))
        return rights.objection("@x", kind, "a", "@x", letter)

    ground.fails("1", "Unhandled: a (is not durable|has no keys)", "asker")
    with pytest.raises(Forbidden):
        ground.virtual.result(ground.virtual.outside("p").ask(ref("b"), GetCopy(offset=0)))
    assert not objection(Do.wire, AGAIN)
    assert objection(Do.wire, TOLD)
    assert objection(GetCopy.wire, AGAIN)
    assert all("does not let you erase a" in objection(wire, AGAIN) for wire in FOR_ERASERS)
    rights = Rights("privacy", (), may_erase=True)
    assert not any(objection(wire, AGAIN) for wire in FOR_ERASERS)
    assert objection(Do.wire, AGAIN)
    assert objection(GetCopy.wire, AGAIN)


def test_no_ask_of_a_dropped_session_is_done_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_sessions, "SESSIONS_MAX", 1)
    entries = Entries({})
    box = client_sessions.ClientSessions(entries)
    for session in ("$5", "$1", "$2"):
        assert box.asked(session, 1, 1, True) == "new"
        box.answered(session, 1, ("", b""))

    attempts = [("$2", 1), ("$5", 1), ("$5", 2), ("$5", 1), ("$6", 1)]
    verdicts = [box.asked(session, number, 1, is_first=number == 2) for session, number in attempts]
    assert verdicts == ["done", "unknown", "new", "unknown", "new"]
    assert sorted(entries.values) == ["f", "s$6"]


def test_a_wrong_use_of_self_is_named_and_none_works_outside_of_a_handler() -> None:
    ground = Ground()
    for function, text in [
        (lambda actor: actor.tell(Ref("a"), 5), "without Bulk, not a int"),
        (lambda actor: actor.tell(actor.ref, 5), "without Bulk, not a int"),
        (lambda actor: actor.tell(actor.ref, Big(content=b"")), "without Bulk, not a Big"),
        (lambda actor: actor.tell(actor.ref, Opaque(name="Do", body=b"")), "without Bulk, not a Opaque"),
        (lambda actor: actor.publish("news", see(1)), "has no topic 'news'"),
        (lambda actor: actor.after(1, Odd()), "no handler for Odd"),
    ]:
        with pytest.raises(ActorFailed, match=text):
            ground.call(function)
    with pytest.raises(RuntimeError, match="only in its handlers"):
        ground.cell("a").actor.after(1, see(1))


class Stocked(Doer):
    CONSTANT = [1]  # noqa: RUF012
    bare: ClassVar = [1]
    typed: ClassVar[list[Any]] = [1]
    numbers: ClassVar[list[int]] = [1]
    stock = Table({"tea": [1]})

    @staticmethod
    def before_attempt() -> None:
        pass

    def on_turn_end(self) -> None:
        assert not self.names


def test_an_object_gets_its_own_containers_but_no_constants_and_a_failed_turn_end_is_named() -> None:
    ground = Ground(p={"a": Stocked, "b": Stocked})
    own = ground.ask("self.stock['tea'].append(2); self.names.append('x'); set(vars(self))")
    assert own.isdisjoint({"CONSTANT", "bare", "typed", "numbers"})
    assert ground.ask("self.stock['tea'], self.names", "b") == ([1], [])
    assert ["on_turn_end" in fields.values() for level, _, _, fields in ground.virtual.logs if level == "error"] == [1]


def test_the_ask_of_a_workflow_reaches_only_the_handlers_of_the_user() -> None:
    for message in (Odd(), GetCopy(offset=0)):
        with pytest.raises(Unhandled, match=f"^Doer handles Do, not {type(message).__name__}$"):
            unwrapped(Ground().cell("a"), wrapped(message))
