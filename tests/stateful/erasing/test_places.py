"""Searches the simulated disks for a user's key and value, for each place that `erasing.md` lists."""

from __future__ import annotations

import pytest

from nodes.entities.limit.actor import EachKey, StepLimiter
from tests.stateful.erasing.customers import Customer, Deliver, Delivery, GetAddress, Pass, Post, Register
from tests.stateful.erasing.test_erasing import machines
from zactor import (
    Actor,
    AnswerErased,
    Limit,
    Message,
    PurgeIncomplete,
    Ref,
    RunEnded,
    Table,
    Workflow,
    on,
    start_of,
)
from zactor.kernel.addresses import Sharding
from zactor.stateful.erasing import purged_runs

pytestmark = pytest.mark.costly

KEY = "lovelace"
VALUE = "Quokkaweg"


class Keep(Message[str]):
    place: str
    text: str


class Blank(Message[None]):
    pass


class Remind(Message[None]):
    text: str


class Delivered(Message[None]):
    result: None = None


async def deliver(text: str) -> None:
    """A step that does nothing."""


class Keeper(Actor, durable=True, keyed=True):
    letters: Table[str, str]

    def on_start(self) -> None:
        self.text = ""
        self.timer = None
        self.cents = 500

    @on
    def keep(self, message: Keep) -> str:
        text = message.text
        match message.place:
            case "attribute":
                self.text = text
            case "row":
                self.letters["last"] = text
            case "row key":
                self.letters[text] = "last"
            case "timer":
                self.timer = self.after(10**6, Remind(text=text))
            case "told":
                self.tell(Ref("post"), Register(address=text))
            case "step":
                self.step(deliver, text, then=Delivered)
            case "item":
                self.emit(text)
            case "answer":
                self.cents += 1
                return text
        return ""

    @on
    def blank(self, message: Blank) -> None:
        self.text = ""
        self.letters.clear()
        if self.timer is not None:
            self.cancel(self.timer)

    @on
    def delivered(self, message: Delivered) -> None:
        pass

    @on
    def remind(self, message: Remind) -> None:
        pass


class Notes(Actor, durable=True, snapshot_bytes=1024):
    @on
    def keep(self, message: Keep) -> str:
        self.text = message.text
        return ""

    @on
    def blank(self, message: Blank) -> None:
        self.text = ""


class Approve(Message[None]):
    text: str


class Order(Message[None]):
    text: str = ""


class Checkout(Workflow):
    crm: Limit

    async def run(self, message: Order) -> None:
        await self.step(deliver, message.text, limit=self.crm(self.key))
        await self.receive(Approve)


def files_with(stage, text: str, but: str = "post") -> list[str]:
    """Return the files of all processes that have a text."""
    return [
        f"{folder}/{name}"
        for machine in machines(stage)
        for (folder, name), content in machine.files.items()
        if text.encode() in content and but not in folder
    ]


def kept(stage, place: str, copies: int = 1, **keys) -> None:
    stage.add("post", Post)
    stage.add("people", Keeper, shards=1, copies=copies, **keys)
    stage.ask(f"people:{KEY}", Keep(place=place, text=VALUE), idempotency_key="first")
    stage.run(0.3)
    assert files_with(stage, VALUE)


FORMER = ["attribute", "row", "row key", "timer", "told", "step"]


@pytest.mark.parametrize(("place", "copies"), [*((place, 1) for place in FORMER), ("attribute", 3)])
def test_a_former_value_leaves_in_time(simulated, place, copies):
    kept(simulated, place, copies, erase_within="4s")

    simulated.ask(f"people:{KEY}", Blank())
    simulated.run(4)

    assert files_with(simulated, VALUE) == []
    merges = len(simulated.logged("snapshot_taken"))
    simulated.run(8)
    assert (simulated.keys("people"), len(simulated.logged("snapshot_taken"))) == ([KEY], merges)


def test_a_former_value_leaves_after_a_restart(simulated):
    kept(simulated, "attribute", erase_within="4s")
    simulated.ask(f"people:{KEY}", Blank())

    simulated.kill("people/0")

    simulated.until(lambda: not files_with(simulated, VALUE), 6)


@pytest.mark.parametrize(("place", "copies"), [*((place, 1) for place in FORMER), ("answer", 1), ("answer", 3)])
def test_a_purge_of_former_values_removes_them_at_once_and_keeps_the_entity(simulated, place, copies):
    kept(simulated, place, copies)
    simulated.ask(f"people:{KEY}", Blank())

    assert simulated.purge_former_values(f"people:{KEY}").erased == ()

    assert (files_with(simulated, VALUE), simulated.keys("people")) == ([], [KEY])
    with pytest.raises(AnswerErased):
        simulated.ask(f"people:{KEY}", Keep(place=place, text=VALUE), idempotency_key="first")


@pytest.mark.parametrize("place", [*FORMER, "answer", "item"])
def test_a_purge_leaves_neither_key_nor_value(simulated, place):
    kept(simulated, place)

    simulated.erase(f"people:{KEY}", purge=True)

    assert files_with(simulated, VALUE) == files_with(simulated, KEY) == []


def test_a_purge_of_former_values_names_a_parked_message_and_keeps_it(simulated):
    simulated.add("post", Post)
    simulated.add("people", Customer, shards=1)
    simulated.ask(f"people:{KEY}", Register(address="Elm Street"))
    simulated.ask("post", Pass(to=f"people:{KEY}", address=f"{VALUE}!"))
    simulated.until(lambda: simulated.logged("message_set_aside"), 5)

    with pytest.raises(PurgeIncomplete, match="has parked 1 messages for these"):
        simulated.purge_former_values(f"people:{KEY}")

    assert files_with(simulated, VALUE)
    assert simulated.ask(f"people:{KEY}", GetAddress()) == "Elm Street"


@pytest.mark.parametrize("is_purged", [False, True])
def test_the_message_of_a_run_leaves_when_again_has_replaced_it(simulated, is_purged):
    simulated.add("runs", Delivery, shards=1, erase_within="1h" if is_purged else "4s")
    simulated.ask("runs:17", start_of(Deliver(address=VALUE)))
    simulated.run(0.5)
    assert files_with(simulated, VALUE)

    assert simulated.ask("runs:17", start_of(Deliver(address="Elm Street"), again=True)).is_new
    if is_purged:
        simulated.purge_former_values("runs:17")
    else:
        simulated.run(4)

    assert files_with(simulated, VALUE) == []
    assert simulated.result("runs:17") == "Elm Street"


def test_a_durable_actor_without_copies_keeps_a_former_value_until_its_snapshot(simulated):
    simulated.add("notes", Notes)
    simulated.ask("notes", Keep(place="attribute", text=VALUE))
    simulated.ask("notes", Blank())
    simulated.run(1)
    assert files_with(simulated, VALUE)

    for digit in "12345678":
        simulated.ask("notes", Keep(place="attribute", text=digit * 500))

    simulated.until(lambda: not files_with(simulated, VALUE), 2)


def shop(stage, **keys) -> None:
    stage.add("crm", StepLimiter, each_key=EachKey(at_once=1), **keys.pop("limit", {}))
    stage.add("runs", Checkout, crm="crm", shards=1, **keys)
    stage.ask(f"runs:{KEY}", Order(text=VALUE))
    stage.run(1)


@pytest.mark.parametrize("limit", [{}, {"copies": 3}])
def test_a_limit_key_leaves_the_disk_of_the_limit(simulated, monkeypatch, limit):
    monkeypatch.setattr("nodes.entities.limit.actor.REWRITE_NS", 6 * 10**9)  # both in place of most of an hour
    monkeypatch.setattr(Sharding, "erase_within_ns", 8 * 10**9)
    shop(simulated, limit=limit)
    simulated.erase(f"runs:{KEY}", purge=True)
    assert files_with(simulated, KEY)

    simulated.until(lambda: not files_with(simulated, KEY), 15)


def test_a_signal_after_a_purge_is_refused_and_leaves_nothing(simulated):
    shop(simulated, erase_within="2s")
    simulated.erase(f"runs:{KEY}", purge=True)
    simulated.kill("runs")

    with pytest.raises(RunEnded, match="was purged"):
        simulated.ask(f"runs:{KEY}", Approve(text=VALUE), 20)
    assert files_with(simulated, KEY, but="crm") == []
    with pytest.raises(RunEnded):
        simulated.ask(f"runs:{KEY}", Approve(text=VALUE), idempotency_key="webhook")
    simulated.tell(f"runs:{KEY}", Approve(text=VALUE))

    assert files_with(simulated, VALUE) == simulated.keys("runs") == []
    simulated.until(lambda: not files_with(simulated, KEY, but="crm"), 3)
    assert len(simulated.logged("refused")) == 3


def test_a_purge_removes_the_history_and_the_signals_of_a_run(simulated):
    shop(simulated)
    simulated.ask("runs:early", Approve(text=VALUE))

    simulated.erase(f"runs:{KEY}", "runs:early", purge=True)

    assert files_with(simulated, VALUE) == files_with(simulated, KEY, but="crm") == []


def test_a_purged_key_takes_a_new_run_with_its_signals(virtual):
    shop(virtual)
    virtual.erase(f"runs:{KEY}", purge=True)

    virtual.ask(f"runs:{KEY}", Order())
    virtual.ask(f"runs:{KEY}", Approve(text=""))

    assert virtual.result(f"runs:{KEY}") is None


def test_purged_keys_are_forgotten_after_the_retention_and_beyond_their_bound(virtual, monkeypatch):
    monkeypatch.setattr(purged_runs, "PURGED_MAX", 2)
    shop(virtual, retention="1m")
    virtual.erase("runs:a", "runs:b", "runs:c", purge=True)
    virtual.ask("runs:a", Approve(text=""))
    with pytest.raises(RunEnded):
        virtual.ask("runs:b", Approve(text=""))

    virtual.run(61)

    virtual.ask("runs:b", Approve(text=""))
    assert virtual.keys("runs") == ["b", KEY]


def test_each_purged_key_is_refused_for_the_retention_since_its_first_purge(virtual):
    shop(virtual, retention="1m")
    virtual.erase("runs:b", purge=True)
    virtual.run(30)
    virtual.erase("runs:a", "runs:b", purge=True)

    virtual.run(31)
    virtual.ask("runs:b", Approve(text=""))
    with pytest.raises(RunEnded):
        virtual.ask("runs:a", Approve(text=""))

    virtual.run(30)
    virtual.ask("runs:a", Approve(text=""))
