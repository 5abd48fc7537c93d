"""An open-loop load generator: it sends requests at its own pace, whether answers come or not, as a crowd of users
does.

A generator that waits for each answer would send less when a balancer does badly, and so hide it (Schroeder, Wierman
and Harchol-Balter, "Open Versus Closed: A Cautionary Tale", 2006).
"""

from __future__ import annotations

from functools import partial

from zactor.actor import Actor, on
from zactor.errors import ActorStopped, Failure
from zactor.message import Message, Ref

from .demo_worker import Job
from .workers import BUCKETS, bucket, percentile

SECOND_NS = 1_000_000_000
ASK_S = 10.0

LOUD_ERRORS = 10
"""This many errors in a row are logged one by one, and later each doubling of the count. The event `load` has all."""


class Next(Message[None]):
    """A timer message: the next request is due."""


class Count(Message[None]):
    """A timer message: a second has passed."""


class LoadGenerator(Actor):
    """Sends `rate` jobs a second to `target`, at random moments, and logs their outcomes each second."""

    target: Ref[Job]
    rate: float = 100.0

    def on_start(self) -> None:
        """Start both timers."""
        self._number = self._errors = self._answered = 0
        self._errors_in_a_row = 0
        self._latencies = [0] * BUCKETS
        self._line = ""
        self._next_ns = self.now_ns()
        self.after(0.0, Next())
        self.after(1.0, Count())

    def status(self) -> str:
        """Show the outcomes of the last second."""
        return self._line

    @on
    def next(self, message: Next) -> None:
        """Send all requests that are due, and set the timer for the next one."""
        while self._next_ns <= self.now_ns():
            self._number += 1
            self.then(self.ask(self.target, Job(number=self._number), ASK_S), partial(self._done, self._next_ns))
            self._next_ns += int(self.rng.expovariate(self.rate) * SECOND_NS)
        self.after((self._next_ns - self.now_ns()) / 1e9, message)

    def _done(self, since_ns: int, answer: str | None, error: Exception | None) -> None:
        """Measure the latency from when the request was due, since a user would wait for a late one, too."""
        if answer is None:
            self._errors += 1
            log = self.log.info if isinstance(error, ActorStopped) else self.log.warning  # at `down`, that is expected
            self._errors_in_a_row += 1
            if self._errors_in_a_row <= LOUD_ERRORS or self._errors_in_a_row.bit_count() == 1:
                log("job_failed", because=str(error), error=type(error).__name__, in_a_row=self._errors_in_a_row)
            assert isinstance(error, Failure), error
        else:
            self._answered += 1
            self._errors_in_a_row = 0
            self._latencies[bucket(self.now_ns() - since_ns)] += 1

    @on
    def count(self, message: Count) -> None:
        """Log the outcomes of the last second."""
        latencies, self._latencies = tuple(self._latencies), [0] * BUCKETS
        p50, p99 = (percentile(latencies, share) for share in (0.5, 0.99))
        answered, self._answered = self._answered, 0
        self._line = f"{answered}/s, half under {p50:.3g} ms, 99 % under {p99:.3g} ms, {self._errors} errors so far"
        self.log.info("load", answered=answered, p50_ms=p50, p99_ms=p99, errors=self._errors)
        self.after(1.0, message)
