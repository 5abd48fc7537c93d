"""A project whose files a test edits, and whose topology it runs by the real commands."""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from tests.cli.transcript import TIMEOUT_S, Outcome, Place, forking
from zactor import Client
from zactor.live.home.folders import Home


class Project:
    """The folder of a topology `name`."""

    def __init__(self, place: Place, name: str) -> None:
        self.place = place
        self.folder = place.folder / "project"
        self.home = Home(self.folder / ".zactor" / name, name)

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def edit(self, name: str, *old_and_new: str) -> None:
        text = (self.folder / name).read_text()
        for old, new in zip(old_and_new[::2], old_and_new[1::2], strict=True):
            assert old in text, old
            text = text.replace(old, new)
        self.write({name: text})

    def texts(self) -> dict[str, bytes]:
        """Return the user's files."""
        paths = (each for each in self.folder.rglob("*") if each.is_file())
        return {str(each): each.read_bytes() for each in paths if not {".zactor", "__pycache__"} & set(each.parts)}

    def zactor(self, words: str, code: int | None = 0) -> Outcome:
        line = f"cd project; zactor {words}"
        done = self.place.shell(forking(line))
        print(f"$ zactor {words}\n{done.out}{done.err}", end="")
        assert code in (None, done.code)
        return done

    def rows(self, words: str) -> list[Any]:
        return [json.loads(line) for line in self.zactor(f"{words} --json").out.splitlines()]

    def ask(self, words: str) -> Any:
        return json.loads(self.zactor(f"ask {words} --json --timeout 50s").out)

    def outcomes(self) -> list[str]:
        return [each["outcome"] for each in self.rows("runs --releases")]

    def pids(self) -> dict[str, int]:
        lock = self.home.running()
        assert lock is not None
        book = json.loads((self.home.run_folder(lock.run) / "book.json").read_bytes())
        return {name: each["pid"] for name, each in book["processes"].items() if each["endpoint"]}

    def crash(self, *nodes: str) -> None:
        """Kill the processes of nodes, and wait until they are back."""
        before = self.pids()
        self.zactor(f"kill {' '.join(nodes)}")
        until(lambda: all(self.pids().get(name, before[name]) != before[name] for name in nodes))

    def client(self) -> Client:
        return Client(self.home)

    @contextmanager
    def interrupted(self, words: str, number: int = signal.SIGKILL) -> Iterator[Any]:
        """Start a command, and send it a signal at the end of the block."""
        process = self.place.start(f"cd project; exec zactor {words} 2>&1")
        yield process
        process.send_signal(number)  # a child that nobody has waited for, so the number is still its own
        process.wait(TIMEOUT_S)


def until(condition: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.02)


@contextmanager
def project_with(name: str, files: dict[str, str]) -> Iterator[Project]:
    place = Place(has_own_code=True)
    place.environment.pop("PYTHONDONTWRITEBYTECODE", None)
    project = Project(place, name)
    project.write(files)
    try:
        yield project
    finally:
        place.close()
