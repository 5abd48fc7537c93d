"""A message that kills or blocks its process is parked, and does not take all copies along."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import pytest

from zactor import ActorFailed, launch
from zactor.topology.plugins import registry

pytestmark = [pytest.mark.live, pytest.mark.extra]

KIND = """
import os
import time

from zactor import Actor, Message, on


class Add(Message[int]):
    harm: str = ""
    witness: str = ""


class Mine(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        if message.harm:
            with open(message.witness, "a") as file:
                file.write("x")
            # The second attempt blocks until the first has ended and another copy leads. If it ended before that
            # election, it would be committed.
            os._exit(9) if message.harm == "kill" else time.sleep(4 if os.path.getsize(message.witness) == 1 else 5.5)
        self.total += 1
        return self.total
"""


@pytest.mark.parametrize(("harm", "copies"), [("kill", 1), ("kill", 3), ("block", 3)])
def test_it_runs_twice_and_costs_the_other_keys_nothing(tmp_path: Path, harm, copies):
    (tmp_path / f"mine_{harm}{copies}.py").write_text(KIND)
    kind, witness = f"./mine_{harm}{copies}.py:Mine", tmp_path / "witness"
    patience = ", hung_after: 1s" if copies > 1 else ""
    (tmp_path / "mines.yaml").write_text(
        f"name: mines\nnodes:\n  mines: {{kind: {kind}, copies: {copies}, shards: 1{patience}}}\n"
    )
    add = sys.modules[registry.find(kind, tmp_path).__module__].Add

    async def main():
        async with launch(tmp_path / "mines.yaml", timeout_s=120) as client:
            assert await client.ask("mines:good", add(), 120) == 1
            bad = client.ask("mines:bad", add(harm=harm, witness=str(witness)), 120)
            good = [client.ask("mines:good", add(), 120) for _ in range(5)]
            with pytest.raises(ActorFailed, match=r"is parked as mines#\d+: it killed .*its process twice"):
                await bad
            assert await asyncio.gather(*good) == [2, 3, 4, 5, 6]

    asyncio.run(main())
    assert witness.read_text() == "xx"
