"""Asks the kinds of a run about actors that are added, removed or restarted. The launcher joins the run as a client."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from typing import Any, Self

from zactor.actor import Actor
from zactor.deploys.rollout.changes import listing
from zactor.errors import Refused, Unhandled, UserError
from zactor.kernel.cell import Wait
from zactor.launchers.process_state import RequestOutcome
from zactor.live.book import Book
from zactor.live.home.folders import command_name
from zactor.live.world import LiveWorld
from zactor.message import CLIENT_NUMBER, INCARNATION_BITS, SEQUENCE_BITS, Message, Ref
from zactor.replication.members.resizing import (
    ROUND_S,
    LetGo,
    MayGo,
    MayRestart,
    ResizeVerdict,
    StepAside,
    Welcome,
    decide,
)
from zactor.storage.durable_states import durable_states
from zactor.topology.resizes import Resize

ANSWER_NS = 2_000_000_000
"""The time for one answer. An actor that needs longer counts as `pass` in that round."""

CONNECT_NS = 5_000_000_000
"""The further time for the first answer of an actor on a host. A connection takes about ten round trips."""

PROGRESS_S = 1.0
"""The least seconds between two lines of progress."""

STOPPED = "it does not run; `zactor start` starts it"
"""The reason for not asking a replica that is stopped or given up."""

Replicas = Callable[[str], Mapping[str, str]]
"""A function that returns the replicas of a node, each with the reason why it cannot be asked, or ""."""


class _Asker(Actor):
    """The actor that is the sender when the launcher asks nodes about actors that come or go."""


def refused_turn(name: str, verdict: ResizeVerdict) -> RequestOutcome:
    """Return the failure of an instance that is not restarted, since its node cannot do without it."""
    command = command_name()
    hint = (
        f"or accept a pause in service by running `{command} stop {name}` and then `{command} start {name}` (or "
        f"`{command} up`)"
    )
    because = f"it was not restarted: {verdict.text.removeprefix(f'{name}: ')}, {hint}"
    return RequestOutcome(failed={name: because}, late=verdict.word == "wait")


class Resizer:
    """Asks running nodes, as a client, to let actors go, take actors in, drain or hand shards over.

    `book` returns the newest address book, and `note` gets warnings and progress. A poll gives up after `patience_s`
    without progress. The actors in `forced` go even if their kinds refuse. Use `async with`, or call `close`.
    """

    def __init__(
        self,
        book: Callable[[], Book],
        replicas: Replicas = lambda _node: {},
        note: Callable[[str], None] = lambda _text: None,
        patience_s: float = 0.0,
        forced: Collection[str] = (),
    ) -> None:
        self._book = book
        self._replicas = replicas
        self._note = note
        self._patience_s = patience_s
        self._forced = forced
        self._unwilling: set[str] = set()  # nodes whose refusal was overridden
        self._asked: set[str] = set()
        self._world: LiveWorld | None = None
        self._name = f"@{secrets.token_hex(6)}"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.close()

    async def may_go(self, resizes: Mapping[str, Resize], up: str) -> None:
        """Ask each node whether its leaving actors may go. Raises `UserError` at a refusal, naming the command `up`."""
        for node, (going, coming) in resizes.items():
            if not going:
                continue
            verdict = await self.poll(node, MayGo(going=going, coming=coming))
            if verdict.word == "yes":
                if verdict.text:
                    self._note(verdict.text)
            elif self._is_forced(going):
                self._override(node, going, verdict)
            else:
                how = "refuses to remove" if verdict.word == "no" else "has not confirmed that it can remove"
                force = up + "".join(f" --discard-state {name}" for name in going)
                hint = f"to discard their state anyway, even if data is lost: {force}"
                raise UserError(
                    f"nothing was changed: the node {node} {how} {listing(going)}\n  {verdict.text}\n  {hint}"
                )

    async def let_go(self, resizes: Mapping[str, Resize]) -> RequestOutcome:
        """Have kinds remove or drain the leaving actors. After any failure, all leaving actors count as failed."""
        for node, (going, _) in resizes.items():
            if not going or node in self._unwilling:
                continue
            verdict = await self.poll(node, LetGo(going=going))
            if verdict.word == "yes":
                self._note(f"{node} has let {listing(going)} go" + (f": {verdict.text}" if verdict.text else ""))
            elif self._is_forced(going):
                self._override(node, going, verdict)
            else:
                because = f"it keeps running, since {node} has not agreed to remove {listing(going)}: {verdict.text}"
                failed = {name: because for resize in resizes.values() for name in resize.going}
                return RequestOutcome(failed=failed, late=verdict.word != "no")
        return RequestOutcome()

    async def welcome(self, coming: Mapping[str, Collection[str]]) -> RequestOutcome:
        """Have the kinds of these nodes take in new actors. An actor that is not taken in counts as failed."""
        outcome = RequestOutcome()
        for node, names in coming.items():
            verdict = await self.poll(node, Welcome(coming=tuple(names))) if names else ResizeVerdict("yes")
            if verdict.word != "yes":
                outcome.failed |= dict.fromkeys(
                    names, f"it is running, but {node} has not added it as a member: {verdict.text}"
                )
                outcome.late |= verdict.word != "no"
            elif verdict.text:
                self._note(verdict.text)
        return outcome

    async def step_aside(self, names: Collection[str], *, only_asks: bool = False) -> RequestOutcome:
        """Have instances hand the shards that they lead to others before a restart. A silent one is not waited for."""
        for name in names:
            verdict = await self.poll(name.partition("/")[0], StepAside(only_asks=only_asks), [name])
            if verdict.word in ("no", "wait"):
                return refused_turn(name, verdict)
        return RequestOutcome()

    @contextlib.asynccontextmanager
    async def drained(self, balancers: Mapping[str, tuple[str, ...]], timeout_s: float) -> AsyncIterator[None]:
        """Drain workers for the time of a `with` block: their balancers send them nothing until the block ends.

        The block begins when the workers hold no requests, or else after `timeout_s`: a restart is also the remedy for
        a worker that hangs.
        """
        try:
            left = await self.drain({name: LetGo(going=workers) for name, workers in balancers.items()}, timeout_s)
            for name, text in left.items():
                self._note(f"{name} has not drained in time: {text}")
            yield
        finally:
            await asyncio.gather(*(self._sent(name, Welcome(coming=workers)) for name, workers in balancers.items()))

    async def drain(self, messages: Mapping[str, Message[ResizeVerdict]], timeout_s: float) -> dict[str, str]:
        """Send each actor its message of `messages` again and again, while the actor answers `wait`.

        Return the actors that still say `wait` after `timeout_s`, each with its last text.
        """
        left: dict[str, str] = {}

        async def poll(name: str) -> None:
            while (verdict := await self._ask(name, "", messages[name])).word == "wait":
                left[name] = verdict.text
                await asyncio.sleep(ROUND_S)
            left.pop(name, None)

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await asyncio.gather(*map(poll, messages))
        return left

    async def adopt(self, names: Collection[str]) -> None:
        """Tell durable nodes to accept the states that they have, although the states are older or empty."""
        waits = await asyncio.gather(*(self._sent(name, durable_states().adoption()) for name in names))
        for name, wait in zip(names, waits, strict=True):
            if wait.error is not None:
                self._note(f"{name}: {wait.error}; if it is degraded, call: {command_name()} state adopt {name}")

    def _is_forced(self, going: Collection[str]) -> bool:
        return all(name in self._forced for name in going)

    def _override(self, node: str, going: Collection[str], verdict: ResizeVerdict) -> None:
        """Let actors go against the verdict of their node, which is not asked again."""
        self._unwilling.add(node)
        self._note(f"{listing(going)}: discarded, though {node} does not agree: {verdict.text}")

    async def poll(
        self, node: str, message: Message[ResizeVerdict], only: Collection[str] = (), *, insists: bool = False
    ) -> ResizeVerdict:
        """Ask a node's replicas, or `only` those named, until they agree or refuse. A timeout gives `wait` or `pass`.

        Named actors that pass are not asked again, unless the poll `insists`.
        """
        loop = asyncio.get_running_loop()
        heard: set[str] = set()
        shown_s = moved_s = loop.time()
        while True:
            replicas = dict.fromkeys(only, "") or self._replicas(node)
            if all(because == STOPPED for because in replicas.values()):
                return ResizeVerdict("pass", f"{node} does not run; start it with: {command_name()} start {node}")
            verdict = decide(await self.ask_each(replicas, message))
            if verdict.word == "wait" and verdict.text not in heard:
                heard.add(verdict.text)
                moved_s = loop.time()
                if verdict.text and moved_s - shown_s >= PROGRESS_S:
                    shown_s = moved_s
                    self._note(verdict.text)
            is_final = verdict.word in ("yes", "no") or (only and not insists and verdict.word == "pass")
            if is_final or loop.time() - moved_s >= self._patience_s:
                return verdict
            await asyncio.sleep(ROUND_S)

    async def ask_each(self, replicas: Mapping[str, str], message: Message[Any]) -> dict[str, ResizeVerdict]:
        """Ask these actors once, and return their answers. One that has a reason for not being asked passes."""
        answers = await asyncio.gather(*(self._ask(name, because, message) for name, because in replicas.items()))
        return dict(zip(replicas, answers, strict=True))

    async def _ask(self, name: str, because: str, message: Message[ResizeVerdict]) -> ResizeVerdict:
        if because:
            return ResizeVerdict("pass", because)
        wait = await self._sent(name, message)
        answer: Any = wait.value
        if wait.error is None:
            return answer if isinstance(answer, ResizeVerdict) else ResizeVerdict("no", f"it answers {answer!r}")
        if isinstance(wait.error, Unhandled):
            if isinstance(message, MayRestart):  # a peer of the previous release, which only a restart can upgrade
                return ResizeVerdict("yes")
            hint = f"if the node still runs old code, run: {command_name()} restart {name}"
            return ResizeVerdict("no", f"it has no handler for {type(message).__name__}; {hint}")
        return ResizeVerdict("no" if isinstance(wait.error, Refused) else "pass", str(wait.error))

    async def _sent(self, name: str, message: Message[Any]) -> Wait:
        """Ask one actor, and return the finished ask with its value or its error."""
        kernel = self._joined().kernel
        answered = asyncio.Event()
        book = self._book()
        entry = book.processes.get(book.nodes.get(name, ""))
        is_far = entry is not None and entry.host and name not in self._asked
        self._asked.add(name)
        timeout_ns = ANSWER_NS + (CONNECT_NS if is_far else 0)
        wait: Wait = kernel.ask(kernel.cells[self._name], Ref(name), message, timeout_ns)
        if not wait.done:
            wait.notify = lambda _wait: answered.set()
            await answered.wait()
        return wait

    def _joined(self) -> LiveWorld:
        book = self._book()
        if self._world is None:
            self._world = LiveWorld(
                self._name,
                number=CLIENT_NUMBER,
                incarnation=secrets.randbits(INCARNATION_BITS),
                run=book.run,
                first_sequence=secrets.randbits(SEQUENCE_BITS - 1),
                key=book.key,
                peer_timeout_ns=book.peer_timeout_ns,
                curve=book.curve,
            )
            self._world.kernel.life.spawn(_Asker, self._name)
        self._world.use_book(book)
        return self._world

    async def close(self) -> None:
        """Disconnect the client by which the nodes were asked."""
        if self._world is not None:
            try:
                await self._world.leave()
            finally:
                await self._world.close()
