"""The actors of the benchmark of large messages. Each receiver reads every byte, and each sum is checked."""

from __future__ import annotations

import time
from typing import Literal

import numpy as np

from zactor import Actor, Later, Message, Ref, Refs, Topic, on

PATIENCE_S = 120.0

Use = Literal["read", "write", "clone and write"]


class Picture(Message[int]):
    pixels: np.ndarray


class AskPictures(Message[None]):
    size: int
    count: int


class AskTensors(Message[None]):
    size: int
    count: int
    use: Use


class PublishPictures(Message[None]):
    size: int
    count: int


class Seen(Message[None]):
    total: int


class CpuTime(Message[float]):
    """Asks for the seconds of CPU that all threads of the actor's process have used."""


def picture_of(size: int) -> np.ndarray:
    """Return an array of `size` bytes whose sum is its length."""
    return np.ones(size // 8, np.uint64)


class Summer(Actor):
    @on
    def picture(self, message: Picture) -> int:
        return int(message.pixels.sum())

    @on
    def cpu_time(self, message: CpuTime) -> float:
        return time.process_time()


class Viewer(Summer):
    """Confirms each published picture, so that the camera can pace itself, and none is dropped."""

    camera: Ref[Seen]

    @on
    def picture(self, message: Picture) -> int:
        self.tell(self.camera, Seen(total=int(message.pixels.sum())))
        return 0


class Camera(Actor):
    summer: Ref[Picture] | None = None
    viewers: Refs[Picture] = ()
    pictures: Topic[Picture]

    def on_start(self) -> None:
        self._pixels = picture_of(0)
        self._missing = 0
        self._left = 0

    def _take(self, size: int) -> None:
        if self._pixels.nbytes != size:
            self._pixels = picture_of(size)

    @on
    async def ask_pictures(self, message: AskPictures) -> None:
        assert self.summer is not None
        self._take(message.size)
        for _ in range(message.count):
            assert await self.ask(self.summer, Picture(pixels=self._pixels), PATIENCE_S) == len(self._pixels)

    @on
    def publish_pictures(self, message: PublishPictures) -> Later[None]:
        self._take(message.size)
        self._left = message.count
        self._done: Later[None] = self.later()
        self._publish()
        return self._done

    def _publish(self) -> None:
        self._left -= 1
        self._missing = len(self.viewers)
        self.publish(self.pictures, Picture(pixels=self._pixels))

    @on
    def seen(self, message: Seen) -> None:
        assert message.total == len(self._pixels)
        self._missing -= 1
        if not self._missing and self._left:
            self._publish()
        elif not self._missing:
            self._done.reply(None)

    @on
    def cpu_time(self, message: CpuTime) -> float:
        return time.process_time()
