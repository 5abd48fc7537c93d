"""Actors that put a secret, or a number that their redactor removes, into errors and output in many ways."""

import re
import subprocess

import structlog

from zactor import Actor, Down, Failure, Message, Ref, Refused, Secret, Workflow, method, on


def hide_cards(_logger, _level, event):
    return {name: re.sub(r"\d{16}", "[card]", each) if isinstance(each, str) else each for name, each in event.items()}


class LibraryError(Exception):
    def __init__(self, text):
        super().__init__(7, text)
        self.request = {"url": text}


def fail(kind, text):
    raise kind(f"no route to db://r:{text}@localhost")


class Leaky(Actor):
    password: Secret

    def on_start(self) -> None:
        structlog.configure(processors=[hide_cards, structlog.processors.JSONRenderer()])  # only in this process
        self.texts = []

    def text_of(self, what: str, token: Secret) -> str:
        if what == "card":
            return "".join(str(digit) * 4 for digit in range(1, 5))
        return (self.password if what == "setting" else token).reveal()

    @method
    async def leak(self, what: str, way: str, token: Secret) -> None:
        def text():
            return self.text_of(what, token)

        self.texts.append(text)
        if way == "raises":
            fail(ValueError, text())
        elif way == "refuses":
            fail(Refused, text())
        elif way == "thread raises":
            await self.in_thread(lambda: fail(LibraryError, text()))
        elif way == "thread refuses":
            try:
                await self.in_thread(lambda: fail(ConnectionError, text()))
            except ConnectionError as error:
                raise Refused(str(error), detail=repr(error)) from None
        elif what != "card":  # no processor sees what is printed
            script = 'printf "$0" >&2; sleep 0.1; echo "$1" >&2; false'
            await self.in_thread(lambda: subprocess.run(["sh", "-c", script, text()[:5], text()[5:]], check=False))
            await self.in_thread(lambda: subprocess.run(["sh", "-c", "echo $0; false", text()], check=True))

    def status(self) -> str:
        return self.password.reveal()

    def on_stop(self) -> None:
        fail(OSError, self.text_of("card", self.password) + self.password.reveal())


class Pay(Message[None]):
    is_refused: bool = False
    number: int = 0


def pay(actor, message: Pay) -> None:
    structlog.configure(processors=[hide_cards, structlog.processors.JSONRenderer()])
    card = str(11112222 * 10**8 + 33334444 + message.number)
    fail(Refused if message.is_refused else ValueError, actor.password.reveal() + card)


class Account(Actor, durable=True, keyed=True):
    password: Secret

    @on
    def pay(self, message: Pay) -> None:
        pay(self, message)


class Drawer(Actor):
    password: Secret

    def on_start(self) -> None:
        pay(self, Pay())

    @on
    def pay(self, message: Pay) -> None:
        pass


class Till(Actor):
    password: Secret

    @method
    async def open_drawer(self) -> None:
        await self.ask(self.spawn(Drawer, password=self.password), Pay(), timeout_s=1)

    @on
    def pay(self, message: Pay) -> None:
        pay(self, message)


class Payment(Workflow):
    password: Secret

    async def run(self, message: Pay) -> None:
        pay(self, message)


class Front(Actor):
    """Knows neither the secrets nor the redactor."""

    back: Ref[Leaky]

    def on_start(self) -> None:
        self.watch(self.back)

    @on
    def down(self, message: Down) -> None:
        self.log.info("back_is_down", reason=message.reason)

    @method
    async def leak(self, what: str, way: str, token: Secret, wraps: bool = False) -> None:
        try:
            await self.ask(self.back, Leaky.leak(what=what, way=way, token=token), timeout_s=30)
        except Failure as error:
            if wraps:
                raise Refused(f"the back said: {error}") from None
            raise
