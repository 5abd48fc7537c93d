"""An invariant sees each entity, and each actor with copies, once and with its committed state."""

from __future__ import annotations

import contextlib

import pytest

from zactor import Actor, Failure, Table, method
from zactor.judges import RunningActors, about
from zactor.testing import BrokenInvariant, Simulated


class Account(Actor, durable=True, keyed=True):
    limit: int = 10

    def on_start(self) -> None:
        self.balance = 0
        self.is_new = True
        self.entries: Table[int, int] = Table()

    @method
    def add(self, amount: int) -> int:
        self.balance += amount
        self.entries[len(self.entries)] = amount
        vars(self).pop("is_new", None)
        return self.balance

    @method
    def read(self) -> int:
        return self.balance

    @method
    def close(self) -> None:
        self.erase()


class Bank(Actor, durable=True):
    balance: int = 0

    @method
    def add(self, amount: int) -> int:
        self.balance += amount
        return self.balance


class Plain(Actor):
    pass


class Watcher:
    def __init__(self) -> None:
        self.entities = {}
        self.balances = []

    def __call__(self, actors: RunningActors) -> None:
        self.entities = dict(actors.entities)
        self.balances.append({address: each.balance for address, each in self.entities.items()})


def test_each_stored_entity_is_seen_once_also_when_it_is_not_in_memory(virtual):
    accounts = virtual.add("accounts", Account, copies=3, shards=2, active=1, limit=7)
    virtual.add("bank", Bank, copies=3)
    virtual.add_invariant(watcher := Watcher())

    for key, amount in (("ada", 1), ("bob", 2), ("eve", 3), ("ada", 4), ("gone", 5)):
        virtual.ask(accounts[key], Account.add(amount=amount))
    virtual.ask(accounts["only read"], Account.read())
    virtual.ask(accounts["gone"], Account.close())
    virtual.ask("bank", Bank.add(amount=9))

    assert watcher.balances[-1] == {"accounts:ada": 5, "accounts:bob": 2, "accounts:eve": 3, "bank": 9}
    ada = watcher.entities["accounts:ada"]
    assert (type(ada), ada.key, ada.limit, dict(ada.entries)) == (Account, "ada", 7, {0: 1, 1: 4})
    assert not hasattr(ada, "is_new")


def test_a_change_that_is_never_committed_is_never_seen(simulated):
    simulated.add("bank", Bank, copies=3)
    simulated.add_invariant(watcher := Watcher())
    simulated.ask("bank", Bank.add(amount=1))
    leader = simulated.leader("bank")
    simulated.partition(leader, *({"bank/0", "bank/1", "bank/2"} - {leader}))

    simulated.start_ask("bank", Bank.add(amount=100), timeout_s=0.3)
    simulated.run(0.3)
    assert simulated.kernel(leader).cells[leader].durable.entity("").balance == 101
    simulated.run(5.0)
    simulated.ask("bank", Bank.add(amount=1))

    assert {each.get("bank") for each in watcher.balances} <= {None, 0, 1, 2}
    assert watcher.balances[-1] == {"bank": 2}


def test_a_deposed_leader_stays_hidden_when_its_successors_die(simulated):
    simulated.add("bank", Bank, copies=3)
    simulated.add_invariant(watcher := Watcher())
    simulated.ask("bank", Bank.add(amount=1))
    leader = simulated.leader("bank")
    simulated.pause(leader)
    simulated.run(5.0)
    simulated.ask("bank", Bank.add(amount=1))

    for other in sorted({"bank/0", "bank/1", "bank/2"} - {leader}):
        simulated.kill(other)
    simulated.run(5.0)

    seen = [each["bank"] for each in watcher.balances if each]
    assert seen == sorted(seen)
    assert seen[-1] == 2


@pytest.mark.costly
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_reading_the_entities_leaves_the_run_as_it_is_and_no_balance_goes_back(seed):
    def trace(invariant):
        with Simulated(seed) as stage:
            accounts = stage.add("accounts", Account, copies=3, shards=2, active=1)
            stage.add_invariant(invariant)
            stage.trouble(5.0, "kill", "power", "partition", "pause")
            for number in range(40):
                with contextlib.suppress(Failure):
                    stage.ask(accounts[str(number % 3)], Account.add(amount=1), timeout_s=0.5)
                stage.run(0.1)
            stage.heal()
            return stage.trace

    watcher = Watcher()

    assert trace(watcher) == trace(about(Actor)(lambda actors: None))
    for address in ("accounts:0", "accounts:1", "accounts:2"):
        seen = [each[address] for each in watcher.balances if address in each]
        assert seen == sorted(seen)
        assert seen[-1] > 1


def test_an_overdrawn_entity_breaks_the_invariant(virtual):
    accounts = virtual.add("accounts", Account)
    virtual.add_invariant(
        lambda actors: next((name for name, each in actors.entities.items() if each.balance < 0), None)
    )

    with pytest.raises(BrokenInvariant, match="accounts:ada"):
        virtual.ask(accounts["ada"], Account.add(amount=-1))


@pytest.mark.parametrize(
    ("invariant", "expected"),
    [
        (lambda actors: None, "only a blank object for the node accounts.*read `actors.entities`, or name"),
        (about(Account)(lambda actors: None), "only a blank object for the node accounts.*read `actors.entities`\n"),
        (about(Bank)(lambda actors: actors.entities.get("")), "has seen no Bank"),
        (about(Account)(lambda actors: actors.entities.get("")), None),
        (about(Plain)(lambda actors: None), None),
    ],
)
def test_an_invariant_that_was_shown_only_a_blank_object_is_reported(invariant, expected):
    expecting = pytest.raises(AssertionError, match=expected) if expected else contextlib.nullcontext()

    with expecting, Simulated(1) as stage:
        stage.add("plain", Plain)
        accounts = stage.add("accounts", Account)
        stage.add_invariant(invariant)
        stage.ask(accounts["ada"], Account.add(amount=1))
