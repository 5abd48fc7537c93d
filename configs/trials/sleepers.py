"""The actors of entities-sleep-trial.yaml: registers that are called so seldom that their groups fall asleep."""

from __future__ import annotations

from functools import partial
from typing import Any

from zactor import Actor, Message, OutcomeUnknown, Ref, Workload, on

KEYS = ("a", "c", "j")
"""One key in each shard."""

PAUSE_S_MAX = 4.0
"""The longest pause between two visits of one client. Each visit is to one key."""

CALLS = 10
"""The calls of one visit."""


class Read(Message[str | None]):
    pass


class Write(Message[None]):
    value: str


class Register(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.value: str | None = None

    @on
    def read(self, message: Read) -> str | None:  # noqa: ARG002
        return self.value

    @on
    def write(self, message: Write) -> None:
        self.value = message.value


class Visitor(Workload):
    """Calls one key several times at once, and then pauses. Most visits only read."""

    async def run(self) -> None:
        for visit in range(1 << 60):
            await self.sleep(PAUSE_S_MAX * self.rng.random())
            key = self.rng.choice(KEYS)
            if self.rng.random() < 0.4:
                value = f"{self.number}.{visit}"
                self.begin(key, Write(value=value), "write", value)
            for _ in range(CALLS):
                self.begin(key, Read(), "read")

    def begin(self, key: str, message: Message[Any], function: str, *arguments: Any) -> None:
        operation = self.invoke(function, *arguments, key=key)
        self.then(self.ask(Ref(f"registers:{key}"), message, 5), partial(self.end, operation))

    def end(self, operation: int, answer: Any, error: Exception | None) -> None:
        if error is None:
            self.answered(operation, answer)
        elif isinstance(error, OutcomeUnknown):
            self.unknown(operation, error)
        else:
            self.failed(operation, error)
