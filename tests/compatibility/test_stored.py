"""What an older zactor has stored is opened, goes on to be written, and is opened again.

`d150354.tar.xz` holds the state of the topology below and a saved store, made by d150354: two keys and a snapshot by
`zactor kv put` and `zactor raft snapshot`, a small and a large file by `zactor fs put`, and a chosen value.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.live.conftest import runtime  # noqa: F401 - a fixture of every test
from tests.live.running import Launched, unpack, zactor

pytestmark = [pytest.mark.live, pytest.mark.costly]

STORED = Path(__file__).with_name("d150354.tar.xz")

TOPOLOGY = """\
name: old
nodes:
  raft: {kind: raft.peer, links: {peers: raft}, settings: {machine: kv.store}}
  paxos: {kind: paxos.peer, links: {peers: paxos}, settings: {machine: kv.store}}
  metadata: {kind: files.metadata, links: {servers: store}, settings: {copies: 1}}
  store: {kind: files.server, settings: {capacity: 1GiB}}
  proposer: {kind: paxos.lesson.proposer, links: {acceptors: acceptor}, settings: {value: coffee}}
  acceptor: {kind: paxos.lesson.acceptor, links: {learners: learner}}
  learner: {kind: paxos.lesson.learner, links: {acceptors: acceptor, proposers: [proposer]}}
"""


def test_all_that_was_stored_is_there_and_goes_on(tmp_path: Path) -> None:
    def run(*words: str) -> str:
        return zactor(*words, folder=tmp_path).stdout

    unpack(STORED, tmp_path / ".zactor" / "old")
    for time in ("first", "second"):
        with Launched(tmp_path, TOPOLOGY) as launched:
            launched.ready()
            for store in ("raft", "paxos"):
                assert run("kv", "get", "-n", store, "before") == "snapshot\n"
                assert run("kv", "get", "-n", store, "after") == "snapshot\n"
                run("kv", "put", "-n", store, time, "added")
                assert run("kv", "get", "-n", store, "first") == "added\n"
            assert run("fs", "get", "/small", "-") == "small\n"
            assert run("fs", "get", "/large", "-") == "\0" * 70_000
            assert "no problem" in run("fs", "fsck", "--verify")
            assert run("ask", "learner", "WhatChosen") == "tea\n"
            assert run("kv", "restore", "-n", "raft", "--merge", ".zactor/old/saved.kv") == "2 keys\n"
