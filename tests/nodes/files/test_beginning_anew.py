"""A client outlives `down --delete-state`: no file of the former file system is taken for one of the new."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

import pytest

from nodes.files import FilesClient
from nodes.files.messages import LeaseExpired, OtherVersion, Replaced
from zactor import Actor, Failure, Message, Replicated, on
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

NODES = ["meta", "disk"]
TOPOLOGY = """name: box
nodes:
  meta: {kind: files.metadata, links: {servers: disk}, settings: {copies: 1, chunk_size: 128KiB}}
  disk: {kind: files.server}
"""


class Run(Message[None]):
    pass


class User(Actor):
    store: Replicated

    def on_start(self) -> None:
        self.files = FilesClient(self, self.store)
        self.result: Any = None

    @on(interleave=True)
    async def run(self, message: Run) -> None:
        try:
            self.result = await self.script(self.files)
        except Failure as error:
            self.result = error


@pytest.fixture
def stage(tmp_path) -> Iterator[Simulated]:
    (tmp_path / "box.yaml").write_text(TOPOLOGY)
    with Simulated(1) as stage:
        stage.add_topology(tmp_path / "box.yaml")
        for user in ("old", "new"):
            stage.add(user, User, store=["meta"])
        yield stage


def call(stage: Simulated, user: str, script: Callable[[FilesClient], Awaitable[Any]]) -> Any:
    stage.actor(user).script = script
    stage.ask(user, Run(), 60.0)
    return stage.actor(user).result


def begin_anew(stage: Simulated) -> None:
    for name in NODES:
        stage.launcher.stop(name)
    stage.run(0.1)
    for name in NODES:
        stage.sim.machines[name].put_back({})
        stage.start(name)


def test_a_former_version_is_not_the_new_file_of_its_name(stage: Simulated) -> None:
    former = call(stage, "old", lambda files: files.put(b"former", "/a"))
    reader = call(stage, "old", lambda files: files.open("/a"))
    begin_anew(stage)
    call(stage, "new", lambda files: files.put(b"later!", "/a"))

    assert isinstance(call(stage, "old", lambda files: files.put(b"", "/a", expected=former.inode)), OtherVersion)
    assert isinstance(call(stage, "old", lambda _: reader.read(0, 6)), Replaced)
    assert call(stage, "old", lambda files: files.read("/a")) == b"later!"


def test_an_open_put_fails_and_leaves_the_new_files_alone(stage: Simulated) -> None:
    old = stage.actor("old")

    async def slowly() -> AsyncIterator[bytes]:
        yield b"o" * 400_000
        await old.sleep(5.0)
        yield b"o" * 400_000

    old.script = lambda files: files.put(slowly(), "/a")
    stage.tell("old", Run())
    stage.run(2.0)
    begin_anew(stage)
    call(stage, "new", lambda files: files.put(b"n" * 800_000, "/a"))
    stage.until(lambda: old.result is not None, within=60.0)

    assert isinstance(old.result, LeaseExpired)
    assert call(stage, "new", lambda files: files.read("/a")) == b"n" * 800_000
