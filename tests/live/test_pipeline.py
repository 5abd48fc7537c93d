"""`configs/pipeline.yaml` with real processes: programs that subscribe, kills, and what the commands say of them."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import random
import re
import sys
import time
from collections.abc import Callable
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

import zactor
from zactor.cli.main import run
from zactor.logs.reading.runlog import RunLog
from zactor.recording.extract import ActorExtract
from zactor.recording.file import read
from zactor.topology.plugins import registry

pytestmark = [pytest.mark.live, pytest.mark.platform, pytest.mark.costly]

CONFIGS = Path(__file__).parents[2] / "configs"
FILE = CONFIGS / "pipeline.yaml"
pipeline: Any = sys.modules[registry.find("./pipeline.py:Reader", CONFIGS).__module__]

Command = Callable[[str], str]


@pytest.fixture
def command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Command:
    monkeypatch.setenv("ZACTOR_DIR", str(tmp_path))

    def call(words: str) -> str:
        run([*words.split(), "-t", str(FILE)])
        return capsys.readouterr().out

    return call


def until(condition: Callable[[], object]) -> None:
    for _ in range(600):
        if condition():
            return
        time.sleep(0.1)
    raise AssertionError("it did not come about")


def rows(command: Command) -> dict[str, dict[str, Any]]:
    return {row["node"]: row for row in map(json.loads, command("ps --json").splitlines())}


@pytest.mark.extra
def test_killed_at_random_every_loss_is_counted_and_the_publisher_stays(
    command: Command, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "zactor.launch")
    others, rng = ["parsers", "parser/0", "parser/1", "counter", "alarm"], random.Random(1)
    victims = others + rng.choices(others, k=int(os.environ.get("ZACTOR_TEST_PIPELINE", "5")) - len(others))
    fed: dict[str, set[int]] = {"counter": set(), "alarm": set()}
    with zactor.launch(FILE, folder=tmp_path) as client:
        folder = tmp_path / "pipeline" / "runs" / client.book.run
        subscription = client.subscribe("reader", pipeline.Reading, timeout_s=30)

        def note_fed(node: str) -> None:
            for path in folder.glob(f"{node}.*.rec"):
                fed[node] |= {mail.id for turn in ActorExtract(read(path), node).all_turns() for mail in turn.mail}

        numbers = []
        for victim in victims:
            numbers += [reading.number for reading in islice(subscription, 50)]  # a second
            assert command(f"kill {victim}") == f"{victim}: killed\n"
            until(lambda: all(row["state"] == "ready" for row in rows(command).values()))
            if victim in fed:
                note_fed(victim)
        assert rows(command)["reader"]["restarts_in_all"] == 0
        assert re.search(r"\d+ x timer Tick\(\).*\n.*> Reading", command("trace Reading"))
        command("stop reader")
        until(lambda: not rows(command)["alarm"]["mailbox"])

        ps, lost = (command(verb).partition("dead letters: ")[2] for verb in ("ps", "lost"))
        bounds_of_mailboxes = r"up to \d+ messages? .* in the mailboxes and handlers of .*\n"  # only logs have them
        assert ps == re.sub(bounds_of_mailboxes, "", lost)
        assert "killed" in rows(command)["alarm"]["last_error"]
        assert len(set(numbers)) == len(numbers) == 50 * len(victims)

    assert "node alarm ready: it is back" in caplog.messages
    sent = ActorExtract(read(folder / "reader.1.rec"), "reader").sent  # the program got all of them
    with RunLog(folder) as log:
        events = list(log.read())
    assert not [event for event in events if event["event"] in ("line_unparsed", "handler_failed")]
    for node, key in (("counter", b""), ("alarm", b"room.")):
        note_fed(node)
        missed = {number for number, each in sent.items() if "Reading" in each.wire and key in each.body} - fed[node]
        losses = [json.loads(line) for line in command(f"lost --json -n {node}").splitlines()]
        counted = sum(each["count"] for each in losses)
        unsure = sum(event.get("subscribers", {}).get(node, 0) for event in events)
        assert {(each["message"], each["sender"]) for each in losses} == {("Reading", "reader")}
        assert len(missed) <= counted + unsure
        logging.getLogger("zactor.launch").info("%s missed %d: %d + up to %d", node, len(missed), counted, unsure)


@pytest.mark.extra
def test_a_program_retries_and_the_first_failure_is_kept_until_it_was_replayed(
    command: Command, tmp_path: Path
) -> None:
    with zactor.launch(FILE, folder=tmp_path) as client:
        first = tmp_path / "pipeline" / "runs" / client.book.run / "parser.0.first.rec"

        def kill() -> None:
            command("kill parser/0")
            assert client.ask("parser/0", pipeline.Parse(line="7 a 1"), 30, retry=True).number == 7

        with pytest.raises(zactor.ActorFailed):
            client.ask("parser/0", pipeline.Parse(line="nonsense"), retry=True)
        with pytest.raises(TypeError, match="idempotent"):
            client.ask("reader", pipeline.Tick(), retry=True)
        for _ in range(3):
            kill()
        assert "ValueError: not enough values" in rows(command)["parser/0"]["last_error"]
        assert read(first).head[3] == 1
        assert first.name in command("replay parser/0")
        kill()
        assert read(first).head[3] == 3


def test_a_ring_does_not_overwrite_the_first_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.live.process.RING_BYTES", 1)  # two segments
    with zactor.launch(FILE, folder=tmp_path, inline=True) as client:
        folder = tmp_path / "pipeline" / "runs" / client.book.run
        for poison in ("poison-1", "poison-2"):
            with pytest.raises(zactor.ActorFailed):
                client.ask("parser/0", pipeline.Parse(line=poison))
            for _ in range(20):
                client.ask("parser/0", pipeline.Parse(line="1 a 1" + " " * 10**6))

    assert b"poison-1" in (folder / "inline.first.rec").read_bytes()
    ring = read(folder / "inline.1.rec")
    assert (ring.from_start, ring.damage) == (False, [])


@pytest.mark.no_invariants  # it changes the capacity of a mailbox
@pytest.mark.extra
def test_a_program_that_does_not_read_is_named_and_goes_on_with_the_next_run(command: Command, tmp_path: Path) -> None:
    with zactor.launch(FILE, folder=tmp_path):
        client = zactor.Client(FILE)
        with pytest.raises(zactor.UserError, match="reader publishes Reading, not Total"):
            client.subscribe("reader", pipeline.Total)
        subscription = client.subscribe("reader", pipeline.Reading, key="room.*", timeout_s=30)
        next(iter(subscription._inner._feeds.values())).cell.capacity = 3
        until(lambda: re.search(r"full +Reading.* reader +@", command("lost")))
        assert subscription.missed
    with client, zactor.launch(FILE, folder=tmp_path):
        readings = list(islice(subscription, 20))
        assert (len(readings), {each.key for each in readings}) == (20, {"room.kitchen", "room.hall"})
        subscription.close()
        assert list(subscription) == []


@pytest.mark.extra
def test_an_async_subscription_and_a_retry_follow_nodes_that_move(command: Command, tmp_path: Path) -> None:
    moved = tmp_path / "moved.yaml"
    moved.write_text(FILE.read_text().replace("./", f"{CONFIGS}/"))

    async def main() -> None:
        async with zactor.launch(moved, folder=tmp_path) as client:
            subscription = client.subscribe("reader", pipeline.Reading, "garden")
            await subscription.ready()
            moved.write_text(moved.read_text() + "processes: {both: {nodes: [reader, counter]}}\n")
            up = await asyncio.create_subprocess_exec(Path(sys.executable).with_name("zactor"), "up", moved, "--yes")
            while up.returncode is None:
                await client.ask("counter", pipeline.Total(), 30, retry=True)
                await asyncio.sleep(0.005)
            assert up.returncode == 0
            await subscription.several(10_000)
            assert (await anext(subscription)).key == "garden"
            assert await client.ask("counter", pipeline.Total(), 30, retry=True)
            assert client.book.nodes["reader"] == "both"

    asyncio.run(asyncio.wait_for(main(), 60))
