"""The account of one run of a trial: applies the keys `unexplained` and `allow`, in `sim` and in `chaos` alike."""

from __future__ import annotations

from collections.abc import Callable

from zactor.account.expectations import Expectations
from zactor.account.run_account import RunAccount
from zactor.account.troubles import Trouble, unchecked
from zactor.account.witness import Record, Unexplained
from zactor.judges.judge import NAMES
from zactor.judges.models import BUILT_IN
from zactor.judges.remarks import has_read_back
from zactor.sim.faults.aimless import aimless_warnings
from zactor.sim.results.seen import UNEXPLAINED, ClientHistory
from zactor.topology.model import Topology
from zactor.topology.trials import Fault, Trial

TOO_LATE = "the faults had ended before its time; raise `for` under `sim`"
SPARED = "its target did not run, or `damage`, `down` or the target's `restart` did not allow it"

LATE_FAULTS = "late_faults"
"""The entry of `allow` for written faults after `for`, which only a run that does not count yet goes on to meet."""


class TrialAccount:
    """Keeps the troubles of a run, and calls `accuse(because, rule)` for each that fails the run.

    `failure` is the first trouble that has failed the run.
    """

    def __init__(self, trial: Trial, history: ClientHistory, accuse: Callable[[str, str], None]) -> None:
        self._trial = trial
        self._history = history
        self._accuse = accuse
        self._account = RunAccount(trial.allow, self._on_trouble)
        self.add = self._account.add
        self.note_unread = self._account.note_unread
        self.close = self._account.close
        self.created = self._account.created
        self.remarks = self._account.remarks
        self.failure: Trouble | None = None

    def note(self, record: Record) -> None:
        """Take the record of a witness. An exception of a client has its own rules, in `ClientHistory`."""
        is_of_client = isinstance(record, Unexplained) and record.trouble.actor[:1] == "@"
        if not (is_of_client and record.trouble.sort == "exception"):  # type: ignore[union-attr]
            self._account.note(record)

    def _on_trouble(self, trouble: Trouble) -> None:
        if self._trial.unexplained == "fail" or trouble.sort == "exception":
            self.failure = self.failure or trouble
            self._accuse(trouble.sentence(), UNEXPLAINED)

    def add_missed(self, fault: Fault, because: str) -> None:
        """Add a written fault that has not happened. Faults of one class that share their reason are of one kind."""
        what = f"the written fault `{fault}` never happened"
        kind = f"a written {fault.do} never happened: {because}"
        allow = (LATE_FAULTS, fault.do) if because == TOO_LATE else (fault.do,)
        self.add(Trouble(sort="unchecked", kind=kind, what=what, allow=allow, detail=because))

    def add_aimless(self, topology: Topology) -> None:
        """Add the entries of the trial whose names match nothing."""
        for text in aimless_warnings(topology, self._trial):
            key, _, _ = text.removeprefix("sim.").partition(":")
            self.add(unchecked(text, key.partition("[")[0]))

    def troubles(self, rule: str = "") -> tuple[Trouble, ...]:
        """Return the troubles of a run that has broken this rule, or none. One that has failed the run comes first."""
        found = self._account.troubles()
        if rule == "escape":
            found = tuple(each for each in found if "SimulationEscape" not in each.allow)
        first = self.failure.kind if self.failure else ""
        return tuple(sorted(found, key=lambda each: each.kind != first))

    def expectations(self) -> Expectations:
        """Return what this run has expected of the clients' functions."""
        found = Expectations(used=set(self._account.used))
        found.expect_answers(self._history.calls, self._history.answered_functions)
        history = self._history.history
        if history.model in BUILT_IN and not set(self._trial.judges).isdisjoint(NAMES):
            what = "the clients have recorded no read of a key that they wrote, so the judge could find nothing"
            if (is_met := has_read_back(history.operations())) is not None:
                found.expect(unchecked(what, "read"), is_met=is_met)
        return found
