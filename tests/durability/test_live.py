"""Durable actors in real processes. The commands for them are in `tests/cli/transcripts/state.txt`."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import Any

import pytest

import zactor
from tests.durability.kills import CONFIGS, kill_under_load
from zactor import registry
from zactor.debug.recording import read
from zactor.debug.replay import Replay
from zactor.live import host

pytestmark = pytest.mark.live

pipeline: Any = sys.modules[registry.find("./pipeline.py:Parser", CONFIGS).__module__]


def test_kills_under_load_lose_nothing_and_repeat_nothing(tmp_path: Path) -> None:
    assert "are exact" in asyncio.run(kill_under_load(12, tmp_path))


def test_an_ask_goes_on_in_the_next_run_whose_actor_replays_from_a_checkpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host, "RING_BYTES", 1)  # two segments
    monkeypatch.setenv("ZACTOR_DIR", str(tmp_path))
    file, line = tmp_path / "one.yaml", pipeline.Parse(line="1 a 1" + " " * 10**6)
    file.write_text(f"name: one\nnodes:\n  parser: {{kind: '{CONFIGS}/pipeline.py:Parser'}}\n")

    async def main() -> str:
        async with zactor.launch(file, folder=tmp_path):
            client = await zactor.AsyncClient(file).__aenter__()
            await client.ask("parser", line, 60)
        waiting = client.ask("parser", line, 60)
        async with zactor.launch(file, folder=tmp_path, inline=True) as inner:
            await waiting
            for _ in range(18):
                await client.ask("parser", line, 60)
            assert await client.ask("parser", pipeline.Total(), 60) == 20
            await client.close()
            return inner.book.run

    ring = read(tmp_path / "one" / "runs" / asyncio.run(main()) / "inline.1.rec")

    outcome = Replay(ring, "parser").run()
    assert (ring.from_start, outcome.difference) == (False, None)
    assert outcome.outputs
