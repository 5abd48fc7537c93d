"""Puts, gets and repairs of files go on over 2 Mbit/s and less, send nothing twice, and still notice a dead server."""

from __future__ import annotations

from collections.abc import Awaitable, Iterator

import pytest

from nodes.files.chunkserver.actor import FileServer
from nodes.files.metaserver.actor import Metadata
from nodes.files.workload import content_of
from tests.nodes.files.conftest import DoContent, DoGet, DoPut, User
from zactor.sim.world import Knobs
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

SERVERS = ("store/0", "store/1", "store/2")
CONTENT = content_of(7 << 20)
ASK_S = 600


@pytest.fixture
def stage() -> Iterator[Simulated]:
    with Simulated(1, knobs=Knobs()) as stage:
        for name in SERVERS:
            stage.add(name, FileServer)
        stage.add("metadata", Metadata, servers=SERVERS, copies=2, chunk_size=2 << 20, repair_after=2 * 10**9)
        stage.add("user", User, metadata=["metadata"])
        stage.run(2)
        yield stage


def narrow(stage: Simulated, node: str, bits_per_s: int) -> None:
    stage.do("narrow", node, others=("user", "metadata", *SERVERS), bits_per_s=bits_per_s)
    stage.do("far", node, others=("user", "metadata", *SERVERS), by_ns=75_000_000)


def carried_bytes(stage: Simulated, source: str, target: str) -> int:
    return stage.sim.network.way(source, target).bottlenecks[0].passed_bytes


def servers_of(stage: Simulated) -> list[tuple[str, ...]]:
    return [chunk.servers for chunk in stage.ask("user", DoContent(path="/f")).chunks]


@pytest.mark.parametrize("bits_per_s", [2_000_000, pytest.param(400_000, marks=pytest.mark.extra)])
def test_a_client_behind_a_narrow_link_moves_each_byte_once(stage: Simulated, bits_per_s: int) -> None:
    narrow(stage, "user", bits_per_s)

    stage.ask("user", DoPut(path="/f", content=CONTENT), ASK_S)
    assert stage.ask("user", DoGet(path="/f"), ASK_S) == CONTENT

    assert carried_bytes(stage, "user", "store/0") < 1.05 * len(CONTENT)
    assert carried_bytes(stage, "store/0", "user") < 1.05 * len(CONTENT)
    assert not stage.logged("lease_ended")


def test_small_files_that_wait_for_each_other_are_sent_once(stage: Simulated) -> None:
    narrow(stage, "user", 2_000_000)
    content = CONTENT[:60_000]

    puts = [stage.start_ask("user", DoPut(path=f"/{number}", content=content), ASK_S) for number in range(30)]
    stage.until(lambda: all(put.done for put in puts))

    assert [put.result().size for put in puts] == [len(content)] * 30
    assert carried_bytes(stage, "user", "store/0") < 1.1 * 30 * 2 * len(content)


def test_a_server_behind_a_narrow_link_stays_in_its_chains_and_gets_its_repairs_once(stage: Simulated) -> None:
    narrow(stage, "store/2", 500_000)
    stage.ask("user", DoPut(path="/f", content=CONTENT), ASK_S)
    assert any("store/2" in servers for servers in servers_of(stage))

    stage.kill("store/0", stay=True)
    while not all(set(servers) == {"store/1", "store/2"} for servers in servers_of(stage)):
        assert not stage.logged("copy_failed")
        stage.run(5)

    assert carried_bytes(stage, "store/1", "store/2") < 1.05 * len(CONTENT)


@pytest.mark.parametrize("message", [DoPut(path="/g", content=CONTENT), DoGet(path="/f")], ids=["put", "get"])
def test_a_server_that_is_down_holds_a_transfer_up_for_seconds(stage: Simulated, message: DoPut | DoGet) -> None:
    stage.ask("user", DoPut(path="/f", content=CONTENT), ASK_S)
    stage.kill("store/0", stay=True)

    assert stage.ask("user", message, timeout_s=25)


def test_a_server_that_answers_probes_and_no_frame_is_left_in_the_end(
    stage: Simulated, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = stage.actor("store/0")
    written = server._space.written

    async def blocking_for_chunks(write: Awaitable[object], *chunk: int) -> object:
        outcome = await written(write, *chunk)
        if chunk:
            await server.sleep(10 * ASK_S)
        return outcome

    monkeypatch.setattr(server._space, "written", blocking_for_chunks)

    stage.ask("user", DoPut(path="/f", content=CONTENT), ASK_S)

    assert not any("store/0" in servers for servers in servers_of(stage))
