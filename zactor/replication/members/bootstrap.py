"""The start of a member, which returns to its group, joins a group, or forms a group with the other peers.

A member cannot trust its folder alone. An empty folder may be a first start or a lost disk, and a log may be out of
date. So every member asks its peers with `Hello`, and goes one of three ways:

- A member without a log `seek`s a group to form or join (`identity.py`).
- A member with a log follows a leader at once, but keeps out of elections during `inquire` (`doubts.py`).
- A member of a replaced group (`lineage.py`) moves the log into the folder `given-up.N`, and seeks as a newcomer.

A member that has always been alone may get a link to peers that were alone, too. Their logs have nothing in common, and
no message shows that. So such a member exchanges nothing with a *stranger*, a peer that has not yet answered that it is
empty or of the same group. After a start, it also waits for that answer before it serves.

A newcomer creates its journal, then writes its identity, and only then takes part. After a crash in between it has
promised nothing, and begins again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Container, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Generic, Literal, Protocol, TypeVar

from zactor.errors import DiskFull, Failure, Refused
from zactor.message import Message
from zactor.replication.members.doubts import (
    TORN_PATIENCE_NS,
    ElectionDoubt,
    doubt_of,
    is_related,
    separate_stores,
    successor,
)
from zactor.replication.members.identity import (
    Heard,
    PeerIdentity,
    PeerMemory,
    SavedEnd,
    are_void,
    co_founders,
    draw_token,
    has_formed,
    new_identity,
)
from zactor.replication.members.identity_file import when_writable
from zactor.replication.members.lineage import HasJumped, floor_of, next_lineage
from zactor.replication.members.origin import origin_of
from zactor.replication.messages import Unavailable
from zactor.storage.length import EndDoubt
from zactor.storage.setbacks import clear_setback, read_setback

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.members.lineage_guard import LineageGuard
    from zactor.replication.protocols import Core
    from zactor.replication.requests.service import Service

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


class KeepVerdict(Message[None]):
    """A timer message: write down whether the state differs from that of the peers."""


class ConfirmJump(Message[None]):
    """A timer message: find out whether the jump that the folder owes is made."""


class JournalEnd(Protocol):
    """The members of `LogFiles` that a founding uses."""

    has_origin: bool
    """Whether new files get the format of a group with an origin. `Founding.begin` sets this for an empty folder."""

    @property
    def doubt(self) -> EndDoubt:
        """Whether the start has found the journal's end lost or torn."""

    def end_doubt(self) -> None:
        """Declare the journal complete again. All writes must be synced before."""


A = TypeVar("A", bound="Member[Core]")
R = TypeVar("R")
T = TypeVar("T")


class Founding(Generic[A, R]):
    """Finds or forms the group of one member. `R` is the state that the algorithm's storage reads from the disk.

    The subclasses in `nodes/raft`, `nodes/paxos` and `nodes/entities` define `hello`, `meet` and `take_part`. They read
    `known`, and `_joined` during `meet`. Only this class sets `doubt`. Meanwhile the member does not run for leader,
    and votes only as `may_help` allows.

    The methods run in interleaved handlers. `inquire` and `start_over` exclude each other by `_inquiry`, and neither
    begins during `recover`. `recover` may begin while they are asking, and they then end at their next answers.
    Once they set the log aside, `recover` is refused.
    """

    hello: Message[PeerIdentity]

    def __init__(self, actor: A) -> None:
        self._actor = actor
        parts = actor._member_parts
        self._parts = parts
        self._identity_file = parts.identity_file
        self._roster = parts.roster
        self._timer = parts.core_timer
        self._found: R | None = None  # the state on the disk, until `_take_part` hands it to the core
        self._missing: tuple[str, ...] = ()  # the peers without which no group can be formed
        self._joined = PeerIdentity(0, {})  # the answer of a peer whose group this member is about to join
        self._is_older = False  # the folder is known to lack entries that the member has acknowledged
        self._inquiry: Literal["none", "asking", "setting aside"] = "none"  # of `inquire` or `start_over`
        self._is_recovering = False  # `recover` is past its checks, and changes the lineage
        self.doubt: ElectionDoubt | None = None  # compared by identity
        self._wanted: tuple[int, ...] = ()  # the progress of the leader when this member joined
        self.met: set[str] | None = None
        """The peers that are no strangers; None for a member that has not always been alone."""
        self.is_lost = False
        """The member is known to have lost its folder, and no leader has sent the log since."""

    def use_log(self, journal: JournalEnd, guard: LineageGuard, service: Service) -> None:
        """Take the parts of the member's log: before `start`, and again within each call of `guard.forget_log`."""
        self._journal = journal
        self._guard = guard
        self._service = service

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
        return f"a group begins with all its {'founders' if self.known.founders else 'peers'}"

    def on_leader_heard(self) -> None:
        """Note that the group has a leader. A lost folder is repaired when the log has come as far as the leader's."""
        self.is_lost = self.is_lost and self._actor.progress < self._wanted

    @property
    def is_kept_waiting(self) -> bool:
        """Whether the member has asked its peers, and is still in no group."""
        return bool(self._missing or self._joined.genesis)

    @property
    def known(self) -> PeerMemory:
        """The content of the file `identity`."""
        return self._identity_file.known

    @property
    def here(self) -> PeerIdentity:
        """This member's answer to `Hello`."""
        actor = self._actor
        known = self.known
        if not actor.has_group:
            return PeerIdentity(known.token, known.genesis, known.lineage, founders=known.founders)
        return PeerIdentity(
            known.token,
            known.genesis,
            known.lineage,
            known.followed,
            actor.progress,
            leads=actor.core.leadership is not None,
            is_older=self._is_older,
            followed_since=known.followed_since,
        )

    @property
    def identity(self) -> str:
        """The identity for this folder's token."""
        return new_identity(self._actor.ref.name, self.known.token)

    async def start(self, found: R | None) -> None:
        """Go on in the group, or begin to look for the group. Raises `Corrupt`, `DiskFull`."""
        actor = self._actor
        await self._identity_file.read(has_log=found is not None)
        self._parts.machine_health.recall(self.known.difference)
        self._found = found
        await self._heed_setback()
        if self.known.identity and found is not None:
            if self._journal.doubt is EndDoubt.LOST:
                self._is_older = True
            self.doubt = ElectionDoubt() if self._roster.others or self._is_older else None
            self._take_part(found)
            self.doubt = self._doubt_of_strangers({}) or self.doubt  # at once, or `up` would call the member ready
            self.suspect()
        else:
            actor.after(0.0, Seek())

    async def _heed_setback(self) -> None:
        """Act on the launcher's note that the folder is new, lost, older or restored."""
        actor = self._actor
        known = self.known
        setback = await read_setback(actor)
        if setback is None:
            return
        if setback.cause == "restored" and setback.wall_ns != known.restored_ns:
            lineage = next_lineage(known.lineage, setback.wall_ns)
            end = None if self._found is None else self.saved_end(self._found, floor_of(lineage))
            owed_floor = known.owed_floor or floor_of(lineage)
            await self._identity_file.remember(
                lineage=lineage, restored_ns=setback.wall_ns, saved_end=end, owed_floor=owed_floor
            )
            actor.log.warning(
                "state_restored", floor=floor_of(self.known.lineage), because="the state was restored from a backup"
            )
        if setback.cause == "new" and self._found is None and actor.regrouping.may_found(setback.founders):
            await self._identity_file.remember(token=draw_token(actor.rng), founders=setback.founders)
            because = "the launcher knows that no peer ever had a state, and does not reach the others"
            actor.log.info("named_founder", founders=setback.founders, because=because)
        self.is_lost = setback.cause == "lost"
        self._is_older = setback.cause == "older" and bool(known.identity)
        if not self._is_older:
            await clear_setback(actor)

    def _take_part(self, found: R) -> None:
        self._wanted = self._joined.progress if self._joined.leads else ()
        self._found = None
        self._joined = PeerIdentity(0, {})
        self._guard.enter(self.known.lineage)
        self.take_part(found, self.known)
        is_only_founder = [*self.known.genesis.values()] == [self.known.token]
        is_alone = not self.known.followed and self._actor.regrouping.members <= {self._actor.own_name}
        self.met = set() if is_only_founder and is_alone else None
        if self.known.owed_floor:
            self._actor.after(0.0, ConfirmJump())

    async def confirm_jump(self) -> None:
        """Wait until the lineage's jump is committed, and write down that none is owed (`lineage.py`)."""
        while self.known.owed_floor:
            lineage = self.known.lineage
            is_made = self._service.sessions.jumped_for >= floor_of(lineage) or await self._hear_of_jump()
            is_changing = self._identity_file.is_writing or self._is_recovering
            if is_made and lineage == self.known.lineage and not is_changing:
                with suppress(DiskFull):  # the next round tries again
                    await self._identity_file.remember(owed_floor=0)
                    self._service.on_jump_confirmed()
                    return
            await self._actor.sleep(ASK_S)

    async def _hear_of_jump(self) -> bool:
        """Return whether a peer owes no jump."""
        question = HasJumped(lineage=self.known.lineage)
        asked = [self._actor.ask(ref, question, timeout_s=ASK_S) for ref in self._roster.others]
        is_made = False
        for answer in asked:
            try:
                is_made |= await answer
            except Failure:
                continue  # the next round asks again
        return is_made

    async def remember_followed(self, nodes: tuple[str, ...], since: Mapping[str, int] | None = None) -> None:
        """Write down the nodes that the group has followed, unless the group is changing. Raises `DiskFull`."""
        if self._actor.has_group and not self._identity_file.is_writing and not self._is_recovering:
            await self._identity_file.remember(followed=nodes, followed_since=dict(since or {}))

    async def remember_verdict(self) -> None:
        """Write down whether the state differs, unless the group is changing. Raises `DiskFull`."""
        if self._actor.has_group and not self._identity_file.is_writing and not self._is_recovering:
            await self._identity_file.remember(difference=self._parts.digests.comparison.difference)

    async def ask_group(self, without: Container[str]) -> dict[str, PeerIdentity]:
        """Return the answers of the peers that are in this member's group. The nodes in `without` are not asked."""
        heard = await self._ask_all(without)
        me = self.here
        related = {name: peer for name, peer in heard.items() if peer and is_related(me, peer)}
        return {name: peer for name, peer in related.items() if peer.lineage == me.lineage}

    # --- with a log
    def may_help(self, candidate: str) -> bool:
        """Return whether this member may give a vote or a promise to the node `candidate`."""
        doubt = self.doubt
        if doubt is None or candidate in doubt.favoured:
            return True
        # A Paxos proposer that is no acceptor has no log to doubt, and asks the favoured acceptors, too.
        return bool(doubt.favoured and doubt.because) and not self._actor.may_accept(candidate)

    @property
    def strangers(self) -> set[str]:
        """The peers that may have a log of their own, and so must not work with this member."""
        return set() if self.met is None else self._roster.eligible - self.met - {self._actor.own_name}

    def look_for_strangers(self) -> None:
        """Ask the peers soon, if the topology has linked a stranger."""
        if self.met is not None and self.strangers:
            self.suspect()

    @property
    def refusal(self) -> str:
        """The reason why no level of reads is answered: the log may not be the group's at all; else ""."""
        if self.doubt is None or not (self._is_older or self.strangers):
            return ""
        return self.doubt.because or "it is checking with its peers whether its log is still valid"

    def check_readable(self) -> None:
        """Raise `Unavailable` during a `refusal`."""
        if refusal := self.refusal:
            raise Unavailable(f"{self._actor.own_name}: {refusal}")

    def suspect(self) -> None:
        """Ask the peers soon whether the log here still counts, unless that is in progress."""
        if self._inquiry == "none" and not self._is_recovering and (self._roster.others or self._is_older):
            self._inquiry = "asking"
            self._actor.after(0.0, Inquire())

    async def inquire(self) -> None:
        """Ask the peers until no doubt is left, or until the log here is given up."""
        try:
            replaced = await self._resolve_doubts()
            if replaced is not None:
                name, peer = replaced
                because = (
                    f"the group of {name} has replaced this peer's group; changes that only this peer had are lost"
                )
                await self._set_aside(peer, because)
        finally:
            self._inquiry = "none"

    async def _resolve_doubts(self) -> tuple[str, PeerIdentity] | None:
        """Ask until the doubt ends.

        If the group was replaced, return the node and answer of a peer in the new group.
        """
        actor = self._actor
        patient_ns = actor.now_ns() + TORN_PATIENCE_NS
        while True:
            heard = await self._ask_all()
            if self.doubt is _RECOVERING:
                return None
            if doubt := self._doubt_of_strangers(heard):
                self._set_doubt(doubt)
                if actor.core.leadership is not None:
                    actor.core.follow("", because="its peers are separate stores", rule="logs are never merged")
                await actor.sleep(SEEK_S)
                continue
            replaced = successor(self.here, heard)
            if replaced is not None or self.doubt is None:
                return replaced
            if self._journal.doubt is EndDoubt.TORN and actor.now_ns() > patient_ns:
                actor.log.warning(
                    "torn_end_given_up",
                    because=self.doubt.because,
                    rule="zactor assumes that the incomplete end of the log was never acknowledged",
                )
                self._journal.end_doubt()
            end = self._journal.doubt
            doubt = doubt_of(actor.ref.name, self.here, heard, actor.regrouping.voters, actor.can_commit_without, end)
            self._set_doubt(doubt)
            has_caught_up = await self._catch_up(doubt)
            is_unchanged = self.doubt is doubt  # `recover` sets another doubt, perhaps during that wait
            if is_unchanged and (has_caught_up or not doubt.because):
                await self._end_doubt()
                return None

    def _set_doubt(self, doubt: ElectionDoubt) -> None:
        if doubt.because and (self.doubt is None or doubt.because != self.doubt.because):
            self._actor.log.warning("state_outdated", because=doubt.because)
        self.doubt = doubt

    def _doubt_of_strangers(self, heard: Heard) -> ElectionDoubt | None:
        """Note the peers that are strangers no more. Return the doubt that the remaining strangers cause, if any."""
        if self.met is None:
            return None
        answered = {name: peer for name, peer in heard.items() if peer is not None}
        self.met |= {name for name, peer in answered.items() if not peer.genesis or is_related(self.here, peer)}
        strangers = self.strangers
        if separate := strangers.intersection(answered):
            return separate_stores(self._actor.own_name, separate)
        if strangers and self.doubt is not None:
            waits = f"it was alone so far, and waits for {', '.join(sorted(strangers))}, which may have another log"
            return ElectionDoubt(because=waits)
        return None

    async def _catch_up(self, doubt: ElectionDoubt) -> bool:
        """Wait a while for the log to come as far as a doubt demands. Return False if the log is still behind."""
        actor = self._actor
        until_ns = actor.now_ns() + DOUBT_TIMEOUTS * actor.election_timeout
        while doubt.progress is None or actor.progress < doubt.progress:
            if actor.now_ns() > until_ns:
                return False
            await actor.sleep(LOOK_S)
        return True

    async def _end_doubt(self) -> None:
        self.doubt = None
        if self._is_older or self._journal.doubt:
            self._is_older = False
            await self._actor.disk.synced()
            self._journal.end_doubt()
            await clear_setback(self._actor)

    async def start_over(self, because: str) -> None:
        """Set the log aside, and join the same group as a newcomer. Raises `Refused` if no other peer leads.

        The caller's reason may have ended while the peers are asked. That does no harm, since the leader has the log.
        """
        busy = f"{self._actor.ref.name} is not ready: it is checking with its peers whether its log is still valid"
        if self._inquiry != "none" or self._is_recovering:
            raise Unavailable(busy)
        self._inquiry = "asking"
        try:
            heard = await self._ask_all()
            if self._is_recovering:
                raise Unavailable(busy)
            ours = [peer for peer in heard.values() if peer and peer.lineage == self.known.lineage]
            leaders = [peer for peer in ours if peer.leads]
            if not leaders or self.here.leads:
                raise Unavailable(
                    f"{self._actor.ref.name} cannot replace its log with a copy from the leader: none of its peers is "
                    "the leader at the moment"
                )
            await self._set_aside(leaders[0], because)
        finally:
            self._inquiry = "none"

    async def leave(self) -> None:
        """Stay out of elections, stop working with any peer, and wait until nothing uses the disk."""
        self.doubt = self.doubt or ElectionDoubt()
        await self._guard.leave()

    async def _set_aside(self, peer: PeerIdentity, because: str) -> None:
        """Set the log aside, and seek as a newcomer in the group of `peer`."""
        actor = self._actor
        self._inquiry = "setting aside"
        await self.leave()  # no message reaches the core until `_take_part` enters a lineage

        def forget_log(aside: str) -> None:
            actor.log.warning("log_given_up", kept_in=aside, commands=actor.applied, because=because)
            self._guard.forget_log()
            self._joined = peer
            self._is_older = False
            self.doubt = None

        await self._identity_file.set_aside(peer.lineage, forget_log)
        await when_writable(actor, lambda: clear_setback(actor))
        actor.after(0.0, Seek())

    async def recover(self, stand_alone: Callable[[], Awaitable[T]]) -> T:
        """Begin a new lineage, and return the result of `stand_alone`, which makes this member the only voter.

        Raises `Refused`, `DiskFull`.
        """
        actor = self._actor
        if self._timer.hears_leader:
            await actor.sleep(3 * actor.election_timeout / 1e9)  # its majority may have gone a moment ago
        self._check_alone(await self._ask_all())
        self._parts.finish_anyway()  # else a command that stops waiting would leave the group without a leader
        # The new lineage comes first. After a crash in between nobody leads, and the command is given again.
        self._is_recovering = True
        self.doubt = _RECOVERING
        try:
            lineage = next_lineage(self.known.lineage, actor.wall_ns(), actor.applied)
            await self.leave()
            owed_floor = self.known.owed_floor or floor_of(lineage)
            await self._identity_file.remember(
                lineage=lineage, followed=(actor.ref.name,), followed_since={}, owed_floor=owed_floor, difference=None
            )
            self._parts.machine_health.recall(None)
            self.met = None
            actor.after(ASK_S, ConfirmJump())
            survived = await stand_alone()
        finally:
            self._is_recovering = False
            self._guard.enter(self.known.lineage)
        await self._end_doubt()
        actor.log.warning(
            "goes_on_alone",
            floor=floor_of(lineage),
            because="an operator has run the command `recover`, so this peer continues as the only member of its group",
        )
        return survived

    def _check_alone(self, heard: Heard) -> None:
        """Raise `Refused` if a recovery is needless, or would give up a log that is still there."""
        actor = self._actor
        me = self.here
        cannot = f"{actor.ref.name} cannot go on alone"
        if not actor.has_group or self._is_recovering:
            raise Refused(
                f"{cannot} as a group of one: it {'is being recovered' if self._is_recovering else self.lack}"
            )
        if self._inquiry == "setting aside":
            raise Refused(f"{cannot} as a group of one: it is giving up its log, to join the group of another peer")
        if self._service.sessions.guard.halt is not None:
            raise Refused(f"{cannot} as a group of one: {self._service.bug_log.trouble}")
        distrust = self._service.sessions.guard.distrust
        if distrust and not self._parts.machine_health.is_recalled:
            raise Refused(f"{cannot} as a group of one: {distrust}. To keep this state all the same, restart it first")
        if self.strangers and self.refusal:
            raise Refused(f"{cannot} as a group of one: {self.refusal}")
        if me.leads and not actor.is_outdated:
            raise Refused(f"{cannot} as a group of one: it is the leader, so its group needs no recovery")
        for name, peer in heard.items():
            if peer is not None and is_related(me, peer) and peer.lineage >= me.lineage and not peer.has_empty_log:
                if peer.progress > me.progress:
                    raise Refused(
                        f"{cannot} as a group of one: {name} also has a copy of the log, which is newer. "
                        f"Recover {name} instead"
                    )
                raise Refused(
                    f"{cannot} as a group of one: {name} also has a copy of the log. To recover without that copy, "
                    f"stop {name}"
                )
        if self._timer.hears_leader and not me.leads:
            raise Refused(f"{cannot} as a group of one: {actor.not_leader()}")

    # --- without a log
    async def seek(self) -> None:
        """Ask the other peers for their identities, until there is a group."""
        actor = self._actor
        while not actor.has_group:
            heard = self._of_last_lineage(await self._ask_all())
            try:
                if has_formed(heard):
                    await self._join_group(heard)
                else:
                    await self._form_group(heard)
            except DiskFull as error:
                actor.log.error("log_full", because=str(error), rule="this peer waits for free disk space")
            if not actor.has_group:
                await actor.sleep(SEEK_S)

    async def _join_group(self, heard: Heard) -> None:
        name = self._actor.ref.name
        joined = self._joined
        had_other_folder = name in (joined.followed or joined.genesis) and joined.genesis.get(name) != self.known.token
        if had_other_folder and not joined.has_empty_log:
            self.is_lost = True
        self._note(())
        has_log = any(peer is not None and peer.genesis and not peer.has_empty_log for peer in heard.values())
        if not has_log or await self._parts.witness.may_join():
            await self.meet(heard)

    async def _form_group(self, heard: Heard) -> None:
        if self._found is None and are_void(self.known.founders, heard):
            await self._identity_file.remember(token=draw_token(self._actor.rng), founders=())
            return
        needed = co_founders(self.known.founders, heard)
        self._note(tuple([name for name, peer in needed.items() if peer is None]))
        await self.meet(needed)

    def _of_last_lineage(self, heard: Heard) -> Heard:
        """Drop the answers from earlier lineages, and note the group that this member will be in."""
        answers = [peer for peer in heard.values() if peer is not None]
        lineage = max([self.known.lineage, *[peer.lineage for peer in answers]])
        kept = dict(heard)
        for name, peer in heard.items():
            if peer is not None and peer.genesis and peer.lineage < lineage:
                kept[name] = None
        formed = [peer for peer in kept.values() if peer is not None and peer.genesis]
        self._joined = max(formed, key=lambda peer: peer.leads, default=PeerIdentity(0, {}, lineage))
        return kept

    def _note(self, missing: tuple[str, ...]) -> None:
        """Log the peers for which this member waits, whenever that changes."""
        if missing and missing != self._missing:
            self._actor.log.warning("waits_for_peers", peers=missing, because=self._rule)
        self._missing = missing

    async def _ask_all(self, without: Container[str] = ()) -> Heard:
        heard: dict[str, PeerIdentity | None] = {}
        others = [ref for ref in self._roster.others if ref.name not in without]
        asked = [(ref.name, self._actor.ask(ref, self.hello, timeout_s=ASK_S)) for ref in others]
        for name, answer in asked:
            try:
                heard[name] = await answer
            except Failure:
                heard[name] = None
        return heard

    async def begin(self, identity: str, first: dict[str, int], make: Callable[[], Awaitable[R]]) -> None:
        """Take part under `identity`. `make` creates the journal, and `first` is the group's genesis."""
        self._journal.has_origin = bool(origin_of(first))
        if self._found is None:
            self._found = await make()  # kept if `remember` fails, so the next attempt creates no second journal
        joined = self._joined
        await self._identity_file.remember(
            identity=identity,
            genesis=first,
            lineage=joined.lineage,
            followed=joined.followed,
            followed_since=joined.followed_since,
            owed_floor=floor_of(joined.lineage),
        )
        self._take_part(self._found)

    async def meet(self, heard: Heard) -> None:
        """Call `begin` if the peers' answers show a group that can be joined, or allow a group to be formed."""
        raise NotImplementedError

    def take_part(self, found: R, known: PeerMemory) -> None:
        """Start the member's core with the state that was `found` on the disk."""
        raise NotImplementedError

    def saved_end(self, found: R, floor: int) -> SavedEnd | None:  # noqa: ARG002
        """Return how far the log that was `found` in a save has come; None if the state machine has no use for that."""
        return None

    def is_quorum_at(self, index: int, identities: Collection[str]) -> bool:
        """Return whether these members are known to be enough to commit the entry at `index`."""
        raise NotImplementedError

    def give_up(self, error: Failure) -> None:
        """Fail the requests that wait for a change of the members, since this member no longer leads."""
