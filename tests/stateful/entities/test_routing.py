"""The error of a routed call says whether the call may have taken effect, and lists of keys have each key once."""

from __future__ import annotations

import asyncio
from itertools import product
from unittest.mock import Mock

import msgspec
import pytest

from tests.stateful.entities.test_shards import Add, Fill, Items, carts, hold_commits, in_turns, world  # noqa: F401
from zactor import ConnectionLost, OutcomeUnknown, Overloaded
from zactor.kernel.addresses import ASKED, READ_FEED, WAITING, NoLeader
from zactor.kernel.formats.wire import AGAIN
from zactor.message import Opaque, encode
from zactor.stateful.entities import client, client_asks
from zactor.stateful.entities.routing.router import _sort_of
from zactor.stateful.entities.runtime import runtime_in
from zactor.stateful.sql import shard_pages
from zactor.stateful.sql.scanning import read_page
from zactor.stateful.sql.scans.messages import ScanState

# ruff: noqa: F811


def end_term(virtual, store):
    runtime_in(virtual.kernel("carts").cells["carts"]).end(store, "it has lost its majority")


def test_without_a_leader_an_ask_that_never_arrived_fails_for_certain_and_a_tell_waits(virtual, carts):
    hold_commits(virtual, carts, "ada")
    arrived = virtual.start_ask("carts:ada", Add(item="arrived"), 0.5)
    virtual.run(0.01)
    end_term(virtual, carts.store("ada"))
    virtual.run(0.01)

    virtual.tell("carts:ada", Add(item="told"))
    with pytest.raises(NoLeader):
        virtual.ask("carts:ada", Add(item="late"), 0.5)
    with pytest.raises(OutcomeUnknown):
        arrived.result()
    carts.new_terms()

    assert virtual.ask("carts:ada", Items()) == ["told"]


def test_an_ask_that_a_shard_has_refused_for_certain_does_not_count_as_unknown(virtual, carts):
    virtual.ask("carts:ada", Items())
    end_term(virtual, carts.store("ada"))  # the router does not know that yet

    with pytest.raises(NoLeader):
        virtual.ask("carts:ada", Add(item="tea"), 0.5)


def test_an_ask_whose_session_was_dropped_after_its_commit_is_not_repeated_in_the_next_session(virtual, carts):
    hold_commits(virtual, carts, "ada")
    (answer,) = in_turns(virtual, [("carts:ada", Add(item="tea"))])
    store = carts.store("ada")
    [(changes, _)] = store.held
    (session,) = (row[2:].decode() for row in changes if row.startswith(b"sS"))
    store.rows.update({row: value for row, value in changes.items() if value and row[:2] not in (b"sS", b"sQ")})
    store.rows[b"sf"] = encode(session)

    carts.new_terms()

    with pytest.raises(OutcomeUnknown, match="no longer remembers"):
        answer.result()
    assert virtual.ask("carts:ada", Items()) == ["tea"]


def test_a_router_keeps_a_bounded_number_of_messages_for_a_node_and_loses_none(virtual, carts, monkeypatch):
    monkeypatch.setattr("zactor.stateful.entities.routing.node_routes.NODE_MESSAGES_MAX", 3)
    for key in "abc":
        virtual.tell(f"carts:{key}", Add(item="tea"))

    with pytest.raises(Overloaded, match="3 messages of this process wait for carts"):
        virtual.tell("carts:d", Add(item="tea"))
    virtual.run(0.1)

    assert virtual.keys("carts") == list("abc")


ROWS_BY_KEY = {key: index % 4 for index, key in enumerate(["a", "a\0", "aa", "ab", "abc", "b", "ba", "c", "d", "é"])}


@pytest.fixture
def filled(virtual, carts):
    for key, count in ROWS_BY_KEY.items():
        virtual.ask(f"carts:{key}", Add(item="tea"))
        virtual.ask(f"carts:{key}", Fill(rows=count, size=1))


@pytest.mark.usefixtures("filled")
def test_a_list_of_keys_is_whole_and_sorted_wherever_its_pages_end(virtual, monkeypatch):
    async def ask(address, message):
        return virtual.ask(address, message)

    async def check():
        for size, (prefix, after) in product(
            (1, 2), [("", ""), ("a", ""), ("a", "aa"), ("b", "a"), ("", "b"), ("z", "")]
        ):
            monkeypatch.setattr(client, "PAGE", size)
            batches = [batch async for batch in client.key_batches(ask, "carts", prefix, after)]
            found = [key for batch in batches for key in batch or ["an empty batch"]]
            assert found == [key for key in ROWS_BY_KEY if key.startswith(prefix) and key > after]
        assert [await client.is_absent(ask, f"carts:{key}") for key in ("a", "ab", "bb")] == [False, False, True]

    asyncio.run(check())


@pytest.mark.usefixtures("filled")
def test_the_pages_of_a_query_have_each_entity_once_with_all_rows_wherever_they_end(virtual, monkeypatch):
    for rows_max, size_max in ((1, 1000), (2, 1000), (3, 1000), (4, 1000), (5, 0), (100, 0)):
        monkeypatch.setattr(shard_pages, "PAGE_ROWS", rows_max)
        monkeypatch.setattr(shard_pages, "PAGE_SIZE", size_max)
        found = []
        starts = [(slot, b"") for slot in (0, 22, 43)]

        while starts and len(found) <= len(ROWS_BY_KEY):
            slot, start = starts.pop()
            request = ScanState(columns=None, table="table", start=start, scan=1, offset=0)
            content, _ = virtual.ask(f"carts#{slot}", request)
            page = read_page(content)
            for each in page.entities:
                chunks = [chunk for table in each.rows.values() for chunk in table]
                found.append((each.key, sum(len(msgspec.msgpack.decode(chunk)) for chunk in chunks)))
            if page.start:
                starts.append((slot, page.start))

        assert sorted(found) == list(ROWS_BY_KEY.items())


@pytest.mark.parametrize("gap_s", [0.012, 0.022, 0.042, 0.082, 0.125])
def test_a_router_finds_a_new_leader_within_a_quarter_of_the_time_without_one(virtual, carts, gap_s):
    virtual.ask("carts:ada", Items())
    end_term(virtual, carts.store("ada"))
    answer = virtual.start_ask("carts:ada", Items())
    virtual.run(gap_s)

    carts.new_terms()
    virtual.run(max(0.005, gap_s / 4) + 0.001)

    assert answer.done


@pytest.mark.parametrize(("detail", "is_over"), [("not sent", True), ("sent", True), ("not sent", False)])
@pytest.mark.parametrize("is_routed", [True, False])
def test_a_client_asks_the_next_run_with_the_same_key_only_if_the_ask_never_left(
    monkeypatch, detail, is_over, is_routed
):
    loop, run, ask = Mock(), Mock(is_over=is_over), Mock(return_value=Mock(done=False))
    run.kernel.world.now_ns.return_value = 0
    monkeypatch.setattr(client_asks, "ask_numbered", ask)
    wait = Mock(done=False, deadline_ns=9, error=ConnectionLost("", detail), message=Items())
    future = client_asks.RoutedAskFuture(loop=loop).begin(run, wait, set())
    future.hold = Mock()

    wait.notify(wait)
    future.ask_again(lambda *_given: (run, wait.target, is_routed))
    for call in loop.call_later.mock_calls:  # the deadline of the first attempt
        _, give_up, attempt = call.args
        give_up(attempt)

    goes_on = detail == "not sent" and is_over and is_routed
    assert [call.args[3] for call in ask.call_args_list] == ([wait.parent.chain] if goes_on else [])
    assert future.done() != goes_on


@pytest.mark.parametrize("chain", [None, (("session", 1), (AGAIN, 0)), (("session", 0), (ASKED, 0))])
def test_an_ask_without_an_idempotency_key_travels_by_its_name_alone(chain):
    assert _sort_of(Opaque(name=READ_FEED, body=b""), Mock(**{"parent.chain": chain})) == (WAITING, ())
