"""Clients and processes of zactor 0.2.0, which know no bundles, call entities of this version, and are called."""

from __future__ import annotations

import json
import sys

import pytest

from tests.cli.transcript import Place
from tests.support.older import python_with

pytestmark = [pytest.mark.extra, pytest.mark.live]

TOPOLOGY = """\
name: mixed
hosts:
  a: {address: 127.0.0.1}
  b: {address: 127.0.0.2, ssh: 127.0.0.2, python: %s, folder: %s}
nodes:
  new: {kind: ./tally.py:Tally, shards: 2, hosts: [a]}
  old: {kind: ./tally.py:Tally, shards: 2, hosts: [b]}
"""

SSH = '#!/bin/sh\nfor script; do :; done\nexec sh -c "$script"\n'
"""Stands for ssh, and runs the agent of the second host here."""

TALLY = """\
import asyncio, sys
from zactor import Actor, ActorFailed, AsyncClient, Message, Ref, on
class Add(Message[int], wire="t.Add"):
    amount: int = 1
    also: str = ""
class Tally(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.total = 0
    @on
    def add(self, message: Add) -> int:
        self.total += message.amount
        if message.amount < 0:
            raise ValueError
        if message.also:
            self.tell(Ref(message.also), Add())
        return self.total
async def main(key):
    async with AsyncClient("mixed") as client:
        for node, other in (("new", "old"), ("old", "new")):
            own, echo = f"{node}:{key}", f"{other}:echo of {key}"
            await client.send(own, Add())
            asks = [client.ask(own, Add(also=echo), 60) for _ in range(300)]
            asks += [client.ask(own, Add(amount=-1), 60)]
            asks += [client.ask(own, Add(), 60, idempotency_key="once") for _ in range(2)]
            *totals, failure, first, again = await asyncio.gather(*asks, return_exceptions=True)
            assert (totals, type(failure), first, again) == (list(range(2, 302)), ActorFailed, 302, 302)
            while (total := await client.ask(echo, Add(amount=0), 60)) < 300:
                await asyncio.sleep(0.1)
            print(total)
if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
"""


def test_bursts_are_exact_between_both_versions_and_an_older_recording_replays(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    older = python_with("0.2.0", tmp_path_factory)
    place = Place(has_own_code=True)
    place.environment["HOME"] = str(place.base)  # an agent notes its folder there
    (place.folder / "mixed.yaml").write_text(TOPOLOGY % (older, place.base / "b"))
    (place.folder / "tally.py").write_text(TALLY)
    (place.base / "bin" / "ssh").write_text(SSH)
    (place.base / "bin" / "ssh").chmod(0o755)

    def lines(command: str) -> list[str]:
        done = place.shell(command)
        assert done.code == 0, done
        return done.out.splitlines()

    try:
        lines("zactor up -d mixed.yaml --timeout 120s")
        versions = {row["node"][:3]: row["version"] for row in map(json.loads, lines("zactor ps --json"))}
        assert versions["old"] == "0.2.0" != versions["new"]

        assert lines(f"{sys.executable} tally.py ada") == lines(f"{older} tally.py bo") == ["300", "300"]

        for address in ("old:ada", "new:ada", "new:bo"):
            rows = map(json.loads, lines(f"zactor replay {address} --json"))
            assert [row["inputs"] for row in rows if "inputs" in row] == [303]
    finally:
        place.shell("zactor down")
        place.close()
