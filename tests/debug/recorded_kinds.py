"""Entities, a workflow and a plain actor whose recordings are replayed and traced. `change` stands for new code."""

from __future__ import annotations

from dataclasses import dataclass

from zactor import Actor, Keyed, Message, Secret, Session, Table, Topic, Workflow, on

change = {"bonus": 0, "item": "", "note": "", "is_new": False}
charges = []


class Add(Message[int]):
    item: str


class Draw(Message[float]):
    pass


class Remind(Message[None]):
    item: str


class Sign(Message[None]):
    password: Secret


class Buy(Message[None]):
    pass


class Fill(Message[int]):
    key: str
    count: int = 1


class Place(Message[str]):
    items: list[str]


class Approve(Message[None]):
    pass


class Cart(Actor, durable=True, keyed=True):
    checkouts: Keyed[Place]
    items: Table[int, str]
    limit: int = 1

    @on
    def add(self, message: Add) -> int:
        if message.item == "poison":
            raise ValueError("poison")
        self.items[len(self.items)] = message.item + change["note"]
        self.log.info("added")
        return self.limit - len(self.items) + change["bonus"]

    @on
    def draw(self, _message: Draw) -> float:
        return self.rng.random() + self.wall_ns() + self.clock.raw_ns()

    @on
    def remind(self, message: Remind) -> None:
        self.after(1, Add(item=message.item))

    @on
    def sign(self, message: Sign) -> None:
        self.password = message.password

    @on
    def buy(self, _message: Buy) -> None:
        self.tell(self.checkouts[self.key], Place(items=[change["item"] or each for each in self.items.values()]))
        self.erase()


def charge(count: int) -> str:
    charges.append(count)
    return f"paid {count}"


class Checkout(Workflow):
    carts: Keyed[Add]

    async def run(self, order: Place) -> str:
        count = len(order.items)
        await self.receive(Approve)
        receipt = await self.step(charge, count)
        await self.sleep(5)
        await self.ask(self.carts["gifts"], Add(item=receipt))
        return receipt


@dataclass
class RunStatus:
    """A user's class with the name of one of zactor's."""

    is_new: bool


class Progress(Message[RunStatus]):
    pass


class Review(Workflow):
    @on
    def progress(self, _message: Progress) -> RunStatus:
        return RunStatus(is_new=change["is_new"])

    async def run(self, order: Place) -> str:
        await self.receive(Approve, timeout_s=60 + change["bonus"])
        if order.items == ["poison"]:
            raise ValueError("poison" + change["note"])
        return "shop.py:" + str(len(change["item"]))


class Ticker(Actor):
    items: Topic[Add]

    @on
    def add(self, message: Add) -> int:
        self.publish(self.items, message)
        return 0


class Tally(Actor, durable=True):
    def on_start(self) -> None:
        self.items: list[str] = []

    @on
    def add(self, message: Add) -> int:
        self.items.append(message.item + change["note"])
        return len(self.items)


class Front(Actor):
    carts: Keyed[Add]

    @on
    async def fill(self, message: Fill) -> int:
        for _ in range(message.count):
            self.tell(self.carts[message.key], Add(item="told"))
        return await Session(self).ask(self.carts[message.key], Add(item="asked"), 5)
