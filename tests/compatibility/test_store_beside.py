"""The key-value store beside zactor 0.4.0 and 0.5.0: a running group is upgraded peer by peer."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest

from tests.compatibility.upgraded import Installation
from tests.live.running import eventually
from tests.support.older import ROOT

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """\
name: mixed
nodes:
  kv:
    kind: %s.peer
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store}
"""


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_peers_and_clients_of_both_versions_lose_no_put_and_no_lease(
    protocol: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    with Installation("0.4.0", TOPOLOGY % protocol, tmp_path_factory) as installation:
        zactor = installation.zactor
        zactor("up -d mixed.yaml --timeout 60s")
        lease = zactor("kv lease grant 1h").out.split()[1]
        installation.install(ROOT)
        keys = []
        for peer in range(3):
            zactor(f"restart kv/{peer}")
            for leader in ("kv/0", "kv/2"):  # the first one is new from the start, and the last one old until the end
                if protocol == "raft":  # Paxos cannot hand over: its leader changes when it is restarted
                    zactor(f"raft transfer {leader}")
                for code in (installation.older, ROOT):
                    keys.append(f"key{len(keys)}")
                    zactor(f"kv put {keys[-1]} of-{keys[-1]} --lease {lease}", code)

        assert [zactor(f"kv get {key}").out.strip() for key in keys] == [f"of-{key}" for key in keys]
        assert zactor("logs --level error").out == ""


FILL = """\
import asyncio, os
from nodes.kv import connect

async def main():
    async with connect("mixed") as kv:
        for number in range(20):
            await kv.put(b"%d" % number, os.urandom(200_000))

asyncio.run(main())
"""


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_large_values_and_snapshots_pass_between_0_5_0_and_this_version(
    protocol: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    topology = TOPOLOGY.replace("kv.store", "kv.store, snapshot_bytes: 256KiB, keep_bytes: 1KiB") % protocol
    with Installation("0.5.0", topology, tmp_path_factory) as installation:
        zactor = installation.zactor
        (installation.place.folder / "fill.py").write_text(FILL)

        def fill() -> None:
            assert not installation.place.shell(f"{sys.executable} fill.py").code

        def catch_up(peer: str, code: Path) -> None:
            zactor(f"stop {peer}")
            for _ in range(3):  # a snapshot waits until the journal is large compared with the state
                fill()
            installation.install(code)
            zactor(f"start {peer}")
            fill()
            eventually(lambda: f"{peer} " in zactor("logs --event snapshot_installed").out)
            eventually(lambda: len(set(re.findall(r'"applied": ?(\d+)', zactor(f"{protocol} status --json").out))) == 1)

        zactor("up -d mixed.yaml --timeout 60s")
        catch_up("kv/0", ROOT)  # the leader is old
        zactor("restart kv/1")
        catch_up("kv/2", installation.older)  # the leader is new

        assert zactor("logs --level error").out == ""
