"""Runs the nodes of one live process: creates them from an assignment, starts them, and stops them in order.

The first address book starts the nodes, so that each node can reach its links from the start.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

import zactor.live.ports.ports
import zactor.live.state.disk  # noqa: F401 - `world.py` takes both when it needs them; here all forks share them
from zactor.account.dropped import watching_dropped
from zactor.account.files import AccountFile
from zactor.account.witness import KernelWitness
from zactor.actor import Actor
from zactor.deploys.code import kept_code, undeployed
from zactor.deploys.code.loaded_code import checksums, listed_folders, loaded_files
from zactor.errors import UserError
from zactor.kernel.actors.stopping import UNFINISHED
from zactor.kernel.caller import give_witness
from zactor.kernel.formats.layouts import Layout
from zactor.kernel.formats.reports import CodeReport
from zactor.kernel.queries.inspection import activity
from zactor.kernel.versions import layouts_of
from zactor.live import tells
from zactor.live.assignment import Assignment as Assignment
from zactor.live.assignment import Command as Command
from zactor.live.assignment import ProcessReport as ProcessReport
from zactor.live.assignment import encode_line as encode_line
from zactor.live.book import Book
from zactor.live.faults import ProcessFault
from zactor.live.interpreter.collector import Collector
from zactor.live.monitoring.health import BEGINNING_LOOK_S, LOOK_S, HealthCheck
from zactor.live.monitoring.pulse import PulseSender
from zactor.live.monitoring.stalls import StallWatch
from zactor.live.monitoring.vitals import VitalsSampler
from zactor.live.monitoring.watchdog import LoopWatchdog
from zactor.live.net import addresses
from zactor.live.output import telemetry
from zactor.live.rehearsal import is_rehearsal
from zactor.live.state.cow_snapshot import ImageStep
from zactor.live.state.stamps import Expected, StateMissing
from zactor.live.state.state_folders import StateFolders, check_sharding
from zactor.live.world import LiveWorld, own_generators
from zactor.message import MESSAGE_SIZE_MAX
from zactor.recording.file import RING_BYTES, Mapped
from zactor.recording.firstfailure import put_aside, sibling
from zactor.recording.recorder import Recorder
from zactor.recording.removal import remove_oldest, remove_recordings
from zactor.system.own_process import keep_freed_memory
from zactor.topology.facts import interface_of
from zactor.topology.instances import add_instance
from zactor.topology.model import Instance
from zactor.topology.plugins import registry
from zactor.topology.plugins.libraries import require_libraries
from zactor.values.secrets import masking

STOP_S = 0.8
"""Seconds for the last messages of nodes that have stopped to be sent."""


KEEP_BYTES = 2 * MESSAGE_SIZE_MAX
"""Bytes of freed memory that each heap of a process keeps for the next messages: twice the largest message."""

LOG_LEVEL = "ZACTOR_LOG_LEVEL"
"""With the value `debug` in its environment, a process also writes debug events into its log."""


class NodeProcess:
    """Runs a process's nodes, and reports their states. Raises `UserError` for a wrong kind, setting or state."""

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
        self._collector: Collector | None = None
        self._on_progress: Callable[[], None] = lambda: None  # see `stop`
        self._stop_until_s = 0.0  # when the time of `stop` is over
        self.failure: str | None = None
        self.because = "the topology goes down"  # the reason to give when it is told to stop
        self._instances: dict[str, Instance] = {}  # stopped ones included
        self._degraded: dict[str, str] = {}  # as last reported for each node that is ready
        self._loop = asyncio.get_running_loop()
        self._beginning: dict[str, asyncio.TimerHandle] = {}  # nodes that wait for their shards
        self._image = 0  # the number of the last snapshot in which the process took part
        self._folders = StateFolders(assignment, self._instances, report, self._on_new_folder)
        telemetry.run_setup(assignment)
        instances = self._instances_with_state()
        self._export = telemetry.span_export(assignment)  # after the imports of the kinds, which may bring a provider
        self.world = LiveWorld(
            assignment.process,
            number=assignment.number,
            incarnation=assignment.incarnation,
            run=assignment.run,
            state=self._folders.root,
            log=Path(assignment.log),
            prepare=self._folders.prepare,
            image_lost=self._lose_image,
            key=assignment.key,
            peer_timeout_ns=assignment.peer_timeout_ns,
            curve=assignment.curve,
        )
        assert self.world.disk is not None, "a process has one"
        self._folders.stamps.forget = self.world.disk.forget
        self.world.listeners = assignment.listeners
        self.world.is_rehearsal = is_rehearsal(assignment.state)
        self.world.kernel.is_on_hold = assignment.is_on_hold
        self._health = HealthCheck(self.world.kernel, self._folders.root, self.world.disk.warnings)
        self._recording = ProcessRecording(self.world, assignment, self._instances)
        self._watchdog = LoopWatchdog(self.world, assignment.curve)
        self._stalls: StallWatch | None = None
        self._vitals: VitalsSampler | None = None
        self.world.hooks.masked = masking.shown_text
        self.world.hooks.on_state = self._observe
        self.world.hooks.on_disk_failure = self._all_stopped.set  # a stop would else wait in vain
        self._account = AccountFile(Path(assignment.account)) if assignment.account else None
        self._accounting = ExitStack()
        if self._account is not None:
            give_witness(self.world.kernel, KernelWitness(self._account.note, time.monotonic))
            self._accounting.callback(self._account.close)
            self._accounting.enter_context(watching_dropped())
        telemetry.connect(self.world, self._export)
        self.world.hooks.loaded_code = partial(self._about_code, time.time_ns())
        if assignment.image:
            self.use_image(ImageStep("join", assignment.image))
        if assignment.faults:
            self.world.use_faults(assignment.faults, "the fault was set before this process started")
        for instance in instances:
            self._add(instance)
        self._recording.begin()
        self._losses = ProcessReport("losses")
        self.world.kernel.log_debug = os.environ.get(LOG_LEVEL) == "debug"
        self.world.hooks.on_draining = self._on_draining
        self.world.hooks.on_losses = self._report_losses
        self.world.hooks.on_repeated_task = partial(self._report, ProcessReport("repeat"))
        self.world.hooks.can_be_killed = True
        self._looking = self._loop.call_later(LOOK_S, self._look)
        self._pulse = PulseSender(assignment.pulse) if assignment.pulse else None

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert self._running <= self._instances.keys(), "only a known node runs"
        assert self._running == self._instances.keys() & self.world.kernel.cells.keys(), "a node runs until it stops"
        assert self._degraded.keys() | self._beginning.keys() <= self._running, "a stopped node is not ready"
        assert self._beginning.keys().isdisjoint(self._degraded), "a node is reported ready after its shards begin"
        if self._instances and self.failure is None:
            assert self._all_stopped.is_set() == (not self._running), "a stop waits exactly until no node runs"
        assert self.failure is None or self._ended.is_set(), "a failure ends the process"
        assert self._ended.is_set() or not self._last_report, "only the report of the last node is held back"

    def _look(self) -> None:
        self._looking = self._loop.call_later(LOOK_S, self._look)
        if self._stalls is not None:
            self._stalls.beat()
        self.world.kernel.ledger.flush()
        if self.world.lines is not None:
            self.world.lines.check_file()
        self._health.look(self._instances, self._folders.keeping, self._vitals.state_disk if self._vitals else None)
        for node, reported in list(self._degraded.items()):
            if self._health.degradation(node) != reported:
                self._observe(node, "ready", "")
        if because := self._folders.stamps.look():
            self.world.kernel.life.end(None, because)
        self._report_crash()
        if not self._export and telemetry.has_provider():
            self._export = telemetry.LATE_PROVIDER
            telemetry.connect(self.world, self._export)
        if self._collector is not None:
            self._collector.look()

    def adapt_collector(self) -> None:
        """Adapt the garbage collector to the kernel's work from now on. Only for a process with its own interpreter."""
        self._collector = Collector(partial(activity, self.world.kernel))
        self._collector.begin()

    def watch_stalls(self) -> None:
        """Log from now on when the loop stands still. Only for a process with its own interpreter."""
        self._stalls = StallWatch(self.world)

    def keep_vitals(self) -> None:
        """Write down the vital signs from now on. Only for a process with its own interpreter."""
        self._vitals = VitalsSampler(self._assignment, self.world.kernel.cells)
        self.world.hooks.usage = self._vitals.report

    def _report_crash(self) -> None:
        """Tell the launcher that a crash report is due, if a handler has failed since the last call."""
        if self.world.has_crash:
            self.world.has_crash = False
            self._report(ProcessReport("crash"))

    def _report_losses(self, dead_letters: dict[str, int], lost: dict[str, int]) -> None:
        """Report changed counts of losses, so that `ps` still has them when this process has ended."""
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
            self._recording.layouts |= layouts_of(cell.kind)

    def _kind_of(self, instance: Instance) -> type[Actor]:
        """Return the class of a node. The lookup takes longer than starting an actor, so replicas share the result."""
        key = instance.kind, instance.folder
        if key not in self._kinds:
            kind = registry.find(instance.kind, Path(instance.folder))
            require_libraries(instance.node, getattr(kind, "__zactor_extra__", ""))
            self._kinds[key] = kind
        return self._kinds[key]

    def _about_code(self, started_ns: int) -> CodeReport:
        """Describe the loaded code, which `up` and `restart` compare with the source: see `zactor.deploys.checks`."""
        return {
            "code": dict(checksums),
            "files": loaded_files(started_ns),
            "listed": listed_folders(),
            "undeployed": undeployed.warning(),
            "folders": {name: folder for name, folder in self._kinds},  # noqa: C416 - its keys are the pairs
            "interfaces": {name: msgspec.to_builtins(interface_of(kind)) for (name, _), kind in self._kinds.items()},
        }

    def _instances_with_state(self) -> list[Instance]:
        """Check and stamp the state of each node, and return the nodes that can start.

        A node whose state is missing is reported as stopped. If that is true of all nodes, raise `StateMissing`.
        """
        instances = []
        missing = ""
        for instance in self._assignment.instances:
            try:
                self._check_state(instance)
            except StateMissing as problem:
                missing = missing or str(problem)
                if len(self._assignment.instances) > 1:
                    self._report(ProcessReport("life", node=instance.name, state="stopped", because=str(problem)))
            else:
                instances.append(instance)
        if missing and not instances:
            raise StateMissing(missing)
        return instances

    def _check_state(self, instance: Instance) -> None:
        check_sharding(self._folders.root, instance)
        self._folders.admit(instance, inherits=self._kind_of(instance).inherits)

    def _on_new_folder(self, node: str) -> None:
        """Tell the launcher that a ready node has a state folder now. Other nodes say so when they become ready."""
        cell = self.world.kernel.cells.get(node)
        if cell is not None and cell.state == "ready":
            self._observe(node, "ready", "")

    def _observe(self, node: str, state: str, because: str, since_s: float = 0.0) -> None:
        """Report a node's life state to the launcher. End the process if a node has failed, or the last has stopped.

        `ready` is held back until the node's shards begin; the wait began at `since_s`.
        """
        because = masking.shown_text(because)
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
        keeps = node in self._folders.keeping
        report = ProcessReport("life", node=node, state=state, because=because, keeps=keeps, degraded=degraded)
        if state == "stopped":
            self._folders.stamps.release(node)
            self._running.discard(node)
            self._on_progress()
        if state == "stopped" and not self._running:
            self._ended.set()
            self._all_stopped.set()
            if self._last_report is not None:
                # After this report the launcher stops the receivers, which must first have all messages of this
                # process.
                self._last_report.append(report)
                return
        self._report(report)

    def bind(self) -> str:
        """Bind the inbox, and return its endpoint. Remove the socket files of this process's earlier incarnations."""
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
        """Pass an address book to the world. The first book starts the nodes."""
        self.world.use_book(book)
        if not self._started:
            self._started = True
            self.world.kernel.life.start()

    def start_node(self, instance: Instance, expected: dict[str, Expected] | None = None) -> None:
        """Start a new or a stopped node while the other nodes go on. An error is reported, not raised."""
        self._folders.stamps.expected |= expected or {}
        try:
            self._check_state(instance)
            self._add(instance)
        except (UserError, TypeError, ValueError, OSError) as problem:
            self._report(ProcessReport("life", node=instance.name, state="stopped", because=str(problem), keeps=True))
            return
        if self._started:
            self.world.kernel.life.start_node(self.world.kernel.cells[instance.name])

    def stop_node(self, name: str, because: str) -> None:
        self.world.hooks.is_stop_patient = True
        self.world.kernel.stopping.stop_node(name, because)

    def use_faults(self, faults: tuple[ProcessFault, ...], number: int, because: str) -> None:
        """Replace the faults of this process, and confirm command `number` to the launcher."""
        self.world.use_faults(faults, because)
        self._report(ProcessReport("faults", number=number))

    def use_image(self, step: ImageStep) -> None:
        """Do a step of a snapshot of the state: see `zactor.live.state.cow_snapshot`."""
        disk = self.world.disk
        number = step.number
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
            self._lose_image("the other processes did not pause their disks in time")
        else:
            disk.use_image(number, lambda: self._report(ProcessReport("image", number=number, state="taken")))

    def _lose_image(self, because: str) -> None:
        self._report(ProcessReport("image", number=self._image, state="lost", because=because))

    @property
    def stop_timeout_s(self) -> float:
        """The longest `stop_timeout` of the nodes, in seconds."""
        return max((each.stop_timeout_ns for each in self._instances.values()), default=0) / 1e9

    def report_unfinished(self, what: str) -> None:
        """Report work that the end of the process has cut short, under the first node without shards, if any."""
        node = min(self._instances, key=lambda name: bool(self._instances[name].sharding), default=None)
        if node is not None:
            keeps = node in self._folders.keeping
            because = UNFINISHED + masking.shown_text(what)
            self._report(ProcessReport("life", node=node, state="stopped", because=because, keeps=keeps))

    async def ended(self) -> None:
        """Wait until every node has stopped, or one has failed for good."""
        await self._ended.wait()

    def fail(self, because: str) -> None:
        """End the wait of `ended`, so that the process ends without an orderly stop. An earlier reason stays."""
        self.failure = self.failure or masking.shown_text(because)
        self._ended.set()

    def note_stop(self, because: str, *, is_patient: bool) -> None:
        """Note the launcher's reason for the `stop`, and whether that may go on while it makes progress."""
        self.because = because
        self.world.hooks.is_stop_patient = is_patient

    def _on_draining(self, node: str, left: int) -> None:
        self._stop_until_s = self._loop.time() + self.stop_timeout_s
        self._on_progress()
        self._report(ProcessReport("draining", node=node, number=left))

    async def stop(self, on_progress: Callable[[], None] = lambda: None) -> None:
        """Stop all nodes, say goodbye to the other processes, and free everything.

        `on_progress` is called each time that a node has stopped, or has got more time for its mail.
        """
        self._on_progress = on_progress
        kernel = self.world.kernel
        self._last_report = []
        self._stop_until_s = self._loop.time() + self.stop_timeout_s
        if self.failure is None and self._running:
            kernel.stopping.stop_nodes([name for name in self._instances if name in self._running], self.because)
            await self._all_stopped.wait()
        until_s = self._stop_until_s
        left_s = max(until_s - self._loop.time(), STOP_S) if self.failure is None else 0
        lost = await tells.finish(self.world, left_s, self.because)
        if self.failure is None:
            for name in list(kernel.cells):  # actors that are no nodes, such as the store of durable actors
                kernel.life.stop(name, self.because)
        if self.failure is None:
            await self.world.finish_large(until_s - self._loop.time())
        await self.world.leave(STOP_S, until_s - self._loop.time() if self.failure is None else 0)
        await telemetry.flush(self.world, self._export)
        for report in self._last_report:
            self._report(report)
        if lost:
            self.report_unfinished(lost)
        kernel.ledger.close()
        self._report_crash()
        await self.close()

    async def close(self) -> None:
        """Free everything, without goodbyes. Other processes see a crash, unless `stop` came before."""
        for timer in (self._looking, *self._beginning.values()):
            timer.cancel()
        if self._pulse is not None:
            self._pulse.close()
        self._watchdog.close()
        if self._stalls is not None:
            self._stalls.close()
        if self._vitals is not None:
            self._vitals.close()
        await self.world.close()
        self._folders.stamps.close()
        self._recording.close()
        self._accounting.close()


# --- the recording of the process, and the removal of recordings for a purge
class ProcessRecording:
    """Records the nodes of one process."""

    def __init__(self, world: LiveWorld, assignment: Assignment, instances: Mapping[str, Instance]) -> None:
        self._world = world
        self._assignment = assignment
        self._instances = instances
        self._path = Path(assignment.recording)
        self._recorder: Recorder | None = None
        self.layouts: dict[str, Layout] = {}  # of the messages of the recorded nodes

    def begin(self) -> None:
        """Begin to record, unless all nodes have `record: off`. One node with `record: full` turns the ring off.

        Without `full`, the recording of a first failure is put aside, and the oldest of the others are removed.
        """
        wanted = {instance.record for instance in self._assignment.instances}
        sink = None
        if wanted - {"off"}:
            sink = Mapped(self._path, 0 if "full" in wanted else RING_BYTES)
            sink.put_aside = self._keep_failure
            self._recorder = Recorder(self._world.kernel, sink, self._head)
        self._world.recordings = LiveRecordings(self._world, self._path, sink)
        if "full" not in wanted:
            older = self._assignment.incarnation - 2
            if older in self._assignment.failed:
                put_aside(sibling(self._path, older))
            remove_oldest(self._path)

    def close(self) -> None:
        if self._recorder is not None:
            self._recorder.close()

    def _keep_failure(self) -> bool:
        """Copy the recording, a ring buffer, before its first failure is overwritten. Return whether it was copied."""
        life = self._world.kernel.life
        has_failed = life.has_failed
        life.has_failed = False
        before = self._assignment.incarnation - 1
        if has_failed and before in self._assignment.failed:
            put_aside(sibling(self._path, before))
        return has_failed and put_aside(self._path)

    def _head(self) -> dict[str, Any]:
        """Return the facts that a replay needs at the head of the recording."""
        return {
            "run": self._assignment.run,
            "instances": list(self._instances.values()),
            "layouts": self.layouts,
            "boot": self._world.boot,
            "is_on_hold": self._assignment.is_on_hold,
            "kept_code": "" if kept_code.imported is None else kept_code.imported.known_as,
        }


class LiveRecordings:
    """Removes a topology's recordings for a purge. `sink` writes this process's recording at `path`, or is None."""

    def __init__(self, world: LiveWorld, path: Path, sink: Mapped | None) -> None:
        self._world = world
        self._kernel = world.kernel
        self._path = path
        self._sink = sink
        self._runs = path.parent.parent

    def begin_anew(self) -> list[str]:
        """Remove the recording of this process, and go on in a new file. Return the failures."""
        if isinstance(self._kernel.tap, Recorder):
            self._kernel.tap.write_waiting()
        try:
            self._path.unlink(missing_ok=True)
        except OSError as error:
            return [f"{self._path} cannot be removed: {error.strerror}"]
        recorder = self._kernel.tap
        if self._sink is not None and isinstance(recorder, Recorder):  # else a full disk has ended the recording
            recorder.begin_anew(self._sink.begin_file)
        return []

    def remove_all(self) -> list[str]:
        """Remove all closed recordings on this host, in any thread. Return the failures."""
        return remove_recordings(self._runs)

    def processes(self) -> tuple[list[str], list[str]]:
        """Return the processes that run, and the hosts on which none does."""
        assert self._world.book is not None, "the first book starts the nodes"
        entries = self._world.book.processes
        running = [name for name, entry in entries.items() if entry.endpoint]
        return running, sorted({each.host for each in entries.values()} - {entries[name].host for name in running})

    def states_aside(self, node: str) -> list[str]:
        """Describe the older states of a node that a launcher has put aside on this host, in any thread."""
        is_of_node = re.compile(rf"{re.escape(node)}(\.\d+)+").fullmatch
        return [
            f"the older state {path}" for path in sorted(self._runs.parent.glob("aside/*")) if is_of_node(path.name)
        ]


def calm_allocator() -> None:
    """Make glibc keep freed memory for the next large message, as it does for small messages.

    Else glibc returns the memory, and the system must provide every page again. For a block of 256 KiB that takes three
    times as long as copying the block.
    """
    keep_freed_memory(KEEP_BYTES)
