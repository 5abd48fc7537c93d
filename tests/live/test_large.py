"""Large messages between real processes: at their full size, at the end of a client, and through shared memory."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import zlib
from pathlib import Path

import numpy as np
import pytest

from tests.kernel.large import mapped_blocks
from tests.live import soak_camera
from tests.live.large_actors import Checksums, Content, Nested, Picture, Sum, Way
from tests.live.running import Launched, eventually
from zactor import Client, TooLarge
from zactor.live.net import ipc
from zactor.system.sockets import with_descriptor

pytestmark = [pytest.mark.live, pytest.mark.extra]

ACTORS = Path(__file__).with_name("large_actors.py")
GIB = 1 << 30


def gallery(transport: str = "ipc") -> str:
    return f"""
name: large
nodes:
  gallery: {{kind: '{ACTORS}:Gallery'}}
processes:
  back: {{nodes: [gallery], transport: {transport}}}
"""


@pytest.mark.parametrize("transport", ["ipc", "tcp"])
def test_a_client_that_closes_at_once_still_delivers(tmp_path: Path, runtime: Path, transport: str) -> None:
    content = np.arange(50_000_000, dtype=np.uint32).tobytes()
    with Launched(tmp_path, gallery(transport)).ready() as launched:
        book = launched.run_folder() / "book.json"

        with Client(book) as client:
            client.send("gallery", Content(content=content))

        with Client(book) as client:
            assert eventually(lambda: client.ask("gallery", Checksums(), 60)) == [zlib.crc32(content)]


@pytest.mark.parametrize(
    ("transport", "switch", "way"), [("ipc", "", "shared"), ("ipc", "no", "socket"), ("tcp", "", "socket")]
)
def test_only_socket_files_share_memory_which_an_idle_pool_frees(
    tmp_path: Path, runtime: Path, transport: str, switch: str, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    names_before = set(Path("/dev/shm").glob("*zactor*"))
    blocks_before = set(mapped_blocks(os.getpid()))  # of earlier tests in this process
    with Launched(tmp_path, gallery(transport)).ready() as launched:
        monkeypatch.setenv("ZACTOR_SHARED_MEMORY", switch)
        with Client(launched.run_folder() / "book.json") as client:
            ways = [client.ask("gallery", Way(pixels=np.ones(3_000_000, np.uint8)), 60) for _ in range(5)]

            assert ways[-1] == way
            assert set(Path("/dev/shm").glob("*zactor*")) == names_before
            eventually(lambda: not mapped_blocks(launched.pid("back")))
            eventually(lambda: set(mapped_blocks(os.getpid())) <= blocks_before)


@pytest.mark.parametrize("refusals", ["rrrr....", "....rr..r.rr"])
def test_while_the_system_refuses_descriptors_arrays_take_the_socket(
    tmp_path: Path, runtime: Path, refusals: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Linux has no such limit for root, and counts the descriptors of all of a user's processes. So this pretends."""
    refused = []

    def refusing(descriptor: int) -> object:
        if sign == "r":
            refused.append(number)
            raise OSError(errno.ETOOMANYREFS, os.strerror(errno.ETOOMANYREFS))
        return with_descriptor(descriptor)

    monkeypatch.setattr(ipc, "with_descriptor", refusing)
    with Launched(tmp_path, gallery()).ready() as launched, Client(launched.run_folder() / "book.json") as client:
        client.ask("gallery", Checksums(), 60)
        for number, sign in enumerate(refusals):  # noqa: B007 - `refusing` reads both
            pixels = np.full(20_000_000, number, np.uint8)
            assert client.ask("gallery", Sum(pixels=pixels), 60) == number * len(pixels)

        assert refused == [number for number, sign in enumerate(refusals) if sign == "r"]
        assert client.ask("gallery", Way(pixels=pixels), 60) == "shared"
        assert not [line for line in launched.log_lines("back") if "rejected" in line or "peer_lost" in line]


def test_while_a_client_sends_1_gib_to_the_process_of_a_raft_leader_no_election_is_held(
    tmp_path: Path, runtime: Path
) -> None:
    """With the usual timeout a busy machine holds elections by itself. One step for a whole GiB would still show."""
    topology = f"""
name: large
peer_timeout: 60s
nodes:
  kv: {{kind: raft.peer, replicas: 3, links: {{peers: kv}}, settings: {{machine: kv.store, election_timeout: 1s}}}}
  gallery: {{kind: '{ACTORS}:Gallery', replicas: 3}}
processes:
  p0: {{nodes: [kv/0, gallery/0]}}
  p1: {{nodes: [kv/1, gallery/1]}}
  p2: {{nodes: [kv/2, gallery/2]}}
"""
    with Launched(tmp_path, topology).ready() as launched:

        def leaders() -> list[tuple[int, int]]:
            logs = {index: map(json.loads, launched.log_lines(f"p{index}")) for index in range(3)}
            return sorted((e["term"], i) for i, events in logs.items() for e in events if e["event"] == "became_leader")

        before = eventually(leaders)
        node = f"gallery/{before[-1][1]}"
        pixels = np.broadcast_to(np.arange(256, dtype=np.uint8), (GIB // 256, 256))

        async def send_all() -> list[int]:
            async with launched.client() as client:
                with pytest.raises(TooLarge):
                    await client.ask(node, Picture(pixels=np.broadcast_to(np.uint8(0), GIB + 1)))
                messages = (
                    Picture(pixels=pixels),
                    Nested(arrays=[pixels[:1], pixels[1:]]),
                    Content(content=bytes(GIB)),
                )
                return [await client.ask(node, message, 300) for message in messages]

        assert asyncio.run(send_all()) == [GIB] * 3
        assert leaders() == before


def test_all_that_viewers_hold_stays_while_they_fork_pause_and_die(tmp_path: Path, runtime: Path) -> None:
    assert "slice in a child right" in soak_camera.soak(tmp_path, seconds=36, rate=3)
