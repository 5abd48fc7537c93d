"""Journals of earlier versions, each with the answers that it gave, the state that it came to, and a snapshot of that.

`python -m tests.nodes.files.replays FILE` records one. To have it from an earlier version, copy this file into a
checkout of that and run it there.
"""

from __future__ import annotations

import lzma
import random
import sys
from pathlib import Path

import msgspec

from nodes.files import operations as op
from tests.nodes.files.machine import CLIENT, Machine, expected
from tests.nodes.files.test_snapshots import Busy
from zactor.message import encode
from zactor.replication.statemachine import Entry

STEPS = 400


class Replay(msgspec.Struct, array_like=True):
    """`log`: entries, and sessions that ended; `answers`: to each. `asked`: questions about the end, and answers."""

    log: list[tuple[int, int, int, bytes] | int]
    answers: list[bytes]
    asked: list[tuple[bytes, bytes]]
    held: list[tuple[int, ...]]
    snapshot: list[bytes]

    def entries(self) -> list[Entry | int]:
        """The log as a `Machine` has it."""
        return [each if isinstance(each, int) else Entry(*each) for each in self.log]


def load(file: Path) -> Replay:
    """A journal that was recorded."""
    return msgspec.msgpack.decode(lzma.decompress(file.read_bytes()), type=Replay)


def record(seed: int) -> Replay:
    """All that clients, servers and time do to a namespace, by chance."""
    busy = Busy(seed)
    machine = busy.machine
    machine.do(op.Format(7), 0)
    for _ in range(STEPS):
        busy.step()
        if busy.chance.random() < 0.1:
            rare(busy.chance, busy)
    log = [
        each if isinstance(each, int) else (each.index, each.time_ns, each.session, each.body) for each in machine.log
    ]
    asked = [(question, machine.namespace.query(question)) for question in questions(machine)]
    return Replay(log, machine.answers, asked, expected(machine.namespace), list(machine.namespace.snapshot()))


def rare(chance: random.Random, busy: Busy) -> None:
    """What `Busy` does not do: chains that change, puts that are given up, files that are created empty."""
    machine = busy.machine
    begun = machine.all(op.Begin((9, None)))[0]
    if isinstance(begun, op.Begun):
        kept = begun.places[0].servers[:1]
        machine.all(op.Rechain(begun.inodes[0], 0, 1, kept, 1), op.Abandon(begun.inodes[chance.randrange(2)]))
    machine.all(op.Create(busy.path(), chance.random() < 0.5), op.Commit(1, "/", 0, 0, ()), session=CLIENT)


def questions(machine: Machine) -> list[bytes]:
    """About each name, and the whole."""
    asked: list[op.Question] = [op.GetSpace(), op.GetProblems()]
    todo = ["/"]
    while todo:
        folder = todo.pop()
        asked.append(op.GetPage(folder))
        for item in machine.ask(asked[-1]).items:
            path = f"{folder.rstrip('/')}/{item.name}"
            asked += [op.GetContent(path)] if item.kind == "file" else []
            todo += [path] if item.kind == "folder" else []
    return list(map(encode, asked))


if __name__ == "__main__":
    Path(sys.argv[1]).write_bytes(lzma.compress(msgspec.msgpack.encode(record(seed=1))))
