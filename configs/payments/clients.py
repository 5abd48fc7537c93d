"""The clients of entities-trial.yaml."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

from parties import BROKEN, Audit, CallOff, Close, CountExpected, Line, Pay, Read, Swap
from statements import differences

from zactor import Failure, Message, OutcomeUnknown, Ref, Session, Workload

ACCOUNTS = (
    *(f"accounts:{key}" for key in ("ada", "bo", "cy", "é/: 1", "eve")),
    "savings:ada",
    "savings:bo",
    "savings:cy",
)
"""More of each node than are `active` in a process, and some in each shard."""

PARTIES = (*ACCOUNTS, "ledger", "post")

PATIENCE_S = 20


class Customer(Workload):
    """Asks several things at once. All clients begin at the same moments, so that their operations meet."""

    every_s: float = 1.0
    model = "./payments/statements.py:Notes"
    last_client = "./payments/clients.py:Auditor"

    async def run(self) -> None:
        self.session, self.orders = Session(self), 0
        while True:
            await self.sleep(self.every_s - self.now_ns() / 1e9 % self.every_s)
            timeout_s = self.rng.choice((0.5, 2, 2, 5, 5, 5))
            for operation, answer in [self.begin(timeout_s) for _ in range(5 if self.number < 2 else 2)]:
                try:
                    self.answered(operation, await answer)
                except OutcomeUnknown as error:
                    self.unknown(operation, error)
                except Failure as error:
                    self.failed(operation, error)

    def begin(self, timeout_s: float) -> tuple[int, Awaitable[Any]]:
        """Send an operation. Return its number and its answer."""
        self.orders += 1
        name, luck = f"{self.number}.{self.orders}", self.rng.random()
        party = self.rng.choice((*ACCOUNTS[:2], *ACCOUNTS[:2], *ACCOUNTS, "ledger"))
        message: Message[Any]
        arguments: tuple[Any, ...] = (name,)
        if luck < 0.36:
            function, message, arguments = "read", Read(), ()
        elif luck < 0.70:
            function, message = "swap", Swap(note=name, if_even=luck > 0.52, fails=luck < 0.37)
            arguments = name, message.if_even
        elif luck < 0.74:
            return self.invoke("swap", name, False, key=party), self.swap_twice(party, name)
        elif luck < 0.81 and party != "ledger":
            function, message = "close", Close(id=name)
        elif luck < 0.85:
            function, message, arguments = "read", CallOff(), ()
        else:
            function, message = "pay", self.order(name)
        return self.invoke(function, *arguments, key=party), self.ask(Ref(party), message, timeout_s)

    def order(self, name: str) -> Pay:
        route = self.rng.choices((*PARTIES, "post"), k=self.rng.choice((1, 1, 2)))
        if self.rng.random() < 0.05:
            route[-1:] = [f"accounts:{BROKEN}"]
        after_s = self.rng.choice((0, 0, 0.3, 1.5, 3))
        return Pay(
            id=name,
            amount=self.rng.randrange(1, 100),
            route=tuple(route),
            parts=self.rng.choice((1, 2)),
            after_s=after_s,
        )

    async def swap_twice(self, party: str, name: str) -> str:
        """Ask twice with one idempotency key, as a program that has crashed in between."""
        before = await self.session.ask(Ref(party), Swap(note=name), idempotency_key=name)
        try:
            again = await self.session.ask(Ref(party), Swap(note=name), idempotency_key=name)
        except Failure:
            return before
        if again != before:
            self.bad_answer(f"the idempotency key {name} of {party} gave {before!r}, and then {again!r}")
        return before


class Auditor(Workload):
    """Waits for all timers, and closes all accounts until the ledger and the post have all lines."""

    rounds: int = 8
    model = Customer.model

    async def run(self) -> None:
        self.session = Session(self)
        while await self.session.ask(Ref("post"), CountExpected(), PATIENCE_S):
            await self.sleep(0.3)
        audit = self.invoke("audit")
        for number in range(self.rounds):
            lines, balance = await self.collect(await self.close_all(number))
            if not any(differences(lines, balance)):
                break
            await self.sleep(0.1 * 2**number)  # payments are on their way
        self.answered(audit, (lines, balance))

    async def close_all(self, number: int) -> set[str]:
        """Return the ids of the closings."""
        names = {f"audit {number} of {party}": party for party in ACCOUNTS}
        asked = [
            (self.invoke("close", name, key=party), self.ask(Ref(party), Close(id=name), PATIENCE_S))
            for name, party in names.items()
        ]
        for operation, answer in asked:
            self.answered(operation, await answer)
        return set(names)

    async def collect(self, closings: set[str]) -> tuple[list[Line], int]:
        """Return all lines and the sum of all money, when these closings have arrived."""
        while True:
            await self.sleep(0.2)
            ledger = await self.ask(Ref("ledger"), Audit(), PATIENCE_S)
            if closings <= {line[3] for line in ledger.lines}:
                post = await self.session.ask(Ref("post"), Audit(), PATIENCE_S)
                return [*ledger.lines, *post.lines], ledger.balance + post.balance
