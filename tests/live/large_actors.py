"""The receiver of `test_large.py`."""

from __future__ import annotations

import zlib

import numpy as np

from tests.support.arrays import unguarded
from zactor import Actor, Bulk, Message, on


class Picture(Message[int]):
    pixels: np.ndarray


class Nested(Message[int]):
    arrays: list[np.ndarray]


class Content(Message[int]):
    content: Bulk


class Way(Message[str]):
    pixels: np.ndarray


class Sum(Message[int]):
    pixels: np.ndarray


class Checksums(Message[list[int]]):
    pass


class Gallery(Actor):
    """Reads in a thread, so that only zactor could hold up its process."""

    def on_start(self) -> None:
        self._checksums: list[int] = []

    @on
    def picture(self, message: Picture) -> int:
        return message.pixels.nbytes if message.pixels[-1, -1] == 255 else 0

    @on
    def nested(self, message: Nested) -> int:
        return sum(array.nbytes for array in message.arrays if array[-1, -1] == 255)

    @on
    async def content(self, message: Content) -> int:
        self._checksums.append(await self.in_thread(zlib.crc32, message.content))
        return len(message.content)

    @on
    def way(self, message: Way) -> str:
        return "socket" if isinstance(message.pixels.base, bytes) else "shared"

    @on
    def sum_and_write(self, message: Sum) -> int:
        total = int(message.pixels.sum())
        np.add.at(unguarded(message.pixels), [0, -1], 1)
        return total

    @on
    def checksums(self, message: Checksums) -> list[int]:
        return self._checksums
