"""Fixtures and messages for the tests that play the peers and clients of one member."""

from __future__ import annotations

from nodes.raft import messages as raft
from tests.replication import puppets

show_of = puppets.show_of
faulty_show_of = puppets.faulty_show_of
HEARTBEAT = raft.Heartbeat(term=1, commit_index=0, round=1)
CANDIDACY = raft.RequestVote(term=5, last_index=9, last_term=4, is_transfer=True)
EMPTY_CHUNK = raft.SnapshotChunk(term=1, number=2, offset=0, size=9, data=b"")
