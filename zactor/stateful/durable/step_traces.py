"""The spans of steps and of their attempts, and the record of a step's failure. For the runner of one actor or shard.

An attempt has an ordinary span. A step outlives its attempts and its process, so its span is reserved: the ids follow
from the idempotency key. That span, and the record of a failure, leave only after the owner has committed the end.
So neither leaves twice.
"""

from __future__ import annotations

import hashlib
from contextvars import Context
from typing import NamedTuple

from zactor.errors import Cancelled, Refused
from zactor.kernel.cell import Cell, Mail
from zactor.kernel.tracing import place_of, report_failure, wants_failures
from zactor.stateful.durable.step_jobs import StepJob
from zactor.telemetry.current import make_current
from zactor.telemetry.w3c import FLAGS_AT, is_sampled

OPEN_STEPS_MAX = 10_000
"""The most steps whose beginning a runner remembers. The span of a forgotten step begins with its next attempt."""


class _OpenStep(NamedTuple):
    name: str
    owner: str
    trace: bytes
    parent: bytes | None
    start_ns: int


class StepTraces:
    """The sampled steps of one runner that have not ended, by idempotency key."""

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self.open: dict[str, _OpenStep] = {}

    def begin_attempt(self, job: StepJob, variables: Context) -> Mail:
        """Make the context of an attempt current in its `variables`. Return the job's mail with that context."""
        mail = job.mail
        spans = self._cell.spans
        if spans is None or spans.skips(mail.trace):
            variables.run(make_current, mail.trace)
            return mail
        step = self.open.get(job.key)
        if step is None:
            ids = hashlib.blake2b(job.key.encode(), digest_size=FLAGS_AT).digest()
            trace = spans.reserve(f"step {job.name}", mail.trace, ids)
            if trace is not None and is_sampled(trace):
                self.open[job.key] = _OpenStep(job.name, job.owner, trace, mail.trace, self._now_ns())
            if len(self.open) > OPEN_STEPS_MAX:
                del self.open[next(iter(self.open))]
        else:
            trace = step.trace
        attributes = self._attributes(job.name, job.owner) | {"zactor.step.attempt": job.attempt}
        job.span = spans.start(f"attempt {job.name}", "INTERNAL", trace, attributes)
        variables.run(make_current, job.span.trace, job.span.span)
        job.trace = job.span.trace
        return Mail(None, mail.id, mail.cause, mail.root, 0, None, trace=job.trace)

    def note_last_attempt(self, job: StepJob, error: BaseException | None) -> None:
        """Keep the outcome of a step for `finish`, if anybody wants it."""
        job.is_failure_wanted = error is not None and not isinstance(error, Refused) and wants_failures(self._cell)
        if job.is_failure_wanted or job.key in self.open:
            job.has_outcome = True
            job.error = error

    def finish(self, job: StepJob) -> None:
        """Export the span of a step whose end is committed, and report its failure."""
        self.end_span(job.key, job.error)
        if job.is_failure_wanted:
            node, _, key = job.owner.partition(":")
            fields = {"step": job.name, "attempt": job.attempt} | ({"key": key} if key else {})
            trace = job.trace or job.mail.trace
            what = f"the step {job.name} of {node} has failed"
            report_failure(self._cell, "step_failed", what, job.error, fields | {"message_type": job.name}, trace)
        job.error = None

    def cancel(self, key: str) -> None:
        """Export the span of a step that was withdrawn."""
        self.end_span(key, Cancelled())

    def end_span(self, key: str, error: BaseException | None) -> None:
        """Export the span of a step, if that is open."""
        step = self.open.pop(key, None)
        spans = self._cell.spans
        if step is not None and spans is not None:
            attributes = self._attributes(step.name, step.owner)
            spans.resume(f"step {step.name}", step.trace, step.parent, attributes, step.start_ns).end(error)

    def _attributes(self, name: str, owner: str) -> dict[str, str | int]:
        _, _, key = owner.partition(":")
        return place_of(self._cell, key) | {"zactor.step.name": name}

    def _now_ns(self) -> int:
        return self._cell.kernel.world.wall_ns()
