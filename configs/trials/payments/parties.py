"""The actors of entities-trial.yaml: parties that pay each other, and write a line for each thing that they do.

An account that is closed sends its lines to the ledger. So in the end the ledger and the post have all lines, and
`statements.py` can judge them.
"""

from __future__ import annotations

from typing import TypeAlias

from zactor import Actor, Envelope, Message, Ref, Table, on

BROKEN = "broken"
"""The key of the accounts whose handlers fail when they have done everything."""

Line: TypeAlias = tuple[str, str, str, str, int]
"""The party, what it did (`sent`, `got`, `cancelled` or `closed`), the other party, the id, and the amount."""


class Read(Message[str]):
    """Asks for the note."""


class Swap(Message[str]):
    """Replaces the note, and is answered with the one before. With `if_even` it may write nothing."""

    note: str
    if_even: bool = False
    fails: bool = False


class Close(Message[str]):
    """Erases an account, and is answered with its note."""

    id: str


class Pay(Message[None]):
    """Has a party pay along a route, in `parts` messages. With `after_s` a timer does that."""

    id: str
    amount: int
    route: tuple[str, ...]
    parts: int = 1
    after_s: float = 0


class PayNow(Message[None]):
    order: Pay


class CallOff(Message[str]):
    """Cancels the newest timer of a party, and is answered with its note."""


class Payment(Message[None]):
    """Money, which its receiver passes on along the rest of the route."""

    id: str
    amount: int
    route: tuple[str, ...] = ()


class Withdraw(Message[None]):
    """Has a party give money to the asker."""

    id: str
    amount: int


class Expect(Message[None]):
    """Tells the post that a timer was set, or with `is_over` that it has fired or was cancelled."""

    ids: tuple[str, ...]
    is_over: bool = False


class Statement(Message[None]):
    """The lines of an account that was closed, or of a transfer, and the money that it had."""

    lines: tuple[Line, ...]
    balance: int


class Audit(Message[Statement]):
    """Asks for all lines that a party has."""


class CountExpected(Message[int]):
    """Asks the post how many timers still have to fire."""


POST: Ref[Expect] = Ref("post")


class BadLuck(Exception):
    pass


def is_odd(note: str) -> bool:
    return note.endswith(tuple("13579"))


class Party(Actor, durable=True, snapshot_bytes=4096):
    """Has a note for the clients, and money, of which it may have less than none."""

    def on_start(self) -> None:
        self.note = ""
        self.balance = 0
        self.lines: Table[int, Line] = Table()
        self.timers: dict[str, int] = {}

    @on
    def read(self, _message: Read) -> str:
        return self.note

    @on
    def swap(self, message: Swap) -> str:
        if message.if_even and is_odd(self.note):
            return self.note
        before, self.note = self.note, message.note
        if message.fails:
            self.send_parts(Pay(id=message.note, amount=1, route=("ledger",)))
            raise BadLuck
        return before

    @on
    def pay(self, message: Pay) -> None:
        if message.after_s:
            self.timers[message.id] = self.after(message.after_s, PayNow(order=message))
            self.tell(POST, Expect(ids=(message.id,)))
        else:
            self.send_parts(message)

    @on
    def pay_now(self, message: PayNow) -> None:
        del self.timers[message.order.id]  # fails for a timer that fires twice, or after `cancel` or `erase`
        self.tell(POST, Expect(ids=(message.order.id,), is_over=True))
        self.send_parts(message.order)

    @on
    def call_off(self, _message: CallOff) -> str:
        if self.timers:
            name, timer = self.timers.popitem()
            was_set = self.cancel(timer)
            assert was_set, f"the timer of {name} has gone, and has not fired"
            self.give_up((name,))
        return self.note

    @on
    def take(self, message: Payment, envelope: Envelope) -> None:
        self.write("got", envelope.sender.name, message.id, message.amount)
        if message.route:
            self.send_on(message.id, message.amount, message.route)
        if self.ref.name.endswith(f":{BROKEN}"):
            raise BadLuck

    @on
    def withdraw(self, message: Withdraw, envelope: Envelope) -> None:
        self.write("sent", envelope.sender.name, message.id, -message.amount)

    @on
    def audit(self, _message: Audit) -> Statement:
        return self.statement()

    def send_parts(self, order: Pay) -> None:
        for part in range(order.parts):
            self.send_on(f"{order.id}/{part}", order.amount, order.route)

    def send_on(self, name: str, amount: int, route: tuple[str, ...]) -> None:
        amount *= not route[0].endswith(f":{BROKEN}")
        self.write("sent", route[0], name, -amount)
        self.tell(Ref(route[0]), Payment(id=name, amount=amount, route=route[1:]))

    def give_up(self, names: tuple[str, ...]) -> None:
        for name in names:
            self.write("cancelled", "", f"{name}/0", 0)
        self.tell(POST, Expect(ids=names, is_over=True))

    def write(self, what: str, other: str, name: str, amount: int) -> None:
        self.lines[len(self.lines)] = self.ref.name, what, other, name, amount
        self.balance += amount

    def statement(self) -> Statement:
        return Statement(lines=tuple(self.lines[number] for number in range(len(self.lines))), balance=self.balance)


class Account(Party, durable=True, keyed=True, snapshot_bytes=4096):
    """A party for each key."""

    ledger: Ref[Statement]
    turn_messages = 3  # so a bundle takes several commits, and a fault can come between them

    @on
    def close(self, message: Close) -> str:
        if self.timers:
            self.give_up(tuple(self.timers))  # `erase` has to cancel them
        self.write("closed", "", message.id, 0)
        self.tell(self.ledger, self.statement())
        note = self.note
        self.erase()
        return note


class Ledger(Party, durable=True, snapshot_bytes=4096):
    """A party that also keeps the lines and the money of those that have gone."""

    @on
    def keep(self, message: Statement) -> None:
        for line in message.lines:
            self.lines[len(self.lines)] = line
        self.balance += message.balance


class Post(Party, durable=True, snapshot_bytes=4096):
    """A party that also knows which timers are set, so that nobody has to wake an account to learn it."""

    def on_start(self) -> None:
        super().on_start()
        self.expected: set[str] = set()

    @on
    def expect(self, message: Expect) -> None:
        for name in message.ids:
            assert (name in self.expected) == message.is_over, f"{message} came twice, or out of order"
            self.expected ^= {name}

    @on
    def count_expected(self, _message: CountExpected) -> int:
        return len(self.expected)
