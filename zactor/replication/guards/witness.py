"""The file `applied-by`, by which a peer keeps edited code from changing what earlier commands have done.

A start applies the log after the snapshot again, and no deploy has tried code that was edited while the peer was down.
So the file names the code that has last run here, and after an orderly stop also what that code has made of the log.
Other code is *unproven*: it applies the log, but answers no clients, and stores nothing of its state. `proofs.py` says
when that ends, and when the machine halts instead. The former code can then still take the log over.

A folder without the file, as from an earlier release, takes any code. zactor's own machines have no such file.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from zactor.errors import DiskFull, Failure, Unhandled
from zactor.message import UNDECODABLE, Message, Ref, decoder, encode
from zactor.replication.guards.digests import Digests
from zactor.replication.guards.machine_guard import MachineBug, Seal
from zactor.replication.guards.proofs import Testify, Testimony, Word, is_proven, refutation
from zactor.replication.guards.results import EntryResults
from zactor.replication.guards.state_health import MachineHealth
from zactor.replication.requests.service import Service
from zactor.replication.statemachine import Adapter
from zactor.storage.journal import record, scan

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

APPLIED_BY = "applied-by"

WARN_NS = 5 * 10**9
"""The time after which code that waits for absent or crashed replicas is a warning."""

ASK_AGAIN_S = 0.1

_WAY_ON = (
    "go back to the former code, as by `zactor up --back`, and then deploy with `zactor up --code`. If the former "
    "code is gone, or hangs or crashes in a command, let the new code apply the log unchecked: remove the file "
    f"`{APPLIED_BY}` from each peer's state folder, and restart the peers"
)


class CodeIsChecked(Message[None]):
    """Tells a peer that it is about to get the code with the mark `source`, which has passed the check of a deploy.

    That code `keeps_form` if it has the same digest and attributes for the same state.
    """

    source: int
    keeps_form: bool = False


class ProveCode(Message[None]):
    """A timer message: find out whether this peer's code may take the log over, and write that down."""


class Applied(msgspec.Struct, frozen=True, array_like=True):
    """The content of the file, which is a stored format. `source` marks the code, and is 0 for code that was wrong.

    Only an orderly stop writes the `results`, the `seal` of the state after them, and the fields of a `CodeIsChecked`.
    """

    source: int
    results: EntryResults | None = None
    seal: Seal | None = None
    checked: int = 0
    keeps_form: bool = False


@dataclass(eq=False, repr=False)
class Witness:
    """Reads and writes the file for one member. Call `read` before a member with a log takes part, and then `begin`."""

    _member: Member[Core]
    _service: Service
    _digests: Digests
    _health: MachineHealth

    announced: CodeIsChecked | None = None
    """The last deploy that has begun."""
    _found: Applied | None = None
    _word: Word = "proven"
    _log_end: int | None = None  # the end of the results, if any, when the member had caught up

    # --- at the start
    async def read(self) -> None:
        """Read the file, and prepare the comparison if the code has changed."""
        if not self._digests.source:
            return
        with suppress(IndexError, *UNDECODABLE):
            self._found = decoder(Applied)(scan(await self._member.disk.read(APPLIED_BY)).records[0])
        found = self._found
        if found is not None and found.source != self._digests.source:
            self._health.set_unproven("its changed code is not yet known to apply the log as the former code did")
            self._word = "blind" if found.results is None else "comparing"
            self._service.call_at(self._former.end - 1, self._compare)

    @property
    def _former(self) -> EntryResults:
        """The results that the last stop has written down."""
        return (self._found and self._found.results) or EntryResults()

    @property
    def _is_checked(self) -> bool:
        return self._found is not None and self._found.checked == self._digests.source

    def _compare(self, index: int) -> None:
        """Compare the state, which is at `index`, with the former one. A loaded snapshot needs no comparison."""
        found = self._found
        if found is None or self._word != "comparing":
            return
        self._word = "passed"
        is_built = bool(self._service.results.checksums) and index == self._former.end - 1
        if found.seal and is_built and (found.keeps_form or not self._is_checked):
            seal = self._digests.seal(is_asked_for=True)
            if seal is None or not seal.is_of_same_state(found.seal):
                self._word = "other state"

    async def begin(self) -> None:
        """Take the log over, or begin to prove the code."""
        if self._word != "proven":
            self._member.after(0.0, ProveCode())
        elif self._digests.source and self._found != Applied(self._digests.source):
            await self._write(Applied(self._digests.source))

    async def prove(self) -> None:
        """Wait until the code is proven, and write that down. Or halt the machine."""
        member = self._member
        service = self._service
        warn_ns = member.now_ns() + WARN_NS
        others = [] if self._is_checked or not member.has_group else self._other_replicas()
        while member.has_group and self._word != "proven":
            index = service.applied_index
            applied = service.applied
            heard = await self._hear(others, applied)
            is_log_given_up = member.sessions is not service.sessions
            if is_log_given_up or service.sessions.guard.halt is not None:
                return
            absent = len(others) - len(heard)
            digest = self._digest_at(applied) if any(each.digest for each in heard) else 0
            own = Testimony(self._word, results=self._former, index=index, digest=digest)
            if finding := refutation(own, service.results, heard, absent):
                bug = MachineBug(service.machine, "apply", finding)
                bug.way_on = _WAY_ON
                service.bug_log.on_halt_at(service.sessions.guard.halt_for(bug), "the start of changed code")
                return
            if is_proven(own, self._log_end, heard, absent):
                break
            if member.now_ns() > warn_ns and (absent or any(each.word in ("blind", "new") for each in (own, *heard))):
                lack = "its changed code cannot be proven, since a replica is away or has crashed"
                self._health.set_unproven(f"{lack}; start all replicas, or {_WAY_ON}", is_warning=True)
            await member.sleep(ASK_AGAIN_S)
        if member.sessions is service.sessions:
            await self._write(Applied(self._digests.source))
            self._word = "proven"
            self._health.set_unproven("")

    def _other_replicas(self) -> list[Ref[Any]]:
        """Return the replicas that may have applied the log. A node that has not joined the group yet has not."""
        member = self._member
        members = member.regrouping.members
        return [ref for ref in getattr(member, "peers", ()) if ref.name in members or not member.may_accept(ref.name)]

    async def _hear(self, others: list[Ref[Any]], applied: int) -> list[Testimony]:
        question = Testify(source=self._digests.source, first=self._former.end, applied=applied)
        timeout_s = self._member.election_timeout / 1e9
        heard = []
        for answer in [self._member.ask(ref, question, timeout_s=timeout_s) for ref in others]:
            try:
                heard.append(await answer)
            except Unhandled:  # an earlier release
                heard.append(Testimony("proven", vouches=True))
            except Failure:
                continue
        return heard

    async def may_join(self) -> bool:
        """Return whether this empty peer may join: another replica runs proven code, or all of them are empty."""
        others = list(getattr(self._member, "peers", ())) if self._digests.source else []
        words = [each.word for each in await self._hear(others, 0)]
        return "proven" in words or words == ["new"] * len(others)

    def _digest_at(self, applied: int) -> int:
        """Return the digest of a typed machine after `applied` commands, or 0. Other digests may be unstable."""
        is_there = isinstance(self._service.machine, Adapter) and applied == self._service.applied
        return self._digests.for_status() if is_there else 0

    def testimony(self, question: Testify) -> Testimony:
        """Answer a peer whose code is unproven."""
        if not self._member.has_group:
            return Testimony("new")
        word = self._word
        results = self._former.since(question.first)
        if question.source != self._digests.source:
            awaits_it = self.announced is not None and self.announced.source == question.source
            if word in ("proven", "blind"):
                return Testimony(word, awaits_it and word == "proven", results)
            return Testimony("passed", awaits_it and word == "failed", results)  # only its former results count
        if word != "proven" and self._service.sessions.guard.halt is not None:
            word = "failed"
        elif word == "passed" and self._is_checked:
            word = "comparing"  # it is about to vouch
        digest = self._digest_at(question.applied)
        return Testimony(word, word == "proven", results, self._service.applied_index, digest)

    # --- while the code runs
    def on_caught_up(self) -> None:
        """Note that the member has applied all that its group had committed."""
        if self._log_end is None:
            results = self._service.results
            self._log_end = results.end if results.checksums else 0

    @property
    def is_behind(self) -> bool:
        """Whether entries may have been applied before the start that the member is still going to apply."""
        found = self._found
        if found is None or self._log_end is not None or self._service.sessions.guard.halt is not None:
            return False
        return found.results is None or self._word != "proven" or self._is_before_former

    @property
    def _is_before_former(self) -> bool:
        return self._service.applied_index < self._former.end - 1

    async def on_other_result(self) -> None:
        """Write down that this code has answered differently than the leader's, so that no start takes it as proven."""
        if self._digests.source and self._word == "proven":
            self._word = "failed"
            await self._write(Applied(0))

    async def on_stop(self) -> None:
        """Write down what this code has made of the log. A state that differs is no measure for other code."""
        service = self._service
        if self._word != "proven":
            return
        if self._found is not None and self._log_end is None and self._is_before_former:
            await self._write(replace(self._found, source=self._digests.source))
        elif not self.is_behind:
            announced = self.announced or CodeIsChecked(source=0)
            results = EntryResults() if service.sessions.guard.distrust else service.results
            # The seal of a typed machine would cover only a part. Its peers compare whole digests instead.
            is_sealed = bool(results.checksums) and not isinstance(service.machine, Adapter)
            seal = self._digests.seal(is_asked_for=True) if is_sealed else None
            await self._write(Applied(self._digests.source, results, seal, announced.source, announced.keeps_form))

    async def _write(self, applied: Applied) -> None:
        disk = self._member.disk
        try:
            await disk.replace(APPLIED_BY, record(encode(applied)))
        except DiskFull as error:  # an outdated file would halt the very code that has run
            self._member.log.error("log_full", because=str(error), rule=f"without `{APPLIED_BY}`, any code may start")
            await disk.remove(APPLIED_BY)
