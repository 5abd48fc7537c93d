"""The clients of entities-trial.yaml."""

from __future__ import annotations

import contextlib
from functools import partial
from typing import Any

from parties import BROKEN, Audit, CallOff, Close, CountExpected, Line, Pay, Read, Swap
from statements import differences
from transfers import STAGES, Approve, Order

from zactor import CancelRun, Failure, GetResult, Message, NoSuchEntity, OutcomeUnknown, Ref, Session, Workload, on

ACCOUNTS = (
    *(f"accounts:{key}" for key in ("ada", "bo", "cy", "é/: 1", "eve")),
    "savings:ada",
    "savings:bo",
    "savings:cy",
)
"""More of each node than are `active` in a process, and some in each shard."""

PARTIES = (*ACCOUNTS, "ledger", "post")

TRANSFERS = ("transfers:1", "transfers:2", "transfers:3")
"""So few that two clients start the same run at times, and that a key is used again after its retention."""

MOODS = ("quick", "quick", "quick", "slow", "slow", "late", "late", "down", "declines")

READING_S, PATIENCE_S = 6, 20

BURSTS = 0.3
"""The share of its rounds in which a client adds a burst."""

BURST_CALLS = 6

RESULT_S = 50
"""A step that was lost three times waits until its process has run for 20 s, and then for its watchdog."""


class StartTransfer(Message[None]):
    id: str


class SwapTwice(Message[None]):
    party: str
    note: str


class Customer(Workload):
    """Asks several things at once, without waiting. Clients write at the same moments, so that they meet."""

    every_s: float = 1.0
    model = "./payments/statements.py:Notes"
    last_client = "./payments/clients.py:Auditor"

    async def run(self) -> None:
        self.session, self.orders = Session(self), 0
        count = 5 if self.number < 2 else 1
        while True:
            await self.sleep(self.every_s * (1.001 - self.now_ns() / 1e9 / self.every_s % 1))
            # A leader that was cut off holds its reads behind any write. So each client only reads for a while.
            only_reads = (self.number + self.now_ns() // (READING_S * 10**9)) % 3 == 0
            for _ in range(count):
                if only_reads:
                    await self.sleep(self.every_s / (count + 1))
                self.operate(0 if only_reads else self.rng.random())
            if not only_reads and self.rng.random() < BURSTS:
                self.burst()

    def burst(self) -> None:
        """Write several accounts in one turn, so that their shard gets one bundle. Some of the handlers fail."""
        for party in self.rng.choices(self.rng.choice((ACCOUNTS[:5], ACCOUNTS[:5], ACCOUNTS[5:])), k=BURST_CALLS):
            self.orders += 1
            name = f"{self.number}.{self.orders}"
            self.begin(party, Swap(note=name, fails=self.rng.random() < 0.15), "swap", name, False)

    def operate(self, luck: float) -> None:
        self.orders += 1
        name = f"{self.number}.{self.orders}"
        party = self.rng.choice((*ACCOUNTS[:2], *ACCOUNTS[:2], *ACCOUNTS, "ledger"))
        if luck < 0.1:
            self.begin(party, Read(), "read")
        elif luck < 0.15:
            self.begin(party, CallOff(), "read")
        elif luck < 0.55:
            self.begin(party, Swap(note=name, if_even=luck > 0.35, fails=luck < 0.165), "swap", name, luck > 0.35)
        elif luck < 0.59:
            self.tell(self.ref, SwapTwice(party=party, note=name))
        elif luck < 0.64:
            self.tell(self.ref, StartTransfer(id=name))
        elif luck < 0.77 and party != "ledger":
            self.begin(party, Close(id=name), "close", name)
        else:
            self.begin(party, self.order(name), "pay", name)

    def begin(self, party: str, message: Message[Any], function: str, *arguments: Any) -> None:
        operation = self.invoke(function, *arguments, key=party)
        self.then(self.ask(Ref(party), message, self.rng.choice((0.5, 2, 5, 5, 10))), partial(self.end, operation))

    def end(self, operation: int, answer: Any, error: Exception | None) -> None:
        if error is None:
            self.answered(operation, answer)
        elif isinstance(error, OutcomeUnknown):
            self.unknown(operation, error)
        else:
            self.failed(operation, error)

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

    @on(interleave=True)
    async def transfer(self, message: StartTransfer) -> None:
        """Start a run, approve or cancel it at times, and wait for its end. It may be the run of another order."""
        name, run, rng = message.id, Ref[Any](self.rng.choice(TRANSFERS)), self.rng
        source, target = rng.sample(PARTIES, 2)
        moods, needs_approval = tuple(rng.choices(MOODS, k=len(STAGES))), rng.random() < 0.3
        order = Order(id=name, amount=7, source=source, target=target, moods=moods, needs_approval=needs_approval)
        operation, result = self.invoke("transfer", name, key=run.name), self.ask(run, order, PATIENCE_S)
        if needs_approval or rng.random() < 0.2:
            await self.sleep(rng.random())
            with contextlib.suppress(Failure):
                await self.ask(run, Approve() if needs_approval else CancelRun())
        try:
            self.answered(operation, await result == name)
        except Failure as error:
            self.unknown(operation, error)

    @on(interleave=True)
    async def swap_twice(self, message: SwapTwice) -> None:
        """Ask twice with one idempotency key, as a program that has crashed in between."""
        name, answers = message.note, set()
        operation = self.invoke("swap", name, False, key=message.party)
        for timeout_s in (0.5, PATIENCE_S):
            with contextlib.suppress(Failure):
                answers.add(
                    await self.session.ask(Ref(message.party), Swap(note=name), timeout_s, idempotency_key=name)
                )
        if len(answers) > 1:
            self.bad_answer(f"the idempotency key {name} of {message.party} gave the answers {sorted(answers)}")
        self.end(operation, min(answers, default=None), None if answers else OutcomeUnknown("no answer in time"))


class Auditor(Workload):
    """Waits for all transfers and timers, and closes all accounts until the ledger and the post have all lines."""

    rounds: int = 8
    model = Customer.model

    async def run(self) -> None:
        self.session = Session(self)
        for result in [self.ask(Ref(run), GetResult(), RESULT_S) for run in TRANSFERS]:
            with contextlib.suppress(NoSuchEntity):
                await result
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
