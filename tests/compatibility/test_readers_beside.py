"""A key with the right `read` beside zactor 0.5.0, which refuses the key and so never ignores its limit."""

from __future__ import annotations

import json

import httpx
import pytest

from tests.cli.transcript import Place
from tests.live.running import PATIENCE_S
from tests.support.older import python_with

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """
name: mixed
hosts: {a: {address: 127.0.0.1}}
nodes:
  kv: {kind: raft.peer, links: {peers: kv}, settings: {machine: kv.store}}
  api: {kind: gateway.http, links: {nodes: kv}, settings: {listen: "127.0.0.1:0", expose: "kv.*"}}
"""


def test_an_older_process_launcher_or_client_refuses_a_key_that_only_reads(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    older = f"{python_with('0.5.0', tmp_path_factory)} -P -m zactor.cli.main"
    place = Place(has_own_code=True)
    (place.folder / "mixed.yaml").write_text(TOPOLOGY)

    def run(line: str) -> str:
        done = place.shell(line)
        assert done.code == 0, done.err
        return done.out.strip()

    def refusal(line: str) -> str:
        done = place.shell(line)
        assert done.code != 0, done.out
        return done.err

    try:
        run("zactor up -d mixed.yaml --timeout 60s && zactor key new reader --may read")
        token = run("zactor key new page --may read --token")
        assert "does not let you ask" in refusal(f"{older} kv put greeting bye -t reader.key")
        run(f"zactor down && {older} up -d mixed.yaml --timeout 60s")

        run("zactor key new asker --may ask && zactor kv put greeting hello -t asker.key")
        key, asker = (json.loads((place.folder / name).read_text()) for name in ("reader.key", "asker.key"))
        (place.folder / "reader.key").write_text(json.dumps(key | {"addresses": asker["addresses"]}))  # new ports
        for command, words in (("zactor", "has rejected the key reader"), (older, "does not let reader in")):
            assert words in refusal(f"{command} kv put greeting bye -t reader.key")
        url = f"{run('zactor ask api Endpoint')}/v1/kv/OpenSession"
        answer = httpx.post(url, headers={"authorization": f"Bearer {token}"}, timeout=PATIENCE_S, trust_env=False)
        assert answer.status_code == 401
        assert "is too old for the permission read" in refusal("zactor key new late --may read")
        assert not (place.folder / "late.key").exists()
        assert run("zactor kv get greeting") == "hello"
    finally:
        place.close()
