"""`RunTracer` keeps a run in one trace, and exports its spans and its failures after the commit."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

import msgspec

from zactor.kernel.tracing import place_of, report_failure, start_span, wants_failures
from zactor.stateful.durable.entries import RUN_TRACE
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import RunHeader, stored
from zactor.telemetry.w3c import FLAGS_AT, is_sampled

if TYPE_CHECKING:
    from zactor.stateful.entities.entity import Entity


class RunTrace(msgspec.Struct, array_like=True, gc=False):
    """The context for all that a run does. With `start_ns`, that is the context of the run's own span.

    A run is woken by timers, results and signals of other traces, and stays in one trace. So the run stores its context
    when it starts, and each transaction goes on in that context. The context is an entry of its own, and no attribute:
    a replay compares the attributes, and has no traces.

    The span of a run is reserved at the start, and exported after the commit of the end, by whichever process leads
    then. `continue_as_new` ends the span, and begins a trace that has a link to it.
    """

    context: bytes
    start_ns: int = 0
    parent: bytes | None = None
    link: bytes | None = None


read_trace = msgspec.msgpack.Decoder(RunTrace).decode


class RunTracer(msgspec.Struct):
    """The trace of one run during one transaction. Only this class writes the entry `RUN_TRACE`."""

    context: Entity
    workflow_name: str
    trace: RunTrace | None

    def begin(self, nonce: str, now_ns: int, parent: bytes | None, link: bytes | None = None) -> None:
        """Give a new history its trace: below `parent`, or else a new trace if the process makes spans."""
        spans = self.context.cell.spans
        trace = None if parent is None else RunTrace(parent)
        if spans is not None and not spans.skips(parent):
            ids = hashlib.blake2b(nonce.encode(), digest_size=FLAGS_AT).digest()
            own = spans.reserve(self._span_name(), parent, ids)
            trace = None if own is None else RunTrace(own, now_ns, parent, link)
        if trace != self.trace:
            self._store(trace)

    def enter(self, nonce: str, now_ns: int) -> None:
        """Let the rest of the transaction belong to the run's trace, and not to that of the current message."""
        if self.trace is None and self.context.cell.spans is not None:
            self.begin(nonce, now_ns, None)  # the run is older than the spans
        self.context.go_on_in_trace(None if self.trace is None else self.trace.context)

    def end(self, outcome: str) -> bytes | None:
        """Have the span of a history exported after the commit. Return its context."""
        trace = self.trace
        if trace is None:
            return None
        context = self.context
        spans = context.cell.spans
        if spans is not None and trace.start_ns and is_sampled(trace.context):
            attributes = place_of(context.cell, context.key) | {"zactor.workflow": self.workflow_name}
            attributes["zactor.run.outcome"] = outcome
            links = () if trace.link is None else (trace.link,)
            name = self._span_name()

            def export() -> None:
                spans.resume(name, trace.context, trace.parent, attributes, trace.start_ns, links).end()

            context.effect(context.hold, export)
        self._store(None)
        return trace.context

    def export_ended_spans(self, execution: Execution) -> None:
        """Have the spans exported after the commit that the user's code has ended in the turn that was just stored."""
        assert execution.spans is not None, "the caller has seen them"
        for end in execution.spans.take_ends():
            self.context.effect(self.context.hold, end)

    def note_signal(self, message: object) -> None:
        """Give the sender of a signal a span in its own trace, with a link to the run."""
        cell = self.context.cell
        mail = cell.kernel.current
        spans = cell.spans
        if spans is not None and not spans.skips(mail.trace):
            links = () if self.trace is None else (self.trace.context,)
            start_span(spans, cell, message, mail.id, mail.trace, links).end()

    def report_parking(self, header: RunHeader, error: BaseException | None, step_key: str) -> None:
        """Have a parked run reported after the commit. If a step has just parked it, one record stands for both."""
        context = self.context
        if not wants_failures(context.cell):
            return
        fields: dict[str, object] = {"key": context.key, "message_type": self.workflow_name, "place": header.place}
        if (job := context.step_runner().job_of(step_key)) is not None and job.take_failure():
            error = job.error  # it has the frames of the step, which the stored error lacks
            fields |= {"step": job.name, "attempt": job.attempt}
        node, _, _ = context.name.partition(":")
        what = f"a run of {node} is parked" if error is not None else f"a run of {node} is parked: {header.error}"
        trace = context.cell.kernel.current.trace
        context.effect(context.hold, report_failure, context.cell, "run_parked", what, error, fields, trace)

    def _span_name(self) -> str:
        return f"run {self.workflow_name}"

    def _store(self, trace: RunTrace | None) -> None:
        self.trace = trace
        self.context.effect(_put_trace, self.context, trace)


def _put_trace(context: Entity, trace: RunTrace | None) -> None:
    if trace is not None:
        context.entries.put(RUN_TRACE, stored(trace))
    elif RUN_TRACE in context.entries.values:
        context.entries.drop(RUN_TRACE)
