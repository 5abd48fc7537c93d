"""Before a pod ends, the nodes that send work to the pod's nodes drain them.

Kubernetes asks nobody before it ends a pod, and does not say whether the pod comes back. So a pod asks only the kinds
with `only_drains`, such as the balancer: their `LetGo` waits for work in flight, and has no lasting effect. A process
of a sharded node hands over the shards that it leads.
"""

from __future__ import annotations

from collections.abc import Callable

from zactor.launchers.resizer import Resizer
from zactor.live.book import Book
from zactor.message import Message
from zactor.replication.resizing import LetGo, ResizeVerdict, StepAside
from zactor.topology.model import Process, Topology


def drainers_of(process: Process, topology: Topology) -> dict[str, tuple[str, ...]]:
    """Return the balancers in other processes that send work to this process, each with its workers here."""
    found = {}
    for instance in topology.instances:
        node = topology.nodes.get(instance.node)
        if node is not None and node.only_drains and instance.name not in process.instance_names:
            found[instance.name] = tuple(name for name in process.instance_names if name in instance.targets)
    return {name: going for name, going in found.items() if going}


async def drain(process: Process, topology: Topology, book: Callable[[], Book]) -> str:
    """Have balancers stop sending work to a process, and have the process hand over the shards that it leads.

    Wait at most for its `stop_timeout`. Return a text about the work that is left, or "".
    """
    messages: dict[str, Message[ResizeVerdict]] = {
        name: LetGo(going=going) for name, going in drainers_of(process, topology).items()
    }
    messages |= {each.name: StepAside() for each in process.instances if each.sharding}
    async with Resizer(book) as resizer:
        left = await resizer.drain(messages, process.stop_timeout_ns / 1e9)
    return "; ".join(f"{name}: {text}" for name, text in left.items())
