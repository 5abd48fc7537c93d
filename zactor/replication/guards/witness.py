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
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from zactor.errors import DiskFull, Failure, Unhandled
from zactor.message import UNDECODABLE, Message, decoder, encode
from zactor.replication.clients.admin import AWAY_S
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

PATIENCE_NS = 5 * 10**9
"""The time for which unproven code waits for all replicas. They may be starting, too."""

ASK_AGAIN_S = 0.1


class Applied(msgspec.Struct, frozen=True, array_like=True):
    """The content of the file: the code's `source` mark, and its `results`. This is a stored format.

    If the peer `has_stopped`, it has applied nothing after these results, and `seal` is of the state there. The codes
    with the marks `checked` are those of a deploy. The seal holds for them only if the deploy `keeps_form`.
    """

    source: int
    results: EntryResults = msgspec.field(default_factory=EntryResults)
    has_stopped: bool = False
    seal: Seal | None = None
    checked: tuple[int, ...] = ()
    keeps_form: bool = False


class CodeIsChecked(Message[None]):
    """Tells a peer that it is about to get the code with the mark `source`, which has passed the check of a deploy.

    That code `keeps_form` if it has the same digest and attributes for the same state.
    """

    source: int
    keeps_form: bool = False


class ProveCode(Message[None]):
    """A timer message: find out whether this peer's code may take the log over, and write that down."""


@dataclass(eq=False, repr=False)
class Witness:
    """Reads and writes the file for one member. Call `read` before a member with a log takes part, and then `begin`."""

    _member: Member[Core]
    _service: Service
    _digests: Digests
    _health: MachineHealth

    _found: Applied | None = None
    _word: Word = "proven"
    _announced: CodeIsChecked | None = None
    _has_caught_up: bool = False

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
            self._word = "comparing" if found.has_stopped or self._is_checked else "blind"
            self._service.call_at(found.results.end - 1, self._compare)

    @property
    def _is_checked(self) -> bool:
        marks = {self._digests.source, self._digests.code}
        return self._found is not None and not marks.isdisjoint(self._found.checked)

    def _compare(self, index: int) -> None:
        """Compare the state, which is at `index`, with the former one. A loaded snapshot needs no comparison."""
        found = self._found
        if found is not None and self._word == "comparing":
            is_built = bool(self._service.results.checksums) and index == found.results.end - 1
            has_same_form = found.keeps_form or not self._is_checked
            seal = self._digests.seal(is_asked_for=True) if found.seal and is_built and has_same_form else None
            self._word = "other state" if seal and found.seal and not seal.is_of_same_state(found.seal) else "passed"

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
        until_ns = member.now_ns() + PATIENCE_NS
        while self._found is not None and self._word != "proven":
            index = service.applied_index
            applied = service.applied
            heard, absent = ([], 0) if self._is_checked else await self._hear(self._found.results.end, applied)
            if service.sessions.guard.halt is not None or member.sessions is not service.sessions:
                return  # the second: the log was given up meanwhile
            digest = self._digest_at(applied) if any(each.digest for each in heard) else 0
            own = Testimony(self._word, results=self._found.results, index=index, digest=digest)
            if finding := refutation(own, service.results, heard, absent):
                self._halt(finding)
                return
            if is_proven(own, heard, absent) and (not absent or member.now_ns() > until_ns):
                break
            await member.sleep(ASK_AGAIN_S)
        await self._write(Applied(self._digests.source))
        self._word = "proven"
        self._health.set_unproven("")

    async def _hear(self, first: int, applied: int) -> tuple[list[Testimony], int]:
        """Return the answers of the other replicas, and the number of those that gave none."""
        question = Testify(source=self._digests.source, first=first, applied=applied)
        asked = [self._member.ask(ref, question, timeout_s=AWAY_S) for ref in getattr(self._member, "peers", ())]
        heard = []
        for answer in asked:
            try:
                heard.append(await answer)
            except Unhandled:  # an earlier release
                heard.append(Testimony("proven"))
            except Failure:
                continue
        return heard, len(asked) - len(heard)

    def _digest_at(self, applied: int) -> int:
        """Return the digest of a typed machine after `applied` commands, or 0. Other digests may be unstable."""
        is_there = isinstance(self._service.machine, Adapter) and applied == self._service.applied
        return self._digests.for_status() if is_there else 0

    def _halt(self, finding: str) -> None:
        guard = self._service.sessions.guard
        bug = MachineBug(guard.machine, "apply", finding)
        bug.way_on = (
            "go back to the former code, as by `zactor up --back`, and then deploy with `zactor up --code`. If the "
            "former code is gone, or hangs or crashes in a command, let the new code apply the log anew: remove the "
            f"file `{APPLIED_BY}` from each peer's state folder, and restart the peers"
        )
        self._service.bug_log.on_halt_at(guard.halt_for(bug), "the start of changed code")

    def testimony(self, question: Testify) -> Testimony:
        """Answer a peer whose code is unproven."""
        word = self._word
        is_same = question.source == self._digests.source
        if not self._member.has_group:
            word = "blind"
        elif word not in ("proven", "blind") and not is_same:
            word = "passed"  # only its former results count
        elif word != "proven" and is_same and self._service.sessions.guard.halt is not None:
            word = "failed"
        runs_it = word == "proven" or (word != "failed" and self._is_checked)
        awaits_it = word == "proven" and self._announced is not None and self._announced.source == question.source
        results = self._found.results.since(question.first) if self._found else EntryResults()
        if not is_same or not self._member.has_group:
            return Testimony(word, awaits_it, results)
        return Testimony(word, runs_it, results, self._service.applied_index, self._digest_at(question.applied))

    # --- before other code comes
    def on_caught_up(self) -> None:
        """Note that the member has applied all that its group had committed."""
        self._has_caught_up = True

    @property
    def is_behind(self) -> bool:
        """Whether the member may have applied entries before its start that it is still going to apply again."""
        found = self._found
        if found is None or self._has_caught_up or self._service.sessions.guard.halt is not None:
            return False
        return not found.has_stopped or self._is_before(found)

    def _is_before(self, applied: Applied) -> bool:
        return self._service.applied_index < applied.results.end - 1

    async def on_checked(self, announced: CodeIsChecked) -> None:
        """Write the results down now, so that the deploy goes on even if the stop ends in a kill."""
        self._announced = announced
        if self._digests.source and self._word == "proven" and not self.is_behind:
            await self._write(Applied(self._digests.source, self._results, checked=(announced.source,)))

    async def on_stop(self, *, is_sealed: bool) -> None:
        """Write down what this code has made of the log. Without a deploy, that of other peers counts as checked."""
        found = self._found
        if self._word != "proven":
            return
        if found is not None and found.has_stopped and self._is_before(found) and not self._has_caught_up:
            await self._write(replace(found, source=self._digests.source))
        elif not self.is_behind:
            seal = self._digests.seal(is_asked_for=True) if is_sealed and not self._health.state else None
            applied = Applied(self._digests.source, self._results, has_stopped=True, seal=seal)
            if self._announced is None:
                applied = replace(
                    applied, checked=tuple(each.code for each in self._digests.comparison.others.values())
                )
            else:
                applied = replace(applied, checked=(self._announced.source,), keeps_form=self._announced.keeps_form)
            await self._write(applied)

    @property
    def _results(self) -> EntryResults:
        """A state that differs is no measure for other code."""
        return EntryResults() if self._service.sessions.guard.distrust else self._service.results

    async def _write(self, applied: Applied) -> None:
        disk = self._member.disk
        try:
            await disk.replace(APPLIED_BY, record(encode(applied)))
        except DiskFull as error:  # an outdated file would halt the very code that has run
            self._member.log.error("log_full", because=str(error), rule=f"without `{APPLIED_BY}`, any code may start")
            await disk.remove(APPLIED_BY)
