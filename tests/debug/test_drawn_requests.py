"""The critical path of a trace agrees with an experiment: a delay is on the path if changing it changes the request."""

from __future__ import annotations

import pytest

from tests.debug.drawn_programs import MS, Program, ProgramRun, class_of
from zactor.debug.request.listing import requests_in
from zactor.debug.request.reading import read_request

pytestmark = pytest.mark.costly

CHANGE_NS = 30 * MS
NOTICED_NS = 21 * MS
"""A trace does not tell paths apart that differ by 20 ms or less."""


def faults_of(seed, folder):
    """Yield a sentence for each thing that the trace of a drawn program gets wrong."""
    program = Program(seed)
    kind = class_of(program, folder)
    run = ProgramRun(program, kind, program.delays, folder)
    traces = run.traces()
    request = read_request(traces, run.number, run.number)
    (listed,) = requests_in(traces)

    if (request.subject.fate in ("answered", "handled")) != (not run.outcome.error):
        yield f"the asker got {run.outcome.error or 'an answer'}, but the trace says {request.subject.fate}"
    if (listed.outcome == "ok") != (not run.outcome.error):
        yield f"the asker got {run.outcome.error or 'an answer'}, but the list says {listed.outcome}"
    for name, span_ns in (("trace", request.end_ns - request.start_ns), ("list", listed.span_ns)):
        if abs(span_ns - run.outcome.span_ns) > NOTICED_NS:
            yield f"the request took {run.outcome.span_ns // MS} ms, but the {name} says {span_ns // MS} ms"
    asks = {each.id: each.end_ns - each.start_ns for each in request.messages if each.is_ask}
    for inner in requests_in(traces, "h1"):
        is_own = program.nodes["h1"] == "n0"  # the list does not part the work of one turn
        if inner.span_ns - asks.get(inner.id, inner.span_ns) > NOTICED_NS and not is_own:
            yield f"the list gives h1 {inner.span_ns // MS} ms, but the trace {asks[inner.id] // MS} ms"
    for part in request.parts:
        is_open = run.has_expired and part.node in program.nodes_with_callbacks  # any callback might have answered
        if part.sort == "unknown" and part.end_ns - part.start_ns > NOTICED_NS and not is_open:
            yield f"{(part.end_ns - part.start_ns) // MS} ms at {part.node} are unknown, though all was recorded"

    def gain_ns(delay, change_ns):
        """Return how much faster the request gets, or None if that run cannot be compared."""
        delays = [each - change_ns * (index == delay) for index, each in enumerate(program.delays)]
        other = ProgramRun(program, kind, delays)
        is_alike = (other.marks, other.outcome.error) == (run.marks, run.outcome.error)
        return run.outcome.span_ns - other.outcome.span_ns if is_alike else None

    for delay in run.spans:
        if (gained_ns := gain_ns(delay, CHANGE_NS)) is None:
            continue
        blamed, behind = named_ns(program, run, request, delay)
        where = f"the delay in line {program.line_of(delay)}"
        if gained_ns > NOTICED_NS and blamed + behind < MS:
            yield f"{where} decides the time of the request, but is not on the path"
        # If another path is as long, a longer delay still makes the request slower. A deadline is such a path.
        if blamed > NOTICED_NS and gained_ns < MS and not run.has_expired:
            lost_ns = gain_ns(delay, -CHANGE_NS)
            if lost_ns is not None and lost_ns > -MS:
                yield f"{where} gets the blame for {blamed // MS} ms, but does not matter"


def named_ns(program, run, request, delay):
    """Return for how long the path blames a delay itself, and for how long it waits behind a cause of that delay."""
    start_ns, end_ns = (each - run.start_ns + request.start_ns for each in run.spans[delay])
    owner = program.owners[delay]
    blamed_ns = behind_ns = 0
    for part in request.parts:
        shared_ns = max(0, min(end_ns, part.end_ns) - max(start_ns, part.start_ns))
        handler = part.message and part.message.name
        if part.sort in ("mailbox", "busy") and handler and program.is_below(owner, handler):
            behind_ns += shared_ns
        elif delay in run.computed:
            blamed_ns += shared_ns if (part.sort, handler) == ("code", owner) else 0
        elif part.line == f"drawn.py:{program.line_of(delay)}":
            blamed_ns += shared_ns
    return blamed_ns, behind_ns


@pytest.mark.extra(but_every=25)
@pytest.mark.parametrize("seed", range(2000))
def test_the_path_and_the_outcome_agree_with_experiments(tmp_path, seed):
    assert list(faults_of(seed, tmp_path)) == [], Program(seed).source
