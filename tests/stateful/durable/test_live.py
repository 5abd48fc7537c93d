"""Durable actors in real processes. The commands for them are in `tests/cli/transcripts/state.txt`."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import zactor
from tests.cli.transcript import Place
from tests.docs.pages import ROOT
from tests.stateful.durable.kills import kill_under_load
from zactor.debug.replays.replay import Replay
from zactor.recording.file import read
from zactor.topology.plugins import registry

pytestmark = pytest.mark.live

CONFIGS = ROOT / "configs"
pipeline: Any = sys.modules[registry.find("./pipeline.py:Parser", CONFIGS).__module__]


@pytest.mark.extra
def test_kills_under_load_lose_nothing_and_repeat_nothing(tmp_path: Path) -> None:
    assert "are exact" in asyncio.run(kill_under_load(12, tmp_path))


def test_an_ask_goes_on_in_the_next_run_whose_actor_replays_from_a_checkpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zactor.live.process.RING_BYTES", 1)  # two segments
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


LEAVING = """
import os
import sys
from zactor import Actor, Message, Secret, on

class Quit(Message[None]):
    pass

class Plain(Actor):
    @on
    async def quit(self, _message: Quit) -> None:
        await self.disk.replace("file", b"it starts a thread of the disk")
        sys.exit(3)

class Kept(Actor, durable=True):
    key: Secret

    def on_start(self) -> None:
        self.keys = [self.key]

    @on
    def quit(self, _message: Quit) -> None:
        self.keys.clear()
        os._exit(3)
"""


@pytest.fixture
def place() -> Iterator[Place]:
    made = Place()
    (made.folder / "leaving.py").write_text(LEAVING)
    nodes = "  plain: {kind: ./leaving.py:Plain}\n  kept: {kind: ./leaving.py:Kept, settings: {key: word}}\n"
    (made.folder / "topology.yaml").write_text(f"name: leaving\nnodes:\n{nodes}")
    assert made.shell("zactor up -d").code == 0
    yield made
    made.close()


@pytest.mark.extra
def test_sys_exit_fails_an_actor_and_a_message_that_kills_is_set_aside(place: Place) -> None:
    assert "SystemExit: 3" in place.shell("zactor ask plain Quit --timeout 50s 2>&1").out

    assert "killed its process twice" in place.shell("zactor ask kept Quit --timeout 50s 2>&1").out
    assert place.shell("zactor state get kept --json").out == '{"keys":["***"]}\n'


@pytest.mark.extra
def test_a_state_with_a_secret_replays_after_it_was_shown(place: Place) -> None:
    said = place.shell("zactor state get kept && zactor down && zactor replay kept")

    assert said.code == 0, said
