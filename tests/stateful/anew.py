"""Kinds for `test_beginning_anew.py`."""

from zactor import Actor, Limit, Message, Ref, Workflow, on


class Add(Message[int]):
    pass


class Counter(Actor, durable=True):
    def on_start(self) -> None:
        self.number = 0

    @on
    def add(self, message: Add) -> int:
        self.number += 1
        self.emit(self.number)
        return self.number


class Counters(Counter, keyed=True):
    pass


class Caller(Actor):
    counter: Ref[Add]

    @on
    async def add(self, message: Add) -> int:
        return await self.ask(self.counter, message, 30.0)


def one() -> int:
    return 1


class Job(Workflow):
    crm: Limit

    async def run(self, message: Add) -> int:
        return await self.step(one, limit=self.crm)
