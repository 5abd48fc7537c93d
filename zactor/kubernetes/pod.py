"""The program of a pod: an agent that runs one process, calls the launcher, and answers probes.

    python -m zactor.kubernetes.pod FILE

The launcher decides when the process starts, and sends the book. Settings and code come from the pod itself, so that
only Kubernetes decides when they change. On SIGTERM the nodes are drained, and the process stops in order.

Kubernetes asks nobody before it ends a pod, and does not say whether the pod comes back. So a pod asks only the kinds
with `only_drains`, such as the balancer: their `LetGo` waits for work in flight, and has no lasting effect. A process
of a sharded node hands over the shards that it leads.

A process that hangs still runs, so the agent listens to its pulse (`zactor.live.monitoring.pulse`). A silent process is
not ready when its peers give it up. Nobody can tell it from a handler that computes for long, so the liveness probe
fails for silence only if the topology has a `liveness_timeout`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path

import msgspec

from zactor.deploys.rollout.resizer import Resizer
from zactor.errors import UserError
from zactor.kubernetes.inside import Card, Inside, Speaks, inside
from zactor.kubernetes.layout import HANDS_PORT, IMPORT_S_MAX, STATUS_PORT, drainers_of, gateways_of
from zactor.launchers.forkserver import ForkServer
from zactor.launchers.local import HOST_LOST
from zactor.launchers.remote.agent import Agent
from zactor.launchers.remote.protocol import FILES, STATE_MODE, AgentMemory, ProcessRecord, agent_program
from zactor.live.book import Book
from zactor.live.home.folders import AgentHome
from zactor.live.interpreter.exit import end_after
from zactor.live.monitoring import http as status
from zactor.live.monitoring.health import LOOK_S
from zactor.live.monitoring.pulse import PulseListener
from zactor.live.net import addresses
from zactor.live.net.tunnel import TunnelCaller
from zactor.live.process import Assignment
from zactor.logs.reading.runlog import OLDER
from zactor.message import Message
from zactor.replication.members.resizing import LetGo, ResizeVerdict, StepAside
from zactor.storage.atomic import write_whole
from zactor.topology.model import Instance, Process, Topology
from zactor.units import format_duration

INCARNATION = "incarnation"
"""The file with the number of the last incarnation. A launcher has no disk, and must not give a number twice."""

MEMORY = "witness.json"
"""The file with the agent's `AgentMemory`."""

SHOW_S = 0.25
"""Seconds between two copies of new log lines to standard output."""

SERVICE_S = 2.0
"""Seconds for which a gateway goes on after SIGTERM, since Kubernetes takes its pod out of the Service only then."""

COPIES_S = 1.5 * LOOK_S
"""Seconds after getting ready by which a process with shards reports `degraded`, if its copies lag."""


class Pod:
    """The main program of one pod: runs its agent, calls the launcher, answers probes, and prints the logs."""

    def __init__(self, given: Inside, home: AgentHome, prepared: ForkServer) -> None:
        process = next((each for each in given.topology.processes if each.host == given.pod), None)
        if process is None:
            hint = "to add pods, set `replicas` in the topology file, and run `zactor export kubernetes` again"
            raise UserError(
                f"this pod has nothing to run: the topology {given.topology.name} has no process for {given.pod}; "
                f"{hint}"
            )
        self._given = given
        self._home = home
        self._process = process
        self._began_ns = time.time_ns()
        self._agent = Agent(home, prepared, self._own, first_s=None)
        last = home.folder / INCARNATION
        if last.exists():
            self._agent.processes[process.name] = ProcessRecord(given.keys.run, int(last.read_text()), code=HOST_LOST)
        self._written = b""
        with contextlib.suppress(FileNotFoundError, msgspec.MsgspecError):  # the other witnesses have the stamps, too
            self._agent.state.memory = msgspec.json.decode((home.folder / MEMORY).read_bytes(), type=AgentMemory)
        self._logs = home.run_folder(given.keys.run)
        self._shown = {each.st_ino: each.st_size for each in map(Path.stat, self._logs.glob("*.jsonl"))}
        self._said = ""
        self._has_tried = False  # whether this agent has begun to start the process
        self._ready_incarnation = 0  # the last incarnation that was ready
        self._ready_since_s = 0.0
        self._pulse = PulseListener()
        self._patience_ns = _patience_ns(process, given.topology)
        self._warned = ""  # the last warning of silence
        launcher = addresses.join(given.launcher, HANDS_PORT)
        self._caller = TunnelCaller(launcher, given.keys.key, self._card, self._provide, ipv6=":" in given.address)

    async def serve(self) -> None:
        """Run the agent, answer probes and print the logs, until the agent ends, as it does after SIGTERM."""
        terminated = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, terminated.set)
        async with status.serving(status.listening(self._given.address, STATUS_PORT), self._probe):
            serving = asyncio.create_task(self._agent.serve())
            leaving = asyncio.create_task(self._leave(terminated))
            while not serving.done():
                await asyncio.wait((serving,), timeout=SHOW_S)
                self._show()
                await self._write_memory()
        leaving.cancel()
        self._caller.close()
        self._pulse.close()
        serving.result()

    async def _leave(self, terminated: asyncio.Event) -> None:
        """Wait for SIGTERM, drain the work in flight, and then tell the agent to stop the process."""
        await terminated.wait()
        state = self._agent.state
        topology = self._given.topology
        try:
            if (first := state.book) is not None and any(kept.runs for kept in state.processes.values()):
                if any(each.is_open for each in gateways_of(self._process, topology)):
                    await asyncio.sleep(SERVICE_S)
                if left := await drain(self._process, topology, lambda: state.book or first):
                    _log("warning", "pod_not_drained", f"{left}; raise its stop_timeout")
        finally:
            self._agent.leave("its pod ends")

    async def _write_memory(self) -> None:
        """Write the agent's memory to the volume if it has changed. On a full volume the next call tries again."""
        if (content := msgspec.json.encode(self._agent.state.memory)) != self._written:
            with contextlib.suppress(OSError):
                await asyncio.to_thread(write_whole, self._home.folder / MEMORY, content, mode=0o600)
                self._written = content

    def _own(self, assignment: Assignment) -> Assignment:
        """Write a process's incarnation to the volume. Return its `Assignment` with this pod's address and settings."""
        self._has_tried = True
        self._pulse.expect(time.monotonic() + IMPORT_S_MAX)
        write_whole(self._home.folder / INCARNATION, str(assignment.incarnation).encode())
        own = {each.name: each for each in self._process.instances}
        instances = tuple(_following(own.get(each.name, each), each) for each in assignment.instances)
        topology = self._given.topology
        return msgspec.structs.replace(
            assignment,
            address=self._given.address,
            instances=instances,
            peer_timeout_ns=topology.peer_timeout_ns,
            environment=self._process.environment,
            directory=topology.folder if topology.files else "",
            pulse=self._pulse.address,
        )

    # --- for the launcher
    def _card(self) -> bytes:
        runs = any(kept.runs for kept in self._agent.processes.values())
        return msgspec.json.encode(Card(self._given.pod, self._process.name, self._began_ns, runs, Speaks()))

    def _provide(self, purpose: bytes) -> socket.socket:
        """Return a socket to the agent, or start the program that sends logs or state and return a socket to that."""
        here, there = socket.socketpair()
        if purpose.decode() not in (FILES, STATE_MODE):
            self._agent.attach(there)
            return here
        words = agent_program(self._home.name, str(self._home.folder.parent), purpose.decode())
        with there:
            program = subprocess.Popen(words, stdin=there.fileno(), stdout=there.fileno())  # noqa: S603
        asyncio.get_running_loop().run_in_executor(None, program.wait)
        return here

    # --- for Kubernetes
    async def _probe(self, path: str, _token: str) -> status.Reply:
        """Answer a probe. Anybody in the cluster may ask, so the reasons appear only in the pod's log."""
        kept = self._agent.processes.get(self._process.name)
        if path == status.HEALTH:
            # The agent forgets a process that it could not start, as on a full volume.
            has_failed = self._has_tried if kept is None else kept.code not in (None, 0, HOST_LOST)
            return status.verdict("failed" if has_failed or self._is_hung() else "")
        if path == status.READY:
            return status.verdict("not ready" if self._watch_readiness() else "")
        return HTTPStatus.NOT_FOUND, f"a pod has {status.HEALTH} and {status.READY}\n"

    def _is_silent_for(self, time_ns: int) -> bool:
        """Return whether the process runs, and has sent no pulse for this time."""
        kept = self._agent.processes.get(self._process.name)
        if kept is None or not kept.runs or not kept.pid:  # without a pid, the silence is that of the last incarnation
            return False
        return self._pulse.silent_s(time.monotonic()) > time_ns / 1e9

    def _is_hung(self) -> bool:
        """Return whether the process has been silent for the topology's `liveness_timeout`, if there is one."""
        timeout_ns = self._given.topology.liveness_timeout_ns
        return timeout_ns > 0 and self._is_silent_for(timeout_ns)

    def _warning_of_silence(self) -> str:
        """Return a text that says how long the process is silent, and what Kubernetes does about that; or ""."""
        timeout_ns = self._given.topology.liveness_timeout_ns
        if self._is_hung():
            return f"{_silent_for(timeout_ns)}, which is its liveness_timeout; /health fails, so Kubernetes restarts it"
        if not self._is_silent_for(self._patience_ns):
            return ""
        if timeout_ns:
            return f"{_silent_for(self._patience_ns)}; /health fails after {format_duration(timeout_ns)}"
        hint = "to have Kubernetes restart a process that hangs, give the topology a key such as liveness_timeout: 10m"
        return f"{_silent_for(self._patience_ns)}, but is not restarted, since a handler may still be working; {hint}"

    def _watch_readiness(self) -> str:
        """Note since when the nodes are ready. Return why the pod is not, or "". A ready pod needs no launcher."""
        kept = self._agent.processes.get(self._process.name)
        if kept is None or kept.code == HOST_LOST:
            if self._caller.answer is None:
                return f"no launcher with this key answers at {self._given.launcher}"
            return self._caller.answer.decode() or "its process does not run"
        if not kept.runs:
            reasons = [report.because for report in kept.reports.values() if report.because]
            return ": ".join(["its process has ended", *reasons[-1:]])
        if self._is_silent_for(self._patience_ns):
            return _silent_for(self._patience_ns)
        states = {report.node: report.state for report in kept.reports.values()}
        late = [each.name for each in self._process.instances if states.get(each.name) != "ready"]
        degraded = [f"{each.node} is degraded: {each.degraded}" for each in kept.reports.values() if each.degraded]
        if late or degraded:
            return f"waiting for {', '.join(late)}" if late else "; ".join(degraded)
        if self._ready_incarnation != kept.incarnation:
            self._ready_incarnation = kept.incarnation
            self._ready_since_s = time.monotonic()
        has_shards = any(each.sharding for each in self._process.instances)
        is_early = has_shards and time.monotonic() < self._ready_since_s + COPIES_S
        return "it is checking whether its copies have caught up" if is_early else ""

    def _show(self) -> None:
        """Copy new log lines to standard output, for `kubectl logs`, and log changes of readiness and silence."""
        shown = {}
        for path in sorted(self._logs.glob("*.jsonl"), key=lambda each: not each.name.endswith(OLDER)):
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:  # the file may just have been renamed
                inode = os.fstat(file.fileno()).st_ino
                begin = file.seek(self._shown.get(inode, 0))
                lines = file.read()
                shown[inode] = begin + sys.stdout.buffer.write(lines[: lines.rfind(b"\n") + 1])
        self._shown = shown
        because = self._watch_readiness()
        if because != self._said:
            self._said = because
            _log("info", "pod_not_ready" if because else "pod_ready", because)
        warning = self._warning_of_silence()
        if warning and warning != self._warned:
            _log("warning", "process_silent", warning)
        self._warned = warning
        sys.stdout.buffer.flush()


def _patience_ns(process: Process, topology: Topology) -> int:
    """Return the silence after which a pod is not ready: the time after which the other processes give it up."""
    with_copies = [each.sharding for each in process.instances if each.sharding and each.sharding.copies > 1]
    patience_ns = max((each.hung_after_ns for each in with_copies), default=topology.peer_timeout_ns)
    return min(patience_ns, topology.liveness_timeout_ns or patience_ns)


def _silent_for(time_ns: int) -> str:
    return f"its process has been silent for {format_duration(time_ns)}"


def _following(own: Instance, given: Instance) -> Instance:
    """Return a pod's instance with the launcher's targets for its links with `follow`. The pod's file may be older."""
    links = {role: targets for role, targets in given.links.items() if role in (own.follows or ())}
    overflow = {name: given.overflow[name] for targets in links.values() for name in targets if name in given.overflow}
    return msgspec.structs.replace(own, links=own.links | links, overflow=own.overflow | overflow)


def _log(level: str, event: str, because: str = "") -> None:
    line = {"level": level, "event": event} | ({"because": because} if because else {})
    sys.stdout.buffer.write(msgspec.json.encode(line) + b"\n")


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


def main() -> None:
    """Run the pod that the environment describes."""
    prepared = ForkServer.spawned()

    async def serve() -> None:
        given = inside(Path(sys.argv[1]))
        home = AgentHome(given.folder, given.topology.name)
        home.make()
        home.acquire("", "")
        await Pod(given, home, prepared).serve()

    try:
        asyncio.run(serve())
    except (UserError, OSError) as problem:
        sys.exit(f"zactor: {problem}")


if __name__ == "__main__":
    end_after(main)
