"""One tally as a typed machine and as a machine of bytes, with a client that finds their bug: they skip the sum 30."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from zactor import (
    Entry,
    Failure,
    Machine,
    MachineClient,
    Refused,
    Replicated,
    Secret,
    SessionClient,
    Workload,
    method,
    query,
)
from zactor.judges import RunningActors, about

BUG = 30

MISTAKES: dict[str, Callable[[], object]] = {
    "time": lambda: time.time(),
    "gmtime": lambda: time.gmtime(),
    "random": lambda: random.random(),
    "seed": lambda: random.Random(),
    "slow": lambda: time.sleep(0.3),
    "raise": lambda: 1 / 0,
}


def summed(total: int, amount: int) -> int:
    return total + amount + (total + amount == BUG)


class Tally(Machine):
    total = 0

    @method
    def add(self, amount: int) -> int:
        if amount < 0:
            raise Refused("not below 0")
        self.total = summed(self.total, amount)
        return self.total

    @method
    def misbehave(self, how: str) -> None:
        misbehave(how)

    @method
    def pay(self, card: Secret) -> None:
        misbehave("slow")

    @query
    def read(self) -> int:
        return self.total


def misbehave(how: str) -> None:
    MISTAKES[how]()


class add(msgspec.Struct, tag=True):  # noqa: N801 - so that both machines are shown alike
    amount: int


class read(msgspec.Struct, tag=True):  # noqa: N801
    pass


class ByteTally:
    command_type = add
    query_type = read

    def __init__(self) -> None:
        self.total = 0

    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        answers = []
        for entry in entries:
            self.total = summed(self.total, msgspec.msgpack.decode(entry.body, type=add).amount)
            answers.append(str(self.total).encode())
        return answers

    def query(self, body: bytes) -> bytes:
        return str(self.total).encode()

    def end_session(self, session: int) -> None: ...

    def events(self) -> list[Any]:
        return []

    def snapshot(self) -> Iterator[bytes]:
        yield str(self.total).encode()

    def restore(self, parts: Iterable[bytes]) -> None:
        self.total = int(b"".join(parts))

    def digest(self) -> int:
        return self.total


class Adder(Workload):
    """Client 0 reads, and adds 5, until it gets a sum that 5 does not divide."""

    tally: Replicated
    is_typed: bool = True
    everybody: bool = False
    how: str = ""

    async def run(self) -> None:
        typed = MachineClient(self, self.tally)
        plain = SessionClient(self, self.tally)
        while self.number == 0 or self.everybody:
            operation = self.invoke("add")
            try:
                if self.how:
                    await typed.ask(Tally.misbehave(self.how))
                if self.is_typed:
                    await typed.ask(Tally.read())
                    total = await typed.ask(Tally.add(5))
                else:
                    await plain.query(msgspec.msgpack.encode(read()))
                    total = int(await plain.submit(msgspec.msgpack.encode(add(5))))
            except Failure as failure:
                self.unknown(operation, failure)
                continue
            self.answered(operation, total)
            if total % 5:
                self.bad_answer(f"the sum is {total}")
            await self.sleep(0.05)


@about(Tally, ByteTally)
def is_round(actors: RunningActors) -> str | None:
    return next((f"{name} has {each.total}" for name, each in actors.machines.items() if each.total % 5), None)


def nothing_waits(actors: Mapping[str, Any]) -> str | None:
    """End the run when a leader has the first command, and has not applied it."""
    return (
        "a command waits"
        if any(each._member_parts.log_service.replica._under_way for each in actors.values() if hasattr(each, "hosted"))
        else None
    )
