"""Earlier releases have a state that this version has written, or refuse it. They never start its node empty."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.transcript import Place
from tests.support.older import python_with
from zactor.version import VERSION

pytestmark = [pytest.mark.live, pytest.mark.costly]

KINDS = """
from zactor import Actor, Message, on
class Add(Message[int]): ...
class Counter(Actor, durable=True):
    def on_start(self) -> None:
        self.number = 0
    @on
    def add(self, message: Add) -> int:
        self.number += 1
        return self.number
class Filer(Actor):
    @on
    async def add(self, message: Add) -> int:
        await self.disk.append("marks", b"x")
        return len(await self.disk.read("marks"))
"""

DURABLE = "box: {kind: ./back.py:Counter}"
COPIED = "box: {kind: ./back.py:Counter, copies: 1}"
PLAIN = "box: {kind: ./back.py:Filer}"
ADVICE = f"use the zactor that wrote it: {VERSION}"

BARRED = ("0.1.0", "0.2.0")
"""The releases that read only format 1 of state folders. 0.3.0 has the format of this version, and opens the state."""


class Versions:
    """One folder, in which the commands of all versions are called."""

    def __init__(self, place: Place, folders: pytest.TempPathFactory) -> None:
        self.place = place
        self.state = place.folder / ".zactor/back/state"
        self._folders = folders

    def call(self, version: str, line: str, nodes: str = "", *, fails: bool = False) -> str:
        if nodes:
            (self.place.folder / "topology.yaml").write_text(f"name: back\nnodes:\n  {nodes}\n")
        command = "zactor" if version == VERSION else f"{python_with(version, self._folders)} -P -m zactor.cli.main"
        done = self.place.shell(f"{command} {line}")
        assert bool(done.code) == fails, done.out + done.err
        return done.out + done.err

    def add(self, version: str, nodes: str, flags: str = "") -> int:
        """Start a topology of one node, count, and stop it."""
        self.call(version, f"up -d topology.yaml {flags}", nodes)
        number = int(self.call(version, f"ask {nodes.partition(':')[0]} Add --timeout 30s"))
        self.call(version, "down")
        return number

    def files(self) -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in self.state.rglob("*") if path.is_file()}


@pytest.fixture
def versions(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Versions]:
    place = Place(has_own_code=True)
    (place.folder / "back.py").write_text(KINDS)
    try:
        yield Versions(place, tmp_path_factory)
    finally:
        place.shell("zactor down")
        place.close()


MIGRATIONS = {
    "new records": (DURABLE, DURABLE),
    "copies": (DURABLE, COPIED),
    "another process": (DURABLE, DURABLE + "\nprocesses: {other: {nodes: [box]}}"),
    "durable was": (DURABLE, "bag: {kind: ./back.py:Counter, was: box}"),
    "plain was": (PLAIN, "bag: {kind: ./back.py:Filer, was: box}"),
}


@pytest.mark.extra(but_every=5)
@pytest.mark.parametrize("migration", MIGRATIONS)
def test_both_releases_stop_after_a_migration_and_their_advice_works(versions: Versions, migration: str) -> None:
    before, after = MIGRATIONS[migration]
    assert versions.add("0.1.0", before) == 1
    assert versions.add(VERSION, after) == 2
    files = versions.files()

    for release in BARRED:
        assert ADVICE in versions.call(release, "up -d topology.yaml", before, fails=True)

    assert versions.files() == files
    assert versions.add(VERSION, after) == 3


@pytest.mark.extra
@pytest.mark.parametrize("migration", MIGRATIONS)
def test_a_release_with_the_same_format_goes_on_after_a_migration(versions: Versions, migration: str) -> None:
    before, after = MIGRATIONS[migration]

    assert versions.add("0.3.0", before) == 1
    assert versions.add(VERSION, after) == 2
    assert versions.add("0.3.0", after) == 3
    assert versions.add(VERSION, after) == 4


@pytest.mark.extra
def test_an_earlier_save_leads_back_and_a_later_one_is_refused(versions: Versions) -> None:
    versions.add("0.2.0", COPIED)
    versions.call(VERSION, "save earlier -t topology.yaml")
    versions.add(VERSION, COPIED)
    versions.call(VERSION, "save later -t topology.yaml")
    for release in BARRED:
        assert "restore it with that version" in versions.call(release, "restore later --yes", fails=True)
    shutil.rmtree(versions.state / ".format")  # the volume of a pod has only the folder of its node
    assert ADVICE in versions.call("0.2.0", "up -d topology.yaml", fails=True)

    versions.call(VERSION, "down --delete-state --yes -t topology.yaml")
    versions.call("0.2.0", "restore earlier --yes")

    assert versions.add("0.2.0", COPIED) == 2


@pytest.mark.extra
def test_a_second_state_that_the_first_release_has_begun_can_be_given_up(versions: Versions) -> None:
    assert [versions.add("0.2.0", nodes) for nodes in (DURABLE, COPIED)] == [1, 2]
    assert versions.add("0.1.0", DURABLE) == 1  # 0.2.0 left no mark

    refusal = versions.call(VERSION, "up -d", COPIED, fails=True)

    assert "--discard-state 'box/*', or " in refusal
    assert versions.add(VERSION, COPIED, "--discard-state box") == 3


@pytest.mark.extra
def test_stores_go_back_and_forth_with_their_data(versions: Versions) -> None:
    peers = "{0}: {{kind: {0}.peer, replicas: 1, links: {{peers: {0}}}, settings: {{machine: kv.store}}}}"
    stores = ("raft", "paxos")
    written = ""
    for version in ("0.2.0", VERSION, "0.2.0", "0.1.0", VERSION):  # they refuse a store that this one has begun
        versions.call(version, "up -d topology.yaml", "\n  ".join(map(peers.format, stores)))
        for store in stores:
            assert not written or versions.call(version, f"kv get last --node {store}") == f"{written}\n"
            versions.call(version, f"kv put last {version} --node {store}")
        written = version
        versions.call(version, "down")
