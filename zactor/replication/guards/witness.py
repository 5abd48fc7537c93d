"""The file `applied-by`, by which a peer keeps edited code from changing what earlier commands have done.

A start applies the log after the snapshot again, and no deploy has tried code that was edited while the peer was down.
So the file names the code that has last run here, and after an orderly stop also what that code has made of the log.
Other code is *unproven* until it has made the same of it, and halts otherwise.

A crash or a save leaves nothing to compare with. Other code then starts only beside running peers, which judge it.
A folder without the file, as from an earlier release, takes any code. zactor's own machines have no such file.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from zactor.errors import DiskFull, Failure, UserError
from zactor.message import UNDECODABLE, Message, decoder, encode
from zactor.replication.clients.admin import AWAY_S
from zactor.replication.guards.digests import Digests
from zactor.replication.guards.machine_guard import MachineBug, Seal, class_of_machine
from zactor.replication.guards.results import EntryResults
from zactor.replication.guards.state_health import MachineHealth
from zactor.replication.members.resizing import MayRestart
from zactor.replication.requests.service import Service
from zactor.storage.journal import record, scan

if TYPE_CHECKING:
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

APPLIED_BY = "applied-by"

PATIENCE_NS = 2 * 10**9
"""The time for which other code waits for running peers after a crash. They may be starting, too."""

ASK_AGAIN_S = 0.2

_WAIVE = f"let the new code apply the log anew by removing the file `{APPLIED_BY}` from each peer's folder"


class Applied(msgspec.Struct, frozen=True, array_like=True):
    """The content of the file: the code's `source` mark, its `results`, and the `seal` of the state after them.

    There are no results while the code may still apply entries. This is a stored format.
    """

    source: int
    results: EntryResults | None = None
    seal: Seal | None = None


class CodeIsChecked(Message[None]):
    """Tells a peer that it is about to get code which has passed the check on its group's state."""


class CodeIsProven(Message[None]):
    """A timer message: write down that this peer's code has taken the log over."""


@dataclass(eq=False, repr=False)
class Witness:
    """Reads and writes the file for one member. Call `read` before a member with a log takes part, and then `begin`."""

    _member: Member[Core]
    _service: Service
    _digests: Digests
    _health: MachineHealth

    is_checked: bool = False
    """The next code has passed the check of a deploy, so its state may have another form."""
    _found: Applied | None = None
    _is_comparing: bool = False  # also after a comparison that has failed
    _has_begun: bool = False
    _has_caught_up: bool = False

    # --- at the start
    async def read(self) -> None:
        """Let other code prove itself. Raises `UserError` if nothing could tell whether it applies the log alike."""
        if not self._digests.source:
            return
        with suppress(IndexError, *UNDECODABLE):
            self._found = decoder(Applied)(scan(await self._member.disk.read(APPLIED_BY)).records[0])
        found = self._found
        if found is None or found.source == self._digests.source:
            return
        if found.results is not None:
            self._health.set_unproven("its new code has not yet applied the log as the former code did")
            self._is_comparing = True
            self._service.call_at(found.results.end - 1, partial(self._compare, found.results, found.seal))
        elif not await self._do_peers_run():
            raise UserError(
                f"the code of {class_of_machine(self._service.machine).__name__} has changed since this peer crashed "
                "or was saved, and might change what earlier commands have done. Start the former code, and then "
                f"deploy the new one, as by `zactor up --accepted` and `zactor up --code`. Or {_WAIVE}"
            )

    async def _do_peers_run(self) -> bool:
        """Return whether half of the replicas are well. Then the peers that have crashed cannot outvote them."""
        member = self._member
        others = tuple(getattr(member, "peers", ()))
        until_ns = member.now_ns() + PATIENCE_NS
        while others and member.now_ns() < until_ns:
            well = 0
            for answer in [member.ask(ref, MayRestart(), timeout_s=AWAY_S) for ref in others]:
                with suppress(Failure):
                    standing = await answer
                    well += bool(standing.code) and not standing.is_unfit
            if 2 * well > len(others):
                return True
            await member.sleep(ASK_AGAIN_S)
        return False

    async def begin(self) -> None:
        """Take the log over, unless the comparison is still to come."""
        self._has_begun = True
        if not self._is_comparing and self._found != Applied(self._digests.source):
            await self.take_over()

    def _compare(self, results: EntryResults, former: Seal | None, index: int) -> None:
        """Raise `MachineBug` unless this code has done as the former one. A snapshot has no results."""
        own = self._service.results
        finding = ""
        if (first := own.first_difference(results)) is not None:
            finding = f"gives other answers to entry {first}"
        elif former and own.checksums and index == results.end - 1:
            seal = self._digests.seal(is_asked_for=True)
            if seal is not None and not seal.is_of_same_state(former):
                finding = "reaches another state from the log"
        if finding:
            guard = self._service.sessions.guard
            bug = MachineBug(guard.machine, "apply", f"{finding} than the former code did (or {_WAIVE})")
            bug.correction = "does with the logged commands what it did before"
            raise guard.halt_for(bug)
        self._is_comparing = False
        if self._has_begun:
            self._member.after(0.0, CodeIsProven())

    async def take_over(self) -> None:
        """Write down that this code applies the log from now on."""
        if self._digests.source:
            await self._write(Applied(self._digests.source))
            self._health.set_unproven("")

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
        return found.results is None or self._is_before(found.results)

    def _is_before(self, results: EntryResults) -> bool:
        return self._service.applied_index < results.end - 1

    async def on_checked(self) -> None:
        """Write the results down now, so that the deploy goes on even if the stop ends in a kill."""
        self.is_checked = True
        await self.testify(is_sealed=False)

    async def testify(self, *, is_sealed: bool) -> None:
        """Write down what this code has made of the log. A state that differs is no measure for other code."""
        guard = self._service.sessions.guard
        source = self._digests.source
        found = self._found
        if not source or guard.unproven:
            return
        if guard.distrust:
            await self._write(Applied(source, EntryResults()))
        elif found and found.results and self._is_before(found.results) and not self._has_caught_up:
            await self._write(found)
        elif not self.is_behind:
            seal = self._digests.seal(is_asked_for=True) if is_sealed else None
            await self._write(Applied(source, self._service.results, seal))

    async def _write(self, applied: Applied) -> None:
        disk = self._member.disk
        try:
            await disk.replace(APPLIED_BY, record(encode(applied)))
        except DiskFull:  # an outdated file would refuse the very code that has run
            await disk.remove(APPLIED_BY)
