"""The key-value store beside zactor 0.4.0: a running group is upgraded peer by peer."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.cli.transcript import Place
from tests.support.older import ROOT, python_with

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
    protocol: str, tmp_path_factory: pytest.TempPathFactory, tmp_path: Path
) -> None:
    older = Path(python_with("0.4.0", tmp_path_factory)).parent
    installed = tmp_path / "installed"
    installed.symlink_to(older)
    place = Place(has_own_code=True)
    (place.folder / "mixed.yaml").write_text(TOPOLOGY % protocol)

    def zactor(line: str, code: Path = installed) -> str:
        done = place.shell(f"PYTHONPATH={code} {sys.executable} -P -m zactor.cli.main {line}")
        assert done.code == 0, done.err
        return done.out

    try:
        zactor("up -d mixed.yaml --timeout 60s")
        lease = zactor("kv lease grant 1h").split()[1]
        installed.unlink()
        installed.symlink_to(ROOT)
        keys = []
        for peer in range(3):
            zactor(f"restart kv/{peer}")
            for leader in ("kv/0", "kv/2"):  # the first one is new from the start, and the last one old until the end
                if protocol == "raft":  # Paxos cannot hand over: its leader changes when it is restarted
                    zactor(f"raft transfer {leader}")
                for code in (older, ROOT):
                    keys.append(f"key{len(keys)}")
                    zactor(f"kv put {keys[-1]} of-{keys[-1]} --lease {lease}", code)

        assert [zactor(f"kv get {key}").strip() for key in keys] == [f"of-{key}" for key in keys]
        assert zactor("logs --level error") == ""
    finally:
        place.shell("zactor down")
        place.close()
