"""The model of a checked topology: frozen values that can be sent as JSON, so that each process gets its part.

Settings and links stay as they were written. A `Process` has all that its instances need, with links resolved to names
of instances. An **instance** is one actor of a node: `store/0` of three, or `greeter`, which is alone.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Literal

import msgspec

from zactor.actor import Need
from zactor.kernel.addresses import Sharding
from zactor.supervision import SECOND_NS, Supervision
from zactor.topics import Interests, Keep
from zactor.topology.trials import Fault, Trial

GET_RESULT = "zactor.GetResult"
"""The wire name of a message that each workflow handles."""

PROCESS_COUNT_MAX = 1_000
"""Most processes of a topology. Their numbers have ten bits of each message's id, and clients have the last number."""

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
"""The parts of a node's inputs that can be recorded: the last ones, all, or none."""


CLOCK, CLOCK_KIND = "clock", "ntp.client"
"""The name and the kind of the node that every process has when the topology has a source of the time."""

Overflow = Literal["fail", "drop"]
OVERFLOWS: tuple[Overflow, ...] = ("fail", "drop")
"""Reactions to a `tell` to a full mailbox: the sender gets `Overloaded`, or the message is dropped and counted."""

MAILBOX_MAX = 1_000_000
"""Most messages that a mailbox can be set to hold."""


class Restart(msgspec.Struct, frozen=True, kw_only=True):
    """The restart settings of a topology. Missing ones are as in `Supervision`."""

    when: When = Supervision().when
    backoff_min_ns: int = Supervision().backoff_min_ns
    backoff_max_ns: int = Supervision().backoff_max_ns
    limit_count: int = Supervision().limit_count
    limit_window_ns: int = Supervision().limit_window_ns

    def supervision(self) -> Supervision:
        """Return the policy for these settings."""
        return Supervision(**msgspec.structs.asdict(self))


class Resources(msgspec.Struct, frozen=True, omit_defaults=True):
    """The resources that each actor of a node asks of Kubernetes or systemd. 0: the file names none."""

    millicores: int = 0
    memory_bytes: int = 0
    disk_bytes: int = 0


class Env(msgspec.Struct, frozen=True, omit_defaults=True):
    """`env` and `env_file` as a topology, a process or a node has them. Files are relative to the topology's folder."""

    values: dict[str, str] = {}
    files: tuple[str, ...] = ()


class SecretSource(msgspec.Struct, frozen=True, omit_defaults=True):
    """The origin of a secret: a variable, or a file that the topology names. `path` begins with the setting."""

    path: tuple[str | int, ...]
    variable: str = ""
    file: str = ""


class NodeSpec(msgspec.Struct, frozen=True):
    """A node as it was written. `replicas` is None for a node with a single instance without a number.

    `mailbox`: the most messages that it holds, if not the kind's number. `overflow`: the reaction to a full mailbox,
    unless the sender's link sets one. `hosts`: those to which its replicas are assigned in turn.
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
    """The version of its class, if that is durable."""
    stop_timeout_ns: int = STOP_TIMEOUT_NS
    env: Env = Env()
    was: str = ""
    """The name that the node had before, whose state it gets."""
    secrets: tuple[str, ...] = ()
    """The settings whose types hold a secret. This and the next fields are facts of its kind: see `facts.py`."""
    follows: tuple[str, ...] = ()
    """The roles whose links follow the replicas of their targets."""
    zoned: tuple[str, ...] = ()
    """The settings of the type `Zone`."""
    asked: bool = False
    """Whether its kind is asked before a replica goes."""
    repairs: bool = False
    """Whether a replica that has lost its state gets it back from its peers."""
    inherits: bool = False
    """`Actor.inherits_state` of its kind."""
    paths: tuple[str, ...] = ()
    """The settings whose types hold a `pathlib` path."""
    secret_files: tuple[str, ...] = ()
    """The settings that name a file with secrets, as its kind declares them."""
    handles: tuple[str, ...] = ()
    """The wire names of the messages that its kind handles."""
    listen: str = ""
    """The value of its setting `listen`, if it has one."""
    room_bytes: int = 0
    """`Actor.disk_bytes` of each replica."""
    needs: tuple[Need, ...] = ()
    sources: tuple[SecretSource, ...] = ()
    """The origins of the secrets in `settings` that are not in the topology."""
    only_drains: bool = False
    """Whether its `LetGo` only waits for work in flight, so that a pod may ask it whenever the pod ends."""
    sharding: Sharding | msgspec.UnsetType = msgspec.UNSET
    """Set for a keyed node, and for one with copies. `durable` is unset then: each instance has a folder of its own."""
    keyed: bool | msgspec.UnsetType = msgspec.UNSET
    version: int | msgspec.UnsetType = msgspec.UNSET
    """The version of its class. This and `keyed` are set together with `sharding`."""
    idle_hooks: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The methods of a keyed class that zactor calls only for an actor without keys."""
    idle_settings: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """A sentence for each setting, link or hook for steps that has no effect."""

    @property
    def is_workflow(self) -> bool:
        """Whether its class is a workflow."""
        return bool(self.keyed) and GET_RESULT in self.handles

    def addresses(self) -> list[str]:
        """Return the names to which a link to this node leads: its instances, or its own name if it is sharded."""
        return [self.name] if self.sharding else self.instances()

    def instances(self) -> list[str]:
        """Return the names of its instances: `store/0`, `store/1`, or only `greeter`."""
        if self.replicas is None:
            return [self.name]
        return [f"{self.name}/{index}" for index in range(self.replicas)]


class Topics(msgspec.Struct, frozen=True):
    """The part of an instance in publishing and subscribing."""

    subscriptions: dict[str, Interests] = {}
    subscribers: dict[str, Interests] = {}
    """The subscribers to expect at its start. Later ones announce themselves, so a change here restarts nothing."""
    keep: dict[str, Keep] = {}


class Instance(msgspec.Struct, frozen=True):
    """One actor, with all that its process needs to create it. A `./file.py` kind is relative to `folder`.

    `overflow` has the reaction to a full mailbox for those targets whose link sets one.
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
    """Unset without topics, and then not written: a pod is replaced when the written form of its instance changes."""
    durable: int | msgspec.UnsetType = msgspec.UNSET
    """The version of its class, if that is durable."""
    stop_within_ns: int | msgspec.UnsetType = msgspec.UNSET
    """Unset for the default, as `pubsub` is. Read `stop_timeout_ns`."""
    follows: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The roles whose links follow the replicas of their targets. Unset without any."""
    sharding: Sharding | msgspec.UnsetType = msgspec.UNSET
    """As in `NodeSpec`, like the next two, and with the zone of its host. A link to such a node has the node's name."""
    keyed: bool | msgspec.UnsetType = msgspec.UNSET
    version: int | msgspec.UnsetType = msgspec.UNSET

    @property
    def stop_timeout_ns(self) -> int:
        """How long this instance may work off its mail and run `on_stop`."""
        return STOP_TIMEOUT_NS if self.stop_within_ns is msgspec.UNSET else self.stop_within_ns

    @property
    def topics(self) -> Topics:
        """The subscriptions, subscribers and kept messages of this instance."""
        return Topics() if self.pubsub is msgspec.UNSET else self.pubsub


class Host(msgspec.Struct, frozen=True):
    """A computer of a topology, by the name that the file gives it.

    `address`: where other hosts reach its processes; `ssh`: where the launcher reaches it, `address` if empty. `ports`:
    the first and the last port for its processes. `zone`: hosts that fail together, such as a rack. `python`: the
    interpreter that runs zactor there; `folder`: the place of its nodes' state.
    """

    address: str
    ssh: str = ""
    ports: tuple[int, int] | None = None
    zone: str = ""
    python: str = ""
    folder: str = ""
    pod: str = ""
    """The name of the pod that this host is. Its agent calls the launcher. No file has this key."""


class Process(msgspec.Struct, frozen=True):
    """A process and its instances. Numbers count from 1 in the order of the topology.

    `host` is one of the topology's hosts, and empty where it has none.

    A process that joins a run later gets a number that no process of that run ever had, since message ids contain it.
    """

    name: str
    number: int
    transport: Transport
    instances: tuple[Instance, ...]
    host: str = ""
    env: tuple[Env, ...] = ()
    """The layers of its environment as they are written: of the topology, the process and its only node."""
    environment: dict[str, str] = {}
    """The variables that those layers set, with their files read. The values may be secret."""

    @property
    def stop_timeout_ns(self) -> int:
        """The longest `stop_timeout` of its instances."""
        return max((each.stop_timeout_ns for each in self.instances if each.node != CLOCK), default=STOP_TIMEOUT_NS)


class Topology(msgspec.Struct, frozen=True):
    """A checked file. `file` is the path as given, `folder` is absolute, `try_` are commands to suggest.

    `text` is the whole topology as one file: the text of the file, unless it has includes or variables.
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
    """The nodes that are the source of the time for all processes. Each process has an actor that asks them."""
    metrics: int | None = None
    """The port of this computer at which its counters are served. It is set by the launch, not in the file."""
    hosts: dict[str, Host] = {}
    """The computers on which it runs, in the order of the file. Without any, all processes run beside the launcher."""
    transport: Transport = TRANSPORTS[0]
    """The transport of the processes that name none."""
    env: Env = Env()
    files: tuple[str, ...] = ()
    """The data files, folders and patterns that are shipped to hosts and pods, relative to `folder`."""
    taken: dict[str, str] = {}
    """The variables of the command's environment that secrets and `env_file`s refer to. The values may be secret."""
    notices: tuple[str, ...] = ()
    """Sentences about the file that the command shows to the user. They are no errors."""
    clock_settings: dict[str, Any] = {}
    """The further settings of the actors that `clock` adds, as the file has them."""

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
        """Return the instances that serve the target of a link: itself, or all those of a sharded node."""
        node = self.nodes.get(target)
        return node.instances() if node is not None and node.sharding else [target]

    def recorded(self, record: Record) -> Topology:
        """Return the same topology with all its nodes recorded in that way."""
        nodes = {name: msgspec.structs.replace(node, record=record) for name, node in self.nodes.items()}
        processes = tuple(
            msgspec.structs.replace(
                process,
                instances=tuple(msgspec.structs.replace(each, record=record) for each in process.instances),
            )
            for process in self.processes
        )
        return msgspec.structs.replace(self, nodes=nodes, processes=processes)


def path_in(folder: str | Path, name: str) -> Path:
    """Return the path of a file that a topology in this folder names. `~/` is the user's home."""
    return Path.home() / name[2:] if name.startswith("~/") else Path(folder, name)
