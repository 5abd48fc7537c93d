"""Tries new code on stored runs, without effects: on values, commands and arguments. Pure."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING

from zactor.stateful.workflows.arrivals import AnswerArrival, StepArrival, read_arrival, stored_answer
from zactor.stateful.workflows.differences import RunDiffers, UnreadableRun
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import ENDED, PARKED, UNSTARTED
from zactor.stateful.workflows.replays import replayed
from zactor.stateful.workflows.retention import RetentionLoss
from zactor.stateful.workflows.run_state import DIFFERS
from zactor.stateful.workflows.stored_runs import StoredRun
from zactor.stateful.workflows.value_migration import RunTables, migrated
from zactor.values.storing import droppable_fields
from zactor.values.storing.changes import are_current, decode_shapes
from zactor.values.storing.stored import loads
from zactor.values.texts.phrases import counted

if TYPE_CHECKING:
    from zactor.stateful.workflows.workflow import Workflow

DIFFERENCES_MAX = 5
"""Differences that a refusal names."""


class RunCheck:
    """Replays the waiting runs of a node against the class of `entity`, an object with the node's settings and links.

    `checked` counts the waiting runs. Of a run that has ended or not begun, only the values are tried.
    """

    def __init__(self, node: str, entity: Workflow) -> None:
        self._node = node
        self._entity = entity
        self._signal_wires = {each.wire for each in entity.__zactor_run_messages__.signals}
        self._is_current: dict[bytes, bool] = {}
        self._counts: Counter[tuple[str, ...]] = Counter()
        self._examples: dict[tuple[str, ...], tuple[str, RunDiffers]] = {}
        self.checked = 0
        self.differing: list[str] = []  # the keys of the runs that the code would park
        self.retention = RetentionLoss(node, entity.retention, time.time_ns())
        self._unshaped = 0  # runs of the version before
        self.only_parked = True  # of the runs that differ

    def add(self, run: StoredRun) -> None:
        """Try the code on a run. A run that a difference has parked already holds up no new code."""
        header = run.header
        self.retention.add(header, run.retention_ns)
        if header.status == PARKED and header.error.startswith(DIFFERS):
            return
        is_waiting = header.status not in (UNSTARTED, *ENDED)
        if is_waiting:
            self.checked += 1
        if run.shapes is None:
            self._unshaped += 1
        try:
            tables = self._tables_of(run)
            if header.status not in ENDED:
                self._check_signals(tables)
            if is_waiting:
                self._replay(run, tables)
        except RunDiffers as differs:
            if header.status != PARKED:
                self.only_parked = False
            self.differing.append(run.key)
            self._counts[differs.sort] += 1
            self._examples.setdefault(differs.sort, (f"{self._node}:{run.key}", differs))
        droppable_fields.count(droppable_fields.place_text("runs", self._node), run.key)

    def _tables_of(self, run: StoredRun) -> RunTables:
        tables = RunTables(run.history, run.signals, run.arrivals)
        if run.shapes is not None:
            if run.shapes not in self._is_current:
                self._is_current[run.shapes] = are_current(decode_shapes(run.shapes))
            if self._is_current[run.shapes]:
                return tables
        elif not run.signals or run.header.status in ENDED:  # the replay reads the values without their shapes
            return tables
        if run.header.status in ENDED:  # only its outcome can hold up a deploy
            tables = tables._replace(history=tables.history[-1:])
        return migrated(tables, run.shapes, run.header.status)[0]

    def _check_signals(self, tables: RunTables) -> None:
        for (_, wire), _ in tables.signals:
            if wire not in self._signal_wires:
                name = wire.rpartition(".")[2]
                kind = type(self._entity).__name__
                hint = (
                    "Keep the `receive` call for this signal. Or, to leave the signal unread, write "
                    f"`signals = ({name},)` in {kind}"
                )
                raise UnreadableRun(f"the signal {name} is still queued, but {kind} no longer accepts it. {hint}")

    def _replay(self, run: StoredRun, tables: RunTables) -> None:
        execution = replayed(self._entity, f"{self._node}:{run.key}", run.header.nonce, tables.history)
        try:
            _check_waiting_results(execution, tables)
        finally:
            execution.close()

    def warning(self) -> str:
        """Return a warning about runs without shapes, which the check cannot judge, or ""."""
        if not self._unshaped:
            return ""
        runs = counted(self._unshaped, "run")
        gets = "such runs do not record the fields of their classes, so this check cannot detect a changed class"
        return f"an older zactor has stored {runs} of {self._node}: {gets}"

    def objection(self) -> str:
        """Return why the code must not run, or ""."""
        lines = []
        differences = []
        named = self._counts.most_common(DIFFERENCES_MAX)
        for sort, count in named:
            address, differs = self._examples[sort]
            differences.append(differs)
            runs = counted(count, "run")
            lines.append(f"{runs} of {self._node} {differs}; see `zactor state get {address}`")
        if others := self._counts.total() - sum(count for _, count in named):
            lines.append(f"{others:,} more differ in other ways")
        if lines and droppable_fields.is_counting():  # earlier code cannot be changed
            return "\n".join([*lines, "wait until these runs have ended, or cancel or erase them"])
        lines += dict.fromkeys(each.advice for each in differences if each.advice)
        if any(each.advice or not each.needs_patch for each in differences):
            command = f"`zactor state upgrade {self._node}`"
            lines.append(
                "if you have removed a `was=`, an alias for an old name or a `new_arguments` call from your "
                f"code, these runs may still need it: restore that code, deploy it, and run {command}"
            )
        if any(each.needs_patch for each in differences):
            lines.append('put the change under `if self.patched("NAME"):`, or wait until these runs have ended')
        elif differences:
            lines.append("or wait until these runs have ended and their `retention` is over")
        return "\n".join(lines)


def _check_waiting_results(execution: Execution, tables: RunTables) -> None:
    """Raise `UnreadableRun` for a result that waits for a parked run, as its turn would."""
    changed = execution.calls.changed_results
    if not changed:
        return
    for number, body in _waiting_results(execution, tables):
        if number in changed:
            try:
                execution.check_result(number, loads(body))
            except ValueError as problem:
                raise UnreadableRun(str(problem)) from None


def _waiting_results(execution: Execution, tables: RunTables) -> Iterator[tuple[int, bytes]]:
    """Yield the results that wait for a parked run, each with the number of its command."""
    for arrival in map(read_arrival, tables.arrivals):
        if not isinstance(arrival, StepArrival | AnswerArrival) or arrival.message.key not in execution.keyed:
            continue
        number = execution.keyed[arrival.message.key].number
        if isinstance(arrival, StepArrival):
            if not arrival.message.has_failed:
                yield number, arrival.message.body
        elif arrival.message.value is not None:  # an answer of a plain type waits as it was sent
            yield number, stored_answer(arrival) or bytes(arrival.message.value.body)
