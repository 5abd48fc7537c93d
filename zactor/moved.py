"""Former names: a program that imports a module or a name of 0.1.0 gets the thing itself, where it is today.

A module that moves gets a row in `MOVED`. A name that goes to another module gets one in `MOVED_NAMES`. A class or a
function that is renamed keeps an alias at the end of its module. `tests/compatibility` imports every former name.
"""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import Any

_KERNEL = "cell cycles inspection life mailroom tap waits wire"

MOVED = {f"zactor.{name}": f"zactor.kernel.{name}" for name in _KERNEL.split()} | {
    "zactor.heartbeat": "zactor.kernel.peers",
    "zactor.neighbours": "zactor.kernel.peers",
    "zactor.peer": "zactor.kernel.link",
    "zactor.cli.know": "zactor.cli.commands.kinds",
    "zactor.judges.shown": "zactor.judges.deductions",
    "zactor.replication.host": "zactor.replication.service",
    "zactor.replication.storage": "zactor.replication.logfiles",
    "zactor.testing.grounds": "zactor.testing.worlds",
    "nodes.files.opened": "nodes.files.clients.fsspec_file",
    "nodes.paxos.nothing": "nodes.paxos.emptymachine",
    "zactor.clock": "zactor.clocks.clock",
    "zactor.estimator": "zactor.clocks.estimator",
    "zactor.hlc": "zactor.clocks.hlc",
    "zactor.clockstatus": "zactor.clocks.status",
    "zactor.journal": "zactor.storage.journal",
    "zactor.statefolder": "zactor.storage.statefolder",
    "zactor.durable": "zactor.storage.atomic",
    "zactor.setbacks": "zactor.storage.setbacks",
    "zactor.door": "zactor.context",
    "zactor.effects": "zactor.sansio.effects",
    "zactor.shell": "zactor.sansio.shell",
    "zactor.registry": "zactor.plugins.registry",
    "zactor.shipped": "zactor.plugins.shipped",
    "zactor.apart": "zactor.plugins.apart",
    "zactor.client": "zactor.clients.blocking",
    "zactor.async_client": "zactor.clients.aio",
    "zactor.joined": "zactor.clients.connection",
    "zactor.subscriptions": "zactor.clients.subscriptions",
    "zactor.beside": "zactor.clients.sidecar",
    "zactor.httpserver": "zactor.clients.httpserver",
    "zactor.statemachine": "zactor.replication.statemachine",
    "zactor.replicated": "zactor.replication.messages",
    "zactor.resizing": "zactor.replication.resizing",
    "zactor.text": "zactor.values.text",
    "zactor.durations": "zactor.values.durations",
    "zactor.measures": "zactor.kernel.metrics",
    "zactor.layouts": "zactor.kernel.layouts",
    "zactor.ending": "zactor.live.exit",
    "zactor.platforms": "zactor.live.platforms",
    "zactor.workload": "zactor.judges.workload",
    "zactor.launched": "zactor.launchers.launch",
    "zactor.launchers.member": "zactor.launchers.process_state",
    "zactor.launchers.prepared": "zactor.launchers.forkserver",
    "zactor.launchers.reporter": "zactor.launchers.crash_reports",
    "zactor.launchers.hosts": "zactor.launchers.remote.engine",
    "zactor.launchers.desk": "zactor.launchers.remote.protocol",
    "zactor.launchers.way": "zactor.launchers.remote.connection",
    "zactor.launchers.session": "zactor.launchers.remote.stream",
    "zactor.launchers.sources": "zactor.launchers.remote.sources",
    "zactor.launchers.reach": "zactor.launchers.remote.reachability",
    "zactor.launchers.relay": "zactor.launchers.remote.relay",
    "zactor.launchers.fetch": "zactor.launchers.remote.fetch",
    "zactor.launchers.ssh": "zactor.launchers.remote.ssh",
    "zactor.launchers.scan": "zactor.launchers.remote.scan",
    "zactor.launchers.shipping": "zactor.launchers.remote.shipping",
    "zactor.launchers.saves": "zactor.launchers.backup.archive",
    "zactor.launchers.images": "zactor.launchers.backup.coordinator",
    "zactor.launchers.places": "zactor.launchers.backup.transfer",
    "zactor.launchers.restoring": "zactor.launchers.backup.restoring",
    "zactor.launchers.keeper": "zactor.launchers.state.custodian",
    "zactor.launchers.memory": "zactor.launchers.state.memory",
    "zactor.launchers.stateplan": "zactor.launchers.state.plan",
    "zactor.launchers.statefiles": "zactor.launchers.state.files",
    "zactor.launchers.exported": "zactor.launchers.state.exports",
    "zactor.launchers.asking": "zactor.launchers.resizer",
    "zactor.launchers.folders": "zactor.home.folders",
    "zactor.launchers.books": "zactor.home.address_books",
    "zactor.launchers.keyhome": "zactor.home.keyfile",
    "zactor.launchers.programs": "zactor.home.client_keys",
    "zactor.launchers.runfiles": "zactor.home.runfiles",
    "zactor.launchers.chaos": "zactor.trials.chaos",
    "zactor.launchers.trial_runs": "zactor.trials.recorded_sim",
    "zactor.live.sockets": "zactor.live.net.sockets",
    "zactor.live.transport": "zactor.live.net.transport",
    "zactor.live.ipc": "zactor.live.net.ipc",
    "zactor.live.zmtp": "zactor.live.net.zmtp",
    "zactor.live.tcp": "zactor.live.net.tcp",
    "zactor.live.handshakes": "zactor.live.net.handshakes",
    "zactor.live.addresses": "zactor.live.net.addresses",
    "zactor.live.unixpath": "zactor.live.net.unixpath",
    "zactor.live.openfiles": "zactor.live.net.openfiles",
    "zactor.live.tunnel": "zactor.live.net.tunnel",
    "zactor.live.doorkeeper": "zactor.live.net.tcp_monitor",
    "zactor.live.keys": "zactor.live.net.curve",
    "zactor.live.library": "zactor.live.net.zmq_info",
    "zactor.live.inquiry": "zactor.live.net.book_client",
    "zactor.live.host": "zactor.live.process",
    "zactor.live.reception": "zactor.live.book_server",
    "zactor.live.lookout": "zactor.live.health",
    "zactor.live.leftovers": "zactor.live.orphans",
    "zactor.live.printed": "zactor.live.stdout",
    "zactor.live.status": "zactor.live.http",
    "zactor.live.image": "zactor.live.cow_snapshot",
    "zactor.debug.recorder": "zactor.recording.recorder",
    "zactor.debug.tape": "zactor.recording.tape",
    "zactor.debug.compile": "zactor.recording.compile",
    "zactor.debug.scan": "zactor.recording.scan",
    "zactor.debug.values": "zactor.recording.values",
    "zactor.debug.objects": "zactor.recording.objects",
    "zactor.debug.firstfailure": "zactor.recording.firstfailure",
    "zactor.debug.recording": "zactor.recording.file",
    "zactor.debug.code": "zactor.recording.handlers",
    "zactor.debug.story": "zactor.recording.extract",
    "zactor.debug.trialnote": "zactor.debug.sim_info",
    "zactor.debug.contents": "zactor.debug.formatting",
    "zactor.debug.losses": "zactor.debug.dead_letters",
    "zactor.debug.boundlogs": "zactor.recording.boundlogs",
    "zactor.cli.topology": "zactor.cli.commands.topology",
    "zactor.cli.save": "zactor.cli.commands.save",
    "zactor.cli.export": "zactor.cli.commands.export",
    "zactor.cli.ps": "zactor.cli.commands.ps",
    "zactor.cli.top": "zactor.cli.commands.top",
    "zactor.cli.state": "zactor.cli.commands.state",
    "zactor.cli.help": "zactor.cli.commands.help",
    "zactor.cli.kinds": "zactor.cli.commands.kinds",
    "zactor.cli.new": "zactor.cli.commands.new",
    "zactor.cli.doctor": "zactor.cli.commands.doctor",
    "zactor.cli.completion": "zactor.cli.commands.completion",
    "zactor.cli.logs": "zactor.cli.commands.logs",
    "zactor.cli.runs": "zactor.cli.commands.runs",
    "zactor.cli.lost": "zactor.cli.commands.lost",
    "zactor.cli.trace": "zactor.cli.commands.trace",
    "zactor.cli.why": "zactor.cli.commands.why",
    "zactor.cli.replay": "zactor.cli.commands.replay",
    "zactor.cli.view": "zactor.cli.commands.view",
    "zactor.cli.diagram": "zactor.cli.commands.diagram",
    "zactor.cli.diff": "zactor.cli.commands.diff",
    "zactor.cli.sim": "zactor.cli.commands.sim",
    "zactor.cli.chaos": "zactor.cli.commands.chaos",
    "zactor.cli.fault": "zactor.cli.commands.fault",
    "zactor.cli.key": "zactor.cli.commands.key",
    "zactor.cli.judge": "zactor.cli.commands.judge",
    "zactor.cli.operate": "zactor.cli.commands.lifecycle",
    "zactor.cli.nodes": "zactor.cli.commands.ask",
    "zactor.cli.up": "zactor.cli.launch",
    "zactor.cli.change": "zactor.cli.apply",
    "zactor.cli.take": "zactor.cli.takeover",
    "zactor.cli.upgrades": "zactor.cli.check_state",
    "zactor.cli.versions": "zactor.cli.check_messages",
    "zactor.cli.metrics": "zactor.cli.prometheus",
    "zactor.cli.screen": "zactor.cli.terminal",
    "zactor.cli.values": "zactor.cli.message_args",
    "zactor.cli.wholeruns": "zactor.cli.run_args",
    "zactor.cli.story": "zactor.cli.sim_log",
    "nodes.files.spelling": "nodes.files.escaping",
    "nodes.files.report": "nodes.files.cli_output",
    "nodes.files.arguments": "nodes.files.cli_paths",
    "nodes.files.s3.door": "nodes.files.s3.gateway",
    "nodes.files.metadata": "nodes.files.metaserver.actor",
    "nodes.files.reign": "nodes.files.metaserver.leadership",
    "nodes.files.keeper": "nodes.files.metaserver.repair",
    "nodes.files.balance": "nodes.files.metaserver.rebalance",
    "nodes.files.writes": "nodes.files.metaserver.open_files",
    "nodes.files.former": "nodes.files.metaserver.migrate",
    "nodes.files.namespace": "nodes.files.metaserver.namespace",
    "nodes.files.tree": "nodes.files.metaserver.tree",
    "nodes.files.inodes": "nodes.files.metaserver.inodes",
    "nodes.files.tables": "nodes.files.metaserver.tables",
    "nodes.files.servers": "nodes.files.metaserver.servers",
    "nodes.files.placement": "nodes.files.metaserver.placement",
    "nodes.files.keyorder": "nodes.files.metaserver.keyorder",
    "nodes.files.snapshots": "nodes.files.metaserver.snapshots",
    "nodes.files.actions": "nodes.files.metaserver.actions",
    "nodes.files.draining": "nodes.files.metaserver.draining",
    "nodes.files.health": "nodes.files.metaserver.health",
    "nodes.files.sweeps": "nodes.files.metaserver.sweeps",
    "nodes.files.server": "nodes.files.chunkserver.actor",
    "nodes.files.holdings": "nodes.files.chunkserver.inventory",
    "nodes.files.chaining": "nodes.files.chunkserver.chain",
    "nodes.files.store": "nodes.files.chunkserver.store",
    "nodes.files.chunkfiles": "nodes.files.chunkserver.chunkfiles",
    "nodes.files.segments": "nodes.files.chunkserver.segments",
    "nodes.files.segmentstore": "nodes.files.chunkserver.segmentstore",
    "nodes.files.copying": "nodes.files.chunkserver.copying",
    "nodes.files.client": "nodes.files.clients.client",
    "nodes.files.upload": "nodes.files.clients.upload",
    "nodes.files.download": "nodes.files.clients.download",
    "nodes.files.source": "nodes.files.clients.source",
    "nodes.files.windows": "nodes.files.clients.windows",
    "nodes.files.names": "nodes.files.clients.metadata",
    "nodes.files.small": "nodes.files.clients.small_files",
    "nodes.files.library": "nodes.files.clients.connect",
    "nodes.files.folders": "nodes.files.clients.trees",
    "nodes.files.local": "nodes.files.clients.localfiles",
    "nodes.files.archive": "nodes.files.clients.tar",
    "nodes.files.check": "nodes.files.clients.fsck",
    "nodes.files.filesystem": "nodes.files.clients.fsspec_fs",
    "nodes.files.fileobjects": "nodes.files.clients.fsspec_file",
    "nodes.kv.running": "nodes.kv.connection",
    "nodes.kv.holding": "nodes.kv.cli_lock",
    "nodes.kv.loading": "nodes.kv.cli_load",
    "nodes.kv.saving": "nodes.kv.export",
    "nodes.kv.words": "nodes.kv.cli_text",
    "nodes.kv.questions": "nodes.kv.queries",
    "nodes.kv.programs": "nodes.kv.subprocesses",
    "nodes.balancer.gate": "nodes.balancer.gateway",
    "nodes.balancer.worker": "nodes.balancer.demo_worker",
    "nodes.raft.operating": "nodes.raft.admin",
    "nodes.raft.joining": "nodes.raft.membership",
    "nodes.raft.replay": "nodes.raft.recovery",
    "nodes.paxos.operating": "nodes.paxos.admin",
    "zactor.replication.forming": "zactor.replication.identity",
    "zactor.replication.founding": "zactor.replication.bootstrap",
    "zactor.replication.exchange": "zactor.replication.snapshot_transfer",
    "zactor.replication.verbs": "zactor.replication.commands",
    "zactor.durability.aside": "zactor.durability.parked",
    "zactor.durability.courier": "zactor.durability.delivery",
    "zactor.durability.homes": "zactor.durability.migration",
    "zactor.durability.copies": "zactor.durability.export",
}
"""The old name of each module, and its name today."""

MOVED_NAMES: dict[str, dict[str, str]] = {
    "nodes.balancer.gate": {"nodes.balancer.actor": "SERVICES_MAX"},
    "nodes.files.keeper": {
        "nodes.files.metaserver.actions": "Note=RepairEvent Propose=ProposeChange Settings=RepairSettings"
    },
    "nodes.files.metadata": {
        "nodes.files.metaserver.leadership": "FIRST_SURVEY_S SURVEY_TIMEOUT_S LIST_TIMEOUT_S DROP_TIMEOUT_S"
        " COPY_TIMEOUT_S WORK_EVERY_S Look"
    },
    "nodes.files.s3.objects": {
        "nodes.files.s3.reads": "get_object get_object_tagging head_object",
        "nodes.files.s3.copies": "copy_object source store_copy",
        "nodes.files.s3.deletes": "delete_object delete_objects",
    },
    "zactor.cell": {"zactor.kernel.asks": "asking"},
    "zactor.cli.doctor": {"zactor.live.net.unixpath": "SOCKET_PATH_MAX"},
    "zactor.cli.logs": {"zactor.cli.loglines": "LEVEL_STYLES"},
    "zactor.cli.metrics": {"zactor.live.http": "TEXT REQUEST_SIZE_MAX REQUEST_S"},
    "zactor.cli.nodes": {"zactor.cli.commands.ps": "CELL_LENGTH_MAX"},
    "zactor.cli.up": {"zactor.launchers.faults": "Say"},
    "zactor.client": {
        "zactor.home.address_books": "BOOK",
        "zactor.clients.aio": "LOOK_S",
        "zactor.clients.connection": "REFS_MAX",
    },
    "zactor.debug.recording": {
        "zactor.recording.values": "PIECE_BYTES PIECE_BYTES_MAX Unkept PIECE_FORMAT keep unkept"
        " Lost FUNCTIONS operation_digest RECENT checksum_of freeze BYTES extension thaw",
        "zactor.recording.objects": "Unfrozen find_class",
    },
    "zactor.testing.stage": {"zactor.testing.faults": "FOR_EVER_NS Simulated"},
    "zactor.debug.replay": {"zactor.debug.outcome": "Outcome=ReplayOutcome", "zactor.debug.shown": "TEXT_LENGTH_MAX"},
    "zactor.debug.trace": {"zactor.recording.extract": "TIMER_FIELDS"},
    "zactor.durability.attributes": {"zactor.durability.opening": "rows_by_table"},
    "zactor.kernel": {"zactor.kernel.scheduler": "Kernel TURN_NS STRIDE RUN_TURNS LOUD_DEAD_LETTERS"},
    "zactor.kernel.asks": {"zactor.kernel.cancelling": "cancel_ask given_up"},
    "zactor.kernel.tasks": {"zactor.kernel.cancelling": "cancel"},
    "zactor.launchers.folders": {"zactor.home.discovery": "find_running running"},
    "zactor.launchers.hand": {
        "zactor.launchers.remote.agent": "LINE_BYTES_MAX LOOK_S TAKE Hand",
        "zactor.launchers.process_state": "STOP_S",
    },
    "zactor.live.doorkeeper": {"zactor.live.net.transport": "INTRODUCED_S STRANGERS_MAX"},
    "zactor.live.host": {"zactor.storage.statefolder": "STATE_FORMAT STATE_NOTE StateNote"},
    "zactor.live.sockets": {
        "zactor.live.net.tcp": "DRAIN_FRAMES BORROWED_BYTES SHUT_OUT OUTCASTS_MAX"
        " SOCKETS_MAX HANDSHAKE_MS NOBLOCK Socket",
        "zactor.live.net.transport": "HIGH_WATER_FRAMES",
    },
    "zactor.mailroom": {"zactor.kernel.peers": "GREETING_SIZE_MAX LOUD_STRANGERS"},
    "zactor.neighbours": {"zactor.kernel.peers": "Neighbours=Peers"},
    "zactor.peer": {
        "zactor.kernel.link": "Peer=PeerLink",
        "zactor.kernel.window": "WINDOW_FRAMES",
        "zactor.kernel.lane": "WINDOW_BYTES OUTBOX_MESSAGES OUTBOX_BYTES Closed",
    },
    "zactor.replication.host": {
        "zactor.replication.service": "Host=Service",
        "zactor.replication.snapshot_transfer": "TakeSnapshot",
    },
    "zactor.replication.storage": {
        "zactor.replication.logfiles": "Storage=LogFiles",
        "nodes.files.metaserver.migrate": "Batch",
    },
    "zactor.wire": {"zactor.kernel.lane": "Batch EMPTY frame"},
}
"""By the old name of a module: the modules that have its names today. `OLD=NEW` has also been renamed."""


def keep_former_names(name: str) -> None:
    """Let a module answer for its rows in `MOVED_NAMES`."""
    lend_names(MOVED.get(name, name), MOVED_NAMES[name])


def lend_names(name: str, homes: dict[str, str]) -> None:
    """Let the module `name` give the names of other modules, each imported when it is first used.

    The public modules are made so: a program that imports one of them pays only for the names that it takes.
    """
    names = vars(sys.modules[name])
    places = {
        each.partition("=")[0]: (module, each.rpartition("=")[2])
        for module, several in homes.items()
        for each in several.split()
    }
    earlier = names.get("__getattr__")

    def find(attribute: str) -> Any:
        if attribute in places:
            module, today = places[attribute]
            return names.setdefault(attribute, getattr(importlib.import_module(module), today))
        if f"{name}.{attribute}" in MOVED:
            return importlib.import_module(f"{name}.{attribute}")
        if earlier is None:
            raise AttributeError(f"module {names['__name__']!r} has no attribute {attribute!r}")
        return earlier(attribute)

    names["__getattr__"] = find


class _Moved:
    """Finds and loads modules by their old names, after all other finders of `import`."""

    def find_spec(self, name: str, _path: Any = None, _target: Any = None) -> ModuleSpec | None:
        """Say that an old name can be loaded."""
        return ModuleSpec(name, _Moved()) if name in MOVED else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Load the module by its name of today, and remember its spec."""
        module = importlib.import_module(MOVED[spec.name])
        self._spec = module.__spec__
        if spec.name in MOVED_NAMES:
            keep_former_names(spec.name)
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restore the module's spec, which `import` has replaced by that of the old name."""
        module.__spec__ = self._spec

    def get_code(self, name: str) -> CodeType:
        """Return the program for `python -m OLD.NAME`."""
        return compile(f"import runpy; runpy.run_module({MOVED[name]!r}, run_name='__main__')", name, "exec")


def install() -> None:
    """Let old names be imported."""
    sys.meta_path.append(_Moved())
