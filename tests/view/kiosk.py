"""A shop with two faults: its stocktaking keeps prices waiting, and an order of glass crashes the seller."""

import ctypes

from zactor import Actor, Message, Ref, on


class Order(Message[int]):
    number: int
    item: str = "tea"


class Price(Message[int]):
    item: str


class TakeStock(Message[None]):
    pass


class Shelf(Actor):
    @on
    def price(self, message: Price) -> int:
        return 360

    @on
    async def take_stock(self, message: TakeStock) -> None:
        await self.sleep(3)


class Seller(Actor):
    shelf: Ref[Price]

    @on
    async def order(self, message: Order) -> int:
        price = await self.ask(self.shelf, Price(item=message.item), 60)
        if message.item == "glass":
            ctypes.string_at(0)
        return price
