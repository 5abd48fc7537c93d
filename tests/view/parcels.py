"""A workflow whose runs end in each way, for the tests and the benchmark of the page."""

import asyncio

from zactor import Actor, Attempt, Keyed, Message, Refused, Secret, Workflow, on


class Ship(Message[str]):
    way: str = "wait"
    note: str = ""
    password: Secret | None = None
    weight: int = 0


class Sign(Message[None]):
    pass


def pack(password: Secret | None) -> Secret | None:
    return password


def print_label(note: str, attempt: Attempt) -> None:
    attempt.emit("printing")
    raise OSError(f"the printer is jammed: {note}")


async def book_courier() -> None:
    await asyncio.sleep(3600)


class Parcel(Workflow):
    others: Keyed[Ship]

    async def run(self, order: Ship) -> str:
        await self.step(pack, order.password)
        if order.way == "hang":
            await self.step(book_courier)
        elif order.way == "retry":
            self.emit(order)
            await self.step(print_label, order.note, retries=100, pause_s=0.5)
        elif order.way == "park":
            raise ValueError(order.note)
        elif order.way == "pass on":
            await self.ask(self.others["signed"], Ship(), timeout_s=3600)
        elif order.way == "refuse":
            raise Refused("too heavy")
        elif order.way == "long":
            signed = self.receive(Sign)
            for _ in range(100):
                await self.step(pack, None)
            await self.sleep(3600)
            await signed
        if order.way != "done":
            await self.receive(Sign, timeout_s=86_400)
        return "delivered"


class Waiter(Workflow):
    async def run(self, order: Ship) -> str:
        await self.receive(Sign)
        return "delivered"


class Reminder(Actor, durable=True):
    @on
    def remind(self, message: Sign) -> None:
        self.after(3600, message)
