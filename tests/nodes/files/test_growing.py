"""With real processes: a metadata server gets replicas while it runs, and one of them is left when disks are lost."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.running import Launched, eventually, private_runtime, tried, zactor
from zactor.live.state.statenote import inherit, prepare_folder

pytestmark = pytest.mark.live

TOPOLOGY = """\
name: names
nodes:
  metadata: {kind: files.metadata, links: {servers: store}}
  store: {kind: files.server, replicas: 2, settings: {capacity: 256MiB}}
"""


@pytest.fixture(autouse=True)
def runtime() -> Iterator[Path]:
    with private_runtime() as folder:
        yield folder


@pytest.mark.extra
def test_names_survive_that_their_server_gets_replicas_and_that_two_of_three_disks_are_lost(tmp_path: Path) -> None:
    def run(*words: str, code: int = 0) -> str:
        done = zactor(*words, folder=tmp_path, code=code)
        return done.stdout + done.stderr

    def put(*names: str) -> None:
        for name in names:
            (tmp_path / name).write_text(name)
            run("fs", "put", name, f"/{name}")

    def have(*names: str) -> bool:
        return [run("fs", "get", f"/{name}", "-") for name in names] == list(names)

    with Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()
        put("alone")
        launched.file.write_text(TOPOLOGY.replace("files.metadata,", "files.metadata, replicas: 3,"))
        assert "- metadata\n+ metadata/0\n" in run("up", str(launched.file), "-d")
        assert have("alone")
        put("replicated")

        state = launched.home.state / "metadata"
        assert sorted(each.name for each in state.iterdir()) == ["0", "1", "2"]
        eventually(lambda: run("raft", "status").count("voter") == 3)
        lost = ["metadata/0", "metadata/2"]
        for name in lost:
            run("stop", name)
            shutil.rmtree(launched.home.state / name)
        for name in lost:
            run("start", name)
        eventually(lambda: tried("raft", "status", folder=tmp_path).returncode)  # until the leader has stepped down
        eventually(lambda: "nobody leads" in run("raft", "status", code=1))
        assert "metadata/1 goes on; its last command is from 20" in run("raft", "recover", "metadata/1", "--yes")

        assert have("alone", "replicated")
        put("after")
        assert "no problem" in run("fs", "fsck", "--verify")
        eventually(lambda: run("raft", "status").count("voter") == 3)


def test_the_folder_of_a_replica_that_has_no_note_yet_is_not_moved(tmp_path: Path) -> None:
    prepare_folder(tmp_path / "metadata", "metadata", "files.metadata", "cluster")
    (tmp_path / "metadata" / "1").mkdir()

    inherit(tmp_path, "metadata/0", "files.metadata", "cluster")

    assert sorted(each.name for each in (tmp_path / "metadata").iterdir()) == ["0", "1"]
