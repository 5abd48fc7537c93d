"""A workload that draws transactions on lists, for the judges of isolation levels.

A read returns a whole list, so long lists would make a history grow with the square of its length. The clients
therefore retire a key when its list is long, and take a new one. They need no agreement for that: a client that still
uses the old key soon reads the long list, and follows.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any

import msgspec

from zactor.errors import Failure, Refused
from zactor.judges.transactions.lists import APPEND, FUNCTION, LIST_APPEND, READ
from zactor.judges.workload import Workload
from zactor.units import Duration

__wire__ = "zactor"

LENGTH_MAX = 16
"""A client retires a key when it has read so many values there, or has tried to append so many."""

VALUES_EACH = 100
"""Client 2 appends 201, 202 and so on to each key. This must be above `LENGTH_MAX`."""


class TransactionStep(msgspec.Struct, frozen=True):
    """One step of a transaction: an append to the list that is stored under `key`, or a read of that list.

    If `value` is None, the step reads the list. Otherwise it appends `value`. You can send steps in messages.
    """

    key: str
    value: int | None = None


class TransactionAborted(Refused):
    """Raise this in `TransactionWorkload.transact` if the transaction has certainly not committed, and never will."""


class TransactionWorkload(Workload):
    """A test client that runs and records random transactions of reads and appends. A subclass implements `transact`.

        class User(TransactionWorkload):
            store: Ref[Store]

            async def transact(self, steps: list[TransactionStep]) -> list[list[int]]:
                return await self.ask(self.store, Store.run(steps=steps))

    The workload has three settings. `key_count` is the number of keys in use at a time. `steps_max` is the maximum
    number of steps in a transaction. `pause` is the longest pause between two transactions of one client.
    """

    key_count: Annotated[int, msgspec.Meta(ge=1)] = 4
    steps_max: Annotated[int, msgspec.Meta(ge=1)] = 4
    pause: Duration = 100_000_000

    model = LIST_APPEND

    async def transact(self, steps: list[TransactionStep]) -> Sequence[Sequence[int] | None]:
        """Run `steps` in order as one transaction, and return the results of the steps that read.

        Each key holds a list, which is initially empty. The result of a read is that whole list, including the values
        that this transaction has already appended. You may return None in place of an empty list.

        Raises:
            TransactionAborted: The transaction has certainly not committed.
            Failure: With any other failure, such as `AskTimeout`, the outcome counts as unknown.
        """
        raise NotImplementedError(
            f"{type(self).__name__} must define the method `transact`, which runs one transaction"
        )

    async def run(self) -> None:
        """Run one random transaction after another, for ever."""
        keys = _KeysInUse(self.key_count)
        while True:
            steps = [self._drawn_step(keys) for _ in range(self.rng.randint(1, self.steps_max))]
            operation = self.invoke(FUNCTION, _recorded(steps, [None] * len(steps)))
            try:
                lists = await self.transact(list(steps))
            except TransactionAborted as error:
                self.failed(operation, error)
            except Failure as error:
                self.unknown(operation, error)
            else:
                reads = [step for step in steps if step.value is None]
                self._check_lists(lists, len(reads))
                self.answered(operation, _recorded(steps, [list(values or ()) for values in lists]))
                for read, values in zip(reads, lists, strict=True):
                    keys.note_length(read.key, len(values or ()))
            await self.sleep(self.rng.randint(0, self.pause) / 1e9)

    def _drawn_step(self, keys: _KeysInUse) -> TransactionStep:
        key = self.rng.choice(keys.names)
        if self.rng.getrandbits(1):
            return TransactionStep(key)
        return TransactionStep(key, VALUES_EACH * self.number + keys.count_append(key))

    def _check_lists(self, lists: Any, count: int) -> None:
        """Raise TypeError unless `transact` has returned a list for each of `count` reads."""
        are_lists = isinstance(lists, list | tuple) and all(isinstance(each, list | tuple | None) for each in lists)
        if not are_lists or len(lists) != count:
            expected = f"a list with one list of values for each read, here {count}"
            raise TypeError(f"{type(self).__name__}.transact returned {lists!r:.200}; expected {expected}")


class _KeysInUse:
    """The keys of one client. With 4 keys, `k1` is followed by `k5`, and then by `k9`."""

    def __init__(self, count: int) -> None:
        self.names = [f"k{number}" for number in range(count)]
        self._append_counts = dict.fromkeys(self.names, 0)

    def count_append(self, key: str) -> int:
        """Count an append of this client to a key in use, and return how many there were."""
        count = self._append_counts[key] + 1
        self._append_counts[key] = count
        self.note_length(key, count)
        return count

    def note_length(self, key: str, length: int) -> None:
        """Retire a key if its list is long, unless the key is retired already."""
        if length >= LENGTH_MAX and key in self._append_counts:
            following = f"k{int(key[1:]) + len(self.names)}"
            self.names[self.names.index(key)] = following
            del self._append_counts[key]
            self._append_counts[following] = 0


def _recorded(steps: Sequence[TransactionStep], lists: Sequence[list[int] | None]) -> list[list[Any]]:
    """Return steps as a history has them, with one of the `lists` in each read."""
    rest = iter(lists)
    return [[READ, step.key, next(rest)] if step.value is None else [APPEND, step.key, step.value] for step in steps]
