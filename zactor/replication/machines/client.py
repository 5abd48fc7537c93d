"""`MachineClient` calls a typed machine: it encodes calls and decodes answers around a `SessionClient`."""

from __future__ import annotations

from collections.abc import Awaitable, Generator, Sequence
from typing import Any, Generic, TypeVar

from zactor.errors import TooLarge
from zactor.kernel.formats.layouts import LayoutMismatch
from zactor.kernel.formats.machine_calls import CallCodec, MachineResult, codec_of, decode_result, failure_in
from zactor.message import UNDECODABLE, Message, Ref, no_message
from zactor.replication.clients.client import GIVE_UP_S, Caller, SessionClient, forget
from zactor.replication.members.identity import without_number
from zactor.replication.messages import BODY_SIZE_MAX, Level, MachineFailed
from zactor.units import TimeSpan

A = TypeVar("A")


class MachineClient:
    """A client for a group that replicates a `Machine`. It finds the leader, and has each command applied once.

        class Till(Actor):
            tally: Replicated

            def on_start(self) -> None:
                self.client = MachineClient(self, self.tally)

            @method
            async def sell(self, amount: int) -> int:
                return await self.client.ask(Tally.add(amount))

    Outside an actor, pass an `AsyncClient` instead of `self`. `targets` are the peers of the group, and `give_up_s` is
    the time for retries. The attribute `session` is the `SessionClient` below, which lists the possible failures, and
    can `renew` and `close` the session.
    """

    def __init__(self, door: Caller, targets: Ref[Any] | Sequence[Ref[Any]], give_up_s: TimeSpan = GIVE_UP_S) -> None:
        if not hasattr(door, "ask_soon"):
            raise TypeError("a MachineClient needs an actor or an AsyncClient; a Client has an `ask` of its own")
        self.session = SessionClient(door, targets, give_up_s)

    @classmethod
    def by_group(
        cls, door: Caller, targets: Sequence[Ref[Any]], give_up_s: TimeSpan = GIVE_UP_S
    ) -> dict[str, MachineClient]:
        """Return a client for each node among `targets`, by the node's name. Use this for a link to several groups."""
        groups: dict[str, list[Ref[Any]]] = {}
        for target in targets:
            groups.setdefault(without_number(target.name), []).append(target)
        return {name: cls(door, peers, give_up_s) for name, peers in groups.items()}

    def ask(self, call: Message[A], level: Level | None = None, *, bound_s: TimeSpan = 0.0) -> Awaitable[A]:
        """Send a command or a query, such as `Tally.add(5)`, and return an awaitable for its answer. Always await it.

        `level` says how fresh the answer to a query must be; the default is that of its `@query`. With `bounded`, the
        state may be `bound_s` seconds old. Raises TypeError at once for an argument of the wrong type. Awaiting raises
        the machine's `Refused`, or a failure of `SessionClient`.
        """
        if not isinstance(call, Message):
            raise no_message(call)
        codec = codec_of(call.__class__)
        if codec.level is None:
            raise TypeError(f"{type(call).__qualname__} is no method of a Machine; send it with `ask` of the actor")
        sent = send_call(self.session, codec.encode(call), codec.level, level, bound_s)
        return _TypedAnswer(self.session, codec, sent)


def send_call(
    session: SessionClient, body: bytes, own_level: Any, level: Level | None, bound_s: TimeSpan = 0.0
) -> Awaitable[bytes]:
    """Send an encoded call, whose class has `own_level`. Give the awaited bytes to `result_in`."""
    if len(body) > BODY_SIZE_MAX:
        raise TooLarge(f"the call has {len(body):,} bytes, and a machine takes at most {BODY_SIZE_MAX:,}: split it")
    if own_level:
        return session.query(body, level or own_level, at_least=session.see_index(), bound_s=bound_s)
    if level:
        raise TypeError("a command has no level, since it goes through the log; only a @query has one")
    return session.submit(body)


def result_in(session: SessionClient, answer: bytes) -> MachineResult:
    """Decode the answer to `send_call`. Raises the machine's refusal."""
    try:
        result = decode_result(answer)
    except UNDECODABLE:
        raise MachineFailed("the group has answered, but it does not run a typed Machine") from None
    session.see_index(result.index)
    if result.failure:
        raise failure_in(result)
    return result


class _TypedAnswer(Generic[A]):
    """The awaitable that `ask` returns."""

    __slots__ = ("_codec", "_sent", "_session")

    def __init__(self, session: SessionClient, codec: CallCodec, sent: Awaitable[bytes]) -> None:
        self._session = session
        self._codec = codec
        self._sent = sent

    def __await__(self) -> Generator[object, None, A]:
        result = result_in(self._session, (yield from self._sent.__await__()))
        try:
            answer: A = self._codec.decode_answer(result)
        except (*UNDECODABLE, LayoutMismatch) as problem:
            raise MachineFailed(f"{self._codec.name} has run, but its answer cannot be read: {problem}") from None
        return answer

    def cancel(self) -> None:
        """Discard the answer. A command may be applied all the same."""
        forget(self._sent)
