"""zactor is upgraded in place, the processes of a topology are restarted one by one under load, and back again."""

from __future__ import annotations

import asyncio
import itertools
import json
import shutil
import subprocess
from io import BytesIO
from pathlib import Path

import pytest

from nodes.files.clients.client import FilesClient
from nodes.files.clients.connect import AsyncFiles
from nodes.kv.client import KvClient
from nodes.kv.connection import connect
from tests.live.running import Launched, command, eventually_in_loop
from zactor.kernel.formats.wire import PROTOCOLS
from zactor.storage.statefolder import STATE_NOTE
from zactor.version import VERSION

pytestmark = [pytest.mark.live, pytest.mark.costly]

ROOT = Path(__file__).parents[3]

TOPOLOGY = """\
name: upgraded
nodes:
  kv: {kind: raft.peer, replicas: 3, links: {peers: kv}, settings: {machine: kv.store}}
  metadata: {kind: files.metadata, links: {servers: store}}
  store: {kind: files.server, replicas: 2, settings: {capacity: 1GiB}}
"""
NODES = ("kv/0", "kv/1", "kv/2", "metadata", "store/0", "store/1")

LATER = "99.0"

CHANGES = {
    "version.py": (f'VERSION = "{VERSION}"', f'VERSION = "{LATER}"'),
    "kernel/formats/wire.py": (f"PROTOCOLS = {PROTOCOLS}", f"PROTOCOLS = {(PROTOCOLS[0], PROTOCOLS[1] + 1)}"),
}
"""How a later version differs: by its number, and the protocol that it speaks with its like."""

LONGER = {
    "kernel/formats/wire.py": "Hello",
    "storage/journal.py": "Writer",
    "live/assignment.py": "ProcessReport",
    "launchers/control.py": "Nodes",
}
"""Structs that have a field more there: a greeting, the head of a journal, a report to the launcher, and a request."""

CLIENTS = 4
PAUSE_S = 0.1
SIZE_BYTES = 100_000
"""Of a file: more than what travels in one message."""


def later(name: str, source: str) -> str:
    """A file of zactor as it is in the later version."""
    before, after = CHANGES.get(name, ("", ""))
    assert before in source
    source = source.replace(before, after) if before else source
    if name in LONGER:
        begin = source.index(f"class {LONGER[name]}(")
        end = min(place for place in (source.find(sign, begin) for sign in ("\n\n    def ", "\n\n\n")) if place > 0)
        source = f'{source[:end]}\n    more: str = "m"{source[end:]}'
    return source


class Installed:
    """A folder with zactor in it, where a later version can be installed in its place."""

    def __init__(self, folder: Path) -> None:
        self._site = folder / "site"
        for package in ("zactor", "nodes"):
            shutil.copytree(ROOT / package, self._site / package)
        self._sources = {name: (self._site / "zactor" / name).read_text() for name in CHANGES | LONGER}
        self.environment = ("env", f"PYTHONPATH={self._site}")
        """What a command begins with that runs what is installed here."""

    def install(self, version: str) -> None:
        """Replace the files that differ, as pip does."""
        for name, source in self._sources.items():
            new = self._site / "new"
            new.write_text(later(name, source) if version == LATER else source)
            new.replace(self._site / "zactor" / name)

    async def run(self, launched: Launched, *words: str) -> str:
        """The output of a command of what is installed."""
        arguments = [*self.environment, *command(*words, "-t", str(launched.file))]
        done = await asyncio.to_thread(subprocess.run, arguments, cwd=launched.folder, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout


class Load:
    """Clients that put and get without a pause, and know what was answered."""

    def __init__(self, kv: KvClient, files: FilesClient) -> None:
        self._kv = kv
        self._files = files
        self.keys: list[bytes] = []
        self.files = 0

    async def put_keys(self, client: int) -> None:
        for number in itertools.count():
            key = f"{client}.{number}".encode()
            await self._kv.put(key, key * 2)
            item = await self._kv.get(key)
            assert item is not None
            assert item.value == key * 2
            self.keys.append(key)
            await asyncio.sleep(PAUSE_S)

    async def put_files(self) -> None:
        for number in itertools.count():
            await self._files.put(BytesIO(content(number)), f"/{number}")
            assert await self._files.read(f"/{number}") == content(number)
            self.files = number + 1
            await asyncio.sleep(PAUSE_S)

    async def goes_on(self) -> None:
        """Wait until each kind of work was done once more."""
        keys, files = len(self.keys), self.files
        await eventually_in_loop(lambda: len(self.keys) > keys + CLIENTS and self.files > files)

    async def check(self) -> None:
        """Whether all that was answered is there."""
        _, items = await self._kv.copy()
        there = {item.key: item.value for item in items}
        assert [key for key in self.keys if there.get(key) != key * 2] == []
        for number in range(self.files):
            assert await self._files.read(f"/{number}") == content(number)


def content(number: int) -> bytes:
    """Of a file."""
    return number.to_bytes(4, "big") * (SIZE_BYTES // 4)


def check_books(launched: Launched, restarts: int) -> None:
    """Each message was handled or is a dead letter, in every process that has ended; and none was misunderstood."""
    ended = 0
    for path in launched.run_folder().glob("*.jsonl"):
        for event in map(json.loads, path.read_text().splitlines()):
            assert event["level"] != "error", event
            if event["event"] == "books":
                ended += 1
                left = sum(event[column] for column in ("handled", "dead", "queued", "outbox", "shipped"))
                assert event["sent"] + event["received"] == left, event
                assert not {"undecodable", "unhandled"} & event["dead_letters"].keys(), event
    assert ended >= restarts


@pytest.mark.parametrize(("nodes", "rounds"), [(("kv/0",), 1), pytest.param(NODES, 10, marks=pytest.mark.extra)])
def test_nothing_answered_is_lost_while_two_versions_run_side_by_side(
    tmp_path: Path, nodes: tuple[str, ...], rounds: int
) -> None:
    installed = Installed(tmp_path)

    async def main(launched: Launched) -> None:
        file = str(launched.file)
        async with connect(file) as kv, AsyncFiles(file) as files:
            load = Load(kv, files)
            async with asyncio.TaskGroup() as group:
                work = [group.create_task(load.put_keys(client)) for client in range(CLIENTS)]
                work.append(group.create_task(load.put_files()))
                await load.goes_on()
                for version in (LATER, VERSION) * rounds:
                    installed.install(version)
                    for node in nodes:
                        await installed.run(launched, "restart", node)
                        await load.goes_on()
                    running = map(json.loads, (await installed.run(launched, "ps", "--json")).splitlines())
                    assert {each["version"] for each in running if each["node"] in nodes} == {version}
                    notes = [json.loads((launched.home.state / node / STATE_NOTE).read_bytes()) for node in nodes]
                    assert {note["zactor"] for note in notes} == {version}
                for each in work:
                    each.cancel()
            await load.check()

    with Launched(tmp_path, TOPOLOGY, inside=installed.environment) as launched:
        asyncio.run(main(launched.ready()))
        check_books(launched, 2 * rounds * len(nodes))
