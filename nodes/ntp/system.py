"""One time from all servers of a client, with bounds that hold, pure (RFC 5905, 11 and 12).

It follows the majority of servers that agree. Without one it keeps the last time, whose bounds grow.
It does so, too, if their time is a larger step away than `zactor.clocks.steps` allows.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from zactor.clocks.clock import STEP_NS as STEP_NS
from zactor.clocks.clock import Steering
from zactor.clocks.steps import RULE, STEP_NS_MAX, step_between

from .association import Association
from .packet import STRATUM_MAX
from .responder import UNKNOWN, Reference
from .selection import Candidate, Selection, combine, select

PANIC_NS, DISCIPLINE = STEP_NS_MAX, RULE  # the former names, which programs may import

SELECTION = "RFC 5905 11.2.1"


class Event(NamedTuple):
    """Something has changed: for the log."""

    name: str
    fields: dict[str, Any]


class System:
    """The time as one client knows it. `steering` is None until enough servers have agreed.

    That is `agree` of them, or more than half if it is 0. Servers that have their time from this client do not count.
    `refusal`: why it refuses the time on which they agree.
    """

    def __init__(self, agree: int, step_ns_max: int = STEP_NS_MAX) -> None:
        self._step_ns_max = step_ns_max
        self._agree = self._least = agree
        self.steering: Steering | None = None
        self._selected: Association | None = None
        self.source = ""
        self.is_held = False
        self.refusal = ""
        self._tallies: dict[str, str] = {}

    def update(self, now_ns: int, sources: Sequence[Association]) -> tuple[bool, list[Event]]:
        """Select from all servers again. Returns whether the time made a step, and what has changed."""
        events: list[Event] = []
        for each in sources:
            if each.is_loop:
                each.tally, each.contradicts = "loop", ()
        sources = [each for each in sources if not each.is_loop and not each.same_as]
        self._least = self._agree or len(sources) // 2 + 1
        candidates = [each.candidate(now_ns) for each in sources if each.is_fit]
        verdict = select(candidates, self._least, len(sources) - len(candidates))
        self._note_tallies(sources, verdict, events)
        self._note_contradictions(sources, candidates if verdict is None else [], events)
        if verdict is None:
            self.refusal = ""
            if candidates:
                self._hold(f"fewer than {self._least} agree", events)
            else:
                self._hold(self.problem(sources) if any(map(_answers, sources)) else "no server answers", events)
            return False, events
        offset_ns, frequency = combine(verdict.survivors)
        offset_ns = min(verdict.highest_ns, max(verdict.lowest_ns, offset_ns))
        best = self._best(verdict, sources)
        steering = Steering(
            now_ns,
            now_ns + offset_ns,
            now_ns + verdict.lowest_ns,
            now_ns + verdict.highest_ns,
            round(frequency * 1e9),
            8 * 1_000_000_000 << max(0, best.poll),
        )
        is_step = self._is_step(best, steering, events)
        if is_step is None:
            return False, events
        self._follow(best, steering, events)
        return is_step, events

    @property
    def is_panicking(self) -> bool:
        """Whether it refuses the time of its servers."""
        return bool(self.refusal)

    def problem(self, sources: Sequence[Association]) -> str:
        """Why it follows none of these servers."""
        causes = "; ".join(f"{each.name} {each.problem(self._least)}" for each in sources)
        return self.refusal or causes or "all its servers have their time from this client"

    def _best(self, verdict: Selection, sources: Sequence[Association]) -> Association:
        """The nearest to the truth; the one of before, as long as it is no farther down (RFC 5905, 11.2.2)."""
        first = verdict.survivors[0]
        name = next(
            (each.name for each in verdict.survivors if (each.name, each.stratum) == (self.source, first.stratum)),
            first.name,
        )
        return next(each for each in sources if each.name == name)

    def _is_step(self, best: Association, new: Steering, events: list[Event]) -> bool | None:
        """Whether the time makes a step. None: one so large that it is refused."""
        step, was_refused = step_between(self.steering, new), bool(self.refusal)
        self.refusal = "" if step is None else step.refusal(best.name, self._step_ns_max)
        if step is None:
            return False
        if not self.refusal:
            events.append(Event("clock_stepped", step.fields()))
            return True
        if not was_refused:
            events.append(Event("clock_panic", step.panic_fields(self.refusal)))
        self.is_held = True
        best.tally = "too far"
        return None

    def _follow(self, best: Association, steering: Steering, events: list[Event]) -> None:
        assert best.last is not None
        bound_us = (steering.latest_ns - steering.earliest_ns) / 2e3
        if self.steering is None or self.is_held:
            because = f"{self._least} of the servers agree" if self._least > 1 else "a server answers"
            fields = {"source": best.name, "bound_us": bound_us, "because": because, "rule": SELECTION}
            events.append(Event("clock_synced", fields))
        elif best.name != self.source:
            fields = {"source": best.name, "before": self.source, "because": "it is nearer to the truth"}
            events.append(Event("source_changed", fields | {"rule": "RFC 5905 11.2.2"}))
        self.source, self.is_held, self.steering = best.name, False, steering
        self._selected = best

    def reference(self, now_ns: int) -> Reference | None:
        """The `Reference` by which this client answers its own clients; None when it does not know the time."""
        steering, best = self.steering, self._selected
        if steering is None or best is None or best.last is None:
            return None
        last = best.last
        if last.stratum + 1 >= STRATUM_MAX:  # the end of clients that only have the time from each other
            return UNKNOWN
        known, guess = steering.interval(now_ns), steering.guess(now_ns)
        root_delay_ns = last.root_delay_ns + best.filter.delay_ns
        distance_ns = max(guess - known.earliest, known.latest - guess)
        dispersion_ns = max(0, distance_ns - root_delay_ns // 2)
        source, set_ns = best.reference_id, steering.time_ns
        return Reference(last.stratum + 1, root_delay_ns, dispersion_ns, source, set_ns, last.leap)

    @property
    def leap(self) -> int:
        """The leap indicator of the selected server: 1 and 2 announce a leap second at the end of the day."""
        return 0 if self._selected is None or self._selected.last is None else self._selected.last.leap

    def _hold(self, because: str, events: list[Event]) -> None:
        if self.steering is not None and not self.is_held:
            self.is_held = True
            events.append(Event("clock_holdover", {"source": self.source, "because": because, "rule": SELECTION}))

    def _note_tallies(self, sources: Sequence[Association], verdict: Selection | None, events: list[Event]) -> None:
        """Set the `tally` of each server, and log each falseticker that comes or goes."""
        kinds: tuple[tuple[str, tuple[Candidate, ...]], ...] = ()
        if verdict is not None:
            kinds = (
                ("survivor", verdict.survivors),
                ("outlier", verdict.outliers),
                ("falseticker", verdict.falsetickers),
            )
        found = {each.name: kind for kind, group in kinds for each in group}
        if verdict is not None:
            found[self._best(verdict, sources).name] = "selected"
        for source in sources:
            source.tally = found.get(source.name, "unreachable")  # type: ignore[assignment]
            before, self._tallies[source.name] = self._tallies.get(source.name), source.tally
            if source.tally == "falseticker" != before:
                because = "its time is not where the majority's is"
                events.append(Event("falseticker", {"source": source.name, "because": because, "rule": SELECTION}))
            elif before == "falseticker" and source.tally in ("selected", "survivor", "outlier"):
                because = "its time is where the majority's is"
                events.append(Event("truechimer", {"source": source.name, "because": because, "rule": SELECTION}))

    def _note_contradictions(
        self, sources: Sequence[Association], candidates: Sequence[Candidate], events: list[Event]
    ) -> None:
        """Without a majority, name the servers whose times cannot both be right."""
        found = {each.name: tuple(other.name for other in candidates if _are_apart(each, other)) for each in candidates}
        for source in sources:
            before, source.contradicts = source.contradicts, found.get(source.name, ())
            if source.name in found:
                source.tally = "contradicted" if source.contradicts else "unconfirmed"
            if source.contradicts and not before:
                because = f"its time and that of {', '.join(source.contradicts)} cannot both be right"
                events.append(Event("contradicted", {"source": source.name, "because": because, "rule": SELECTION}))

    def apply_leap(self, raw_ns: int, by_ns: int) -> Steering | None:
        """Widen the bounds by a leap second, so that they hold with and without it until the next poll."""
        known = self.steering
        if known is not None:
            interval, time_ns = known.interval(raw_ns), known.guess(raw_ns) + by_ns
            earliest_ns, latest_ns = interval.earliest + min(0, by_ns), interval.latest + max(0, by_ns)
            self.steering = Steering(raw_ns, time_ns, earliest_ns, latest_ns, known.frequency_ppb, known.fresh_ns)
            self.is_held = True
        return self.steering

    def forget(self) -> None:
        """Discard the time."""
        self.steering = self._selected = None
        self.is_held = False
        self.refusal = ""


def _answers(source: Association) -> bool:
    return source.state not in ("unreachable", "unresolved")


def _are_apart(one: Candidate, other: Candidate) -> bool:
    return one.lowest_ns > other.highest_ns or other.lowest_ns > one.highest_ns
