"""The model of a checked topology: frozen values that can be sent as JSON, so that each process gets its part.

A `NodeSpec` has settings and links as they were written. A `Process` has all that its instances need, with links
resolved to names of instances. An **instance** is one actor of a node: `store/0` of three, or `greeter` without
replicas.
"""

from __future__ import annotations

import fnmatch
import functools
from collections.abc import Callable, Collection, Container, Iterable
from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from zactor.actor import Need
from zactor.errors import UserError
from zactor.kernel.addresses import Sharding
from zactor.supervision import SECOND_NS, Supervision
from zactor.topics import Interests, Keep
from zactor.topology.plugins.import_path import ImportPath
from zactor.topology.trials import Fault, Trial

READ_LOG = "replication.ReadLog"
"""The wire name of a message that each member of a Raft or Paxos group handles."""

GET_RESULT = "zactor.GetResult"
"""The wire name of a message that each workflow handles."""

PROCESS_COUNT_MAX = 1_000
"""Most processes of a topology. A process's number has ten bits in each message id, and clients have the last number.
"""

REPLICA_COUNT_MAX = 1_000
"""Most replicas of a node."""

INSTANCE_COUNT_MAX = 10_000
"""Most actors that a topology names. Further actors are children, which their parents spawn."""

NAME_LENGTH_MAX = 64
"""Most characters in the name of a topology, a node or a process, which become names of folders and sockets."""

PEER_TIMEOUT_NS = 5 * SECOND_NS
"""How long a process may be silent before the others count it as lost, unless the topology sets another time."""

STOP_TIMEOUT_NS = 10 * SECOND_NS
"""How long a node may work off its mail and run `on_stop`, unless the topology sets another time."""

Transport = Literal["ipc", "tcp"]
TRANSPORTS: tuple[Transport, ...] = ("ipc", "tcp")

When = Literal["failure", "always", "never"]
WHENS: tuple[When, ...] = ("failure", "always", "never")

Record = Literal["ring", "full", "off"]
RECORDS: tuple[Record, ...] = ("ring", "full", "off")
"""The values of `record`: keep a node's latest inputs, all its inputs, or none."""


CLOCK = "clock"
CLOCK_KIND = "ntp.client"
"""The name and the kind of the node that every process has when the topology has a source of the time."""

Overflow = Literal["fail", "drop"]
OVERFLOWS: tuple[Overflow, ...] = ("fail", "drop")
"""Reactions to a `tell` to a full mailbox: the sender gets `Overloaded`, or the message is dropped and counted."""

MAILBOX_MAX = 1_000_000
"""Most messages that a mailbox can be set to hold."""


STORED_KINDS = {"paxos.proposer": "paxos.replica"}
"""The shipped kinds that stored data has under another name: a state always, and a release or a backup maybe."""

_PRESENT_KINDS = {stored: kind for kind, stored in STORED_KINDS.items()}


def _take_present_kind(spec: NodeSpec | Instance) -> None:
    if spec.kind in _PRESENT_KINDS:
        msgspec.structs.force_setattr(spec, "kind", _PRESENT_KINDS[spec.kind])


class Restart(msgspec.Struct, frozen=True, kw_only=True):
    """The `restart` settings of a node. The defaults are the same as in `Supervision`."""

    when: When = Supervision().when
    backoff_min_ns: int = Supervision().backoff_min_ns
    backoff_max_ns: int = Supervision().backoff_max_ns
    limit_count: int = Supervision().limit_count
    limit_window_ns: int = Supervision().limit_window_ns

    def supervision(self) -> Supervision:
        """Return the policy for these settings."""
        return Supervision(**msgspec.structs.asdict(self))


class Resources(msgspec.Struct, frozen=True, omit_defaults=True):
    """The resources that each actor of a node asks of Kubernetes or systemd. 0 means that the file gives no value."""

    millicores: int = 0
    memory_bytes: int = 0
    disk_bytes: int = 0


class Env(msgspec.Struct, frozen=True, omit_defaults=True):
    """The keys `env` and `env_file` of a topology, a process or a node. Files are relative to the topology's folder."""

    values: dict[str, str] = {}
    files: tuple[str, ...] = ()


class SecretSource(msgspec.Struct, frozen=True, omit_defaults=True):
    """The environment variable or the file from which a secret was read. `path` leads to the secret within the
    settings.
    """

    path: tuple[str | int, ...]
    variable: str = ""
    file: str = ""


class NodeSpec(msgspec.Struct, frozen=True):
    """A node as it was written, with the facts of its kind. `replicas` is None for a single instance without a number.

    `mailbox` is the most messages that the mailbox holds; None leaves that to the kind. `overflow` is the reaction to a
    full mailbox, unless the sender's link has its own. The replicas are assigned to the `hosts` in turn.
    """

    name: str
    kind: str
    replicas: int | None
    settings: dict[str, Any]
    links: dict[str, tuple[str, ...]]
    restart: Restart | None
    record: Record = RECORDS[0]
    mailbox: int | None = None
    overflow: Overflow | None = None
    hosts: tuple[str, ...] = ()
    resources: Resources = Resources()
    subscribe: dict[str, tuple[str, ...]] = {}
    """Patterns of keys, by `NODE` or `NODE.TOPIC`."""
    keep: dict[str, Keep] = {}
    durable: int | msgspec.UnsetType = msgspec.UNSET
    """The version of the durable class; unset for any other class."""
    stop_within_ns: int | msgspec.UnsetType = msgspec.UNSET
    """The `stop_timeout`, if it is written."""
    env: Env = Env()
    was: str = ""
    """The former name of the node. The node takes over the state of that name."""
    secrets: tuple[str, ...] = ()
    """The settings whose types hold a secret. This and the next fields are facts of the kind: see `facts.py`."""
    follows: tuple[str, ...] = ()
    """The roles whose links follow the replicas of their targets."""
    zoned: tuple[str, ...] = ()
    """The settings of the type `Zone`."""
    asked: bool = False
    """Whether the kind is asked (`MayGo`) before a replica is removed."""
    repairs: bool = False
    """Whether peers restore the lost state of a replica."""
    inherits: bool = False
    """Whether replica 0 takes over the state from before the node had replicas (`Actor.inherits_state`)."""
    paths: tuple[str, ...] = ()
    """The settings whose types hold a `pathlib` path."""
    secret_files: tuple[str, ...] = ()
    """The settings that name a file with secrets, as declared by the kind."""
    handles: tuple[str, ...] = ()
    """The wire names of the messages that the kind handles."""
    listen: str = ""
    """The value of the setting `listen`, or ""."""
    room_bytes: int = 0
    """`Actor.disk_bytes` of each replica."""
    needs: tuple[Need, ...] = ()
    sources: tuple[SecretSource, ...] = ()
    """The origins of the secrets in `settings` that are not in the topology."""
    only_drains: bool = False
    """Whether the kind's `LetGo` only waits for work in flight. A pod may then send `LetGo` at each end."""
    sharding: Sharding | msgspec.UnsetType = msgspec.UNSET
    """Set for a node with keys or copies. `durable` is then unset, since each instance has its own folder."""
    keyed: bool | msgspec.UnsetType = msgspec.UNSET
    version: int | msgspec.UnsetType = msgspec.UNSET
    """The version of the class. This and `keyed` are set together with `sharding`."""
    idle_hooks: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The methods of a keyed class that zactor calls only for an actor without keys."""
    idle_settings: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """A sentence for each setting, link or hook for steps that has no effect."""
    written_secrets: tuple[tuple[str | int, ...], ...] | msgspec.UnsetType = msgspec.UNSET
    """The paths of the secrets in `settings` that have no source: they were written out, or piped in."""

    @property
    def is_only_simulated(self) -> bool:
        """Whether the node's class is an `AsyncioActor`."""
        return "asyncio.Wake" in self.handles

    @property
    def group_plugin(self) -> str:
        """For a member of a Raft or Paxos group: the plugin with the algorithm, such as `raft` or a copy. Else ""."""
        statuses = (wire.removesuffix(".Status") for wire in self.handles if wire.endswith(".Status"))
        return next(statuses, "") if READ_LOG in self.handles else ""

    @property
    def is_workflow(self) -> bool:
        """Whether the node's class is a workflow."""
        return bool(self.keyed) and GET_RESULT in self.handles

    @property
    def has_durable_state(self) -> bool:
        """Whether the node is a durable actor, or has keys or copies."""
        return bool(self.durable or self.sharding)

    @property
    def linked_nodes(self) -> set[str]:
        """The nodes to which the links lead."""
        return {node_name(target) for targets in self.links.values() for target in targets}

    def addresses(self) -> list[str]:
        """Return the targets of a link to this node: the instances, or the node's name for a sharded node."""
        return [self.name] if self.sharding else self.instances()

    def instances(self) -> list[str]:
        """Return the names of the node's instances: `store/0`, `store/1`, or only `greeter`."""
        if self.replicas is None:
            return [self.name]
        return [f"{self.name}/{index}" for index in range(self.replicas)]


class Topics(msgspec.Struct, frozen=True):
    """The subscriptions of an instance, its subscribers, and the messages that its topics keep."""

    subscriptions: dict[str, Interests] = {}
    subscribers: dict[str, Interests] = {}
    """The subscribers to expect at the start. Later subscribers announce themselves, so a change restarts nothing."""
    keep: dict[str, Keep] = {}


class Instance(msgspec.Struct, frozen=True):
    """One actor, with all that its process needs to create it. A `./file.py` kind is relative to `folder`.

    `overflow` has the reaction to a full mailbox for each linked target whose node sets a reaction.
    """

    name: str
    node: str
    kind: str
    folder: str
    settings: dict[str, Any]
    links: dict[str, tuple[str, ...]]
    restart: Restart | None
    record: Record = RECORDS[0]
    mailbox: int | None = None
    overflow: dict[str, Overflow] = {}
    pubsub: Topics | msgspec.UnsetType = msgspec.UNSET
    """Unset without topics, and then left out of the JSON: a pod is replaced when the JSON of its instance changes."""
    durable: int | msgspec.UnsetType = msgspec.UNSET
    """The version of the durable class; unset for any other class."""
    stop_within_ns: int | msgspec.UnsetType = msgspec.UNSET
    """Unset unless it is written, as `pubsub` is. Read `stop_timeout_ns`."""
    follows: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The roles whose links follow the replicas of their targets. Unset without any."""
    sharding: Sharding | msgspec.UnsetType = msgspec.UNSET
    """The node's sharding, with the zone of the host. `keyed` and `version` are as in `NodeSpec`."""
    keyed: bool | msgspec.UnsetType = msgspec.UNSET
    version: int | msgspec.UnsetType = msgspec.UNSET
    dropped_fields: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The stored fields that a return to older code has given up, such as `shop:Paid.currency`."""

    def __post_init__(self) -> None:
        _take_present_kind(self)

    @property
    def stop_timeout_ns(self) -> int:
        """How long this instance may work off its mail and run `on_stop`."""
        return STOP_TIMEOUT_NS if self.stop_within_ns is msgspec.UNSET else self.stop_within_ns

    @property
    def has_durable_state(self) -> bool:
        """Whether the instance is a durable actor, or has keys or copies."""
        return bool(self.durable or self.sharding)

    @property
    def targets(self) -> list[str]:
        """The targets of all links."""
        return [target for targets in self.links.values() for target in targets]

    @property
    def topics(self) -> Topics:
        """The subscriptions, subscribers and kept messages of this instance."""
        return Topics() if self.pubsub is msgspec.UNSET else self.pubsub


class Host(msgspec.Struct, frozen=True):
    """A computer of a topology.

    Other hosts reach its processes at `address`. The launcher reaches it at `ssh`, or else at `address`. `ports` are
    the first and the last port for its processes. Hosts of one `zone`, such as a rack, fail together. `python` is the
    interpreter that runs zactor there, and `folder` holds the state of its nodes.
    """

    address: str
    ssh: str = ""
    ports: tuple[int, int] | None = None
    zone: str = ""
    python: str = ""
    folder: str = ""
    pod: str = ""
    """The name of the pod, if this host is a pod, whose agent calls the launcher. No file has this key."""
    listen: str = ""
    """The address that its processes bind, if that is not `address`: NAT leads from `address` to it, port by port."""


class Reload(msgspec.Struct, frozen=True):
    """An order to restart a process for new code. It counts once: each deploy has another `token`."""

    token: str
    because: str


class Process(msgspec.Struct, frozen=True):
    """A process of a topology, and its instances. Numbers count from 1 in the order of the topology.

    `host` is "" in a topology without hosts. A process that joins a run later gets a number that this run has never
    used, since message ids contain the number.
    """

    name: str
    number: int
    transport: Transport
    instances: tuple[Instance, ...]
    host: str = ""
    env: tuple[Env, ...] = ()
    """The written layers of the environment: of the topology, of the process, and of its only node."""
    environment: dict[str, str] = {}
    """The variables from `env`, with all files read. The values may be secret."""
    code: str | msgspec.UnsetType = msgspec.UNSET
    """The id of the kept code that the process runs, or "" for the disk. Unset in a run without releases."""
    reload: Reload | msgspec.UnsetType = msgspec.UNSET
    import_path: ImportPath | msgspec.UnsetType = msgspec.UNSET
    """The `sys.path` of the program that has launched the topology. Unset under `zactor up`, and on other hosts."""
    taken: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    """The values of `Topology.taken` that a restart has replaced for this process. They may be secret."""

    @property
    def instance_names(self) -> list[str]:
        """The names of the instances."""
        return [each.name for each in self.instances]

    @property
    def stop_timeout_ns(self) -> int:
        """The longest `stop_timeout` of the instances, without the clock."""
        return max((each.stop_timeout_ns for each in self.instances if each.node != CLOCK), default=STOP_TIMEOUT_NS)

    def with_instances(self, instances: Iterable[Instance]) -> Process:
        """Return a copy of the process that has these instances instead."""
        return replace(self, instances=tuple(instances))


class Topology(msgspec.Struct, frozen=True):
    """A checked and placed topology. `file` is the path as given, `folder` is absolute, `try_` has commands to suggest.

    `text` is the whole topology as one file: the text of the file, unless it has includes, variables or overrides.
    """

    name: str
    file: str
    folder: str
    nodes: dict[str, NodeSpec]
    processes: tuple[Process, ...]
    try_: tuple[str, ...]
    peer_timeout_ns: int = PEER_TIMEOUT_NS
    sim: Trial | None = None
    nemesis: tuple[Fault, ...] = ()
    text: str = ""
    clock: tuple[str, ...] = ()
    """The time servers for all processes. Each process has an actor that asks these nodes."""
    metrics: int | None = None
    """The port of this computer at which the metrics are served. The launch sets the port; the file does not."""
    has_public_metrics: bool = False
    """Whether that port also serves the other users of this computer without a token."""
    hosts: dict[str, Host] = {}
    """The computers by name, in the order of the file. Without hosts, all processes run beside the launcher."""
    transport: Transport = TRANSPORTS[0]
    """The transport of the processes that name none."""
    env: Env = Env()
    files: tuple[str, ...] = ()
    """The data files, folders and patterns that are shipped to hosts and pods, relative to `folder`."""
    taken: dict[str, str] = {}
    """The variables of the command's environment that secrets and `env_file`s refer to. The values may be secret."""
    notices: tuple[str, ...] = ()
    """Remarks about the file that the command shows to the user. They are no errors."""
    clock_settings: dict[str, Any] = {}
    """The written settings for the clock actor of each process, such as `step_max`."""
    liveness_timeout_ns: int = 0
    """The silence of a process after which its pod fails the liveness probe; 0 for never."""

    def __post_init__(self) -> None:
        for node in self.nodes.values():  # not in `NodeSpec`, which also holds the unchecked kind of a file
            _take_present_kind(node)

    @property
    def instances(self) -> list[Instance]:
        """The instances of all processes."""
        return [each for process in self.processes for each in process.instances]

    @property
    def has_pods(self) -> bool:
        """Whether the topology runs in Kubernetes, where code and secrets come with an export."""
        return any(host.pod for host in self.hosts.values())

    @property
    def has_durable_state(self) -> bool:
        """Whether any node is a durable actor, or has keys or copies."""
        return any(node.has_durable_state for node in self.nodes.values())

    def homes(self) -> dict[str, str]:
        """Return the name of each instance's process."""
        return {each.name: process.name for process in self.processes for each in process.instances}

    def processes_by_name(self) -> dict[str, Process]:
        """Return the processes by their names."""
        return {process.name: process for process in self.processes}

    def processes_with(self, names: Container[str]) -> list[Process]:
        """Return the processes that have any of these instances."""
        return [process for process in self.processes if any(each.name in names for each in process.instances)]

    @property
    def variables(self) -> tuple[str, ...]:
        """The names of the variables that are needed to read this topology again."""
        return tuple(self.taken)

    @property
    def secret_sources(self) -> tuple[str, ...]:
        """The absolute paths of the files from which secrets came."""
        files = {each.file: None for node in self.nodes.values() for each in node.sources if each.file}
        return tuple(str(path_in(self.folder, file)) for file in files)

    def behind(self, target: str) -> list[str]:
        """Return the instances that serve the target of a link: all instances of a sharded node, or else the target."""
        node = self.nodes.get(target)
        return node.instances() if node is not None and node.sharding else [target]

    def recorded(self, record: Record) -> Topology:
        """Return a copy of the topology in which all nodes have this value of `record`."""
        nodes = {name: replace(node, record=record) for name, node in self.nodes.items()}
        return replace(self.with_instances(lambda each: replace(each, record=record)), nodes=nodes)

    def with_processes(self, processes: Iterable[Process]) -> Topology:
        """Return a copy of the topology that has these processes instead."""
        return replace(self, processes=tuple(processes))

    def with_instances(self, change: Callable[[Instance], Instance]) -> Topology:
        """Return a copy of the topology in which `change` has replaced each instance."""
        return self.with_processes(each.with_instances(map(change, each.instances)) for each in self.processes)

    def cut_to(self, names: Container[str]) -> tuple[Process, ...]:
        """Return the processes that have any of these instances, each with only those."""
        chosen = self.processes_with(names)
        return tuple(each.with_instances(one for one in each.instances if one.name in names) for each in chosen)


def node_name(name: str) -> str:
    """Return the node of an instance: `store` for `store/0`."""
    return name.partition("/")[0]


def file_and_class(path: Path) -> tuple[Path, str]:
    """Split `counter.py:Counter` into the file and the class. Any other path is returned with ""."""
    stem, sign, name = path.name.rpartition(".py:")
    return (path.with_name(f"{stem}.py"), name) if sign and (name.isidentifier() or not name) else (path, "")


def path_in(folder: str | Path, name: str) -> Path:
    """Return the path of a file that a topology in this folder names. `~/` is the user's home."""
    return Path.home() / name[2:] if name.startswith("~/") else Path(folder, name)


def keeps_code(running: Topology) -> bool:
    """Return whether a running topology has releases. One that runs inline or in pods has none."""
    return any(process.code is not msgspec.UNSET for process in running.processes)


def with_code(topology: Topology, code: str, processes: Collection[str] | None = None) -> Topology:
    """Return a topology in which these processes, or all, have the code with this id."""
    chosen = topology.processes_by_name() if processes is None else processes
    changed = (replace(each, code=code) if each.name in chosen else each for each in topology.processes)
    return topology.with_processes(changed)


def only_simulated_text(actor: str) -> str:
    """Return why an `AsyncioActor` gets no real process."""
    return f"{actor} is an AsyncioActor, which runs only in `zactor sim` and in tests; start its program without zactor"


def check_runs_live(topology: Topology) -> None:
    """Raise `UserError` if a node cannot run in a real process."""
    for node in topology.nodes.values():
        if node.is_only_simulated:
            raise UserError(only_simulated_text(node.name))


@functools.lru_cache(4096)
def is_like(name: str, pattern: str | None) -> bool:
    """Return whether `-n PATTERN` selects an actor. A node's name also means its replicas, children and entities."""
    return pattern is None or fnmatch.fnmatch(name, pattern) or name.startswith((f"{pattern}/", f"{pattern}:"))
