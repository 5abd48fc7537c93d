"""The actors that `test_limits.py` drives past the limits of the manual."""

from __future__ import annotations

import os

from zactor import Actor, Keyed, Message, Overloaded, Ref, Session, Table, on


class Keep(Message[int]):
    """Store so many bytes: as a row, or else as an attribute. The answer counts these messages."""

    size: int = 0
    row: int | None = None


class Kept(Message[tuple[int, int]]):
    """Ask for the count of `Keep` and `Cargo`, and for the bytes of all rows."""


class Fetch(Message[bytes]):
    size: int


class Cargo(Message[None]):
    content: bytes = b""


class Pass(Message[None]):
    """Tell the receiver so many messages of this size."""

    count: int
    size: int = 0


class Flood(Message[tuple[int, str]]):
    """Tell so many keys in turn until that is refused. The answer is the count and the error."""

    keys: int


class Visit(Message[int]):
    """Ask the ledger once in each of so many sessions."""

    sessions: int


class Hold(Message[int]):
    """Is answered with the size of its content, when a file with this name exists."""

    until: str
    content: bytes = b""


class Ledger(Actor, durable=True):
    to: Ref[Cargo] | None

    def on_start(self) -> None:
        self.taken, self.blob = 0, b""
        self.rows: Table[int, bytes] = Table()

    @on
    def keep(self, message: Keep) -> int:
        self.taken += 1
        content = self.rng.randbytes(message.size)
        if message.row is None:
            self.blob = content
        else:
            self.rows[message.row] = content
        return self.taken

    @on
    def kept(self, _message: Kept) -> tuple[int, int]:
        return self.taken, sum(map(len, self.rows.values()))

    @on
    def fetch(self, message: Fetch) -> bytes:
        return bytes(message.size)

    @on
    def cargo(self, _message: Cargo) -> None:
        self.taken += 1

    @on
    def pass_on(self, message: Pass) -> None:
        for _ in range(message.count):
            self.tell(self.to, Cargo(content=bytes(message.size)))


class Picky(Ledger):
    """Fails at each `Cargo` that has content."""

    @on
    def cargo(self, message: Cargo) -> None:
        assert not message.content
        self.taken += 1


class Account(Ledger, keyed=True):
    pass


class Caller(Actor):
    accounts: Keyed[Cargo] | None
    ledger: Ref[Keep] | None

    @on
    def flood(self, message: Flood) -> tuple[int, str]:
        for number in range(1_000_000):
            try:
                self.tell(self.accounts[str(number % message.keys)], Cargo())
            except Overloaded as error:
                return number, str(error)
        return 0, "nothing was refused"

    @on
    async def visit(self, message: Visit) -> int:
        for _ in range(message.sessions):
            taken = await Session(self).ask(self.ledger, Keep(), timeout_s=60)
        return taken


class Holder(Actor):
    @on
    async def hold(self, message: Hold) -> int:
        while not await self.in_thread(os.path.exists, message.until):
            await self.sleep(0.1)
        return len(message.content)
