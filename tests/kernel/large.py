"""Messages with arrays in every place, and actors that send, keep and return them, for the tests of large messages."""

from __future__ import annotations

import dataclasses
import functools
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pydantic

from tests.kernel.basics import front_and_back
from zactor import Actor, Bulk, Message, Opaque, Ref, Topic, on
from zactor.kernel.scheduler import Kernel
from zactor.sim.virtual import Virtual

MIB = 1 << 20
LARGE = 9 * MIB + 24
"""A size that needs fragments, of which the last one is short."""


def mapped_blocks(pid: int) -> dict[str, int]:
    """Return the size of each block of shared memory that a process has mapped, by its inode."""
    blocks = {}
    for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
        if "memfd:zactor" in line:
            addresses, _, _, _, inode, *_ = line.split()
            start, end = (int(each, 16) for each in addresses.split("-"))
            blocks[inode] = end - start
    return blocks


@dataclasses.dataclass
class Box:
    array: np.ndarray


@dataclasses.dataclass
class CheckedBox:
    """Its `__post_init__` must see the real array. The attribute makes it travel in the stored form."""

    array: np.ndarray

    def __post_init__(self) -> None:
        self.total = int(self.array.sum())


class Model(pydantic.BaseModel, arbitrary_types_allowed=True):
    array: np.ndarray


class Frame(Message[int]):
    pixels: np.ndarray
    mask: np.ndarray | None = None


class Blob(Message[int]):
    content: Bulk
    empty: Bulk = b""
    array: np.ndarray | None = None


class Nested(Message[int]):
    several: list[np.ndarray] = []  # noqa: RUF012
    by_name: dict[str, np.ndarray] = {}  # noqa: RUF012
    box: Box | None = None
    checked: CheckedBox | None = None
    model: Model | None = None
    anything: Any = None


class Small(Message[int]):
    number: int = 0


class Hang(Message[None]):
    seconds: float


class GetArray(Message[np.ndarray]):
    size: int


class GetList(Message[list[np.ndarray]]):
    size: int


class GetBytes(Message[bytes]):
    size: int


class Send(Message[int]):
    """Makes the message of a shape, and tells, sends, asks or publishes it."""

    how: str
    shape: str
    size: int
    count: int = 1


@functools.lru_cache(maxsize=4)
def noise(size: int) -> bytes:
    """Return bytes of which no two fragments are alike."""
    return np.random.default_rng(size).bytes(size)


def array_of(size: int) -> np.ndarray:
    return np.frombuffer(noise(size), np.uint8).copy()


SHAPES: dict[str, Callable[[np.ndarray], Frame | Blob | Nested]] = {
    "field": lambda array: Frame(pixels=array),
    "two fields": lambda array: Frame(pixels=array[:1001], mask=array[1001:]),
    "transposed": lambda array: Frame(pixels=array.view(np.uint16).reshape(2, -1).T),
    "bulk": lambda array: Blob(content=array.tobytes()),
    "beside bulk": lambda array: Blob(content=b"$offset", array=array),
    "list": lambda array: Nested(several=[array[:70_001], array[70_001:70_004], array[70_004:]]),
    "many small ones": lambda array: Nested(several=np.array_split(array, len(array) // 20_001)),
    "dict": lambda array: Nested(by_name={"a": array.view(np.int32)}),
    "dataclass": lambda array: Nested(box=Box(array)),
    "checked": lambda array: Nested(checked=CheckedBox(array)),
    "model": lambda array: Nested(model=Model(array=array)),
    "any": lambda array: Nested(anything={"deep": (1, [array])}),
}


def arrays_in(value: Any) -> list[Any]:
    """Return the arrays and bytes within a value, in their order."""
    if isinstance(value, np.ndarray | bytes):
        return [value]
    if isinstance(value, Message):
        value = [getattr(value, name) for name in value.__struct_fields__]  # type: ignore[attr-defined]
    elif isinstance(value, Box | CheckedBox | Model):
        value = [value.array]
    elif isinstance(value, dict):
        value = list(value.values())
    return [found for each in value for found in arrays_in(each)] if isinstance(value, list | tuple) else []


def digest(value: Any) -> int:
    """Return a checksum of the dtypes, shapes and bytes of all arrays within a value."""
    checksum = 0
    for each in arrays_in(value):
        if isinstance(each, np.ndarray):
            checksum = zlib.crc32(f"{each.dtype} {each.shape}".encode(), checksum)
        checksum = zlib.crc32(each if isinstance(each, bytes) else np.ascontiguousarray(each).data, checksum)
    return checksum


class Keeper(Actor):
    def on_start(self) -> None:
        self.got: list[Any] = []

    def _keep(self, message: Any) -> int:
        self.got.append(message)
        return digest(message)

    @on
    def frame(self, message: Frame) -> int:
        return self._keep(message)

    @on
    def blob(self, message: Blob) -> int:
        return self._keep(message)

    @on
    def nested(self, message: Nested) -> int:
        return self._keep(message)

    @on
    def small(self, message: Small) -> int:
        self.got.append(message)
        return message.number

    @on
    async def hang(self, message: Hang) -> None:
        await self.sleep(message.seconds)

    @on
    def get_array(self, message: GetArray) -> np.ndarray:
        return array_of(message.size)

    @on
    def get_list(self, message: GetList) -> list[np.ndarray]:
        return np.array_split(array_of(message.size), 3)

    @on
    def get_bytes(self, message: GetBytes) -> bytes:
        return noise(message.size)


class Camera(Actor):
    """Overwrites its array as soon as the message is sent."""

    frames: Topic[Frame | Blob | Nested]

    @on
    async def shoot(self, message: Send) -> int:
        keeper = Ref[Any]("keeper")
        answer = 0
        for _ in range(message.count):
            array = array_of(message.size)
            made = SHAPES[message.shape](array)
            waiting: Any = None
            if message.how == "publish":
                self.publish(self.frames, made)
            elif message.how == "tell":
                self.tell(keeper, made)
            else:
                waiting = self.send(keeper, made) if message.how == "send" else self.ask(keeper, made)
            array[:] = 0
            if waiting is not None:
                answer = await waiting or 0
        return answer


class Reader(Actor):
    """Keeps each message undecoded."""

    def on_start(self) -> None:
        self.got: list[Opaque] = []

    @on
    def anything(self, message: Opaque) -> Opaque:
        self.got.append(message)
        return message


def got(kernel: Kernel, name: str = "keeper") -> list[Any]:
    actor: Any = kernel.cells[name].actor
    return list(actor.got)


def pair(placement: str = "remote") -> tuple[Virtual, Kernel, Kernel, Any]:
    """Return a world with the camera in `front`, the keeper there or in `back`, and an actor to ask with."""
    virtual, front, back = front_and_back(placement)
    front.life.add("camera", Camera)
    back.life.add("keeper", Keeper)
    virtual.start()
    virtual.run()
    return virtual, front, back, virtual.outside("front")
