"""A cart that starts a run, whose step calls a bank; and the service that the test suite of W3C expects."""

import json
import logging
from collections.abc import AsyncIterator
from typing import Any

import httpx
from opentelemetry import trace

from zactor import Actor, Keyed, Message, Secret, Stream, Workflow, link, on


class Buy(Message[str]):
    bank: str


class Pay(Message[None]):
    bank: str


class Break(Message[None]):
    pass


class Which(Message[str]):
    pass


class Whiches(Stream[str]):
    pass


class Relay(Message[None]):
    calls: list[dict[str, Any]]


def charge(bank: str) -> int:
    logging.getLogger("bank").warning("charging")
    with httpx.Client(trust_env=False, timeout=60) as client:
        return client.post(bank).raise_for_status().status_code


def which() -> str:
    return f"{trace.get_current_span().get_span_context().trace_id:032x}"


class Checkout(Workflow):
    async def run(self, pay: Pay) -> None:
        await self.step(charge, pay.bank, retries=1, pause_s=0.1)


class Cart(Actor, durable=True, keyed=True):
    checkout: Keyed[Pay] = link()

    @on
    def buy(self, message: Buy) -> str:
        self.log.info("bought")
        self.tell(self.checkout[self.key], Pay(bank=message.bank))
        return "ordered"

    @on
    def which(self, message: Which) -> str:
        return which()


class Till(Actor, durable=True):
    @on
    def which(self, message: Which) -> str:
        return which()


class Desk(Actor):
    password: Secret = Secret("")

    @on
    def fail(self, message: Break) -> None:
        raise ConnectionError(f"the password {self.password.reveal()} is wrong")

    @on
    async def which(self, message: Which) -> str:
        return await self.in_thread(which)

    @on(interleave=True)
    async def whiches(self, message: Whiches) -> AsyncIterator[str]:
        yield which()

    @on
    async def relay(self, message: Relay) -> None:
        await self.call(post_each, message.calls)


async def post_each(calls: list[dict[str, Any]]) -> None:
    async with httpx.AsyncClient(trust_env=False, verify=False) as client:
        for each in calls:
            await client.post(each["url"], json=each["arguments"])


async def app(scope: Any, receive: Any, send: Any) -> None:
    if scope["type"] != "http":
        return
    event = await receive()
    body = event["body"]
    while event.get("more_body"):
        event = await receive()
        body += event["body"]
    await scope["state"]["zactor"].ask("desk", Relay(calls=json.loads(body)))
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-type", b"application/json")]})
    await send({"type": "http.response.body", "body": b"null"})
