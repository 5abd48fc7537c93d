"""The settings of the file system act as they stand now, also on what was stored or begun before a change."""

from __future__ import annotations

import queue
import time
from types import SimpleNamespace

import httpx
import pytest

from nodes.files.messages import BLOCK_SIZE
from nodes.files.s3 import gateway, multipart
from nodes.files.s3.actor import Endpoint
from tests.live.running import PATIENCE_S, private_runtime
from tests.nodes.files.conftest import System
from zactor.launchers.launch import launch
from zactor.topology.build import Node, Topology

pytestmark = pytest.mark.costly

CONTENT = bytes(range(256)) * 1_024  # four blocks


def change(system: System, **settings: int) -> None:
    system.kill("metadata")
    system.settings |= settings
    system.restart("metadata")


@pytest.mark.parametrize(("before", "after"), [(1, 3), (3, 1)])
def test_old_and_new_files_get_the_new_number_of_copies(before: int, after: int) -> None:
    system = System(copies=before, repair_after=5 * 10**9)
    system.put("/old", CONTENT)

    change(system, copies=after)
    system.run(15)
    system.put("/new", CONTENT)

    system.check_copies("/old", after)
    system.check_copies("/new", after)
    assert len(system.chunk_files()) == 2 * after


@pytest.mark.parametrize(("before", "after"), [(1, 4), (4, 1)])
def test_new_files_get_the_new_chunk_size_and_old_ones_stay_readable(before: int, after: int) -> None:
    system = System(servers=2, chunk_size=before * BLOCK_SIZE)
    system.put("/old", CONTENT)

    change(system, chunk_size=after * BLOCK_SIZE)
    system.put("/new", CONTENT)

    assert [len(system.content(path).chunks) for path in ("/old", "/new")] == [4 // before, 4 // after]
    for path in ("/old", "/new"):
        assert system.get(path, offset=3 * BLOCK_SIZE - 1) == CONTENT[3 * BLOCK_SIZE - 1 :]


@pytest.mark.parametrize(("before_s", "after_s"), [(10, 40), (40, 10)])
def test_a_server_that_was_away_before_is_replaced_after_the_new_time(before_s: int, after_s: int) -> None:
    system = System(repair_after=before_s * 10**9)
    system.put("/a", b"small")
    away = system.content("/a").chunks[0].servers[0]
    system.kill(away)
    system.run(3)

    change(system, repair_after=after_s * 10**9)

    system.run(after_s - 4)
    assert away in system.content("/a").chunks[0].servers
    system.run(15)
    assert away not in system.content("/a").chunks[0].servers


@pytest.mark.parametrize(("before_s", "after_s"), [(0, 5), (3_000, 5), (5, 3_000), (5, 0)])
def test_damage_is_found_within_the_new_round_of_scrubbing(before_s: int, after_s: int) -> None:
    system = System(servers=1, copies=1, scrub_every=before_s * 10**9)
    system.put("/a", CONTENT)
    system.kill("store/0")
    system.scrub_every = after_s * 10**9
    system.restart("store/0")
    system.run(1)

    system.disk.files[system.chunk_files()[0]][100] ^= 1
    system.run(12)

    assert bool(system.events("block_corrupt")) == (after_s == 5)


@pytest.mark.live
@pytest.mark.parametrize(("before", "after", "expired"), [("1h", "1d", 0), ("1d", "1h", 1)])
def test_an_upload_from_before_expires_after_the_new_time(tmp_path, monkeypatch, before, after, expired) -> None:
    counts = queue.SimpleQueue()
    expire = multipart.expire

    async def counted(files, before_ns):
        counts.put(count := await expire(files, before_ns))
        return count

    def launched(expire_after):
        settings = {"listen": "127.0.0.1:0", "expire_after": expire_after}
        nodes = {
            "metadata": Node("files.metadata", links={"servers": "store"}, settings={"copies": 1}, record="off"),
            "store": Node("files.server", record="off"),
            "s3": Node("files.s3", links={"files": "metadata"}, settings=settings, record="off"),
        }
        return launch(Topology(name="expiry", nodes=nodes), inline=True, folder=tmp_path)

    with private_runtime():
        with launched(before) as client, httpx.Client(trust_env=False) as http:
            url = client.ask("s3", Endpoint())
            http.put(f"{url}/bucket").raise_for_status()
            http.post(f"{url}/bucket/key?uploads").raise_for_status()
        two_hours_later = SimpleNamespace(**vars(time) | {"time_ns": lambda: time.time_ns() + 7_200 * 10**9})
        monkeypatch.setattr(gateway, "time", two_hours_later)
        monkeypatch.setattr(multipart, "expire", counted)

        with launched(after):
            assert counts.get(timeout=PATIENCE_S) == expired
