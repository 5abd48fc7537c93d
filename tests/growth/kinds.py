"""The kinds of the live scenes. Only their topologies import this file."""

from nodes.kv.store import Store
from zactor import Actor, Keyed, Message, Ref, Workflow, method, on
from zactor.judges import Workload


class Reader(Workload):
    """Asks nobody, so that a simulation costs little more than its nodes do."""

    async def run(self) -> None:
        while True:
            operation = self.invoke("read")
            await self.sleep(0.1)
            self.answered(operation)


class Counter(Actor):
    total: int = 0

    @method
    def add(self, amount: int) -> int:
        self.total += amount
        self.log.info("added", total=self.total)
        return self.total


class Ping(Message[None]):
    pass


class Child(Actor):
    @on
    def ping(self, _message: Ping) -> None:
        pass


class Driver(Actor):
    counter: Ref[Counter]

    @method
    async def drive(self, count: int) -> None:
        for _ in range(count):
            await self.ask(self.counter, Counter.add(amount=1))

    @method
    async def fan_out(self, count: int) -> None:
        for answer in [self.ask(self.spawn(Child), Ping()) for _ in range(count)]:
            await answer


class Ledger(Actor, durable=True):
    def on_start(self) -> None:
        self.entries: dict[int, int] = {}

    @method
    def fill(self, count: int) -> None:
        for number in range(count):
            self.entries[number] = number
            self.after(3600 + number, Ping())

    @on
    def ping(self, _message: Ping) -> None:
        pass


class Tally(Actor, durable=True, keyed=True):
    total: int = 0

    @method
    def add(self, amount: int) -> None:
        self.total += amount


class Work(Message[int]):
    steps: int = 1
    wait_s: float = 0.0
    fails: bool = False


def one() -> int:
    return 1


class Job(Workflow):
    async def run(self, work: Work) -> int:
        total = 0
        for _ in range(work.steps):
            total += await self.step(one)
            self.emit(total)
        if work.wait_s:
            await self.sleep(work.wait_s)
        if work.fails:
            raise ValueError("as planned")
        return total


class Filler(Actor):
    tally: Keyed[Tally]
    job: Keyed[Work]

    @method
    async def fill(self, count: int) -> None:
        answers = [self.ask(self.job["long"], Work(steps=count), 50)]
        for key in map(str, range(count)):
            self.tell(self.job[f"waits-{key}"], Work(wait_s=3600))
            self.tell(self.job[f"parks-{key}"], Work(fails=True))
            answers.append(self.ask(self.tally[key], Tally.add(amount=1), 50))
            answers.append(self.ask(self.job[f"done-{key}"], Work(), 50))
        for answer in answers:
            await answer


class Spoiler(Actor):
    @method
    def spoil(self) -> None:
        """Make the store in this process write a wrong value at its next put."""
        write = Store._write

        def write_wrongly(store: Store, key: bytes, _value: bytes, *rest: object) -> None:
            Store._write = write
            write(store, key, b"wrong", *rest)

        Store._write = write_wrongly
