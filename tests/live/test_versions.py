"""Processes under load are restarted one by one, while a message gains, loses, moves and renames fields."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.live.running import PATIENCE_S, Launched, zactor
from zactor.message import Message

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """\
name: bank
nodes:
  bank: {kind: ./bank.py:Bank}
  payer: {kind: ./bank.py:Payer, links: {bank: bank}}
"""

SOURCE = '''\
from zactor import ActorStopped, Actor, ConnectionLost, Message, Ref, field, on


class Receipt(Message[None]):
%s


class Transfer(Message[Receipt]):
%s


class Seen(Message[tuple[int, int, int]]):
    """How many transfers were asked for, answered, and failed."""


class Go(Message[None]):
    pass


class Bank(Actor):
    @on
    def transfer(self, message: Transfer) -> Receipt:
        source, target, cents = message.source, message.target, getattr(message, "cents", None) or message.amount
        if (target, cents) != (source + 1, source + 2):
            self.log.error("misread", message=repr(message))
        return Receipt(number=source, total=source + 3)


class Payer(Actor):
    bank: Ref[Transfer]

    def on_start(self) -> None:
        self._asked = self._answered = self._failed = 0
        self.after(0.0, Go())

    @on
    def seen(self, message: Seen) -> tuple[int, int, int]:
        return self._asked, self._answered, self._failed

    @on(interleave=True)
    async def go(self, message: Go) -> None:
        while True:
            self._asked = number = self._asked + 1
            try:
                receipt = await self.ask(self.bank, Transfer(source=number, target=number + 1, %s=number + 2))
            except (ActorStopped, ConnectionLost):
                self._failed += 1
                continue
            self._answered += 1
            if (receipt.number, receipt.total) != (number, number + 3):
                self.log.error("misread", receipt=repr(receipt))
'''

VERSIONS = [
    (("number: int", "total: int"), ("source: int", "target: int", "cents: int")),
    (("total: int", "number: int"), ("target: int", "source: int", "cents: int")),
    (("total: int", "number: int", "note: str = ''"), ("target: int", "note: str = ''", "source: int", "cents: int")),
    (("number: int", "total: int"), ("cents: int", "target: int", "source: int")),
    (("number: int", "total: int"), ("amount: int = field(was='cents')", "source: int", "target: int")),
]


class Seen(Message[tuple[int, int, int]], wire="bank.Seen"):
    """How many transfers were asked for, answered, and failed."""


def write(folder: Path, version: int) -> None:
    """Change the source, as somebody who works on it does."""
    receipt, transfer = ("\n".join(f"    {line}" for line in lines) for lines in VERSIONS[version])
    paid = "amount" if "amount" in transfer else "cents"
    (folder / "bank.py").write_text(SOURCE % (receipt, transfer, paid))


def seen(launched: Launched, more_than: int) -> tuple[int, int, int]:
    """The payer's counts, once more transfers than that were answered."""

    async def main() -> tuple[int, int, int]:
        async with launched.client() as client:
            while True:
                counts = await client.ask(client.ref("payer"), Seen(), PATIENCE_S)
                if counts[1] > more_than:
                    return counts

    return asyncio.run(main())


def test_no_field_is_misread_while_processes_of_two_versions_talk(tmp_path: Path) -> None:
    write(tmp_path, 0)
    with Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()
        for version in range(len(VERSIONS)):
            write(tmp_path, version)
            for node in ("bank", "payer") if version % 2 else ("payer", "bank"):
                zactor("restart", node, "-t", str(launched.file), folder=tmp_path)
                asked, answered, failed = seen(launched, 50)
                assert asked - (answered + failed) in (0, 1)
        logged = "".join(path.read_text() for path in launched.run_folder().glob("*.jsonl"))
    assert "misread" not in logged
    assert "undecodable" not in logged


def test_a_restart_is_refused_and_says_whom_the_node_would_not_understand(tmp_path: Path) -> None:
    write(tmp_path, 0)
    with Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()
        source = (tmp_path / "bank.py").read_text()
        (tmp_path / "bank.py").write_text(source.replace("cents", "amount"))

        done = zactor("restart", "bank", "-t", str(launched.file), folder=tmp_path, code=1)

    assert "bank and the running process payer will not understand each other" in done.stderr
    assert "Transfer(source, target, cents) was sent" in done.stderr
    assert 'amount = field(was="cents")' in done.stderr
    assert "zactor restart --changed" in done.stderr
    replayed = zactor("replay", "bank", "-t", str(launched.file), folder=tmp_path, code=4)
    assert "recorded  bank.Transfer" in replayed.stdout
    assert "as Transfer(source, target, cents)" in replayed.stdout
    changed = "the message's class has changed, and is now Transfer(source, target, amount)"
    assert f"{changed}; replay with the code that made the recording" in replayed.stdout
    assert "restarted" not in done.stdout
