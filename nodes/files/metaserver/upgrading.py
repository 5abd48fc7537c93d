"""Finds out when all replicas of the metadata server know shared content, ids or the latest format, and allows those.

A stored file system may be at any stage, and a new one passes through them. All replicas keep the rules of a stage
until the leader has had an answer from each replica, and has put `AllowSharing`, `AllowIds` or `AllowFormat` into the
log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from zactor.errors import Failure, Refused
from zactor.message import Ref, encode
from zactor.replication.messages import Query

from ..operations import AllowFormat, AllowIds, AllowSharing, Change, SetClock
from .actions import RunLater
from .formats import FORMAT
from .superblock import Sharing

if TYPE_CHECKING:
    from .actor import Metadata

ASK_SHARING = encode(("sharing",))
"""The body of the `Query` whose answer says why shared content cannot be used yet, or is ""."""

ASK_IDS = encode(("ids",))
"""The same for lasting ids."""

ASK_FORMAT = encode(("format", FORMAT))
"""The same for the latest stored format."""

ANSWER_TIMEOUT_S = 1.0


class FormatUpgrade:
    """A leader's attempts to allow all that the replicas know. `obstacle` says why the last attempt has failed."""

    def __init__(self, actor: Metadata, run_later: RunLater) -> None:
        self.obstacle = "the metadata servers are being asked for their versions"
        self._actor = actor
        self._run_later = run_later
        self._is_asking = False

    def ask(self) -> None:
        """Begin an attempt, unless one is running or none is needed."""
        if self._is_asking or self._actor.namespace.superblock.allowed_format:
            return
        self._is_asking = True
        self._run_later(0.0, self._ask_now)

    async def _ask_now(self) -> None:
        """Propose the upgrades that all replicas know."""
        changes = await self._known_upgrades()
        if changes:
            self._actor.propose(encode(changes), self._on_outcome)
        else:
            self._is_asking = False

    async def _known_upgrades(self) -> list[Change]:
        superblock = self._actor.namespace.superblock
        changes: list[Change] = []
        if not superblock.era:
            if not await self._all_know(ASK_IDS):
                lacks_sharing = superblock.sharing is Sharing.UNKNOWN
                return [AllowSharing()] if lacks_sharing and await self._all_know(ASK_SHARING) else []
            changes.append(AllowIds())  # which includes `AllowSharing`
        if await self._all_know(ASK_FORMAT):
            changes.append(AllowFormat(FORMAT))
        return [*changes, SetClock(self._actor.wall_ns())] if changes else []

    async def _all_know(self, body: bytes) -> bool:
        """Return whether each other replica answers a query about a stage. If not, set `obstacle`."""
        question = Query(body=body, level="eventual")
        peers: list[Ref[Any]] = list(self._actor.peers)
        answers = [(peer.name, self._actor.ask(peer, question, ANSWER_TIMEOUT_S)) for peer in peers]
        obstacles = []
        for name, answer in answers:
            try:
                await answer
            except Refused:
                obstacles.append(f"{name} does not know this format, so upgrade it")
            except Failure:
                obstacles.append(f"{name} must run once to show its version, so start it")
        if obstacles:
            self.obstacle = "; ".join(obstacles)
        return not obstacles

    def _on_outcome(self, answer: bytes | Failure) -> None:
        self._is_asking = False
        if isinstance(answer, Failure):
            self.obstacle = str(answer)
