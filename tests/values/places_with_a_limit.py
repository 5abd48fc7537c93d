"""Each place that limits the size of a value.

A place gets an order with models of an HTTP caller, members in a field of the type `Any`, and a text of `pad` bytes. It
notes the order as it has come through, or raises.
"""

import asyncio
import enum
import json
from collections.abc import AsyncIterator
from typing import Any

import numpy as np
from msgspec import Raw
from numpy.typing import NDArray
from pydantic import BaseModel

from zactor import Actor, Failure, Message, Ref, Stream, Table, Topic, Workflow, on
from zactor.kernel.contracts.inputs import accepted
from zactor.kernel.contracts.model import AcceptFields
from zactor.message import Opaque
from zactor.stateful.workflows.messages import RetryRun
from zactor.values.wire.codec import decoder, encoded, packed, read

Status = enum.Enum("Status", "NEW PAID PACKED SHIPPED DELIVERED RETURNED", module=__name__)
LINES = 100


class Line(BaseModel):
    product_identifier: int
    warehouse_location: str
    comment: str = ""


class Order(Message[None]):
    lines: list[Line]
    statuses: Any = None
    text: str = ""


def order(pad):
    """Return an order as an actor gets it from a gateway."""
    body = json.dumps({"lines": [{"product_identifier": 1, "warehouse_location": "A1"}] * LINES})
    content = encoded(packed(accepted(Order, body.encode(), "json"), Order))
    return Order(lines=read(decoder(Order), Order, content).lines, statuses=[Status.PAID] * LINES, text="x" * pad)


async def slow_order(pad):
    await asyncio.sleep(2)
    return order(pad)


class Weighed(Message[None]):
    lines: list[Line]
    weights: NDArray[np.float64]
    text: str


class Do(Message[None]):
    place: str
    pad: int


class Make(Message[Order]):
    pad: int


class Items(Stream[Order]):
    pad: int


class Stepped(Message[None]):
    pass


class Never(Message[None]):
    pass


ARRIVED = []
"""The orders at the end of their way. Each answer has a limit of its own, so the places leave them here."""


def note(value):
    ARRIVED.append(value)


class Plain(Actor):
    orders: Topic[Order]

    @on
    def take(self, message: Order) -> None:
        note(message)

    @on
    def make(self, message: Make) -> Order:
        return order(message.pad)

    @on
    def weighed(self, message: Weighed) -> None:
        note(Order(lines=message.lines, statuses=[Status.PAID] * LINES, text=message.text))

    @on(interleave=True)
    async def items(self, message: Items) -> AsyncIterator[Order]:
        yield order(message.pad)

    @on
    def do(self, message: Do) -> None:
        self.publish(self.orders, order(message.pad))


class Keeper(Actor, durable=True):
    sink: Ref[Order]

    def on_start(self):
        self.rows = Table()
        self.order = None

    @on
    def take(self, message: Order) -> None:
        note(message)

    @on
    def make(self, message: Make) -> Order:
        return order(message.pad)

    @on
    def stepped(self, message: Stepped) -> None:
        pass

    @on
    def do(self, message: Do) -> None:
        value = order(message.pad)
        match message.place:
            case "attribute":
                self.order = value
            case "row":
                self.rows[0] = value
            case "entity":
                self.rows.update(dict.fromkeys(range(20), value))
            case "timer":
                self.after(1, value)
            case "told":
                self.tell(self.sink, value)
            case "outbox":
                for _ in range(10):
                    self.tell(self.sink, value)
            case "argument":
                self.step(note, value, then=Stepped())
            case "item":
                self.emit(value)
            case "feed":
                for _ in range(10):
                    self.emit(value)
            case "look":
                note(self.order or self.rows[0])


class Entity(Keeper, durable=True, keyed=True):
    pass


class Flow(Workflow):
    keeper: Ref[Keeper]

    async def run(self, message: Order | Do) -> Any:
        if isinstance(message, Order):
            return note(message)
        match message.place:
            case "step":
                note(await self.step(order, message.pad))
            case "history":
                for _ in range(16):
                    value = await self.step(order, message.pad)
                note(value)
            case "parked":
                steps = [asyncio.ensure_future(self.step(slow_order, message.pad)) for _ in range(11)]
                await self.sleep(1)
                if not ARRIVED:
                    raise RuntimeError("a bug, until the test has repaired it")
                ARRIVED[:] = await asyncio.gather(*steps)
            case "signal":
                note(await self.receive(Order))
            case "signals":
                await self.receive(Never)
                note(await self.receive(Order))
            case "ask":
                await self.ask(self.keeper, order(message.pad))
            case "answer":
                note(await self.ask(self.keeper, Make(pad=message.pad)))
            case "result":
                return order(message.pad)
        return None


def _send_plain(stage, place, pad):
    plain = stage.add("plain", Plain)
    match place:
        case "message":
            stage.ask(plain, order(pad))
        case "reply":
            note(stage.ask(plain, Make(pad=pad)))
        case "stream":
            note(*stage.stream(plain, Items(pad=pad)))
        case "topic":
            stage.subscribe(stage.add("reader", Plain), plain)
            stage.settle()
            stage.ask(plain, Do(place=place, pad=pad))
        case "kept topic":
            stage.begin()
            stage.kernel("plain").publishing.set_up("plain", {"orders": 4}, {})
            for _ in range(4):
                stage.ask(plain, Do(place=place, pad=pad))
            stage.subscribe(stage.add("reader", Plain), plain)
            stage.settle()
            del ARRIVED[:3]
        case "arrays":  # a gateway has the node check the fields, and then sends the message
            lines = [each.model_dump(exclude_unset=True) for each in order(0).lines]
            content = json.dumps({"lines": lines, "weights": [0] * 500_000, "text": "x" * pad}).encode()
            sent = stage.ask(
                plain, AcceptFields(node="plain", message="Weighed", format="json", content=content)
            ).message
            stage.ask(plain, Opaque(name=Weighed.wire, body=Raw(sent.body), blobs=sent.blobs))
        case "map":
            list(stage.map(stage.add("pool", "balancer.broker", workers=[plain]), [order(pad)], retries=0))


def _send_durable(stage, place, pad):
    keeper = stage.add("keeper", Entity if place == "entity" else Keeper, sink=stage.add("sink", Plain))
    keeper = keeper["1"] if place == "entity" else keeper
    if place == "kept answer":
        note(stage.ask(keeper, Make(pad=pad)))
        return
    if place == "idempotency":
        for key in (*range(10), 0):
            answer = stage.ask(keeper, Make(pad=pad), idempotency_key=str(key))
        note(answer)
        return
    stage.ask(keeper, Do(place=place, pad=pad))
    if place in ("attribute", "row", "entity"):
        stage.ask(keeper, Do(place="look", pad=0))
    if place in ("item", "feed"):
        items = stage.follow(keeper, timeout_s=1)
        for _ in range(10 if place == "feed" else 1):
            note(next(items)[1])


def _send_to_run(stage, place, pad):
    run = stage.add("flow", Flow, keeper=stage.add("keeper", Keeper, sink=stage.add("sink", Plain)))["1"]
    stage.start(run, order(pad) if place == "input" else Do(place=place, pad=pad))
    for _ in range({"signal": 1, "signals": 20}.get(place, 0)):
        stage.ask(run, order(pad))
    if place == "signals":
        stage.ask(run, Never())
    if place == "parked":
        stage.run(5)
        for event in stage.logged("step_result_not_kept"):
            raise TimeoutError(event["because"])
        note("repaired")
        stage.ask(run, RetryRun())
    result = stage.result(run, 60)
    if place == "result":
        note(result)


PLACES = {
    **dict.fromkeys(("message", "reply", "stream", "topic", "kept topic", "arrays", "map"), _send_plain),
    **dict.fromkeys(("attribute", "row", "entity", "timer", "told", "outbox", "kept answer"), _send_durable),
    **dict.fromkeys(("argument", "item", "feed", "idempotency"), _send_durable),
    **dict.fromkeys(("input", "step", "history", "signal", "signals", "ask", "answer", "result"), _send_to_run),
    "parked": _send_to_run,
}


def through(stage, place, pad):
    """Send an order through a place. Return the order, or else the text of the refusal."""
    ARRIVED.clear()
    stage.allow_failures()
    try:
        PLACES[place](stage, place, pad)
        stage.run(2)
    except (Failure, TimeoutError) as refusal:
        return str(refusal)
    return ARRIVED[0] if ARRIVED and isinstance(ARRIVED[0], Order) else "it has not arrived"
