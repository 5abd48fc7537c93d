"""Processes that stop, and runs that end, while tells to entities are on their way."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.transcript import forking
from tests.entities.carts import Add, Items
from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import Served, served
from zactor import Client, OutcomeUnknown

pytestmark = [pytest.mark.live, pytest.mark.extra]

NODES = {
    "carts": {"kind": "./carts.py:Cart", "replicas": 2, "shards": 2},
    "leaver": {"kind": "./carts.py:Leaver", "links": {"carts": "carts"}},
}


@pytest.fixture
def place(monkeypatch: pytest.MonkeyPatch) -> Iterator[Served]:
    with served(None, Path(__file__).with_name("carts.py")) as running:
        monkeypatch.setenv("XDG_RUNTIME_DIR", running.place.environment["XDG_RUNTIME_DIR"])
        yield running


@pytest.mark.parametrize("processes", [{}, {"all": {"nodes": ["carts", "leaver"]}}], ids=["apart", "together"])
def test_down_delivers_what_a_plain_actor_tells_as_it_stops(place: Served, processes: dict) -> None:
    place.up(NODES, processes=processes)

    down = place.place.run("zactor down")
    place.zactor("up -d served.yaml --timeout 60s")

    assert (down.code, down.err) == (0, "")
    assert len(place.zactor("state list carts --prefix bye").split()) == 20


def test_a_stop_reports_the_tells_that_no_shard_has_taken(place: Served) -> None:
    place.up(NODES)
    place.zactor("stop carts")

    stop = place.place.shell(forking("zactor stop leaver"))

    assert "leaver: unfinished: no shard has confirmed some messages, which may be lost: 20 for carts" in stop.err
    assert "Add x 20  leaver  carts:*" in place.zactor("lost")


def test_a_client_reports_the_tells_of_a_run_that_has_ended_and_goes_on(place: Served) -> None:
    place.up({"ledger": {"kind": "./carts.py:Ledger", "copies": 3}}, processes={"all": {"nodes": ["ledger"]}})
    with Client("served") as client:
        run = client.book.run
        place.zactor("stop ledger/0 ledger/1")
        client.send("ledger", Add(item="late"))

        place.zactor("down")
        place.zactor("up -d served.yaml --timeout 60s")
        eventually(lambda: client.book.run != run)

        with pytest.raises(OutcomeUnknown, match="1 for ledger"):
            client.flush()
        assert client.ask("ledger", Items(), PATIENCE_S) == []
