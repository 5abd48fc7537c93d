"""Actors that answer with the trace context in which they were asked."""

from __future__ import annotations

from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, Message, Refused, on
from zactor.telemetry.current import caller_trace


class Which(Message[str]):
    pass


class Accept(Message[None]):
    refuses: bool = False


class Desk(Actor):
    @on
    def which(self, message: Which) -> str:
        return (caller_trace() or b"").hex()

    @on
    def accept(self, message: Accept) -> None:
        if message.refuses:
            raise Refused("not today")


class DurableDesk(Actor, durable=HAS_PLATFORM):
    @on
    def which(self, message: Which) -> str:
        return (caller_trace() or b"").hex()
