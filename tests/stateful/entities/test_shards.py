"""Shards on a store in memory: keys, order, timers, erasing, failures, and terms that end."""

from __future__ import annotations

import gc
import weakref
from functools import partial

import pytest

from tests.kernel.balance import assert_balanced
from tests.stateful.entities.carts import Add, Forget, Whose
from tests.stateful.entities.memory import memory_placement
from tests.support.invariants import _without_collector
from zactor import (
    Actor,
    ActorFailed,
    Envelope,
    Forbidden,
    Keyed,
    Message,
    OutcomeUnknown,
    Overloaded,
    Ref,
    Refused,
    Table,
    Unhandled,
    on,
)
from zactor.kernel.addresses import Sharding, shard_of, slot_of
from zactor.sim.virtual import Outside
from zactor.stateful.durable import ordered_sessions as sessions
from zactor.stateful.durable.messages import GiveBack, ListAside
from zactor.stateful.entities import entity, rows, runtime
from zactor.stateful.entities.messages import CountShard, EraseEntity, ListKeys, ListPublished, OfferPublished
from zactor.stateful.entities.shard import RECORD_SIZE, Shard
from zactor.stateful.erasing.messages import CountLeftovers
from zactor.stateful.feeds.messages import ReadFeed


class Items(Message[list[str]]):
    pass


class Pass(Message[None]):
    to: str
    items: tuple[str, ...]


class Later(Message[None]):
    seconds: float
    item: str = "late"


class Fill(Message[int]):
    rows: int
    size: int


class Holder(Actor, durable=True):
    @on
    def items_of(self, message: Items) -> list[str]:
        return self.items

    @on
    def pass_on(self, message: Pass) -> None:
        for item in message.items:
            self.tell(Ref(message.to), Add(item=item))


class Cart(Holder, keyed=True):
    greeted: Ref[Add] | None
    is_broken = True

    def on_start(self) -> None:
        self.items: list[str] = []
        self.table: Table[int, bytes] = Table()
        if self.greeted is not None:
            self.tell(self.greeted, Add(item=f"new {self.key}"))

    @on
    def add(self, message: Add) -> int:
        self.items.append(message.item)
        if message.item == "bad" and Cart.is_broken:
            raise ValueError("bad item")
        return len(self.items)

    @on
    def remind(self, message: Later) -> None:
        self.after(message.seconds, Add(item=message.item))

    @on
    def fill(self, message: Fill) -> int:
        self.table.update({len(self.table) + each: bytes(message.size) for each in range(message.rows)})
        return len(self.table)

    @on
    def clear(self, message: Forget) -> None:
        self.erase()

    @on
    def who(self, message: Whose, envelope: Envelope) -> str:
        return f"{self.key} {self.ref.name} {envelope.sender.name}"


class Ledger(Holder):
    def on_start(self) -> None:
        self.items: list[str] = []
        self.sender = ""

    @on
    def add(self, message: Add, envelope: Envelope) -> int:
        self.items.append(message.item)
        self.sender = envelope.sender.name
        return len(self.items)


class Front(Actor):
    carts: Keyed[Add | Items]

    @on
    async def add(self, message: Add) -> int:
        for number in range(700):
            self.tell(self.carts[message.item], Add(item=str(number)))
        return len(await self.ask(self.carts[message.item], Items()))

    @on
    async def clear(self, message: Forget) -> None:
        await self.ask(Ref("carts:ada"), EraseEntity())


class World:
    def __init__(self, stage, kind):
        self.stage, self.kind = stage, kind

    def rows(self, sort):
        return [row for each in self.kind.rows.values() for row in each if row[:1] == sort]

    def store(self, key):
        return self.kind.stores["carts", shard_of(slot_of(key), 3)]

    def new_terms(self):
        for store in list(self.kind.stores.values()):
            store._actor.lead(store.shard)


@pytest.fixture
def world(virtual, monkeypatch):
    kind = memory_placement()
    monkeypatch.setattr(runtime, "placement_kind", lambda: kind)
    monkeypatch.setattr("zactor.stateful.entities.stage.Sharding", partial(Sharding, shards=3, active=2))
    return World(virtual, kind)


@pytest.fixture
def carts(virtual, world):
    virtual.add("carts", Cart)
    return world


KEYS = ("ada", "a:b/c d", "ключ", "\0", "a\0\0b", "#1", "x" * 200)


def test_each_key_has_its_own_state_which_outlives_passivation_and_terms(virtual, carts):
    for count in (1, 2):
        assert [virtual.ask(f"carts:{key}", Add(item=key)) for key in KEYS] == [count] * len(KEYS)
        carts.new_terms()
    assert [virtual.ask(f"carts:{key}", Items()) for key in KEYS] == [[key, key] for key in KEYS]
    assert virtual.ask("carts:ada", Whose()).startswith("ada carts:ada @")
    pages = [virtual.ask(f"carts#{slot}", ListKeys()).keys for slot in (0, 22, 43)]
    assert sorted(key for page in pages for key in page) == sorted(KEYS)
    assert all(list(page) == sorted(page) for page in pages)
    process = virtual._leader("carts:ada").durable
    for address, keys in (("carts:ada", ["ada"]), ("others:ada", [])):
        assert [key for shard in process.shards.values() if (key := shard.key_of(address))] == keys
    assert sum(virtual.ask(f"carts#{slot}", CountShard()).active for slot in (0, 22, 43)) == 2


@pytest.mark.parametrize(
    ("address", "text"),
    [
        ("carts", "carts is keyed"),
        ("carts:", "is empty"),
        ("carts:" + "é" * 101, "202 bytes"),
        ("ledger:a", "has no keys"),
        ("copied:a", "copied has no keys"),
        ("copied#1", "copied/0 is a copy: write copied"),
        ("carts#0", "carts is keyed"),
    ],
)
def test_a_wrong_address_is_refused_by_name(virtual, carts, address, text):
    virtual.add("ledger", Ledger)
    virtual.add("copied", Ledger, copies=1)
    with pytest.raises(Exception, match=text):
        virtual.ask(address, Add(item="tea"))


def test_reading_stores_nothing_and_erasing_leaves_nothing(virtual, world):
    probe = virtual.probe()
    virtual.add("carts", Cart, greeted=probe)
    assert virtual.ask("carts:ada", Items()) == []
    virtual.ask("carts:ada", Forget())
    with pytest.raises(ActorFailed, match="carts:ada: ValueError"):
        virtual.ask("carts:ada", Add(item="bad"))
    virtual.run(1)
    assert world.rows(b"e") + world.rows(rows.OUTBOX) == []
    for key in ("ada", "bob"):
        virtual.ask(f"carts:{key}", Fill(rows=3, size=1))
        virtual.ask(f"carts:{key}", Later(seconds=5))
        assert probe.expect(Add).item == f"new {key}"
    virtual.ask("carts:ada", Forget())
    assert virtual.ask("carts:bob", EraseEntity())
    assert virtual.ask("carts:ada", Items()) == []
    virtual.run(10)
    assert world.rows(b"e") + world.rows(rows.DUE) + world.rows(rows.OUTBOX) == []


@pytest.mark.extra
def test_erased_entities_and_ended_terms_leave_memory(virtual, world):
    def alive(kind):
        gc.collect()
        return sum(type(each) is kind and id(each) not in before for each in gc.get_objects())

    others = [each for each in gc.get_objects() if type(each) in (entity.Entity, Shard)]
    before = set(map(id, others))
    virtual.add("carts", Cart)
    for number in range(20):
        virtual.ask(f"carts:{number}", Add(item="tea"))
        virtual.ask(f"carts:{number}", Forget())
    virtual.run(1)
    assert alive(entity.Entity) <= 1  # that of the last turn

    virtual.ask("carts:ada", Later(seconds=86_400))
    shards = alive(Shard)
    for _ in range(3):
        world.new_terms()
        virtual.run(1)
    assert alive(Shard) == shards


def test_timers_of_passive_entities_fire_once(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.entities.timers.PAGE", 2)
    for number in range(40):
        virtual.ask(f"carts:{number}", Later(seconds=86_400 * (1 + number * 7 % 40)))
    virtual.run(86_400 * 20.5)
    assert sum(bool(virtual.ask(f"carts:{number}", Items())) for number in range(40)) == 20
    carts.new_terms()
    virtual.run(86_400 * 20)
    assert [virtual.ask(f"carts:{number}", Items()) for number in range(40)] == [["late"]] * 40
    assert carts.rows(rows.DUE) == []


def test_tells_and_asks_of_a_plain_actor_keep_their_order_through_terms(virtual, carts):
    virtual.add("front", Front, carts="carts")
    hold_commits(virtual, carts, "ada")
    answer = virtual.start_ask("front", Add(item="ada"))
    virtual.run(0.1)
    carts.new_terms()
    assert answer.result() == 700
    assert virtual.ask("carts:ada", Items()) == list(map(str, range(700)))


@pytest.mark.parametrize(("sender", "receiver"), [("carts:a", "carts:b"), ("carts:a", "ledger"), ("ledger", "carts:b")])
def test_durable_messages_arrive_once_and_in_order(virtual, carts, sender, receiver):
    virtual.add("ledger", Ledger)
    items = tuple(map(str, range(150)))
    virtual.ask(sender, Pass(to=receiver, items=items))
    for _ in range(5):
        virtual.run(0.002)
        carts.new_terms()
    virtual.run(3)
    assert virtual.ask(receiver, Items()) == list(items)
    assert carts.rows(rows.OUTBOX) == []
    assert virtual.actor("ledger").sender == ("carts:a" if receiver == "ledger" else "")


def test_a_message_that_fails_is_parked_and_the_next_ones_go_on(virtual, carts, monkeypatch):
    virtual.allow_failures(ValueError, "carts")
    virtual.ask("carts:a", Pass(to="carts:b", items=("one", "bad", "two")))
    virtual.ask("carts:b", Later(seconds=1, item="bad"))
    virtual.run(2)
    assert virtual.ask("carts:b", Items()) == ["one", "two"]
    parked = virtual.ask(f"carts#{slot_of('b')}", ListAside())
    assert [(each.sender, each.target) for each in parked] == [("carts:a", "carts:b"), ("carts:b", "carts:b")]
    carts.store("b").committed_index = 0
    left = [virtual.ask("carts:b", CountLeftovers(keys=(key,))) for key in "abc"]
    assert [(each.parked, each.parked_for) for each in left] == [(1, 0), (0, 2), (0, 0)]
    monkeypatch.setattr(Cart, "is_broken", False)
    for each in parked:
        virtual.ask(each.id, GiveBack(number=int(each.id.partition("#")[2])))
    assert virtual.ask("carts:b", Items()) == ["one", "two", "bad", "bad"]


def test_an_entity_above_its_limit_is_undone(virtual, carts, monkeypatch):
    monkeypatch.setattr(entity, "ENTITY_SIZE_MAX", 10_000)
    assert virtual.ask("carts:ada", Fill(rows=6, size=1000)) == 6
    with pytest.raises(ActorFailed, match=r"carts:ada would have 1\d,\d+ bytes"):
        virtual.ask("carts:ada", Fill(rows=6, size=1000))
    assert virtual.ask("carts:ada", Fill(rows=1, size=1)) == 7

    virtual.ask("carts:bob", Add(item="tea"))
    monkeypatch.setattr(entity, "ENTITY_SIZE_MAX", 3000)
    for key, item in (("ada", "x"), ("bob", "x" * 3000)):
        with pytest.raises(ActorFailed, match="would have"):
            virtual.ask(f"carts:{key}", Add(item=item))

    assert [virtual.ask(f"carts:{key}", Items()) for key in ("ada", "bob")] == [[], ["tea"]]


def test_a_full_outbox_refuses_only_the_asks_that_would_add_to_it(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.durable.outbox.MESSAGES_MAX", 3)
    virtual.ask("carts:a", Pass(to="ledger", items=("1", "2")))
    with pytest.raises(Overloaded, match="outbox of carts:a for ledger is full"):
        virtual.ask("carts:a", Pass(to="ledger", items=("3", "4")))
    assert virtual.ask("carts:a", Add(item="tea")) == 1
    virtual.add("ledger", Ledger)
    virtual.run(2)
    assert virtual.ask("ledger", Items()) == ["1", "2"]


def test_an_ask_without_a_commit_has_an_unknown_outcome(virtual, carts):
    hold_commits(virtual, carts, "ada")
    for message in (Add(item="tea"), Items()):
        with pytest.raises(OutcomeUnknown, match=r"shard \d of carts"):
            virtual.ask("carts:ada", message, timeout_s=1)


def test_a_router_whose_session_was_dropped_begins_another(virtual, carts, monkeypatch):
    monkeypatch.setattr(sessions, "SESSIONS_MAX", 1)
    clients = [virtual.client(f"@{name}") for name in "ab"]
    assert [clients[number % 2].ask("carts:ada", Add(item="tea")) for number in range(6)] == [1, 2, 3, 4, 5, 6]


def test_a_message_without_a_handler_does_not_hold_up_the_next(virtual, carts):
    class Other(Message[None]):
        pass

    virtual.ask("carts:ada", Items())
    answers = [virtual.start_ask("carts:ada", each) for each in (Add(item="1"), Other(), Add(item="2"))]
    with pytest.raises((Unhandled, Refused), match=r"not .*Other"):
        answers[1].result()
    assert (answers[0].result(), answers[2].result()) == (1, 2)


def test_key_and_erase_exist_only_in_keyed_classes():
    assert not hasattr(Ledger, "key")
    with pytest.raises(TypeError, match="has to be durable"):

        class Plain(Actor, keyed=True):
            pass

    with pytest.raises(TypeError, match="defines `key`, but a keyed actor"):

        class Own(Actor, durable=True, keyed=True):
            key: str = ""


def test_a_flooded_key_costs_the_others_no_message(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.entities.routing.node_routes.KEY_MESSAGES_MAX", 50)
    for _ in range(50):
        virtual.tell("carts:hot", Add(item="tea"))
    with pytest.raises(Overloaded, match="50 messages of this process wait for carts:hot"):
        virtual.tell("carts:hot", Add(item="tea"))
    assert [virtual.ask(f"carts:{key}", Add(item="tea")) for key in range(9)] == [1] * 9
    assert len(virtual.ask("carts:hot", Items())) == 50


def test_a_send_that_waits_for_a_flooded_key_is_in_the_books_of_its_process(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.entities.routing.node_routes.KEY_MESSAGES_MAX", 2)
    sender = virtual.actor(virtual.add("sender", Outside).name)

    sends = [sender.send(sender.to("carts:hot"), Add(item="tea")) for _ in range(3)]

    assert [each.done for each in sends] == [True, True, False]
    assert_balanced(sender._cell.kernel)


def test_a_passivated_entity_is_freed_without_the_garbage_collector(virtual, carts):
    virtual.ask("carts:ada", Add(item="tea"))
    cart = weakref.ref(virtual.actor("carts:ada"))
    with _without_collector():
        for key in range(5):
            virtual.ask(f"carts:{key}", Add(item="tea"))
        assert cart() is None


def keys_of_one_shard(count):
    return [key for key in map(str, range(60)) if shard_of(slot_of(key), 3) == 0][:count]


def hold_commits(virtual, world, key):
    """Let the shard of a key commit nothing until the returned function is called."""
    virtual.ask(f"carts:{key}", Items())
    store = world.store(key)
    store.is_held = True

    def release():
        store.is_held = False
        store.commit()

    return release


def in_turns(virtual, asks):
    """Start each ask in a turn of its own."""
    answers = []
    for address, message in asks:
        answers.append(virtual.start_ask(address, message))
        virtual.run(0.002)
    return answers


def test_changes_that_wait_for_their_commit_count_although_more_entities_have_come_than_stay_in_memory(virtual, carts):
    erased, *keys = keys_of_one_shard(5)
    virtual.ask(f"carts:{erased}", Add(item="old"))
    release = hold_commits(virtual, carts, erased)

    in_turns(virtual, [(f"carts:{erased}", Forget()), *((f"carts:{key}", Add(item="tea")) for key in keys)])
    listed, *read = in_turns(
        virtual, [("carts#0", ListKeys()), *((f"carts:{key}", Items()) for key in (erased, *keys))]
    )
    release()

    assert listed.result().keys == tuple(sorted(keys))
    assert [each.result() for each in read] == [[], *[["tea"]] * 4]


def test_a_shard_with_too_many_uncommitted_turns_runs_no_handler_and_then_goes_on_in_order(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.entities.shard.RECORDS_MAX", 2)
    monkeypatch.setattr("zactor.stateful.entities.shard.WAITING_MAX", 2)
    virtual.ask("carts:ada", Add(item="0"))
    cart = virtual.actor("carts:ada")
    release = hold_commits(virtual, carts, "ada")

    answers = in_turns(virtual, [("carts:ada", Add(item=str(number))) for number in range(1, 8)])
    shard = virtual._leader("carts:ada").durable.active["ada"].shard
    assert (cart.items, shard.backlog) == (["0", "1", "2"], 2)
    shard.runtime.release(shard.runtime.active["ada"])  # it has to stay until its commit
    release()

    assert [each.result() for each in answers] == list(range(2, 9))


def test_an_ask_whose_time_ends_while_it_waits_in_its_shard_never_runs(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.entities.shard.RECORDS_MAX", 1)
    release = hold_commits(virtual, carts, "ada")
    in_turns(virtual, [("carts:ada", Add(item="first"))])

    with pytest.raises(OutcomeUnknown):
        virtual.ask("carts:ada", Add(item="late"), timeout_s=0.1)
    virtual.run(0.1)
    release()

    assert virtual.ask("carts:ada", Items()) == ["first"]


def test_a_committed_ask_whose_answer_was_lost_with_its_term_gets_that_answer(virtual, carts):
    hold_commits(virtual, carts, "ada")
    answers = in_turns(virtual, [("carts:ada", Add(item=item)) for item in "abc"])
    store = carts.store("ada")
    changes, _ = store.held[0]
    store.rows.update({row: value for row, value in changes.items() if value is not None})

    carts.new_terms()

    assert [each.result() for each in answers] == [1, 2, 3]
    assert virtual.ask("carts:ada", Items()) == list("abc")


def test_a_new_term_sends_the_stored_outboxes_of_all_slots_and_receivers(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.entities.outboxes.PAGE", 2)
    keys = keys_of_one_shard(2)
    for key in keys:
        for to in ("ledger", "ledger2"):
            virtual.ask(f"carts:{key}", Pass(to=to, items=tuple(f"{key} {number}" for number in range(5))))

    carts.new_terms()
    ledgers = [virtual.add(name, Ledger) for name in ("ledger", "ledger2")]
    virtual.run(2)

    for items in (virtual.ask(each, Items()) for each in ledgers):
        for key in keys:
            assert [each for each in items if each.startswith(f"{key} ")] == [f"{key} {number}" for number in range(5)]
    assert carts.rows(rows.OUTBOX) == []


def test_timers_fire_in_order_and_on_time_when_more_are_set_than_stay_in_memory(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.entities.timers.PAGE", 1)
    for second in (5, 2, 6, 4, 1, 3):
        virtual.ask("carts:ada", Later(seconds=second, item=str(second)))

    virtual.run(0.5)
    for second in range(7):
        assert virtual.ask("carts:ada", Items()) == list("123456"[:second])
        virtual.run(1)


def test_an_entity_that_is_stored_again_before_its_erasure_is_committed_has_nothing_of_the_old_one(virtual, carts):
    virtual.ask("carts:ada", Fill(rows=3, size=1))
    virtual.ask("carts:ada", Later(seconds=1, item="old"))
    release = hold_commits(virtual, carts, "ada")

    in_turns(virtual, [("carts:ada", each) for each in (Forget(), Later(seconds=3, item="new"), Fill(rows=1, size=1))])
    release()
    virtual.run(2)
    carts.new_terms()

    assert (virtual.ask("carts:ada", Items()), virtual.ask("carts:ada", Fill(rows=0, size=1))) == ([], 1)
    assert virtual.ask(f"carts#{slot_of('ada')}", CountShard()).stored == 1
    virtual.run(2)
    assert virtual.ask("carts:ada", Items()) == ["new"]


def test_only_a_command_erases_an_entity_from_outside(virtual, carts):
    virtual.add("meddler", Front, carts="carts")
    virtual.ask("carts:ada", Add(item="tea"))

    with pytest.raises(Forbidden, match="only from the command line or a client"):
        virtual.ask("meddler", Forget())
    with pytest.raises(Unhandled, match="carts needs a key"):
        virtual.ask("carts#0", EraseEntity())

    assert virtual.ask("carts:ada", Items()) == ["tea"]


def test_a_timer_comes_again_while_its_entity_cannot_start(virtual, carts, monkeypatch):
    virtual.allow_failures(ZeroDivisionError, "carts")
    virtual.ask("carts:ada", Later(seconds=1))
    with monkeypatch.context() as broken:
        broken.setattr(Cart, "on_start", lambda _self: 1 / 0)
        carts.new_terms()
        virtual._leader("carts:ada").durable.shards[carts.store("ada").shard].post("ada", Add(item="lost"))
        virtual.run(2)

    virtual.run(10)

    assert virtual.ask("carts:ada", Items()) == ["late"]


def test_an_entity_above_the_bound_of_bytes_leaves_the_memory_and_keeps_its_rows(virtual, carts, monkeypatch):
    monkeypatch.setattr(runtime, "ACTIVE_SIZE_MAX", 5000)
    active = []

    for count in (3, 6):
        assert virtual.ask("carts:ada", Fill(rows=3, size=1000)) == count
        active.append(virtual.ask(f"carts#{slot_of('ada')}", CountShard()).active)

    assert (active, virtual.ask("carts:ada", Fill(rows=0, size=0))) == ([1, 0], 6)


def test_a_reader_beyond_the_bound_is_refused_and_an_answered_one_frees_its_place(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.feeds.readers.WAITING_MAX", 1)

    for _ in range(2):
        virtual.ask("carts:ada", Add(item="tea"))
        first, second = in_turns(virtual, [("carts:ada", ReadFeed(waits=True))] * 2)
        with pytest.raises(Overloaded, match="readers wait"):
            second.result()
        assert not first.done
        virtual.ask("carts:ada", Forget())


@pytest.mark.parametrize("items", ["x", "wxyz"])
def test_a_shard_that_went_back_in_time_neither_loses_nor_repeats_its_next_messages(virtual, carts, items):
    virtual.add("ledger", Ledger)
    virtual.ask("carts:ada", Pass(to="ledger", items=("a",)))
    virtual.run(1)
    stored = carts.store("ada").rows
    before = dict(stored)
    virtual.ask("carts:ada", Pass(to="ledger", items=("b", "c")))
    virtual.run(1)

    stored.clear()
    stored.update(before)
    carts.new_terms()
    virtual.run(1)
    virtual.ask("carts:ada", Pass(to="ledger", items=tuple(items)))
    virtual.run(1)

    assert virtual.ask("ledger", Items()) == [*"abc", *items]
    assert len(virtual.logged("state_outdated")) == 1


@pytest.mark.parametrize("ending", ["its turn", "a full record"])
def test_a_shard_that_waits_for_its_turn_answers_nothing_and_then_commits_all_in_one_record(virtual, carts, ending):
    virtual.ask("carts:ada", Add(item="tea"))
    virtual.run(5)
    store, turns = carts.store("ada"), []
    release = hold_commits(virtual, carts, "ada")
    store.ask_to_keep = turns.append
    answers = []
    for message in (Add(item="milk"), Items(), Add(item="rum")):
        answers.append(virtual.start_ask("carts:ada", message))
        virtual.run(0.01)
    assert (store.held, [each.done for each in answers]) == ([], [False] * 3)
    assert virtual._leader("carts:ada").durable.shards[store.shard].is_syncing

    if ending == "its turn":
        store.ask_to_keep = lambda _on_turn: True
        turns[-1]()
    else:
        virtual.tell("carts:ada", Fill(rows=RECORD_SIZE // 50_000 + 1, size=50_000))
    virtual.run(0.01)

    assert len([changes for changes, _ in store.held if changes]) == 1
    release()
    assert [each.result() for each in answers] == [2, ["tea", "milk"], 3]


class Forwarder(Actor, durable=True):
    @on
    def pass_on(self, message: Pass) -> None:
        self.tell(Ref(message.to), Pass(to="away", items=message.items))


@pytest.mark.parametrize(("kind", "address", "unsent"), [(Cart, "node:a", 4), (Ledger, "node", 2)])
def test_a_full_outbox_holds_up_durable_senders_only_without_keys(virtual, world, monkeypatch, kind, address, unsent):
    monkeypatch.setattr("zactor.stateful.durable.outbox.MESSAGES_MAX", 3)
    virtual.add("node", kind, copies=1)
    virtual.add("forwarder", Forwarder)

    in_turns(virtual, [("forwarder", Pass(to=address, items=("1", "2")))] * 2)
    virtual.run(0.5)

    assert virtual.ask(address, CountShard()).unsent == unsent


def test_the_bound_of_bytes_drops_no_more_than_it_must_and_no_actor_without_keys(virtual, world, monkeypatch):
    monkeypatch.setattr(runtime, "ACTIVE_SIZE_MAX", 5000)
    virtual.add("carts", Cart, shards=1, erase_within=3600)
    virtual.add("ledger", Ledger, copies=1)
    for address in ("carts:a", "carts:b", "carts:c", "ledger", "ledger", "ledger"):
        virtual.ask(address, Add(item="x" * 2000))

    assert [virtual.ask(address, CountShard()).active for address in ("carts#0", "ledger")] == [2, 1]


def test_a_stop_waits_for_a_commit_and_the_end_of_an_earlier_term_ends_no_shard(virtual, carts):
    virtual.ask("carts:ada", Items())
    earlier = carts.store("ada")
    carts.new_terms()
    release = hold_commits(virtual, carts, "ada")
    (answer,) = in_turns(virtual, [("carts:ada", Add(item="tea"))])
    process = virtual._leader("carts:ada").durable

    process.end(earlier, "it is late")
    process.end(carts.kind.stores["carts", (earlier.shard + 1) % 3], "it is another shard")

    assert (process.is_syncing, process.entity("ada").items) == (True, ["tea"])
    assert process.may_hand_over((earlier.shard + 1) % 3)
    release()
    assert (answer.result(), process.is_syncing) == (1, False)


def test_a_full_record_takes_no_further_message(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.entities.shard.RECORD_SIZE", 1)
    hold_commits(virtual, carts, "ada")

    for item in "abc":
        virtual.tell("carts:ada", Add(item=item))
    virtual.run(0.01)

    assert virtual._leader("carts:ada").durable.entity("ada").items == ["a"]


def test_a_process_of_a_keyed_node_is_no_entity_and_no_subscriber(virtual, world):
    virtual.allow_failures("Add", "carts")
    virtual.add("carts", Cart, replicas=1)
    virtual.tell("carts/0", Add(item="tea"))

    assert virtual.ask("carts/0", ListPublished(taken={})) == ()
    assert virtual.ask("carts/0", OfferPublished(messages=())) is None
    process = virtual._leader("carts:ada")
    assert (process.kernel.dead, process.durable.ref().name) == ({"unhandled": 1}, "carts")
    with pytest.raises(RuntimeError):
        process.durable.transaction()
