"""`python -m tests.bench.changes`: the CPU time of `replay --changes` and `--stop-when`, beside a plain replay."""

from __future__ import annotations

import contextlib
import os
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from tests.debug.recorded_actor import Recorded
from zactor import Actor, Message, on
from zactor.cli.main import run

VALUES = 1000

FLAGS = {
    "--changes count": ["--changes", "count"],
    "--changes values": ["--changes", "values"],
    "--stop-when": ["--stop-when", "self.count < old.count"],
    "--changes": ["--changes"],
}


class Hit(Message[None]):
    number: int


@dataclass
class Account:
    cents: int


class Numbers(Actor):
    """A dict of 1,000 numbers."""

    def on_start(self) -> None:
        self.count = 0
        self.values = {f"key-{number}": 0 for number in range(VALUES)}

    @on
    def hit(self, message: Hit) -> None:
        self.count += 1
        self.values[f"key-{message.number % VALUES}"] += 1


class Objects(Actor):
    """A list of 1,000 objects."""

    def on_start(self) -> None:
        self.count = 0
        self.values = [Account(0) for _ in range(VALUES)]

    @on
    def hit(self, message: Hit) -> None:
        self.count += 1
        self.values[message.number % VALUES].cents += 1


class Log(Actor):
    """A list that grows with each message."""

    def on_start(self) -> None:
        self.count = 0
        self.values: list[tuple[int, int]] = []

    @on
    def hit(self, message: Hit) -> None:
        self.count += 1
        self.values.append((self.count, message.number))


def cpu_s(folder: str, flags: list[str]) -> float:
    """Return the least CPU time of three replays, without the start of Python."""
    spans = []
    with open(os.devnull, "w") as nowhere, contextlib.redirect_stdout(nowhere), contextlib.redirect_stderr(nowhere):
        for _ in range(3):
            began_s = time.process_time()
            code = run(["replay", "a", "-r", folder, *flags])
            spans.append(time.process_time() - began_s)
            assert code == ("--stop-when" in flags), f"the replay has ended with {code}"
    return min(spans)


def measure(kind: type[Actor], count: int, at_once: int) -> str:
    with tempfile.TemporaryDirectory() as folder:
        recorded = Recorded(Path(folder), kind)
        for first in range(0, count, at_once):
            recorded.send(*(Hit(number=7919 * number) for number in range(first, first + at_once)))
        recorded.end()
        plain_s = cpu_s(folder, [])
        ratios = ", ".join(f"{name} {cpu_s(folder, flags) / plain_s:.1f}" for name, flags in FLAGS.items())
    return f"{kind.__doc__} {count:,} messages, {at_once} at a time: {plain_s * 1e6 / count:.0f} µs each; {ratios}"


if __name__ == "__main__":
    from tests.bench import changes  # a recording names the module of each class

    for kind in (changes.Numbers, changes.Objects, changes.Log):
        for count, at_once in ((2000, 1), (20_000, 1), (2000, 100)):
            print(changes.measure(kind, count, at_once), flush=True)
