"""A member that starts: it goes on in its group, or finds it, or forms it together with all others.

`identity`, `founders` and `doubts` make the decisions; this module asks the peers and writes the file. The file is
written after the journal was begun, and a member takes part after that. So a member that crashed before has promised
nothing, and tries again.

A member whose group was replaced (`lineage`) moves its log into a folder `given-up.N`, and joins as a new one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from msgspec.structs import replace

from zactor.errors import DiskFull, Failure, Refused
from zactor.message import Message
from zactor.storage.length import EndDoubt
from zactor.storage.setbacks import clear_setback, read_setback

from .doubts import TORN_PATIENCE_NS, ElectionDoubt, doubt_of, is_related, successor
from .founders import are_void, co_founders
from .identity import (
    PeerIdentity,
    PeerMemory,
    draw_token,
    finish_setting_aside,
    has_formed,
    new_identity,
    recall,
    set_aside,
    write_down,
)
from .lineage import next_lineage

if TYPE_CHECKING:
    from .member import Member

ASK_S = 1.0
SEEK_S = 0.1
"""Seconds after which a member without a group asks again."""

LOOK_S = 0.02
"""Seconds between two checks of a member that waits for its own log or disk."""

DOUBT_TIMEOUTS = 5
"""Election timeouts for which a member that is behind waits for a more advanced one to lead."""

_RECOVERING = ElectionDoubt(because="its recovery is not finished; if the command has failed, give it again")


class Seek(Message[None]):
    """A timer message: look for the group."""


class Inquire(Message[None]):
    """A timer message: ask the peers whether the log here still counts."""


A = TypeVar("A", bound="Member[Any]")
R = TypeVar("R")


class Founding(Generic[A, R]):
    """Founding of one member: it finds or forms its group.

    `hello` asks another for its `PeerIdentity`. An `R` is the state on
    the disk. `doubt`: why it keeps out of elections; None if it does not.
    """

    hello: Message[PeerIdentity]

    def __init__(self, actor: A) -> None:
        self._actor = actor
        self._known = PeerMemory(0)
        self._found: R | None = None
        self._missing: tuple[str, ...] = ()
        self._joined = PeerIdentity(0, {})  # a member of the group that it is about to join
        self._is_older = self._is_inquiring = self._is_writing = self._is_recovering = False
        self.doubt: ElectionDoubt | None = None
        self._wanted: tuple[int, ...] = ()  # the progress of the leader when this member joined
        self.is_lost = False
        """The launcher or the peers know that its folder was lost, and no leader has brought it the log since."""

    @property
    def lack(self) -> str:
        """The reason why this member is in no group yet."""
        if self._joined.genesis:
            return "has an empty folder, and waits for a leader to add it to the group"
        if not self._missing:
            return "has no group yet"
        return f"has no group yet, and waits for {', '.join(self._missing)}: {self._rule}"

    @property
    def _rule(self) -> str:
        return f"a group begins with all its {'founders' if self._known.founders else 'peers'}"

    def on_leader_heard(self) -> None:
        """Note that the group has a leader. A lost folder is repaired when the log has come as far as the leader's."""
        self.is_lost = self.is_lost and self._actor.progress < self._wanted

    @property
    def is_kept_waiting(self) -> bool:
        """Whether it has asked its peers, and is in no group."""
        return not self._actor.has_group and bool(self._missing or self._joined.genesis)

    @property
    def known(self) -> PeerMemory:
        """The facts on its disk."""
        return self._known

    @property
    def here(self) -> PeerIdentity:
        """The identity of this member."""
        actor = self._actor
        known = self._known
        if not actor.has_group:
            return PeerIdentity(known.token, known.genesis, known.lineage, founders=known.founders)
        leads = actor.core.leadership is not None
        return PeerIdentity(
            known.token, known.genesis, known.lineage, known.followed, actor.progress, leads, self._is_older
        )

    @property
    def identity(self) -> str:
        """Its name after it has lost its disk, which differs each time."""
        return new_identity(self._actor.ref.name, self._known.token)

    async def start(self, found: R | None) -> None:
        """Go on in the group, or begin to look for it. Raises `Corrupt`, `DiskFull`."""
        actor = self._actor
        self._known = await recall(actor.disk, actor.rng, has_log=found is not None)
        self._found = found
        await self._heed_setback()
        if self._known.identity and found is not None:
            self._is_older |= actor.log_files.doubt is EndDoubt.LOST
            self.doubt = ElectionDoubt() if actor.roster.others or self._is_older else None
            self._take_part(found)
            self.suspect()
        else:
            actor.after(0.0, Seek())

    async def _heed_setback(self) -> None:
        actor = self._actor
        known = self._known
        setback = await read_setback(actor)
        if setback is None:
            return
        if setback.cause == "restored" and setback.wall_ns != known.restored_ns:
            await self.remember(lineage=next_lineage(known.lineage, setback.wall_ns), restored_ns=setback.wall_ns)
            actor.log.warning("state_restored", floor=self._known.lineage[0], because="a save was restored")
        is_empty = not known.identity and self._found is None
        if setback.cause == "new" and is_empty and actor.regrouping.may_found(setback.founders):
            await self.remember(token=draw_token(actor.rng), founders=setback.founders)
            because = "the launcher knows that no peer ever had a state, and does not reach the others"
            actor.log.info("named_founder", founders=setback.founders, because=because)
        self.is_lost = setback.cause == "lost"
        self._is_older = setback.cause == "older" and bool(known.identity)
        if not self._is_older:
            await clear_setback(actor)

    def _take_part(self, found: R) -> None:
        self._wanted = self._joined.progress if self._joined.leads else ()
        self._found, self._joined = None, PeerIdentity(0, {})
        self._actor.lineage_guard.enter(self._known.lineage)
        self.take_part(found, self._known)

    async def remember(self, **changes: Any) -> None:
        """Change fields of `known`, durably. Raises `DiskFull`."""
        await self._alone_with_the_file()
        try:
            known = replace(self._known, **changes)
            await write_down(self._actor.disk, known)
            self._known = known
        finally:
            self._is_writing = False

    async def remember_followed(self, nodes: tuple[str, ...]) -> None:
        """Write down the nodes that the group has followed, unless the group is changing. Raises `DiskFull`."""
        if self._actor.has_group and not self._is_writing and not self._is_recovering:
            await self.remember(followed=nodes)

    async def _alone_with_the_file(self) -> None:
        while self._is_writing:
            await self._actor.sleep(LOOK_S)
        self._is_writing = True

    # --- with a log
    def may_help(self, candidate: str) -> bool:
        """Return whether this member may give a vote or a promise to the node `candidate`."""
        doubt = self.doubt
        if doubt is None or candidate in doubt.favoured:
            return True
        # A Paxos proposer that is no acceptor has no log to doubt, and asks the favoured acceptors, too.
        return bool(doubt.favoured and doubt.because) and not self._actor.may_accept(candidate)

    def suspect(self) -> None:
        """Ask the peers soon whether the log here still counts, unless that is in progress."""
        if not self._is_inquiring and not self._is_recovering and (self._actor.roster.others or self._is_older):
            self._is_inquiring = True
            self._actor.after(0.0, Inquire())

    async def inquire(self) -> None:
        """Ask the peers until no doubt is left, or until the log here is given up."""
        try:
            replaced = await self._resolve_doubts()
            if replaced is not None:
                await self._give_up(*replaced)
        finally:
            self._is_inquiring = False

    async def _resolve_doubts(self) -> tuple[str, PeerIdentity] | None:
        actor = self._actor
        patient_ns = actor.now_ns() + TORN_PATIENCE_NS
        while True:
            heard = await self._ask_all()
            if self.doubt is _RECOVERING:
                return None
            replaced = successor(self.here, heard)
            if replaced is not None or self.doubt is None:
                return replaced
            if actor.log_files.doubt is EndDoubt.TORN and actor.now_ns() > patient_ns:
                actor.log.warning("torn_end_given_up", because=self.doubt.because, rule="it counts as unacknowledged")
                actor.log_files.end_doubt()
            end = actor.log_files.doubt
            doubt = doubt_of(actor.ref.name, self.here, heard, actor.regrouping.voters, actor.can_commit_without, end)
            if doubt.because and doubt.because != self.doubt.because:
                actor.log.warning("state_outdated", because=doubt.because)
            self.doubt = doubt
            has_caught_up = await self._catch_up(doubt)
            if self.doubt is doubt and (has_caught_up or not doubt.because):
                await self._end_doubt()
                return None

    async def _catch_up(self, doubt: ElectionDoubt) -> bool:
        """Wait a while for the log to come as far as a doubt demands. Return whether it has."""
        actor = self._actor
        until_ns = actor.now_ns() + DOUBT_TIMEOUTS * actor.election_timeout
        while doubt.progress is None or actor.progress < doubt.progress:
            if actor.now_ns() > until_ns:
                return False
            await actor.sleep(LOOK_S)
        return True

    async def _end_doubt(self) -> None:
        self.doubt = None
        if self._is_older or self._actor.log_files.doubt:
            self._is_older = False
            await self._actor.disk.synced()
            self._actor.log_files.end_doubt()
            await clear_setback(self._actor)

    async def _give_up(self, name: str, here: PeerIdentity) -> None:
        actor = self._actor
        await actor.lineage_guard.leave()
        await self._alone_with_the_file()
        old = self._known
        new = PeerMemory(draw_token(actor.rng), lineage=here.lineage)
        aside = f"given-up.{old.token:08x}"
        because = f"{name} is of a group that has replaced this one; changes that only this log has are lost"
        actor.log.warning("log_given_up", kept_in=aside, commands=actor.applied, because=because)
        actor.lineage_guard.forget_log()
        self._known = new
        self._joined = here
        self._is_older = False
        self.doubt = None
        await self._when_writable(lambda: set_aside(actor.disk, old, replace(new, aside=aside)))
        await self._when_writable(lambda: finish_setting_aside(actor.disk))
        await clear_setback(actor)
        self._is_writing = False
        actor.after(0.0, Seek())

    async def _when_writable(self, write: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                return await write()
            except DiskFull as error:
                self._actor.log.error("log_full", because=str(error), rule="a peer begins when there is free space")
                await self._actor.sleep(ASK_S)

    async def recover(self, stand_alone: Callable[[], Awaitable[None]]) -> None:
        """Begin a new lineage, whose only member this one is after `stand_alone`. Raises `Refused`, `DiskFull`."""
        actor = self._actor
        if actor.group_health.hears_leader:
            await actor.sleep(3 * actor.election_timeout / 1e9)  # its majority may have gone a moment ago
        self._check_alone(await self._ask_all())
        # The new lineage comes first. After a crash in between nobody leads, and the command is given again.
        self._is_recovering = True
        self.doubt = _RECOVERING
        try:
            lineage = next_lineage(self._known.lineage, actor.wall_ns(), actor.applied)
            await actor.lineage_guard.leave()
            await self.remember(lineage=lineage, followed=(actor.ref.name,))
            await stand_alone()
        finally:
            self._is_recovering = False
            actor.lineage_guard.enter(self._known.lineage)
        await self._end_doubt()
        actor.log.warning("goes_on_alone", floor=lineage[0], because="an operator gave up the others")

    def _check_alone(self, heard: dict[str, PeerIdentity | None]) -> None:
        actor = self._actor
        me = self.here
        cannot = f"{actor.ref.name} cannot go on alone"
        if not actor.has_group or self._is_recovering:
            raise Refused(f"{cannot}: it {'is being recovered' if self._is_recovering else self.lack}")
        if me.leads and not actor.is_outdated:
            raise Refused(f"{cannot}: it leads, so its group needs no recovery")
        for name, here in heard.items():
            if here is not None and is_related(me, here) and here.lineage >= me.lineage and here.progress[:1] != (0,):
                fix = "recover the one that has more" if here.progress > me.progress else f"stop {name} to give it up"
                raise Refused(f"{cannot}: {name} has its log, too; {fix}")
        if actor.group_health.hears_leader and not me.leads:
            raise Refused(f"{cannot}: {actor.not_leader()}")

    # --- without a log
    async def seek(self) -> None:
        """Ask the other peers for their identities, until there is a group."""
        actor = self._actor
        while not actor.has_group:
            heard = self._of_last_lineage(await self._ask_all())
            try:
                await (self._join_group(heard) if has_formed(heard) else self._form_group(heard))
            except DiskFull as error:
                actor.log.error("log_full", because=str(error), rule="a peer begins when there is free space")
            if not actor.has_group:
                await actor.sleep(SEEK_S)

    async def _join_group(self, heard: dict[str, PeerIdentity | None]) -> None:
        name = self._actor.ref.name
        joined = self._joined
        is_known = name in (joined.followed or joined.genesis) and joined.genesis.get(name) != self._known.token
        self.is_lost |= is_known and joined.progress[:1] != (0,)
        self._note(())
        await self.meet(heard)

    async def _form_group(self, heard: dict[str, PeerIdentity | None]) -> None:
        if self._found is None and are_void(self._known.founders, heard):
            await self.remember(token=draw_token(self._actor.rng), founders=())
            return
        needed = co_founders(self._known.founders, heard)
        self._note(tuple([name for name, here in needed.items() if here is None]))
        await self.meet(needed)

    def _of_last_lineage(self, heard: dict[str, PeerIdentity | None]) -> dict[str, PeerIdentity | None]:
        """Take members of an earlier lineage for silent, and note the group that this member will be in."""
        answers = [here for here in heard.values() if here is not None]
        lineage = max([self._known.lineage, *[here.lineage for here in answers]])
        kept = {
            name: None if here and here.genesis and here.lineage < lineage else here for name, here in heard.items()
        }
        formed = [here for here in kept.values() if here is not None and here.genesis]
        self._joined = max(formed, key=lambda here: here.leads, default=PeerIdentity(0, {}, lineage))
        return kept

    def _note(self, missing: tuple[str, ...]) -> None:
        """Log the peers for which this member waits, whenever that changes."""
        if missing and missing != self._missing:
            self._actor.log.warning("waits_for_peers", peers=missing, because=self._rule)
        self._missing = missing

    async def _ask_all(self) -> dict[str, PeerIdentity | None]:
        heard: dict[str, PeerIdentity | None] = {}
        asked = [(ref.name, self._actor.ask(ref, self.hello, timeout_s=ASK_S)) for ref in self._actor.roster.others]
        for name, answer in asked:
            try:
                heard[name] = await answer
            except Failure:
                heard[name] = None
        return heard

    async def begin(self, identity: str, first: dict[str, int], make: Callable[[], Awaitable[R]]) -> None:
        """Take part with that name. `make` begins the journal; `first`: the tokens of the group's first members."""
        if self._found is None:
            self._found = await make()
        joined = self._joined
        await self.remember(identity=identity, genesis=first, lineage=joined.lineage, followed=joined.followed)
        self._take_part(self._found)

    async def meet(self, heard: dict[str, PeerIdentity | None]) -> None:
        """Handle the identities of all others, or None for those without an answer: `begin` if there is a group, or one
        can be formed.
        """
        raise NotImplementedError

    def take_part(self, found: R, known: PeerMemory) -> None:
        """Start the actor with the state from the disk."""
        raise NotImplementedError
