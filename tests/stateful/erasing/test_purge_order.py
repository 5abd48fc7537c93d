"""A client purges in an order that leaves nothing, and claims success only if every shard and process has agreed."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from zactor import ActorFailed, AskTimeout, PurgeIncomplete, Refused
from zactor.errors import Corrupt, Unhandled
from zactor.kernel.addresses import shard_of, slot_of
from zactor.stateful.erasing import client as erasing
from zactor.stateful.erasing.messages import PurgeProgress, ShardLeftovers

KEYS = [f"k{number}" for number in range(9)]
NOTHING_LEFT = {"told": 0, "parked": 0, "steps": 0, "older_processes": (), "parked_for": 0}


class Client:
    """Two keyed nodes of two shards. `answers` has the first answers to each message, by the name of its class."""

    def __init__(self, *, has_runs: bool | None = False, **answers: list) -> None:
        nodes = dict.fromkeys(("a/0", "a/1", "b"))
        self.book = SimpleNamespace(nodes=nodes, sharded={"a": True, "b": True}, rights=None, stopped=())
        self.has_runs, self.answers, self.asked, self.index = has_runs, answers, [], 0

    def _usable_connection(self) -> SimpleNamespace:
        return SimpleNamespace(wall_ns=lambda: 1)

    async def ask(self, address, message, _timeout_s, **_retry):
        name = type(message).__name__
        self.asked.append((name, address, message))
        await asyncio.sleep(0)
        if self.answers.get(name):
            answer = self.answers[name].pop(0)
            if isinstance(answer, Exception):
                raise answer
            return answer
        self.index += name.startswith("Purge")
        usual = {
            "CountShard": SimpleNamespace(shards=2, has_runs=self.has_runs),
            "CountLeftovers": left(index=self.index),
            "CheckPurge": PurgeProgress(),
            "PurgeRecordings": PurgeProgress(),
        }
        return usual.get(name, not address.endswith(":k1"))

    def purge(self, *addresses: str, keep: bool = False, timeout_s: float = 3600):
        return asyncio.run(erasing.erase(self, addresses, purge=True, timeout_s=timeout_s, runs=None, keep=keep))

    @property
    def names(self) -> list[str]:
        return [name for name, _, _ in self.asked]


def left(index: int = 0, **counts) -> ShardLeftovers:
    return ShardLeftovers(index=index, **NOTHING_LEFT | counts)


@pytest.fixture(autouse=True)
def _no_waiting(monkeypatch):
    for name, seconds in (("POLL_S", 0), ("STUCK_S", 3600), ("DELIVERY_S", 3600), ("IN_FLIGHT_MAX", 4)):
        monkeypatch.setattr(erasing, name, seconds)


def test_all_are_erased_then_each_shard_purges_its_keys_and_the_recordings_go_last():
    client, addresses = Client(), [*(f"a:{key}" for key in KEYS), "b:other"]

    erasure = client.purge(*addresses, "a:k0")

    assert list(erasure.erased) == [each for each in addresses if each != "a:k1"]
    order = [name for name in client.names if name in ("EraseEntity", "PurgeEntities", "PurgeRecordings")]
    assert order == ["EraseEntity"] * 10 + ["PurgeEntities"] * 3 + ["PurgeRecordings"] * 3
    assert client.names[-3:] == ["PurgeRecordings"] * 3
    purged = {
        (key, shard_of(int(address[2:]), 2))
        for name, address, message in client.asked
        if name == "PurgeEntities"
        for key in message.keys
    }
    assert purged == {(key, shard_of(slot_of(key), 2)) for key in (*KEYS, "other")}


def test_each_process_is_awaited_up_to_the_entry_behind_the_purge():
    client = Client(CheckPurge=[PurgeProgress(waits=("it is being rewritten",))])

    client.purge("a:k0")

    checks = [(address, [*message.indexes.values()]) for name, address, message in client.asked if name == "CheckPurge"]
    assert sorted(checks) == [("a/0", [1]), ("a/0", [1]), ("a/1", [1])]


@pytest.mark.parametrize("what", ["told", "steps"])
def test_a_purge_waits_for_the_last_messages_and_steps(what):
    client = Client(CountLeftovers=[left(**{what: 1})] * 2)

    assert client.purge("a:k0").remaining == ()
    assert client.names[: client.names.index("PurgeEntities")].count("CountLeftovers") == 3


@pytest.mark.parametrize(
    ("name", "answer", "text"),
    [
        ("CountLeftovers", left(told=1), "may still hold 1 of the messages"),
        ("CountLeftovers", left(steps=1), "has not finished 1 of the steps"),
        ("CountLeftovers", left(parked=1), "has parked 1 messages that these entities sent"),
        ("CountLeftovers", left(parked_for=1), "has parked 1 messages for these"),
        ("CheckPurge", PurgeProgress(waits=("it lags",)), "a/0: it lags; the purge goes on"),
        ("CheckPurge", PurgeProgress(blocked=("a folder",)), "a/0: a folder"),
        ("CheckPurge", AskTimeout("no"), "a/0 is away"),
        ("PurgeRecordings", Refused("no"), "a/0 has not confirmed"),
        ("PurgeRecordings", PurgeProgress(blocked=("a recording",)), "a/0: a recording"),
    ],
)
def test_whatever_is_left_makes_the_purge_incomplete_and_stops_no_other_process(monkeypatch, name, answer, text):
    monkeypatch.setattr(erasing, "DELIVERY_S", 0)
    client = Client(**{name: [answer]})

    with pytest.raises(PurgeIncomplete, match=text):
        client.purge("a:k0", keep=True, timeout_s=0)

    assert client.asked[-1][:2] == ("PurgeRecordings", "a/1")
    assert not {"EraseEntity", "EraseRun", "PurgeEntities"} & {*client.names}


@pytest.mark.parametrize("answer", [True, ActorFailed("no"), Unhandled("no"), Corrupt("no")])
def test_a_run_erases_itself_unless_it_cannot_be_opened(answer):
    has_runs = True
    client = Client(has_runs=has_runs, EraseRun=[answer])

    assert client.purge("a:k0").erased == ("a:k0",)
    assert ("EraseEntity" in client.names) is (answer is not True)
