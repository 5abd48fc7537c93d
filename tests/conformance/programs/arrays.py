"""Arrays and `Bulk` above 8 MiB arrive whole: told, asked, answered, published, and through a balancer."""

from __future__ import annotations

import zlib
from collections.abc import AsyncIterator

import numpy as np

from tests.conformance.stage import PATIENCE_S, Stage
from zactor import Actor, Bulk, Message, Ref, TooLarge, Topic, on

SIZE = 9_500_000


class Picture(Message[int]):
    pixels: np.ndarray


class Tiles(Message[int]):
    tiles: dict[str, np.ndarray]


class File(Message[int]):
    content: Bulk


class Flip(Message[np.ndarray]):
    pixels: np.ndarray


class Kept(Message[list[int]]):
    """The checksums of all that a gallery has got, as they are now."""


class Shoot(Message[str]):
    how: str
    seed: int
    size: int = SIZE


def pixels_of(seed: int) -> np.ndarray:
    return np.arange(seed, seed + SIZE // 4, dtype=np.uint32)


class Gallery(Actor):
    """Keeps each array, so that a later message would show if it took the same memory."""

    def on_start(self) -> None:
        self._kept: list[np.ndarray] = []

    def _keep(self, array: np.ndarray) -> int:
        self._kept.append(array)
        return zlib.crc32(array.data)

    @on
    def picture(self, message: Picture) -> int:
        return self._keep(message.pixels)

    @on
    def tiles(self, message: Tiles) -> int:
        return self._keep(np.concatenate(list(message.tiles.values())))

    @on
    def file(self, message: File) -> int:
        return zlib.crc32(message.content) if type(message.content) is bytes else 0

    @on
    def flip(self, message: Flip) -> np.ndarray:
        return message.pixels[::-1]

    @on
    def kept(self, message: Kept) -> list[int]:
        return [zlib.crc32(array.data) for array in self._kept]


class Camera(Actor):
    gallery: Ref[Picture]
    pictures: Topic[Picture]

    @on
    def shoot(self, message: Shoot) -> str:
        pixels = pixels_of(message.seed) if message.size == SIZE else np.broadcast_to(np.uint8(0), message.size)
        try:
            if message.how == "tell":
                self.tell(self.gallery, Picture(pixels=pixels))
            else:
                self.publish(self.pictures, Picture(pixels=pixels))
        except TooLarge:
            return "too large"
        pixels[:] = 0
        return "sent"


async def play(stage: Stage) -> AsyncIterator[str]:
    sums = [zlib.crc32(pixels_of(seed).data) for seed in range(6)]
    yield f"a field is whole: {await stage.ask('gallery', Picture(pixels=pixels_of(0))) == sums[0]}"
    left, right = np.array_split(pixels_of(1), 2)
    yield f"a dict is whole: {await stage.ask('gallery', Tiles(tiles={'l': left, 'r': right})) == sums[1]}"
    yield f"bulk is whole: {await stage.ask('gallery', File(content=pixels_of(2).tobytes())) == sums[2]}"
    yield f"through a balancer: {await stage.ask('pool', Picture(pixels=pixels_of(3)), PATIENCE_S) == sums[3]}"
    for node in ("gallery", "pool"):
        flipped = await stage.ask(node, Flip(pixels=pixels_of(0)))
        yield f"the answer of {node} is whole: {np.array_equal(flipped[::-1], pixels_of(0))}"

    async def kept(node: str, count: int) -> list[int]:
        async def look() -> list[int] | None:
            found = await stage.ask(node, Kept())
            return found if len(found) >= count else None

        return await stage.until(look)

    yield f"a tell: {await stage.ask('camera', Shoot(how='tell', seed=4))}"
    await kept("gallery", 4)
    yield f"published: {await stage.ask('camera', Shoot(how='publish', seed=5))}"
    yield f"all that the gallery keeps is unchanged: {await kept('gallery', 5) == sums[:2] + sums[3:]}"
    yield f"a subscriber beside the camera has it: {await kept('preview', 1) == sums[5:]}"
    for how in ("tell", "publish"):
        yield f"{how} of 1 GiB and a byte: {await stage.ask('camera', Shoot(how=how, seed=0, size=(1 << 30) + 1))}"
