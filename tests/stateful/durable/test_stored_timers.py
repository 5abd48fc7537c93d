"""`state timers` on a stage: which timers it lists, and which it removes."""

from __future__ import annotations

import asyncio
import io
import json
from types import SimpleNamespace

import pytest

from zactor import Actor, Message, UserError, on
from zactor.stateful.durable import cli
from zactor.stateful.durable.messages import RemoveTimers


class Arm(Message[None]):
    pass


class Ring(Message[None]):
    by: str


class RingAgain(Message[None]):
    pass


class Done(Message[None]):
    error: str = ""


class Rung(Message[list[str]]):
    pass


def fail() -> None:
    raise OSError("away")


class Bell(Actor, durable=True):
    def on_start(self) -> None:
        self.rung: list[str] = []
        self.every(10, Ring(by="declared"))
        self.ended = self.every(11, RingAgain())

    @on
    def arm(self, _message: Arm) -> None:
        self.cancel(self.ended)
        self.after(10, Ring(by="after"))
        self.every(10, Ring(by="every"))
        self.after(12, RingAgain())
        self.step(fail, then=Done, retries=1, pause_s=13)

    @on
    def ring(self, message: Ring) -> None:
        self.rung.append(message.by)

    @on
    def ring_again(self, _message: RingAgain) -> None:
        self.rung.append("again")

    @on
    def done(self, _message: Done) -> None:
        self.rung.append("step")

    @on
    def show(self, _message: Rung) -> list[str]:
        return self.rung


class Bells(Bell, keyed=True):
    pass


@pytest.fixture(params=["keys", "durable"])
def addresses(request, virtual, monkeypatch):
    """The armed actors of the node `bell`, which the command reaches."""

    async def ask(address, message, timeout_s):
        return virtual.ask(address, message)

    if request.param == "keys":
        virtual.add("bell", Bells, shards=2)
        found = [f"bell:{key}" for key in "abc"]
        book = SimpleNamespace(sharded={"bell": True}, durable=(), stopped=())
    else:
        virtual.add("bell", Bell)
        found = ["bell"]
        book = SimpleNamespace(sharded={}, durable=[*found, "bells"], stopped=())
    for address in found:
        virtual.ask(address, Arm())
    virtual.run(1)
    client = SimpleNamespace(ask=ask, book=book, ref=str, topology=SimpleNamespace(nodes={}))
    monkeypatch.setattr(cli, "run", lambda work, *_flags: asyncio.run(work(client)))
    monkeypatch.setattr("sys.stdin", io.StringIO())
    return found


def test_the_timers_of_the_code_are_listed_and_only_consent_removes_those_of_one_class(virtual, addresses, capsys):
    with pytest.raises(UserError, match="add --yes"):
        cli.timers("bell", remove="Ring")
    cli.timers("bell", as_json=True)
    rows = map(json.loads, capsys.readouterr().out.splitlines())
    own = [("Ring", ""), ("Ring", "10s"), ("Ring", "10s"), ("RingAgain", "")]
    assert sorted((row["address"], row["message"], row.get("every", "")) for row in rows) == [
        (address, *timer) for address in addresses for timer in own
    ]

    cli.timers("bell", remove="Ring", yes=True, as_json=True)
    said = capsys.readouterr()
    virtual.run(15)

    assert json.loads(said.out)["removed"] == 2 * len(addresses)
    assert f"{len(addresses)} stay, since `on_start` declares them" in said.err
    assert [virtual.ask(address, Rung()) for address in addresses] == [["declared", "again", "step"]] * len(addresses)


@pytest.mark.parametrize(("kind", "address"), [(Bell, "bell"), (Bells, "bell:a")])
def test_a_removal_outlives_a_kill_and_never_takes_the_timer_of_a_step(simulated, kind, address):
    simulated.add("bell", kind, **({"shards": 1} if kind is Bells else {}))
    simulated.ask(address, Arm())
    simulated.run(1)

    assert [simulated.ask(address, RemoveTimers(message=name)) for name in ("StepDue", "Ring")] == [0, 2]
    simulated.kill(address)
    simulated.run(17)

    assert sorted(simulated.ask(address, Rung())) == ["again", "declared", "step"]
