"""A shop: a cart for each customer, a stock for each item, and a checkout and an order for each purchase."""

import json
from contextlib import suppress
from datetime import UTC, datetime
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from zactor import Actor, Cancelled, Keyed, Message, Refused, Workflow, on

DAY_S, PRICE_CENTS = 86_400, 250


class SoldOut(Refused):
    """The stock has none of this item."""


class Declined(Refused):
    """The payment provider says no."""


class Add(Message[int]):
    """Puts an item into a cart. The answer is the number of its items."""

    item: str


class Show(Message[list[str]]):
    """Lists the items of a cart."""


class Buy(Message[None]):
    """Empties a cart, and begins the checkout with the key `order`."""

    order: str


class Restock(Message[int]):
    """Adds to the stock of an item. The answer is how many there are."""

    count: int = 1


class Reserve(Message[None]):
    """Takes one from the stock of an item."""


class Place(Message[str]):
    """Begins a checkout. The answer is the receipt."""

    items: list[str]
    customer: str = ""


class Approve(Message[None]):
    """The customer's bank has confirmed the purchase."""


class Placed(Message[None]):
    customer: str
    cents: int
    at: datetime


class Dropped(Message[None]):
    """The checkout has ended without a payment."""


class Paid(Message[None]):
    items: list[str]
    receipt: str


class Track(Message[Paid | None]):
    """Shows an order, once it is paid."""


class Cart(Actor, durable=True, keyed=True):
    checkouts: Keyed[Place]

    def on_start(self) -> None:
        self.items: list[str] = []

    @on
    def add(self, message: Add) -> int:
        self.items.append(message.item)
        return len(self.items)

    @on
    def show(self, _message: Show) -> list[str]:
        return self.items

    @on
    def buy(self, message: Buy) -> None:
        self.tell(self.checkouts[message.order], Place(items=self.items, customer=self.key))
        self.erase()


class Stock(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.left = 0

    @on
    def restock(self, message: Restock) -> int:
        self.left += message.count
        return self.left

    @on
    def reserve(self, _message: Reserve) -> None:
        if not self.left:
            raise SoldOut(f"{self.key} is sold out")
        self.left -= 1


class Order(Actor, durable=True, keyed=True, version=2):
    def on_start(self) -> None:
        self.customer: str | None = None
        self.status = "open"
        self.cents = 0
        self.placed: datetime | None = None
        self.paid: Paid | None = None

    def upgrade(self, _version: int) -> None:
        """Version 1 has stored only paid orders, without a customer and a time."""
        if self.paid is not None:
            self.note(self.paid)

    @on
    def place(self, message: Placed) -> None:
        self.customer = message.customer
        self.cents = message.cents
        self.placed = message.at

    @on
    def drop(self, _message: Dropped) -> None:
        self.status = "dropped"

    @on
    def note(self, message: Paid) -> None:
        self.paid = message
        self.status = "paid"
        self.cents = PRICE_CENTS * len(message.items)

    @on
    def track(self, _message: Track) -> Paid | None:
        return self.paid


def charge(url: str, order: str, cents: int, idempotency_key: str) -> str:
    """Charge at a payment provider, and return the receipt. Without a provider everything is free."""
    if not url:
        return f"free-{order}"
    body = json.dumps({"order": order, "cents": cents}).encode()
    try:
        with urlopen(Request(url, body, {"Idempotency-Key": idempotency_key}), timeout=10) as answer:  # noqa: S310
            return str(json.load(answer))
    except HTTPError as error:
        if error.code == 402:
            raise Declined(f"order {order} was declined") from None
        raise


class Checkout(Workflow):
    stock: Keyed[Reserve | Restock]
    orders: Keyed[Placed | Paid | Dropped]
    payments: str = ""

    async def run(self, order: Place) -> str:
        if self.patched("open orders"):  # checkouts that began before this line go on without it
            now = datetime.fromtimestamp(self.wall_ns() / 1e9, UTC)
            placed = Placed(customer=order.customer, cents=PRICE_CENTS * len(order.items), at=now)
            self.tell(self.orders[self.key], placed)
        reservations = []
        try:
            for item in order.items:
                reservations.append(self.ask(self.stock[item], Reserve()))
                await reservations[-1]
            await self.receive(Approve, timeout_s=DAY_S)
            cents = PRICE_CENTS * len(order.items)
            charging = self.step(charge, self.payments, self.key, cents, retries=10, pause_s=0.2)
            try:
                receipt = await charging
            except Cancelled:
                receipt = await charging  # too late: an attempt that has begun goes on
        except (TimeoutError, SoldOut, Declined, Cancelled) as error:
            for item, reservation in zip(order.items, reservations, strict=False):
                with suppress(SoldOut):
                    await reservation  # the last one may still be on its way
                    self.tell(self.stock[item], Restock())
            self.tell(self.orders[self.key], Dropped())
            raise Refused(f"not paid: {error}") from None
        self.tell(self.orders[self.key], Paid(items=order.items, receipt=receipt))
        return receipt
