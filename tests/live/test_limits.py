"""Real processes go just past the limits of the manual, at their real sizes, and each within 2 GiB of memory."""

from __future__ import annotations

import asyncio
import json
import select
import sys
from collections import Counter
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from nodes.balancer.messages import Status
from nodes.gateway.actor import Endpoint
from tests.live.running import Launched, eventually, zactor
from tests.nodes.gateway.serving import gateway, post, raw
from zactor import ActorFailed, AsyncClient, Client, Overloaded
from zactor.topology.plugins import registry

pytestmark = [pytest.mark.live, pytest.mark.platform, pytest.mark.costly]

FILE = Path(__file__).with_name("limited.py")
limited = sys.modules[registry.find(f"{FILE}:Ledger", Path("/")).__module__]
Fetch, Hold, Keep, Kept, Pass = limited.Fetch, limited.Hold, limited.Keep, limited.Kept, limited.Pass

KIB, MIB, LONG_S = 1 << 10, 1 << 20, 600.0


def node(kind, **more):
    return {"kind": f"{FILE}:{kind}", **more}


@contextmanager
def running(folder, **nodes):
    text = f"name: limits\npeer_timeout: 60s\nnodes: {json.dumps(nodes)}\n"
    with Launched(folder, text, inside=("prlimit", f"--data={2 << 30}")) as launched:
        with Client(launched.ready().file) as client:
            yield client
        assert "MemoryError" not in do(folder, "logs")


def do(folder, line):
    return zactor(*line.split(), "-t", "t.yaml", folder=folder).stdout


def until_overloaded(ask):
    """Return how often `ask` succeeds, which gets that count."""
    for count in range(1000):
        try:
            ask(count)
        except Overloaded:
            return count
    raise AssertionError("nothing was refused")


@pytest.mark.extra
def test_attributes_and_rows_beyond_their_sizes_fail_and_change_nothing(tmp_path):
    with running(tmp_path, ledger=node("Ledger")) as client:
        assert client.ask("ledger", Keep(size=63 * KIB), LONG_S) == 1
        assert client.ask("ledger", Keep(size=MIB - KIB, row=0), LONG_S) == 2

        with pytest.raises(ActorFailed, match="blob"):
            client.ask("ledger", Keep(size=64 * KIB), LONG_S)
        with pytest.raises(ActorFailed, match="TooLarge"):
            client.ask("ledger", Keep(size=MIB + 1, row=0), LONG_S)
        do(tmp_path, "kill ledger")

        assert client.ask("ledger", Kept(), LONG_S) == (2, MIB - KIB)


@pytest.mark.parametrize(("count", "size", "fit"), [(100, 0, 100), (1, MIB, 64)])
@pytest.mark.extra
def test_a_full_outbox_refuses_and_all_in_it_arrives_after_a_kill(tmp_path, count, size, fit):
    with running(tmp_path, ledger=node("Ledger", links={"to": "other"}), other=node("Ledger")) as client:
        do(tmp_path, "stop other")

        assert until_overloaded(lambda _: client.ask("ledger", Pass(count=count, size=size), LONG_S)) == fit

        do(tmp_path, "kill ledger")
        do(tmp_path, "start other")
        eventually(lambda: client.ask("other", Kept(), LONG_S)[0] == count * fit, LONG_S)


@pytest.mark.extra
def test_a_message_beyond_the_parked_ones_waits_with_those_behind_it(tmp_path):
    with running(tmp_path, ledger=node("Ledger", links={"to": "picky"}), picky=node("Picky")) as client:
        client.ask("ledger", Pass(count=1001, size=1), LONG_S)
        client.ask("ledger", Pass(count=1), LONG_S)
        eventually(lambda: "picky:1000 " in do(tmp_path, "lost"), LONG_S)
        do(tmp_path, "kill picky")
        assert client.ask("picky", Kept(), LONG_S)[0] == 0
        assert "picky:1001 " not in do(tmp_path, "lost")

        do(tmp_path, "lost drop picky:1")

        eventually(lambda: client.ask("picky", Kept(), LONG_S)[0] == 1, LONG_S)
        assert "picky:1001 " in do(tmp_path, "lost")


@pytest.mark.extra
def test_idempotency_keys_beyond_their_number_are_refused_and_none_is_forgotten(tmp_path):
    async def fill():
        async with AsyncClient(tmp_path / "t.yaml") as client:
            for first in range(0, 100_000, 500):
                keys = map(str, range(first, first + 500))
                await asyncio.gather(*(client.ask("ledger", Keep(), LONG_S, idempotency_key=key) for key in keys))

    with running(tmp_path, ledger=node("Ledger")) as client:
        asyncio.run(fill())
        do(tmp_path, "kill ledger")

        with pytest.raises(Overloaded):
            client.ask("ledger", Keep(), LONG_S, idempotency_key="one more")
        assert client.ask("ledger", Keep(), LONG_S, idempotency_key="0") == 1
        assert client.ask("ledger", Keep(), LONG_S) == 100_001


def test_idempotency_keys_beyond_the_size_of_their_answers_are_refused(tmp_path):
    with running(tmp_path, ledger=node("Ledger")) as client:

        def fetch(key):
            return client.ask("ledger", Fetch(size=MIB), LONG_S, idempotency_key=str(key))

        assert until_overloaded(fetch) == 64
        assert fetch(0) == bytes(MIB)


@pytest.mark.extra
def test_more_sessions_than_are_kept_take_effect_once_each(tmp_path):
    with running(tmp_path, ledger=node("Ledger"), caller=node("Caller", links={"ledger": "ledger"})) as client:
        assert client.ask("ledger", Keep(), LONG_S) == 1

        assert client.ask("caller", limited.Visit(sessions=4200), LONG_S) == 4201

        assert client.ask("ledger", Keep(), LONG_S) == 4202  # the session of this client was dropped


@pytest.mark.parametrize(("keys", "fit", "whom"), [(1, 10_000, "accounts:0"), (50, 100_000, "accounts")])
@pytest.mark.extra
def test_messages_for_entities_beyond_their_number_are_refused_and_the_others_arrive(tmp_path, keys, fit, whom):
    with running(tmp_path, accounts=node("Account"), caller=node("Caller", links={"accounts": "accounts"})) as client:
        count, error = client.ask("caller", limited.Flood(keys=keys), LONG_S)

        assert count == fit
        assert error.endswith(f"{fit} messages of this process wait for {whom}")
        for key in range(keys):
            eventually(lambda key=key: client.ask(f"accounts:{key}", Kept(), LONG_S)[0] == fit // keys, LONG_S)


@pytest.mark.extra
def test_a_shard_beyond_its_size_warns_and_serves_and_its_entities_leave_the_memory(tmp_path):
    with running(tmp_path, accounts=node("Account", shards=1, record="off")) as client:
        for key in range(1200):
            client.ask(f"accounts:{key}", Keep(size=MIB - KIB, row=0), LONG_S)
        eventually(lambda: "should have 1GiB at most" in do(tmp_path, "ps"), LONG_S)
        do(tmp_path, "kill accounts")

        for key in (*range(0, 1200, 100), 1199):
            assert client.ask(f"accounts:{key}", Kept(), LONG_S) == (1, MIB - KIB)


@pytest.mark.parametrize(("count", "size", "fit"), [(10_100, 0, 10_000), (140, 2 * MIB - KIB, 128)])
@pytest.mark.extra
def test_a_full_queue_of_a_balancer_refuses_and_answers_all_others(tmp_path, count, size, fit):
    async def outcomes():
        async with AsyncClient(tmp_path / "t.yaml") as client:
            message, asks = Hold(until=str(tmp_path / "go"), content=bytes(size)), []
            for number in range(count):
                asks.append(asyncio.ensure_future(client.ask("pool", message, LONG_S)))
                if size or number % 500 == 0 or number == count - 1:
                    await client.ask("pool", Status(), LONG_S)  # it has taken all before this
            (tmp_path / "go").touch()
            return Counter(type(each) for each in await asyncio.gather(*asks, return_exceptions=True))

    pool = {"kind": "balancer.broker", "links": {"workers": "holder"}, "settings": {"target": "1h", "patience": "1h"}}
    with running(tmp_path, holder=node("Holder"), pool=pool):
        assert asyncio.run(outcomes()) == {int: fit + 1, Overloaded: count - fit - 1}  # one is at the worker


@pytest.mark.extra
def test_a_gateway_ends_slow_and_idle_callers_and_holds_only_so_many_bodies(tmp_path):
    def hold(size):
        return post("/v1/holder/Hold", json.dumps({"until": str(tmp_path / "go")}).encode().ljust(size))

    nodes = {"holder": node("Holder"), "api": gateway("holder.Hold", timeout="10m")}
    with running(tmp_path, **nodes) as client, ExitStack() as stack:
        url = client.ask("api", Endpoint(), LONG_S)
        slow, idle = stack.enter_context(raw(url, hold(100)[:-1])), stack.enter_context(raw(url, post("/v1/x/Y", b"")))
        held = [stack.enter_context(raw(url, hold(size))) for size in (*[8 * MIB - KIB] * 9, 100)]

        assert select.select(held, [], [], LONG_S)[0]  # the one that was read last is refused
        (tmp_path / "go").touch()
        assert Counter(each.recv(12) for each in held) == {b"HTTP/1.1 200": 9, b"HTTP/1.1 503": 1}
        for connection, status in ((slow, b"408"), (idle, b"404")):
            connection.settimeout(LONG_S)
            assert b"".join(iter(lambda connection=connection: connection.recv(4096), b""))[9:12] == status
