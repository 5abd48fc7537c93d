"""The built-in messages of each durable actor: for timers, for `zactor state` and for `zactor lost`."""

from __future__ import annotations

import msgspec

from zactor.message import BUILT_IN, Message
from zactor.stateful.durable.kept_values import KeptValue
from zactor.stateful.durable.parked import ParkedMessage


class Due(Message[None], wire=f"{BUILT_IN}Due"):
    """A timer is due. `message` is the class name of the timer's message, for traces."""

    message: str
    timer: int


class GetCopy(Message[tuple[bytes, int]], wire=f"{BUILT_IN}GetCopy"):
    """Asks for the next piece of an export, and the total size. The export is made when `offset` is 0."""

    offset: int


class PutCopy(Message[None], wire=f"{BUILT_IN}PutCopy"):
    """Brings a piece of an export that has `size` bytes. The last piece replaces the state."""

    offset: int
    size: int
    piece: bytes


class KeptPage(msgspec.Struct, frozen=True, array_like=True):
    """A page of kept values. `start` is that of the next page, or None. `shapes` has the entry for each mark."""

    shapes: dict[str, bytes]
    values: list[KeptValue]
    start: bytes | None
    layouts: dict[str, bytes] = {}  # by kind, in the page with the shapes


class ReadKept(Message[KeptPage], wire=f"{BUILT_IN}ReadKept", idempotent=True):
    """Asks for the messages in outboxes and the answers for idempotency keys whose shapes have one of these `marks`.

    Without marks it asks only for the shapes.
    """

    marks: tuple[str, ...] = ()
    start: bytes = b""


class AdoptState(Message[None], wire=f"{BUILT_IN}AdoptState", idempotent=True):
    """Accepts the present state, although a peer may know a later one."""


class WentBack(Message[None], wire=f"{BUILT_IN}WentBack"):
    """Notifies a receiver that messages are lost: the `last` number taken is below a number once `acknowledged`."""

    last: int
    acknowledged: int


class ListAside(Message[tuple[ParkedMessage, ...]], wire=f"{BUILT_IN}ListAside", idempotent=True):
    """Asks for the messages that are parked."""


class GiveBack(Message[None], wire=f"{BUILT_IN}GiveBack"):
    """Asks to deliver a parked message again, or with `drop` to remove the message."""

    number: int
    drop: bool = False


class RemoveTimers(Message[int], wire=f"{BUILT_IN}RemoveTimers", idempotent=True):
    """Removes the timers whose `message` has this class name, without the actor's code. The answer is their number."""

    message: str
