"""Requests that carry a file's bytes. Such a request is given up when nothing moves, and not when it takes long.

On 2 Mbit/s a window of 8 MiB takes half a minute. A timeout of a few seconds would end requests that are well on their
way, and their repetitions would queue behind them. But a long timeout would leave a put waiting for a dead server.

So a request gets a very long timeout, and `TransferWatch` ends it earlier for one of two reasons:

- A server does not answer a small *probe*, which overtakes the bytes. That takes as long as the plain timeout would.
- The server has answered none of the watch's requests in the time that one of them takes on the slowest allowed path.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator, Sequence
from contextlib import suppress
from typing import Any, Generic, TypeVar

import msgspec

from zactor.errors import AskTimeout, Failure
from zactor.message import Message, Ref
from zactor.replication.clients.client import RETRIED, Caller, forget, is_there
from zactor.replication.clients.waiting import AnswerWaiter
from zactor.replication.consensus.inflight import slowest_ns

from ..messages import SMALL_SIZE_MAX, ReadChecksums

A = TypeVar("A")

AHEAD_S = slowest_ns(32 << 20) / 1e9
"""The time for the requests before a request, of which a client has at most 32 MiB in flight."""

QUIET_SHARE = 0.4
"""The part of a request's patience after which its servers are probed. The probe has the rest."""

PROBE_EVERY_NS = 2 * 10**9


class Transfer(msgspec.Struct, frozen=True):
    """The bytes that a request moves: `size` bytes of `chunk`, by these servers. The first one gets the request."""

    servers: Sequence[Ref[Any]]
    chunk: int
    size: int


class _Answered(msgspec.Struct, frozen=True):
    """The last answer of a server to a request of `size` bytes."""

    at_ns: int = 0
    size: int = 0


_NEVER = _Answered()


class TransferWatch:
    """Sends requests with bytes, and watches their progress. `meanwhile` is called twice a second in a long wait."""

    def __init__(self, caller: Caller, meanwhile: Callable[[], Awaitable[None]] | None = None) -> None:
        self.caller = caller
        self.waiter = AnswerWaiter(caller)
        self.answered: dict[str, _Answered] = {}  # all tables are by server
        self.has_given_up = False
        self._meanwhile = meanwhile
        self._probed_ns: dict[str, int] = {}
        self._silences: dict[str, tuple[int, Failure]] = {}  # when the last probe was sent that failed

    def ask(self, message: Message[A], transfer: Transfer, patience_s: float) -> WatchedAnswer[A]:
        """Send a request. `patience_s` is the time that the servers get besides that of the bytes on their way."""
        timeout_s = patience_s + AHEAD_S + slowest_ns(transfer.size) / 1e9
        answer = self.caller.ask(transfer.servers[0], message, timeout_s)
        return WatchedAnswer(self, answer, transfer, patience_s, self.caller.now_ns())

    async def look(self, watched: WatchedAnswer[Any]) -> None:
        """Do what is due for a request that is still unanswered at a tick."""
        if self._meanwhile is not None:
            with suppress(Failure):  # no fault of the file server; the transfer meets it at its next step
                await self._meanwhile()
        transfer = watched.transfer
        if transfer.size <= SMALL_SIZE_MAX:  # a probe would wait behind small files, whose own limit is short anyway
            return
        now_ns = self.caller.now_ns()
        moved_ns = max(watched.sent_ns, self.answered.get(transfer.servers[0].name, _NEVER).at_ns)
        if now_ns - moved_ns < QUIET_SHARE * watched.patience_s * 1e9 or watched.done:
            return
        due = [each for each in transfer.servers if now_ns >= self._probed_ns.get(each.name, 0) + PROBE_EVERY_NS]
        self._probed_ns.update((each.name, now_ns) for each in due)
        timeout_s = (1 - QUIET_SHARE) * watched.patience_s
        probes = [(each.name, self.caller.ask(each, ReadChecksums(chunk=transfer.chunk), timeout_s)) for each in due]
        for name, probe in probes:
            try:
                await probe
            except RETRIED as error:
                self._silences[name] = now_ns, error
            except Failure:
                continue  # a chunk that is being written has no checksums yet, and a refusal is a sign of life, too

    def failure_of(self, watched: WatchedAnswer[Any]) -> Failure | None:
        """Return why an unanswered request is to be given up now, or None."""
        transfer = watched.transfer
        for server in transfer.servers:
            probed_ns, error = self._silences.get(server.name, (0, None))
            if probed_ns > max(watched.sent_ns, self.answered.get(server.name, _NEVER).at_ns):
                return error
        name = transfer.servers[0].name
        last = self.answered.get(name, _NEVER)
        quiet_ns = self.caller.now_ns() - max(watched.sent_ns, last.at_ns)
        is_behind_last = last.at_ns > watched.sent_ns  # then further requests of that size may be before this one
        size = max(transfer.size, last.size) if is_behind_last else transfer.size
        if quiet_ns <= watched.patience_s * 1e9 + slowest_ns(size):
            return None
        return AskTimeout(f"chunk {transfer.chunk:016x}: {name} has made no progress for {quiet_ns / 1e9:.0f} s")


class WatchedAnswer(Generic[A]):
    """The answer to a request of a `TransferWatch`. It can be awaited more than once, by one task at a time."""

    __slots__ = ("_answer", "_failure", "_watch", "patience_s", "sent_ns", "transfer")

    def __init__(
        self, watch: TransferWatch, answer: Awaitable[A], transfer: Transfer, patience_s: float, sent_ns: int
    ) -> None:
        self._watch = watch
        self._answer = answer
        self._failure: Failure | None = None
        self.transfer = transfer
        self.patience_s = patience_s
        self.sent_ns = sent_ns

    @property
    def done(self) -> bool:
        """Whether awaiting takes no time."""
        return self._failure is not None or is_there(self._answer)

    def cancel(self) -> None:
        """Discard the answer, as `forget` does."""
        forget(self._answer)

    def __await__(self) -> Generator[Any, None, A]:
        watch = self._watch
        if watch.has_given_up:  # the requests behind one that was given up need not wait for a tick each
            self._judge()
        while self._failure is None and (news := watch.waiter.until_tick(self._answer)) is not None:
            try:
                yield from news.__await__()
                if is_there(self._answer):
                    break
                yield from watch.look(self).__await__()
                self._judge()
            except BaseException:  # the task was cancelled
                self.cancel()
                raise
        if self._failure is not None:
            raise self._failure
        value = yield from self._answer.__await__()
        watch.answered[self.transfer.servers[0].name] = _Answered(watch.caller.now_ns(), self.transfer.size)
        return value

    def _judge(self) -> None:
        if not self.done:
            self._failure = self._watch.failure_of(self)
            if self._failure is not None:
                self._watch.has_given_up = True
                self._watch.waiter.give_up(self._answer)
