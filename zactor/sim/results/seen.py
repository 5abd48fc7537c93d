"""Builds the history of a run from the log events of the clients' workloads, and finds errors that need no judge.

This module does not depend on the simulator, so trials on real processes use it too.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from zactor.errors import raised_class
from zactor.judges.history import History, Operation
from zactor.judges.judge import NO_ANSWERS, judge_named, model_named
from zactor.judges.verdict import Verdict
from zactor.judges.workload import ANSWERED, BAD_ANSWER, FAILED, FINISHED, INVOKED, UNKNOWN
from zactor.topology.plugins import registry
from zactor.values.texts.event_names import BY_USER

ENOUGH_AFTER = 3
"""The number of operations of each client that must succeed after the healing."""

LONGER_FOR_RARE = 4
"""How many further times of healing a trial waits for a function that no client has happened to call."""

UNEXPLAINED = "unexplained"
"""The rule that a trouble in the account of a run breaks."""


def sort_of_mistake(because: str) -> tuple[str, str]:
    """Return the class of a client's exception, and its file and line."""
    place = re.search(r"([^\s/(]+:[0-9]+)\)$", because)
    return raised_class(because), place[1] if place else ""


def _mistake_text(fields: Mapping[str, Any]) -> str:
    """Describe the event `handler_failed` as a violation, in the form that `sort_of_mistake` reads."""
    handling = f" {fields['message']}" if fields["where"] == "handler" else ""
    place = _place(fields.get("traceback", ""))
    return f"{fields['error']} (in {fields['where']}{handling}{place})"


def _place(traceback: str) -> str:
    """Return the place in the code of actors where an error was raised."""
    places = places_in(traceback)
    return f", {places[-1]}" if places else ""


class ClientHistory:
    """Collects the clients' operations from their log events into a history, and has the history judged.

    `accuse(because, rule)` is called for an error that no correct system shows, and `write` with each line of the
    history.
    """

    def __init__(
        self,
        now_ns: Callable[[], int],
        model: str,
        accuse: Callable[[str, str], None],
        write: Callable[[str], object] | None = None,
    ) -> None:
        self.history = History(now_ns, model, write)
        self._accuse = accuse
        self.calls: Counter[str] = Counter()  # by function, in the whole run
        self.finished_clients: set[str] = set()
        self.gone_clients: set[str] = set()  # they have left on purpose, and so are never `late`
        self._satisfied: set[str] = set()  # the clients whose last operation was answered
        self._open: dict[tuple[str, int], tuple[int, str]] = {}
        self._answered: Counter[str] = Counter()
        self.answered_functions: set[str] = set()  # in the whole run
        self._functions: set[str] = set()  # functions that were asked and answered
        self._called: set[str] = set()  # functions that were asked, since the healing once that has come
        self._known: set[str] = set()  # functions that were answered before the healing, and must be answered again

    @property
    def in_flight(self) -> int:
        """The number of operations whose outcome is not known yet."""
        return len(self._open)

    def hear(self, level: str, node: str, event: str, fields: Mapping[str, Any]) -> None:
        """Take a log event: a client's operation, or the failure of its handler. Ignore other events."""
        if BY_USER in fields:
            return
        if event == INVOKED:
            call = self.history.invoke(node, fields["function"], *fields["arguments"], key=fields["key"])
            self._open[node, fields["operation"]] = (call, fields["function"])
            self._called.add(fields["function"])
            self.calls[fields["function"]] += 1
            self._satisfied.discard(node)
        elif event in (ANSWERED, FAILED, UNKNOWN):
            self._end(node, event, fields)
        elif event == FINISHED:
            self.finished_clients.add(node)
            if node in self._satisfied:  # a client that gives up after a failure has made no progress
                self.gone_clients.add(node)
        elif event == BAD_ANSWER:
            self._accuse(f"{node}: {fields['because']}", "answer")
        elif event == "handler_failed" and level == "error" and node[:1] == "@":
            self._accuse(_mistake_text(fields), "mistake")

    def _end(self, node: str, event: str, fields: Mapping[str, Any]) -> None:
        if (node, fields["operation"]) not in self._open:
            self._accuse(f"{node}: operation {fields['operation']} ended twice, or was never invoked", "mistake")
            return
        call, function = self._open.pop((node, fields["operation"]))
        if event == ANSWERED:
            self._functions.add(function)
            self.answered_functions.add(function)
            self._answered[node] += 1
            self._satisfied.add(node)
            self.history.complete(call, fields["result"])
        elif event == FAILED:
            self.history.fail(call)
        else:
            self.history.unknown(call)

    def healed(self, needed: Iterable[str] = ()) -> None:
        """Note that all faults are undone.

        From now on each client must succeed again, and so must each function that has succeeded before or is `needed`.
        """
        self._answered.clear()
        self._known = {*self._functions, *needed}
        self._functions = set()
        self._called = set()

    def late(self, clients: Iterable[str]) -> list[str]:
        """Return the clients and the functions that have not succeeded often enough since all faults were undone."""
        found = [name for name in clients if self._answered[name] < ENOUGH_AFTER]
        if self.gone_clients:  # some function may have been called only by these
            return [name for name in found if name not in self.gone_clients]
        return found + [f"any {function}" for function in sorted(self._known - self._functions)]

    def lacks_only_calls(self, clients: Iterable[str]) -> bool:
        """Return whether all that is `late` is functions that nobody has called since all faults were undone.

        Clients choose their calls at random, so this may be chance, and says nothing against the system yet.
        """
        uncalled = self._known - self._functions - self._called
        return bool(uncalled) and not self.gone_clients and len(self.late(clients)) == len(uncalled)

    def finished(self) -> int:
        """Return how many operations of the whole run were answered. Failed and unknown operations do not count."""
        return sum(operation.outcome == "ok" for operation in self.history.operations())

    @property
    def answers(self) -> int:
        """The number of operations that were answered since the start, or since all faults were undone."""
        return self._answered.total()

    def judge(
        self, judges: Sequence[str], folder: Path, timelines: Sequence[Sequence[Operation]] = ()
    ) -> tuple[str, Verdict] | None:
        """Return the name and the verdict of the first judge whose verdict is not "ok", or None.

        Each of the `timelines` is judged in place of the history, except by a judge with `spans_timelines`.
        """
        model = model_named(self.history.model, folder)
        whole = [self.history.operations()]
        for name in judges:
            for operations in whole if not timelines or _spans_timelines(name, folder) else timelines:
                verdict = judge_named(name, base=folder)(operations, model)
                if verdict.word != "ok" and verdict is not NO_ANSWERS:  # a run without answers is "idle"
                    return name, verdict
        return None


def _spans_timelines(judge: str, folder: Path) -> bool:
    name = registry.judges().get(judge, judge)
    return (name != judge or registry.is_file(name)) and hasattr(registry.load(name, folder), "spans_timelines")


# --- the lines of users' code in the text of a traceback
_FRAME = re.compile(r'File "([^"]+)", line ([0-9]+)')
_OWN_FOLDER = f"{Path(__file__).resolve().parents[2]}/"


def places_in(traceback: str) -> list[str]:
    """Return `path:line` for each frame outside of zactor, the innermost last."""
    return [f"{file}:{line}" for file, line in _FRAME.findall(traceback) if not file.startswith(_OWN_FOLDER)]


def repeatable(traceback: str) -> str:
    """Reduce a traceback to `file:line` of users' frames, for the failure that an asker gets in a simulation.

    The text is sent and stored, so the trace of a seed covers it. The trace must not depend on the folder of the
    checkout, on the version of Python, or on the line numbers of zactor itself.
    """
    return "\n".join(place.rpartition("/")[2] for place in places_in(traceback))
