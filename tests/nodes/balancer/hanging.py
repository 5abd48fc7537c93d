"""A worker whose threads wait for the test, and which restarts after a bad input."""

import threading

from zactor import Actor, Message, on

released = threading.Event()
hanging = []


class Hang(Message[None]):
    pass


class Break(Message[None]):
    pass


class CountThreads(Message[int]):
    pass


class Release(Message[None]):
    pass


def query_database() -> None:
    hanging.append(None)
    released.wait()
    hanging.pop()


class Hanger(Actor):
    @on(interleave=True)
    async def hang(self, message: Hang) -> None:
        released.clear()
        await self.in_thread(query_database)

    @on
    def fail(self, message: Break) -> None:
        raise ValueError("a bad input")

    @on
    def count_threads(self, message: CountThreads) -> int:
        return len(hanging)

    @on
    def release(self, message: Release) -> None:
        released.set()
