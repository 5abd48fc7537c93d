"""The trace of a run. A run is woken by timers, results and signals of other traces, and stays in one trace.

So the run stores its context when it starts, and each transaction goes on in that context. The context is an entry of
its own, and no attribute: a replay compares the attributes, and has no traces.

The span of a run is reserved at the start, and exported after the commit of the end, by whichever process leads then.
`continue_as_new` ends the span, and begins a trace that has a link to it.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Any

import msgspec

from zactor.kernel.tracing import place_of, report_failure, start_span, wants_failures
from zactor.stateful.durable.entries import RUN_TRACE
from zactor.tracing.w3c import FLAGS_AT, is_sampled

if TYPE_CHECKING:
    from zactor.stateful.workflows.execution import Execution
    from zactor.stateful.workflows.run_state import RunState


class RunTrace(msgspec.Struct, array_like=True, gc=False):
    """The context for all that a run does. With `start_ns`, that is the context of the run's own span."""

    context: bytes
    start_ns: int = 0
    parent: bytes | None = None
    link: bytes | None = None


_encode = msgspec.msgpack.Encoder().encode
read_trace = msgspec.msgpack.Decoder(RunTrace).decode


def begin_trace(run: RunState, parent: bytes | None, link: bytes | None = None) -> None:
    """Give a new history its trace: below `parent`, or else a new trace if the process makes spans."""
    spans = run.context.cell.spans
    trace = None if parent is None else RunTrace(parent)
    if spans is not None and not spans.skips(parent):
        ids = hashlib.blake2b(run.header.nonce.encode(), digest_size=FLAGS_AT).digest()
        own = spans.reserve(_name_of(run), parent, ids)
        trace = None if own is None else RunTrace(own, run.now_ns, parent, link)
    _store(run, trace)


def enter_trace(run: RunState) -> None:
    """Let the rest of the transaction belong to the run's trace, and not to that of the current message."""
    if run.trace is None and run.context.cell.spans is not None:
        begin_trace(run, None)  # the run is older than the spans
    run.context.go_on_in_trace(None if run.trace is None else run.trace.context)


def end_trace(run: RunState, outcome: str) -> bytes | None:
    """Have the span of a history exported after the commit. Return its context."""
    trace = run.trace
    if trace is None:
        return None
    context = run.context
    spans = context.cell.spans
    if spans is not None and trace.start_ns and is_sampled(trace.context):
        attributes = place_of(context.cell, context.key) | {"zactor.workflow": type(run.entity).__name__}
        attributes["zactor.run.outcome"] = outcome
        links = () if trace.link is None else (trace.link,)
        name = _name_of(run)

        def export() -> None:
            spans.resume(name, trace.context, trace.parent, attributes, trace.start_ns, links).end()

        context.effect(context.hold, export)
    _store(run, None)
    return trace.context


def export_ended_spans(run: RunState, execution: Execution) -> None:
    """Have the spans exported after the commit that the user's code has ended in the turn that was just stored."""
    assert execution.spans is not None, "the caller has seen them"
    for end in execution.spans.ends:
        run.context.effect(run.context.hold, end)
    execution.spans.ends = []


def note_signal(run: RunState, message: object) -> None:
    """Give the sender of a signal a span in its own trace, with a link to the run."""
    cell = run.context.cell
    mail = cell.kernel.current
    spans = cell.spans
    if spans is not None and not spans.skips(mail.trace):
        links = () if run.trace is None else (run.trace.context,)
        start_span(spans, cell, message, mail.id, mail.trace, links).end()


def report_parking(run: RunState, error: BaseException | None, step_key: str) -> None:
    """Have a parked run reported after the commit. If a step has just parked it, one record stands for both."""
    context = run.context
    if not wants_failures(context.cell):
        return
    fields = {"key": context.key, "message_type": type(run.entity).__name__, "place": run.header.place}
    if (job := context.step_runner().job_of(step_key)) is not None and job.is_failure_wanted:
        job.is_failure_wanted = False
        error = job.error  # it has the frames of the step, which the stored error lacks
        fields |= {"step": job.name, "attempt": job.attempt}
    node, _, _ = context.name.partition(":")
    what = f"a run of {node} is parked" if error is not None else f"a run of {node} is parked: {run.header.error}"
    trace = context.cell.kernel.current.trace
    context.effect(context.hold, report_failure, context.cell, "run_parked", what, error, fields, trace)


def _name_of(run: RunState) -> str:
    return f"run {type(run.entity).__name__}"


def _store(run: RunState, trace: RunTrace | None) -> None:
    if trace != run.trace:
        run.trace = trace
        run.context.effect(_put, run.context, trace)


def _put(context: Any, trace: RunTrace | None) -> None:
    if trace is not None:
        context.entries.put(RUN_TRACE, _encode(trace))
    elif RUN_TRACE in context.entries.values:
        context.entries.drop(RUN_TRACE)
