"""Builds and sends the messages of `ask` and `send`, without importing the user's files into the command.

A kind that ships with zactor is imported here. For any other kind, the node's process describes the messages, encodes
the arguments and formats the answer (`zactor.kernel.queries.describing`). If no process can, a throwaway process does.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import Any, NamedTuple, TypeVar, cast

import msgspec

from zactor.actor import Actor, describe
from zactor.cli.client import TopologyClient
from zactor.cli.common import given_timeout_s
from zactor.cli.parsing.message_args import not_handled, words_for
from zactor.clients.addresses import node_of, without_key
from zactor.errors import (
    ActorStopped,
    AskTimeout,
    ConnectionLost,
    Failure,
    Forbidden,
    OutcomeUnknown,
    Refused,
    TooLarge,
    UserError,
)
from zactor.kernel.asking.retries import AskRetries, is_passing, until_answered
from zactor.kernel.formats.layouts import MARK, Layout
from zactor.kernel.formats.machine_calls import machine_of
from zactor.kernel.queries.describing import Describe, Encoded, Question, Show, Write
from zactor.kernel.queries.descriptions import KindDescription, MessageDescription, ShownAnswer, built, shown
from zactor.message import Message, Opaque, decoder
from zactor.replication.messages import Level
from zactor.topology.instances import kinds_in
from zactor.topology.model import Instance
from zactor.topology.plugins import registry
from zactor.topology.plugins.apart import ForeignCode, apart, only_shipped
from zactor.units import format_duration
from zactor.values.wire.codec import encoded

A = TypeVar("A")

ASKED_MAX = 16
"""The most processes that get the same query at once. Some may be busy, and the first answer counts."""

UNCOUNTED_S = 1.0
"""Seconds that building a message may take without shortening the timeout."""

STEP_S_MIN = 0.5
"""The least seconds that a step gets, even if earlier steps have used up the timeout."""


class FoundMessage(NamedTuple):
    """A message, the instances of the kind that handles it, and the description of that kind."""

    message: MessageDescription
    instances: list[Instance]
    kind: KindDescription


class NodeAsker:
    """Sends messages to a node or entity of a running topology. Raises `UserError`.

    All steps until the answer share `timeout_s`. Each item of a stream gets the whole timeout.
    """

    def __init__(
        self, client: TopologyClient, node: str, timeout_s: float, *, is_exact: bool = False, level: Level | None = None
    ) -> None:
        self._is_exact = is_exact
        self._level = level
        self._client = client
        self._node = node
        self._timeout_s = timeout_s
        self._processes = client.topology.processes
        self._instances = {each.name: each for process in self._processes for each in process.instances}
        self._is_routed = node_of(node) in client.book.sharded
        is_group = "machine" in getattr(self._instances.get(f"{node}/0"), "settings", ())
        if not is_group:
            client.ref(node)
        own = client.names(node_of(node)) if self._is_routed or is_group else [node]
        self._own = [self._instances[name] for name in own if name in self._instances]
        if not self._own:
            raise UserError(f"{node} is not a node of the topology; this command can send messages only to nodes")
        self._classes: dict[str, type[Actor]] = {}  # the kinds that are imported here
        self._is_send = False
        self._began_s = time.monotonic()

    async def messages(self) -> dict[str, MessageDescription]:
        """Return all messages that the node handles or forwards."""
        kinds = [kind async for _, kind in self._kinds()]
        return {name: message for kind in reversed(kinds) for name, message in kind.messages.items()}

    async def answers(
        self, name: str, fields: Sequence[str], body: str | None
    ) -> AsyncGenerator[list[ShownAnswer], None]:
        """Ask the node. Yield its answer, or the items of a stream as they come."""
        found, message = await self._message(name, fields, body)
        try:
            if found.message.level is not None:
                yield [await self._shown(found, await self._machine_answer(found.message.level, message))]
                return
            if not found.message.is_stream:
                yield [await self._shown(found, await self._client.ask(self._node, message, self._left_s()))]
                return
            async with self._client.stream(self._node, cast("Opaque", message), self._timeout_s) as stream:
                while items := await stream.several():
                    yield [await self._shown(found, item) for item in items]
        except Refused as refusal:  # the text of a refusal of an unknown class begins with its wire name
            wire, _, text = str(refusal).partition(": ")
            raise (Refused(text, refusal.detail) if wire in found.kind.refusals else refusal) from None
        except (AskTimeout, OutcomeUnknown) as failure:
            raise type(failure)(str(failure).replace(Opaque.wire, found.message.wire, 1)) from None

    async def _machine_answer(self, own_level: str, call: Any) -> Opaque:
        """Send the encoded call of a machine's method to its group. A query to one peer stays with that peer."""
        from zactor.clients.group_calls import GroupCalls, answer_within
        from zactor.replication.clients.client import SessionClient
        from zactor.replication.machines.client import result_in, send_call

        groups = GroupCalls(self._client)
        if own_level:
            session = SessionClient(self._client, [self._client.ref(each.name) for each in self._own])
        else:
            session = groups.of(self._node).session
        sent = send_call(session, bytes(call.body), own_level, self._level)
        try:
            answer = await answer_within(sent, self._node, self._left_s(), is_query=bool(own_level))
        finally:
            await groups.close()
        result = result_in(session, answer)
        return Opaque(name="", body=result.value, layout=Layout(MARK, result.layout) if result.layout else None)

    async def _shown(self, found: FoundMessage, answer: Any) -> ShownAnswer:
        if not isinstance(answer, Opaque):
            return shown(answer, is_exact=self._is_exact)
        if found.message.has_plain_answer and not answer.blobs:
            return shown(msgspec.msgpack.decode(answer.body), is_exact=self._is_exact)
        result = Encoded(bytes(answer.body), answer.blobs, answer.layout)
        query = Show(node="", message=found.message.name, result=result, is_exact=self._is_exact)
        return await self._answer(found.instances, query, may_fail=False)

    async def send(self, name: str, fields: Sequence[str], body: str | None) -> None:
        """Send a message, and wait until the node's process has received it. Raises `ActorStopped`."""
        self._is_send = True
        _, message = await self._message(name, fields, body)
        stopped = self._client.book.stopped.get(self._node)  # read first, since the message may stop the node
        await self._client.send(self._node, message, self._left_s())
        if self._is_routed:
            await self._client.flush(self._left_s())
        else:
            await self._taken(self._left_s())
        if stopped is not None and not self._is_routed:
            raise ActorStopped(
                f"the node {self._node} is stopped (reason: {stopped}), so the message was not delivered (a dead "
                "letter)"
            )

    async def _taken(self, timeout_s: float) -> None:
        try:
            await self._client.taken(self._client.book.nodes[self._node], timeout_s)
        except AskTimeout:
            limit = format_duration(int(self._timeout_s * 1e9))
            raise AskTimeout(
                f"the process of {self._node} did not confirm receipt of the message within {limit}: it is busy, "
                "paused or unreachable; the message may still arrive"
            ) from None

    async def built(self, name: str, fields: Sequence[str], body: str | None) -> Message[Any]:
        """Build a message for the node from its name and the command line's values, without sending it."""
        return (await self._message(name, fields, body))[1]

    async def _message(self, name: str, fields: Sequence[str], body: str | None) -> tuple[FoundMessage, Message[Any]]:
        if self._client.book.sharded.get(self._node):
            raise without_key(self._node)
        if given_timeout_s() is None:  # a timeout that the user has given is for the whole command
            await self._connect()
        found = await self._find(name)
        if self._level is not None and not found.message.level:
            raise UserError(f"--level is for a @query of a machine, and {name} is none")
        if found.message.level is None:
            self._client.ref(self._node)  # only a machine's method goes to a whole group
        elif self._is_send:
            raise UserError(
                f"{name} is a method of a machine, so it has an answer: use `zactor ask` in place of `send`"
            )
        if self._is_send and found.message.is_stream:
            raise UserError(f"{name} is a stream, so it needs a reader: use `zactor ask` in place of `send`")
        reading_s = time.monotonic()
        words = words_for(found.message, fields, body)
        self._began_s += time.monotonic() - reading_s  # somebody may be typing the input
        if (kind := self._classes.get(found.instances[0].kind)) is not None:
            return found, built(describe(kind).messages[found.message.name], words)
        made = await self._answer(found.instances, Write(node="", message=found.message.name, words=words))
        return found, Opaque(
            name=found.message.wire,
            body=msgspec.Raw(made.body),
            blobs=made.blobs,
            is_idempotent=found.message.is_idempotent,
            layout=made.layout,
            is_stream=found.message.is_stream,
        )

    async def _connect(self) -> None:
        """Wait for the connection to any process of the node, and begin the timeout then. Raises `AskTimeout`."""
        book = self._client.book
        homes = dict.fromkeys(book.nodes[each.name] for each in self._own if each.name in book.nodes)
        tasks = [asyncio.create_task(self._client.reach_process(home)) for home in list(homes)[:ASKED_MAX]]
        because = ""
        try:
            for next_done in asyncio.as_completed(tasks):
                if not (because := await next_done):
                    break
        finally:
            for task in tasks:
                task.cancel()
        if because:
            raise AskTimeout(f"nothing was sent to the node {self._node} ({because})")
        self._began_s = time.monotonic()

    def _left_s(self) -> float:
        """Return the seconds left of the timeout. A quick start is not counted, so that errors name the time given."""
        spent_s = time.monotonic() - self._began_s
        if spent_s < UNCOUNTED_S:
            return self._timeout_s
        return max(self._timeout_s - spent_s, min(self._timeout_s, STEP_S_MIN))

    async def _find(self, name: str) -> FoundMessage:
        """Return the message with this class name or wire name. The node's own messages come first."""
        seen: list[KindDescription] = []
        fitting: dict[str, FoundMessage] = {}  # by wire name
        async for instances, kind in self._kinds():
            seen.append(kind)
            for each in _named(kind, name):
                fitting.setdefault(each.wire, FoundMessage(each, instances, kind))
            if fitting and instances is self._own:
                break
        if len(fitting) > 1:
            raise UserError(f"{self._node} has several messages named {name}; write {' or '.join(fitting)}")
        if not fitting:
            of_machine = {each.name for each in seen[0].messages.values() if each.level is not None}
            known = of_machine or {each for kind in seen for each in kind.messages}
            raise not_handled(self._node if of_machine else seen[0].name, name, known)
        return next(iter(fitting.values()))

    async def _kinds(self) -> AsyncIterator[tuple[list[Instance], KindDescription]]:
        """Yield the node's kind, then the kinds to which the node forwards messages, each with its instances."""
        groups = [self._own]
        seen = {self._node}
        for instances in groups:  # which grows meanwhile
            kind = await self._described(instances)
            yield instances, kind
            behind: dict[str, list[Instance]] = {}
            for name in (name for each in instances for role in kind.passes_on for name in each.links.get(role, ())):
                if name in self._instances and name not in seen:
                    seen.add(name)
                    behind.setdefault(self._instances[name].kind, []).append(self._instances[name])
            groups += behind.values()

    async def _described(self, instances: list[Instance]) -> KindDescription:
        first = instances[0]
        try:
            with only_shipped():
                kind = self._kind_of(first.name)
                machine = machine_of(kind, first.settings)
        except (ForeignCode, UserError) as problem:
            if isinstance(problem, UserError) and not registry.is_file(
                first.kind
            ):  # else only its kept code has the file
                raise
            return await self._answer(instances, Describe(node=""))
        if hasattr(machine, "__zactor_calls__"):  # only its process knows which version runs
            return await self._answer(instances, Describe(node=""))
        self._classes[first.kind] = kind
        return Describe(node=first.name).answered(kind)

    async def _answer(self, instances: list[Instance], query: Message[A], *, may_fail: bool = True) -> A:
        """Return the answer to a query about the kind of some instances, from one of their processes if possible.

        `may_fail`: nothing was sent yet, so the command can end if the node itself is out of reach.
        """
        is_direct = may_fail and instances is self._own
        try:
            return await self._first_answer(instances, query)
        except AskTimeout:
            if is_direct:
                limit = format_duration(int(self._timeout_s * 1e9))
                raise AskTimeout(
                    f"the process of {self._node} did not answer within {limit}; nothing was sent"
                ) from None
        except (ActorStopped, ConnectionLost, Forbidden, TooLarge) as failure:
            # The process will count the dead letter.
            is_dead_letter = self._is_send and isinstance(failure, ActorStopped)
            if is_direct and not is_dead_letter and not isinstance(failure, TooLarge):
                raise
        except Refused as refusal:
            raise UserError(str(refusal)) from None
        answer: A = decoder(query.answer)(await asyncio.to_thread(apart, self._answered, instances[0].name, query))
        return answer

    async def _first_answer(self, instances: list[Instance], query: Message[A]) -> A:
        book = self._client.book
        homes = {book.nodes[each.name]: each.name for each in instances if each.name in book.nodes}
        likely = sorted(homes, key=lambda home: homes[home] in book.stopped or not book.processes[home].endpoint)
        tasks = [asyncio.create_task(self._ask(home, homes[home], query)) for home in likely[:ASKED_MAX]]
        problem: Exception = ActorStopped(f"there is no actor {instances[0].name}")
        try:
            for next_done in asyncio.as_completed(tasks):
                try:
                    answer: A = await next_done
                    return answer
                except Failure as failure:
                    if type(failure) is Refused:
                        raise
                    problem = failure
            raise problem
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _ask(self, process: str, node: str, query: Any) -> Any:
        """Ask one process. The query is retried while a durable node restarts, as the message itself would be."""
        client = self._client
        deadline_ns = client.now_ns() + int(self._timeout_s * 1e9)

        def left_s() -> float:
            return (deadline_ns - client.now_ns()) / 1e9

        async def attempt() -> Any:
            return await client._ask_kernel(process, msgspec.structs.replace(query, node=node), left_s())

        def is_repeated(error: BaseException) -> bool:
            return (self._is_routed or node in client.book.durable) and is_passing(error)

        return await until_answered(attempt, AskRetries(deadline_ns, is_repeated).failed, client)

    def _kind_of(self, name: str) -> type[Actor]:
        return kinds_in(self._processes, [name])[name]

    def _answered(self, name: str, query: Question) -> bytes:
        kind = self._kind_of(name)
        return encoded(query.answered(kind, machine_of(kind, self._instances[name].settings)))


def _named(kind: KindDescription, name: str) -> list[MessageDescription]:
    """Return the messages of a kind that a name may mean. Classes of different modules can share a name."""
    if name in kind.messages:
        return [kind.messages[name]]
    # A message that has kept its wire name also keeps the name by which callers knew it.
    return [each for each in kind.messages.values() if name in (each.wire, each.wire.rpartition(".")[2], each.name)]
