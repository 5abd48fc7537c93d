"""The messages and the small worlds that many tests of the kernel begin with."""

from typing import Any

from zactor import Actor, Bulk, Message
from zactor.kernel.scheduler import Kernel
from zactor.sim.virtual import Outside, Virtual


class Item(Message[int]):
    number: int


class Load(Message[int]):
    number: int
    body: Bulk


class Look(Message[None]):
    name: str


class Greet(Message[str]):
    name: str


class Slow(Message[str]):
    seconds: float


class Unknown(Message[None]):
    pass


class Add(Message[int]):
    number: int


class Tick(Message[None]):
    number: int


class Note(Message[None]):
    text: str


class Hold(Message[None]):
    seconds: float


class Break(Message[None]):
    pass


class Work(Message[str]):
    name: str


class Postponed(Message[int]):
    pass


def one_node(name: str, kind: type[Actor], given: Any = None, **options: Any) -> tuple[Virtual, Kernel]:
    """Return a started world whose process `p` has this node. No turn has run yet."""
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.life.add(name, kind, given, **options)
    virtual.start()
    return virtual, kernel


def front_and_back(placement: str = "remote") -> tuple[Virtual, Kernel, Kernel]:
    """Return a world without nodes. With the placement `local`, both kernels are the same."""
    virtual = Virtual()
    front = virtual.add("front")
    return virtual, front, front if placement == "local" else virtual.add("back")


def one_process(**nodes: tuple[Any, ...]) -> tuple[Virtual, Kernel, Outside]:
    """Return a started world whose process `p` has these nodes. Each is a class, then its settings and links."""
    virtual = Virtual()
    kernel = virtual.add("p")
    for name, node in nodes.items():
        kernel.life.add(name, *node)
    virtual.start()
    return virtual, kernel, virtual.outside("p")


def actor_in(kernel: Kernel, name: str, kind: type[Actor]) -> Any:
    actor = kernel.cells[name].actor
    assert isinstance(actor, kind)
    return actor
