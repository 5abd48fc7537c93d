"""Notices a lost or outdated volume, although the launcher has no volume on which to remember the states.

The launcher sends the stamps of each process (`zactor.live.state.stamps`) to the next pods, the **witnesses**, which
keep the stamps on their own volumes. A new launcher collects the stamps again, and a process checks its volume against
them before it starts. Stamps only rise, so copies are merged by their maximum, and an old copy does no harm.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path

from zactor.deploys.rollout.changes import chosen
from zactor.launchers.local import Last
from zactor.launchers.remote.connection import AgentConnection
from zactor.launchers.remote.engine import Hosts
from zactor.launchers.remote.protocol import AgentCommand, AgentMemory
from zactor.launchers.state.plan import group_of
from zactor.live.state.stamps import Expected
from zactor.storage.statefolder import durable_folder
from zactor.topology.model import Instance, Process, Topology
from zactor.topology.resizes import placed

WITNESSES_MAX = 3
"""The most pods that keep the stamps of one process. So the cost grows with the pods, and not with their square."""

WITNESS_S = 30.0
"""The most seconds for which a start waits for its witnesses, whose computers may be off for good."""

SEND_S = 0.1
"""Seconds for which new stamps are gathered before they go to the witnesses."""

HINT = (
    "put its volume back; or continue with its current state: zactor export kubernetes FILE --adopt-state {}, and apply"
)


def key_of(process: str, instance: Instance) -> str:
    """Return the key under which the stamp of a node's state folder is kept. A process's durable nodes share one."""
    return f"{process} {durable_folder(process) if instance.durable else instance.name}"


def released(topology: Topology, patterns: Collection[str]) -> dict[str, int]:
    """Return negative stamps, which let these nodes start with any state. Raises `UserError` for an unknown name."""
    there = placed(topology)
    return {key_of(there[name].process.name, there[name].instance): -time.time_ns() for name in chosen(patterns, there)}


class WitnessedPods(Hosts):
    """Starts processes in pods, and has other pods, the witnesses, keep the stamps of each pod's state folders.

    `memory` has all known stamps. `heard_of` gets the memory of each pod. While `has_doubtful_keys`, no process
    starts before most pods have answered, since a pod that was down may have missed a revocation.
    """

    def __init__(
        self,
        topology: Topology,
        own: Path,
        changed: Callable[[], None],
        warn: Callable[[str], None],
        memory: AgentMemory,
    ) -> None:
        super().__init__(topology, own, changed, warn)
        self.memory = memory
        self.heard_of: Callable[[AgentMemory], None] = lambda _memory: None
        self.has_doubtful_keys: Callable[[], bool] = lambda: False
        pods = [process.host for process in topology.processes]
        steps = range(1, min(WITNESSES_MAX + 1, len(pods)))
        self._witnesses = {
            process.name: [pods[(index + step) % len(pods)] for step in steps]
            for index, process in enumerate(topology.processes)
        }
        self._has_run: dict[str, bool] = {}  # by pod that has answered: whether its volume was in use before
        self._answered = asyncio.Event()
        self._checked: set[str] = set()  # processes that have waited for their witnesses
        self._unsent: dict[str, int] = {}

    def expected(self, process: Process, instances: Iterable[Instance]) -> dict[str, Expected]:
        """Return the state folders, with their lowest stamps, that must be on the volume before these nodes start."""
        found = {}
        for instance in instances:
            key = key_of(process.name, instance)
            if (stamp := self.memory.stamps.get(key, 0)) > 0:
                folder = key.partition(" ")[2]
                found[folder] = Expected(folder, stamp, repairs=self._has_peers(instance), hint=HINT)
        return found

    def _has_peers(self, instance: Instance) -> bool:
        """Return whether a node can repair its state from peers that have state."""
        nodes = self._topology.nodes
        if instance.node not in nodes or not nodes[instance.node].repairs:
            return False
        group = {
            name for name, node in nodes.items() if node.repairs and group_of(node) == group_of(nodes[instance.node])
        }
        return any(
            self.memory.stamps.get(key_of(process.name, each), 0) > 0
            for process, each in placed(self._topology).values()
            if each.node in group and each.name != instance.name
        )

    def remember(self, stamps: Mapping[str, int]) -> None:
        """Keep the stamps that are newer than the known ones, and send them to their witnesses after `SEND_S`."""
        news = self.memory.learn(stamps)
        if news and not self._unsent:
            asyncio.get_running_loop().call_later(SEND_S, self._send_news)
        self._unsent |= news

    def _send_news(self) -> None:
        news = self._unsent
        self._unsent = {}
        self._send(news, self._connections)

    def _send(self, stamps: Mapping[str, int], pods: Collection[str]) -> None:
        """Send each of these pods the stamps that it witnesses. A pod that is away gets all stamps when it is back."""
        by_pod: dict[str, dict[str, int]] = {}
        for key, stamp in stamps.items():
            for pod in self._witnesses.get(key.partition(" ")[0], ()):
                if pod in pods and not self._connections[pod].away:
                    by_pod.setdefault(pod, {})[key] = stamp
        for pod, own in by_pod.items():
            self._connections[pod].say(AgentCommand(stamps=own))

    def _on_connection(self, connection: AgentConnection) -> None:
        if not connection.away and (welcome := connection.met) is not None:
            self.remember(welcome.memory.stamps)
            self._send(self.memory.stamps, [connection.name])
            if connection.name not in self._has_run:
                self._has_run[connection.name] = bool(welcome.processes)
                self.heard_of(welcome.memory)
                self._answered.set()
        super()._on_connection(connection)

    async def known(self, process: str) -> Last:
        """Return the last known incarnation of a process. Before a process is first started, wait for its witnesses."""
        last = await super().known(process)
        witnesses = self._witnesses[process]
        if last.runs or process in self._checked:
            return last
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WITNESS_S):
                await self._until(lambda: self._has_heard(witnesses) and self._knows_revocations())
        if not self._knows_revocations():
            self._warn(
                f"the process {process} waits until more than half of the pods have answered, because the others may "
                "know that a key or a token was revoked"
            )
            await self._until(self._knows_revocations)
        if not self._has_heard(witnesses):
            silent = ", ".join(pod for pod in witnesses if pod not in self._has_run)
            self._warn(
                f"cannot check whether the process {process} has lost its volume, because the pods that would know "
                f"({silent}) did not answer. The process starts anyway"
            )
        self._checked.add(process)
        return await super().known(process)

    async def _until(self, is_done: Callable[[], bool]) -> None:
        while not is_done():
            self._answered.clear()
            await self._answered.wait()

    def _knows_revocations(self) -> bool:
        return 2 * len(self._has_run) > len(self._witnesses) or not self.has_doubtful_keys()

    def _has_heard(self, witnesses: list[str]) -> bool:
        """Return whether all witnesses have answered, or any witness whose own volume is not new."""
        return any(map(self._has_run.get, witnesses)) or all(pod in self._has_run for pod in witnesses)
