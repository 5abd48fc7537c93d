"""The nodes of one live process: created from an assignment, started by the first book, stopped in order."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from zactor.actor import Actor
from zactor.errors import UserError
from zactor.kernel.actors.stopping import UNFINISHED
from zactor.kernel.connections.rights import Rights
from zactor.kernel.formats.layouts import Layout
from zactor.kernel.versions import layouts_of
from zactor.live import masking, tells
from zactor.live.book import Book
from zactor.live.collector import COLLECT_AFTER
from zactor.live.cow_snapshot import ImageStep
from zactor.live.faults import ProcessFault
from zactor.live.health import BEGINNING_LOOK_S, LOOK_S, HealthCheck
from zactor.live.net import addresses
from zactor.live.recordings import LiveRecordings
from zactor.live.sharded_state import check_sharding
from zactor.live.stamps import Expected, Stamped, Stamps, StateMissing
from zactor.live.statenote import check_note, inherit, prepare_folder
from zactor.live.watchdog import LoopWatchdog
from zactor.live.world import LiveWorld, own_generators
from zactor.message import MESSAGE_SIZE_MAX
from zactor.plugins import registry
from zactor.plugins.libraries import require_libraries
from zactor.plugins.loaded_code import checksums, listed_folders, loaded_files
from zactor.recording.file import RING_BYTES, Mapped
from zactor.recording.firstfailure import put_aside, sibling
from zactor.recording.recorder import Recorder
from zactor.storage.atomic import make_folders
from zactor.storage.statefolder import DURABLE, durable_folder
from zactor.system.own_process import keep_freed_memory
from zactor.topology.instances import add_instance
from zactor.topology.interfaces import interface_of
from zactor.topology.model import Instance
from zactor.topology.statekinds import state_kind
from zactor.values.words import encode

BECAUSE_LENGTH_MAX = 1000
"""Most characters of a reason in a report. The log has all of it."""

STOP_S = 0.8
"""Seconds for the last messages of nodes that have stopped to be sent."""


KEEP_BYTES = 2 * MESSAGE_SIZE_MAX
"""Bytes of freed memory that each heap of a process keeps for the next messages. No message is larger than half of
it."""

LOG_LEVEL = "ZACTOR_LOG_LEVEL"
"""With the value `debug` in its environment, a process also writes debug events into its log."""


class Assignment(msgspec.Struct, frozen=True, kw_only=True):
    """A process's task, from its launcher. `socket` is the path for an ipc inbox; paths are absolute."""

    topology: str
    cluster: str
    run: str
    process: str
    number: int
    incarnation: int
    transport: str
    socket: str
    state: str
    log: str
    recording: str
    instances: tuple[Instance, ...]
    peer_timeout_ns: int
    key: str = ""
    faults: tuple[ProcessFault, ...] = ()  # those that began before the process was started
    address: str = "127.0.0.1"
    port: int = 0
    """The first of its two tcp ports: one for small messages, one for bulk. 0 lets the system choose."""
    curve: str = ""
    """The secret key of the run (CURVE). Without one, a process accepts connections only from its own computer."""
    image: int = 0
    """The number of the present snapshot of the state, or 0."""
    programs: dict[str, Rights] = {}
    """The clients with keys of their own, as in the book. Some may connect before the book comes."""
    listeners: str = ""
    """The address of the `Listeners` that keep its listening sockets."""
    failed: tuple[int, ...] = ()
    """The last incarnations in which the process, or one of its nodes, has failed."""
    environment: dict[str, str] = {}
    """The variables of `env` and `env_file`. Their values may be secret."""
    directory: str = ""
    """The working directory of the process, if it is not that of its launcher."""
    expected: dict[str, Expected] = {}
    """The launcher's record of the states of its nodes."""
    open_files: int = 0
    """The limit of open files with which its launcher was started, for the subprocesses that actors start."""


class Command(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line from the launcher: a book, a reason to stop, a node to start or to stop, faults, or a step of a snapshot.

    `faults` replace all earlier ones. The process reports their `number` when it has them.
    """

    book: Book | None = None
    stop: str = ""
    start_node: Instance | None = None
    stop_node: str = ""
    faults: tuple[ProcessFault, ...] = ()
    number: int = 0
    because: str = ""
    image: ImageStep | None = None
    expected: dict[str, Expected] = {}  # with `start_node`


class ProcessReport(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line to the launcher: `bound` with the endpoint, `life` of a node, `failed`, `faults` are set, or a step of an
    `image`.

    `keeps`: the node has a state folder. `degraded`: why it lacks its state, although it runs. If either changes when
    the node is ready already, it reports `ready` again. The state of a snapshot is `held`, `taken` or `ended` after
    those steps, or else `lost`.
    """

    event: str
    endpoint: str = ""
    node: str = ""
    state: str = ""
    because: str = ""
    number: int = 0
    keeps: bool = False
    dead_letters: dict[str, int] = {}
    """For `losses`: the dead letters so far by reason. `lost` has what may be lost with each other process."""
    lost: dict[str, int] = {}
    degraded: str = ""
    stamped: Stamped | None = None  # for `stamp`

    def line(self) -> bytes:
        """Return one line of JSON, short enough for readers with a limit."""
        return encode_line(msgspec.structs.replace(self, because=self.because[:BECAUSE_LENGTH_MAX]))


class NodeProcess:
    """The nodes of one process. Raises UserError for a kind, a setting or a state folder that is wrong."""

    def __init__(self, assignment: Assignment, report: Callable[[ProcessReport], None]) -> None:
        os.environ.update(assignment.environment)  # before a kind is imported
        if assignment.directory:
            os.chdir(assignment.directory)
        own_generators()
        self._assignment = assignment
        self._report = report
        self._started = False
        self._ended = asyncio.Event()
        self._all_stopped = asyncio.Event()
        self._kinds: dict[tuple[str, str], type[Actor]] = {}
        self._running: set[str] = set()
        self._last_report: list[ProcessReport] | None = None  # a list from the start of `stop` on
        self.looked: Callable[[], None] = lambda: None  # called each second
        self.progressed: Callable[[], None] = lambda: None  # called when a node has stopped
        self._recorder: Recorder | None = None
        self.failure: str | None = None
        self.because = "the topology goes down"  # the reason to give when it is told to stop
        self._instances: dict[str, Instance] = {}  # stopped ones included
        self._keeping: set[str] = set()  # those with a state folder
        self._degraded: dict[str, str] = {}  # as last reported for each node that is ready
        self._loop = asyncio.get_running_loop()
        self._beginning: dict[str, asyncio.TimerHandle] = {}  # nodes whose shards are awaited
        self._layouts: dict[str, Layout] = {}  # of their messages
        self._image = 0  # the number of the last one in which it took part
        self._thread = threading.get_ident()
        self._missing = ""  # why the first node has no state
        state, journals = Path(assignment.state), durable_folder(assignment.process)
        check_note(state / journals, journals, DURABLE, assignment.cluster)
        self._stamps = Stamps(state, assignment.process, assignment.cluster, assignment.expected, self._stamped)
        instances = [each for each in assignment.instances if self._has_state(each)]
        if self._missing and not instances:
            raise StateMissing(self._missing)
        self.world = LiveWorld(
            assignment.process,
            number=assignment.number,
            incarnation=assignment.incarnation,
            run=assignment.run,
            state=state,
            log=Path(assignment.log),
            prepare=self._prepare,
            image_lost=self._lose_image,
            key=assignment.key,
            peer_timeout_ns=assignment.peer_timeout_ns,
            curve=assignment.curve,
        )
        assert self.world.disk is not None, "a process has one"
        self._stamps.forget = self.world.disk.forget
        self.world.listeners = assignment.listeners
        self._health = HealthCheck(self.world.kernel, state, self.world.disk.warnings)
        self._watchdog = LoopWatchdog(self.world, assignment.curve)
        self.world.hooks.on_state = self._observe
        self.world.hooks.loaded_code = partial(self._about_code, time.time_ns())
        if assignment.image:
            self.use_image(ImageStep("join", assignment.image))
        if assignment.faults:
            self.world.use_faults(assignment.faults, "they were on before it was started")
        for instance in instances:
            self._add(instance)
        self._record()
        self._losses = ProcessReport("losses")
        self.world.kernel.log_debug = os.environ.get(LOG_LEVEL) == "debug"
        self.world.hooks.on_losses = self._report_losses
        self.world.hooks.can_be_killed = True
        self._looking = self._loop.call_later(LOOK_S, self._look)

    def _look(self) -> None:
        self._looking = self._loop.call_later(LOOK_S, self._look)
        self.world.kernel.ledger.flush()
        if self.world.lines is not None:
            self.world.lines.check_file()
        self._health.look(self._instances, self._keeping)
        for node, reported in list(self._degraded.items()):
            if self._health.degradation(node) != reported:
                self._observe(node, "ready", "")
        if because := self._stamps.look():
            self.world.kernel.life.end(None, because)
        self._report_crash()
        self.looked()

    def _report_crash(self) -> None:
        """Tell the launcher that a crash report is due."""
        if self.world.has_crash:
            self.world.has_crash = False
            self._report(ProcessReport("crash"))

    def _report_losses(self, dead_letters: dict[str, int], lost: dict[str, int]) -> None:
        """Tell the launcher what the log has, so that `ps` still counts it when this process has ended."""
        losses = ProcessReport("losses", dead_letters=dead_letters, lost=lost)
        if losses != self._losses:
            self._losses = losses
            self._report(losses)

    def _add(self, instance: Instance) -> None:
        if instance.sharding:
            self._watchdog.start()
        add_instance(self.world.kernel.life, instance, self._kind_of(instance), is_launched=True)
        self._instances[instance.name] = instance
        self._running.add(instance.name)
        self._all_stopped.clear()
        self.world.folder = Path(instance.folder)
        cell = self.world.kernel.cells[instance.name]
        masking.hide_settings(cell.given)
        cell.recorded = instance.record != "off"
        if cell.recorded:
            self._layouts |= layouts_of(cell.kind)

    def _kind_of(self, instance: Instance) -> type[Actor]:
        """Return the class of a node. To find it takes longer than to start an actor, so replicas share the result."""
        key = instance.kind, instance.folder
        if key not in self._kinds:
            kind = registry.find(instance.kind, Path(instance.folder))
            require_libraries(instance.node, getattr(kind, "__zactor_extra__", ""))
            self._kinds[key] = kind
        return self._kinds[key]

    def _about_code(self, started_ns: int) -> dict[str, Any]:
        """Return the code of this process, with which `up` and `restart` compare the source: see `zactor.upgrades`."""
        return {
            "code": dict(checksums),
            "files": loaded_files(started_ns),
            "listed": listed_folders(),
            "folders": {name: folder for name, folder in self._kinds},  # noqa: C416 - its keys are the pairs
            "interfaces": {name: msgspec.to_builtins(interface_of(kind)) for (name, _), kind in self._kinds.items()},
        }

    def _record(self) -> None:
        """Begin the recording, unless all nodes have `record: off`. If one node wants all, all are recorded in full."""
        wanted = {instance.record for instance in self._assignment.instances}
        path = Path(self._assignment.recording)
        sink = None
        if wanted - {"off"}:
            sink = Mapped(path, 0 if "full" in wanted else RING_BYTES)
            sink.put_aside = self._keep_failure
            self._recorder = Recorder(self.world.kernel, sink, self._about)
        self.world.recordings = LiveRecordings(self.world.kernel, path, sink)
        if "full" not in wanted:
            # A process that fails again and again keeps the recordings of its first and of its last failure.
            older = self._assignment.incarnation - 2
            if older in self._assignment.failed:
                put_aside(sibling(path, older))
            with contextlib.suppress(OSError):
                sibling(path, older).unlink()

    def _keep_failure(self) -> bool:
        """Keep a copy of the recording if its ring is about to overwrite the first failure. Return whether it was."""
        life = self.world.kernel.life
        path = Path(self._assignment.recording)
        before = self._assignment.incarnation - 1
        has_failed, life.has_failed = life.has_failed, False
        if has_failed and before in self._assignment.failed:
            put_aside(sibling(path, before))
        return has_failed and put_aside(path)

    def _about(self) -> dict[str, Any]:
        """Return facts for the head of a recording, which a replay needs: run, nodes, layouts of their messages."""
        nodes = {"instances": list(self._instances.values()), "layouts": self._layouts}
        return {"run": self._assignment.run, **nodes, "boot": self.world.boot}

    def _has_state(self, instance: Instance) -> bool:
        """Check the state of a node. One whose state is missing stays stopped, and the others of its process go on."""
        try:
            self._check_state(instance)
        except StateMissing as problem:
            self._missing = self._missing or str(problem)
            if len(self._assignment.instances) > 1:
                self._report(ProcessReport("life", node=instance.name, state="stopped", because=str(problem)))
            return False
        return True

    def _stamped(self, stamped: Stamped) -> None:
        """Report a stamp, from any thread."""
        if threading.get_ident() == self._thread:
            self._report(ProcessReport("stamp", stamped=stamped))
            return
        with contextlib.suppress(RuntimeError):  # the loop is closed: the process ends
            self._loop.call_soon_threadsafe(self._stamped, stamped)

    def _check_state(self, instance: Instance) -> None:
        state = Path(self._assignment.state)
        check_sharding(state, instance)
        if self._kind_of(instance).inherits or instance.sharding:
            inherit(state, instance.name, state_kind(instance), self._assignment.cluster)
        folder = state / instance.name
        check_note(folder, instance.name, state_kind(instance), self._assignment.cluster)
        self._stamps.admit(instance)
        if folder.exists() or instance.durable:
            self._keeping.add(instance.name)

    def _prepare(self, folder: str, path: Path) -> None:
        """Create a folder before its first use. This is called in any thread."""
        if folder in self._instances:
            prepare_folder(path, folder, state_kind(self._instances[folder]), self._assignment.cluster)
        elif folder == durable_folder(self._assignment.process):
            prepare_folder(path, folder, DURABLE, self._assignment.cluster)
        else:  # a folder of an actor that a node has spawned
            make_folders(path)
        self._stamps.hold(folder)
        with contextlib.suppress(RuntimeError):  # the loop is closed: the process ends
            self._loop.call_soon_threadsafe(self._keep, folder)

    def _keep(self, folder: str) -> None:
        """Report that a node has a state folder now. A node that is not ready yet reports it when it is."""
        node = next((name for name in self._instances if f"{folder}/".startswith(f"{name}/")), None)
        if node is None or node in self._keeping:
            return
        self._keeping.add(node)
        cell = self.world.kernel.cells.get(node)
        if cell is not None and cell.state == "ready":
            self._observe(node, "ready", "")

    def _observe(self, node: str, state: str, because: str, since_s: float = 0.0) -> None:
        """Report a node's state. `ready` waits for the node's shards to begin, since the loop's time `since_s`."""
        if state == "failed":
            self.failure = because
            self._ended.set()
        if node not in self._instances:
            return
        sharding = self._instances[node].sharding
        if (timer := self._beginning.pop(node, None)) is not None:
            timer.cancel()
        if state == "ready" and sharding and node not in self._degraded:
            since_s = since_s or self._loop.time()
            if self._health.is_beginning(node, self._loop.time() - since_s):
                self._beginning[node] = self._loop.call_later(BEGINNING_LOOK_S, self._observe, node, state, "", since_s)
                return
            # The shards themselves log at the level debug.
            self.world.log("info", node, "shards_ready", {"shards": sharding.shards, "copies": sharding.copies})
        degraded = self._degraded[node] = self._health.degradation(node)
        if state != "ready":
            del self._degraded[node]
        keeps = node in self._keeping
        report = ProcessReport("life", node=node, state=state, because=because, keeps=keeps, degraded=degraded)
        if state == "stopped":
            self._stamps.release(node)
            self._running.discard(node)
            self.progressed()
        if state == "stopped" and not self._running:
            self._ended.set()
            self._all_stopped.set()
            if self._last_report is not None:
                # With it the launcher stops the receivers, which must first have all that was sent to them.
                self._last_report.append(report)
                return
        self._report(report)

    def bind(self) -> str:
        """Bind the inbox. Return the endpoint."""
        assignment = self._assignment
        if assignment.transport == "tcp":
            endpoint = self.world.bind(addresses.join(assignment.address, assignment.port or "*"))
            self.world.sockets.admit(assignment.programs)
            return endpoint
        path = Path(assignment.socket)
        for left in path.parent.glob(f"{path.stem}.*") if assignment.incarnation > 1 else ():
            with contextlib.suppress(OSError, ValueError):
                if int(left.suffix[1:]) < assignment.incarnation:  # it was killed, and has left its socket
                    left.unlink()
        return self.world.bind(f"ipc://{assignment.socket}")

    def use_book(self, book: Book) -> None:
        """Use a book. The first one starts the nodes."""
        self.world.use_book(book)
        if not self._started:
            self._started = True
            self.world.kernel.life.start()

    def start_node(self, instance: Instance, expected: dict[str, Expected] | None = None) -> None:
        """Start a new or a stopped node while the others go on. Its errors are reported."""
        self._stamps.expected |= expected or {}
        try:
            self._check_state(instance)
            self._add(instance)
        except (UserError, TypeError, ValueError, OSError) as problem:
            self._report(ProcessReport("life", node=instance.name, state="stopped", because=str(problem), keeps=True))
            return
        if self._started:
            self.world.kernel.life.start_node(self.world.kernel.cells[instance.name])

    def stop_node(self, name: str, because: str) -> None:
        """Stop one node while the others go on."""
        self.world.kernel.stopping.stop_node(name, because)

    def use_faults(self, faults: tuple[ProcessFault, ...], number: int, because: str) -> None:
        """Set the faults, and report that."""
        self.world.use_faults(faults, because)
        self._report(ProcessReport("faults", number=number))

    def use_image(self, step: ImageStep) -> None:
        """Do a step of a snapshot of the state: see `zactor.live.cow_snapshot`."""
        disk, number = self.world.disk, step.number
        assert disk is not None, "a process has one"
        if step.do == "end":
            if number == self._image:
                disk.use_image(0)
            self._report(ProcessReport("image", number=number, state="ended"))
            return
        self._image = number
        if step.do == "hold":
            disk.hold(number)
            self._report(ProcessReport("image", number=number, state="held"))
        elif step.do == "take" and not disk.is_held(number):
            self._lose_image("its disk could not stand still for so long")
        else:
            disk.use_image(number, lambda: self._report(ProcessReport("image", number=number, state="taken")))

    def _lose_image(self, because: str) -> None:
        self._report(ProcessReport("image", number=self._image, state="lost", because=because))

    @property
    def stop_timeout_s(self) -> float:
        """The longest `stop_timeout` of its nodes."""
        return max((each.stop_timeout_ns for each in self._instances.values()), default=0) / 1e9

    def report_unfinished(self, what: str) -> None:
        """Report work that the end of the process has cut short, under the name of its first node without shards."""
        for node in sorted(self._instances, key=lambda name: bool(self._instances[name].sharding))[:1]:
            self._report(
                ProcessReport(
                    "life", node=node, state="stopped", because=UNFINISHED + what, keeps=node in self._keeping
                )
            )

    async def ended(self) -> None:
        """Wait until every node has stopped, or one has failed for good."""
        await self._ended.wait()

    async def stop(self) -> None:
        """Stop all nodes, say goodbye to the other processes, and free everything."""
        kernel = self.world.kernel
        self._last_report = []
        until_s = self._loop.time() + self.stop_timeout_s
        if self.failure is None and self._running:
            kernel.stopping.stop_nodes([name for name in self._instances if name in self._running], self.because)
            await self._all_stopped.wait()
        left_s = max(until_s - self._loop.time(), STOP_S) if self.failure is None else 0
        lost = await tells.finish(self.world, left_s, self.because)
        if self.failure is None:
            for name in list(kernel.cells):  # those that are no nodes, such as the store of durable actors
                kernel.life.stop(name, self.because)
        await self.world.leave(STOP_S)
        for report in self._last_report:
            self._report(report)
        if lost:
            self.report_unfinished(lost)
        kernel.ledger.close()
        self._report_crash()
        await self.close()

    async def close(self) -> None:
        """Free everything, without goodbyes: for others this is a crash, unless `stop` came before."""
        for timer in (self._looking, *self._beginning.values()):
            timer.cancel()
        self._watchdog.close()
        await self.world.close()
        self._stamps.close()
        if self._recorder is not None:
            self._recorder.close()


def calm_collector() -> None:
    """Run Python's garbage collector less often, and never over the imported modules.

    Only for a process without code of users. One with nodes has a `Collector`.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(COLLECT_AFTER, 20, 100)


def calm_allocator() -> None:
    """Have the C library keep freed memory for the next large message, as it does for small ones. glibc only.

    It would return the memory, and the system would have to provide every page again. For a block of 256 KiB that takes
    three times as long as copying it.
    """
    keep_freed_memory(KEEP_BYTES)


def encode_line(value: Any) -> bytes:
    """Return a value as a line of JSON, as launcher and process send them over pipes."""
    return encode(value) + b"\n"


Host = NodeProcess  # the former name, which programs may import
