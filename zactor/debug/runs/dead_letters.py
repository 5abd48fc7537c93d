"""Finds and counts the dead letters in the log of a run: the messages that no handler got, each with the reason.

A process logs the first dead letters of each reason singly, and later ones as sums
(`zactor.kernel.delivery.ledger`). Each event has the count so far. For a killed process, the last logged count is
used.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from zactor.kernel.delivery.mailroom import TAKEN_BACK
from zactor.logs.reading.blame import is_in_hook
from zactor.logs.reading.runlog import Event, time_ns
from zactor.system.exit_codes import is_clean_exit, is_crash
from zactor.values.texts.event_names import own_name

ENDINGS = ("process_restarting", "process_waiting", "process_gone", "process_stopped")
"""The events by which a launcher says that a process has ended."""


class DeadLetter(msgspec.Struct, frozen=True):
    """A logged message that was not handled: its target was gone or full, or its process died."""

    at_ns: int
    reason: str
    message: str
    id: str
    sender: str
    target: str
    process: str
    count: int = 1
    """How many such messages this entry stands for. `id` and `at_ns` belong to the last message."""


class Losses:
    """Yields the dead letters among a run's log events. After that single pass, the attributes have the totals."""

    def __init__(self, events: Iterable[Event]) -> None:
        self._events = events
        self.reasons: Counter[str] = Counter()
        """Dead letters by their reason, over all processes."""
        self.with_process: Counter[str] = Counter()
        """For each process that died: the most messages that were on their way to the process."""
        self.jobs: Counter[str] = Counter()
        """For each process that died: the most jobs that it had accepted and not finished."""
        self.failed: Counter[str] = Counter()
        """The number of handlers that raised, by node. Their messages are not dead letters."""
        self.cut_off: Counter[str] = Counter()
        """The number of told messages whose handler was cut off by a stop, by node."""
        self._died: set[str] = set()
        self._closed: set[str] = set()  # processes that logged an orderly end, which the launcher has not yet logged
        self._held: dict[tuple[str, int], int] = {}  # the most messages in a process, by its name and incarnation
        self._lives: dict[str, int] = {}  # the last known incarnation of each process that runs
        self._jobs: dict[str, int] = {}  # the most jobs that each process holds
        self._counts: dict[tuple[str, str], int] = {}  # the last logged total, by process and reason

    def __iter__(self) -> Iterator[DeadLetter]:
        for event in self._events:
            with contextlib.suppress(KeyError, TypeError, AttributeError):  # a user's event of the same name
                loss = self._take(event)
                if loss is not None:
                    yield loss

    def end_all(self) -> None:
        """Treat all processes as ended, so that the messages and jobs that they still held count as lost.

        Call this if the topology no longer runs. A launcher that was killed has logged no end of its processes.
        """
        for process in list(self._jobs):
            self._note_end(process)
        self._lives.clear()

    def held(self) -> Counter[str]:
        """Return the most messages that were in the mailboxes and handlers of each process when it died."""
        found: Counter[str] = Counter()
        for (process, incarnation), count in self._held.items():
            if count and self._lives.get(process) != incarnation:
                found[process] += count
        return found

    def dead_senders(self) -> list[str]:
        """Return the processes that ended uncleanly. The messages that they had not yet sent are in no count."""
        return sorted(self._died | self.held().keys() | self.jobs.keys())

    def _note_end(self, process: str) -> None:
        self._lives.pop(process, None)
        if held := self._jobs.pop(process, 0):
            self.jobs[process] += held

    def _take_ending(self, name: str, process: str, because: str) -> None:
        """Note the end of a process, and count the process as dead unless it ended in order.

        The event of a stop by command does not say whether the process obeyed in time.
        """
        is_orderly = process in self._closed or (name == "process_stopped" and process not in self.with_process)
        if is_crash(because) or not (is_orderly or is_clean_exit(because)):
            self._died.add(process)
        self._closed.discard(process)
        self._note_end(process)

    def _take(self, event: Event) -> DeadLetter | None:
        name = own_name(event)
        process = str(event.get("process", ""))
        if name in ("dead_letter", "dead_letters"):
            fields: dict[str, Any] = {key: str(event[key]) for key in ("reason", "message", "id", "sender", "target")}
            fields["count"] = event["more"] if name == "dead_letters" else 1
            self._count(process, fields["reason"], event["count"], added=fields["count"])
            return DeadLetter(at_ns=time_ns(event), process=process, **fields)
        if name == "jobs_held":
            self._jobs[process] = int(event["at_most"])
        elif name in ENDINGS and process == "@launcher":
            self._take_ending(name, str(event["node"]), str(event.get("because")))  # `node` names the process here
        elif name == "process_killed" and process == "@launcher":
            self._died.add(str(event["node"]))
        elif name == "messages_held":
            self._held[process, event["incarnation"]] = int(event["at_most"])
            self._lives[process] = event["incarnation"]
        elif name == "handler_failed" and not is_in_hook(event):
            self.failed[str(event["node"])] += 1
        elif name == "handler_cut_off":
            self.cut_off[str(event["node"])] += 1
        elif name == "books":  # the totals that a process logs at its orderly end
            self._closed.add(process)
            self._jobs.pop(process, None)  # after an orderly end, the dead letters include unfinished jobs
            for reason, count in event["dead_letters"].items():
                self._count(process, reason, count, added=0)
                del self._counts[process, reason]  # the next count comes from a new incarnation
            del self.reasons[TAKEN_BACK]  # the normal work of a balancer: nothing is lost
        elif name == "peer_lost":
            self.with_process[str(event["peer"])] += event["lost_at_most"]
        return None

    def _count(self, process: str, reason: str, count: int, *, added: int) -> None:
        """Add a process's logged total of dead letters for a reason to the sums.

        `count` has grown by `added`; a count that is too low shows a restart.
        """
        before = self._counts.get((process, reason), 0)
        self.reasons[reason] += count - before if count - added >= before else count
        self._counts[process, reason] = count
