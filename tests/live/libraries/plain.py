"""A node whose author configures nothing."""

import asyncio
import logging
import threading
from urllib.parse import quote

import structlog
from pydantic import BaseModel, SecretStr

from zactor import Actor, Message, Ref, Secret, on
from zactor.units import Duration

log = structlog.get_logger()
logging.getLogger("loader").info("loading %s", "weights")


class Pay(Message[None]):
    order: int
    card: Secret


class Ship(Message[None]):
    order: int


class Account(BaseModel):
    key: SecretStr


async def fetch(order: int) -> None:
    await asyncio.sleep(0)
    logging.getLogger("http").info("fetched", extra={"order": order})


class Shop(Actor):
    store: Ref[Ship]
    token: Secret
    patience: Duration = 5

    def on_start(self) -> None:
        self.log = self.log.bind(shop="north")

    @on
    async def pay(self, message: Pay) -> None:
        log.bind(order=message.order).info("paid", node="till", card=message.card)
        structlog.get_logger("named").critical("alarm")
        print("receipt", message.order)
        try:
            _ = 1 / 0
        except ZeroDivisionError:
            logging.getLogger("printer").exception("no receipt for %d", message.order)
            log.exception("jammed")
            self.log.bind(order=message.order).exception("gave_up", patience=self.patience)
        logging.getLogger("printer").debug("not wanted")
        logging.getLogger("printer").warning("%d pages", "no")
        url = f"https://pay/?card={quote(message.card.reveal())}"
        logging.getLogger("http").info("GET %s", url, extra={"sent": {"token": self.token.reveal()}})
        log.info("account", account=Account(key=SecretStr("of pydantic")))
        await self.call(fetch, message.order)
        await self.in_thread(self.count, message.order)
        await self.ask(self.store, Ship(order=message.order))

    def count(self, order: int) -> None:
        self.log.info("counted", order=order)
        thread = threading.Thread(target=lambda: [][0], name="own")
        thread.start()
        thread.join()


class Store(Actor):
    @on
    def ship(self, message: Ship) -> None:
        structlog.contextvars.bind_contextvars(**{f"of_{message.order}": True}, level="bound")
        self.log.info("shipped", item=message.order)
