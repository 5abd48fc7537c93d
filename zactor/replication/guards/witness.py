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
    with the marks `checked` are those of a deploy. They must only give the results, so the state may get another form.
    """

    source: int
    results: EntryResults = msgspec.field(default_factory=EntryResults)
    has_stopped: bool = False
    seal: Seal | None = None
    checked: tuple[int, ...] = ()


class CodeIsChecked(Message[None]):
    """Tells a peer that it is about to get the code with the mark `source`, which has passed the check of a deploy."""

    source: int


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
    _checked: tuple[int, ...] = ()  # the code of the last deploy that was announced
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
        return self._found is not None and not {self._digests.source, self._digests.code}.isdisjoint(
            self._found.checked
        )

    def _compare(self, index: int) -> None:
        """Compare the state, which is at `index`, with the former one. A loaded snapshot needs no comparison."""
        found = self._found
        if found is not None and self._word == "comparing":
            is_built = bool(self._service.results.checksums) and index == found.results.end - 1
            seal = self._digests.seal(is_asked_for=True) if found.seal and is_built and not self._is_checked else None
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
            heard, absent = ([], 0) if self._is_checked else await self._hear(self._found.results.end)
            if service.sessions.guard.halt is not None or member.sessions is not service.sessions:
                return  # the second: the log was given up meanwhile
            former = Testimony(self._word, results=self._found.results)
            if finding := refutation(former, service.results, heard, absent):
                self._halt(finding)
                return
            if is_proven(self._word, service.applied_index, heard, absent) and (
                not absent or member.now_ns() > until_ns
            ):
                break
            await member.sleep(ASK_AGAIN_S)
        await self._write(Applied(self._digests.source))
        self._word = "proven"
        self._health.set_unproven("")

    async def _hear(self, first: int) -> tuple[list[Testimony], int]:
        """Return the answers of the other replicas, and the number of those that gave none."""
        question = Testify(source=self._digests.source, first=first)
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
        if not self._member.has_group or (word != "proven" and not is_same):
            word = "blind"
        elif word not in ("proven", "blind") and self._service.sessions.guard.halt is not None:
            word = "failed"
        runs_it = is_same and (word == "proven" or (word != "failed" and self._is_checked))
        vouches = runs_it or (word == "proven" and question.source in self._checked)
        return Testimony(word, vouches, self._found.results.since(question.first) if self._found else EntryResults())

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

    async def on_checked(self, source: int) -> None:
        """Write the results down now, so that the deploy goes on even if the stop ends in a kill."""
        self._checked = (source,)
        if self._digests.source and self._word == "proven" and not self.is_behind:
            await self._write(Applied(self._digests.source, self._results, checked=self._checked))

    async def on_stop(self, *, is_sealed: bool) -> None:
        """Write down what this code has made of the log. The code of the other peers counts as checked."""
        found = self._found
        if self._word != "proven":
            return
        if found is not None and found.has_stopped and self._is_before(found) and not self._has_caught_up:
            await self._write(replace(found, source=self._digests.source))
        elif not self.is_behind:
            checked = (*self._checked, *(each.code for each in self._digests.comparison.others.values()))
            seal = self._digests.seal(is_asked_for=True) if is_sealed and not self._health.state else None
            await self._write(
                Applied(self._digests.source, self._results, has_stopped=True, seal=seal, checked=checked)
            )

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
