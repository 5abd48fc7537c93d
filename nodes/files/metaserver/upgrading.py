"""Finds out when all replicas of the metadata server know shared content, and then allows its changes.

A replica of version 0.3 cannot decode those changes, and skips them. Its state would differ from that of the others,
and as a leader it would delete content. So all replicas refuse those changes, until the leader has had an answer from
each replica and has put `AllowSharing` into the log. That happens once in the life of a file system.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from zactor.errors import Failure, Refused
from zactor.message import Ref, encode
from zactor.replication.former_rules import replays_rules_of_0_3
from zactor.replication.messages import Query

from ..operations import AllowSharing
from .actions import RunLater
from .superblock import Sharing

if TYPE_CHECKING:
    from .actor import Metadata

ASK_SHARING = encode(("sharing",))
"""The body of the `Query` whose answer says why shared content cannot be used yet, or is "". Version 0.3 refuses it."""

ANSWER_TIMEOUT_S = 1.0


class SharingUpgrade:
    """A leader's attempts to allow shared content. `obstacle` says why the last attempt has not succeeded."""

    def __init__(self, actor: Metadata, run_later: RunLater) -> None:
        self.obstacle = "the metadata servers are being asked for their versions"
        self._actor = actor
        self._run_later = run_later
        self._is_asking = False

    def ask(self) -> None:
        """Begin an attempt, unless one is running or none is needed."""
        actor = self._actor
        if self._is_asking or actor.namespace.superblock.sharing is not Sharing.UNKNOWN:
            return
        if not replays_rules_of_0_3(actor.disk):
            self._is_asking = True
            self._run_later(0.0, self._ask_now)

    async def _ask_now(self) -> None:
        """Ask each other replica. If all of them know shared content, propose `AllowSharing`."""
        question = Query(body=ASK_SHARING, level="eventual")
        peers: list[Ref[Any]] = list(self._actor.peers)
        answers = [(peer.name, self._actor.ask(peer, question, ANSWER_TIMEOUT_S)) for peer in peers]
        obstacles = []
        for name, answer in answers:
            try:
                await answer
            except Refused:
                obstacles.append(f"{name} runs a version before 0.4, so upgrade it")
            except Failure:
                obstacles.append(f"{name} must run once to show its version, so start it")
        if obstacles:
            self.obstacle = "; ".join(obstacles)
            self._is_asking = False
        else:
            self._actor.propose(encode((AllowSharing(),)), self._on_outcome)

    def _on_outcome(self, answer: bytes | Failure) -> None:
        self._is_asking = False
        if isinstance(answer, Failure):
            self.obstacle = str(answer)
