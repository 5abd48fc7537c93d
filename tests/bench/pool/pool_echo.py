"""The actors whose requests `bench pool` counts the CPU of. They also run on zactor 0.1.0, which is the peer."""

from __future__ import annotations

from functools import partial

from zactor import Actor, Later, Message, Ref, Refused, on


class Ping(Message[int]):
    number: int


class Flood(Message[int]):
    """Ask `count` times, with `width` requests in flight. The answer is the number of right answers."""

    count: int
    width: int


class Echo(Actor):
    @on
    def ping(self, message: Ping) -> int:
        return message.number


class Asker(Actor):
    to: Ref[Ping]

    @on
    def flood(self, message: Flood) -> Later[int]:
        self._later: Later[int] = self.later()
        self._count, self._sent, self._right = message.count, 0, 0
        for _ in range(message.width):
            self._ask()
        return self._later

    def _ask(self) -> None:
        self._sent += 1
        ask = self.ask(self.to, Ping(number=self._sent), 60.0, later=self._later)
        self.then(ask, partial(self._done, self._sent))

    def _done(self, number: int, answer: int | None, error: Exception | None) -> None:
        if answer != number:
            raise Refused(f"the answer to {number} was {answer}: {error}")
        self._right += 1
        if self._sent < self._count:
            self._ask()
        elif self._right == self._count:
            self._later.reply(self._right)
