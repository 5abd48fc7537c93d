"""The actors of `timing.py`."""

import time

from opentelemetry import trace

from zactor import Actor, Message, Ref, on


class Ping(Message[int]):
    pass


class Cpu(Message[float]):
    pass


class Asks(Message[None]):
    count: int


class Spans(Message[None]):
    count: int


class Timed(Actor):
    other: Ref[Ping] | None

    @on
    def ping(self, message: Ping) -> int:
        return 1

    @on
    def cpu(self, message: Cpu) -> float:
        getattr(trace.get_tracer_provider(), "force_flush", int)()
        return time.process_time()

    @on
    async def asks(self, message: Asks) -> None:
        for _ in range(message.count):
            await self.ask(self.other, Ping())

    @on
    def spans(self, message: Spans) -> None:
        tracer = trace.get_tracer("timed")
        for _ in range(message.count):
            with tracer.start_as_current_span("alone", attributes=dict.fromkeys("abcdefgh", "value")):
                pass
