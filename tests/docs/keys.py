"""The keys of a topology: what each means, and an example that `test_generated.py` reads within `FRAME`."""

from __future__ import annotations

from typing import Any, NamedTuple


class Key(NamedTuple):
    """A key. `default` says in words what the model cannot say by a value."""

    example: str
    meaning: str
    default: str = ""


REQUIRED = "required"

KEYS: dict[str, dict[str, Key]] = {
    "topology": {
        "name": Key("name: shop", "The name by which commands find the topology.", REQUIRED),
        "nodes": Key("nodes: {greeter: {kind: hello.greeter}}", "The [nodes](#nodes) by their names.", REQUIRED),
        "hosts": Key("hosts: {a: {address: 10.0.0.1}}", "The [computers](#hosts) by their names.", "this computer"),
        "processes": Key(
            "processes: {front: {nodes: [greeter]}}",
            "[Processes](#processes) that hold several nodes.",
            "one process for each node",
        ),
        "clock": Key(
            "clock: {source: time}",
            "`source` names a node of the kind `ntp.server`, from which all processes get the "
            "[time](../../../../nodes/ntp/README.md). `step_max` limits how far their clocks may jump.",
        ),
        "peer_timeout": Key("peer_timeout: 2s", "A process that is silent for this time counts as lost. 100ms to 1h."),
        "liveness_timeout": Key(
            "liveness_timeout: 10m",
            "[Kubernetes restarts](../guides/deployment.md#updates-and-failures) a process that is silent for this "
            "time. 1s to 7d. It has no effect outside of a cluster.",
            "never",
        ),
        "include": Key("include: base.yaml", "Files to read first. Keys in this file [override](#includes) theirs."),
        "vars": Key("vars: {servers: 3}", "Values for [`${servers}`](#variables) elsewhere in the file."),
        "sim": Key(
            "sim: {workload: files.workload}", "The clients and checkers for [`zactor sim`](#sim) and `zactor chaos`."
        ),
        "nemesis": Key(
            "nemesis: [{at: 5s, do: kill, node: greeter}]",
            "The [faults](#faults) that `zactor sim` and `zactor chaos` inject.",
            "drawn by the seed",
        ),
        "try": Key("try: [zactor ps]", "Commands that `zactor up` suggests."),
        "transport": Key(
            "transport: tcp",
            "The default transport of all [processes](#processes). Their clients use the same transport.",
        ),
        "env": Key("env: {TZ: UTC}", "[Environment variables](#environment) of all processes.", "-"),
        "env_file": Key("env_file: .env", "Files that contain environment variables for all processes.", "-"),
        "setup": Key(
            "setup: ./telemetry.py:setup",
            "A function that [each process calls](tracing.md#set-up-each-process) at its start.",
        ),
        "files": Key(
            'files: ["*.csv"]',
            "Data files, folders and patterns that [hosts and pods get](hosts.md#what-hosts-get) beside the code.",
        ),
    },
    "nodes": {
        "kind": Key(
            "kind: hello.greeter",
            "The class of the actor: a name from `zactor kinds`, or a [file](#kinds-in-files).",
            REQUIRED,
        ),
        "replicas": Key(
            "replicas: 3",
            "The number of its actors, called `store/0`, `store/1` and so on.",
            "one, called `store`",
        ),
        "settings": Key("settings: {salutation: Hi}", "[Settings](settings.md) of the class.", "those of the class"),
        "links": Key("links: {greeter: greeter}", "[Links](#links) to other nodes."),
        "subscribe": Key("subscribe: x.news", "The [topics](topics.md#subscribe) whose messages it gets.", "-"),
        "keep": Key(
            "keep: {news: 100}", "The messages that its topics [keep](topics.md#subscribe) for late subscribers.", "-"
        ),
        "mailbox": Key("mailbox: 100", "How many messages may wait.", "`10000`, or what the class says"),
        "overflow": Key(
            "overflow: drop",
            "What happens when the mailbox is full. With `fail`, `tell` raises `Overloaded`. With `drop`, the "
            "message is dropped and counted. The key overrides the option of a link, and affects only `tell`.",
            "what the link of the sender says",
        ),
        "restart": Key("restart: {limit: 20 in 60s}", "The [restart policy](#restart).", "that of the class"),
        "record": Key("record: full", "The extent of the [recording](replay.md#recordings)."),
        "host": Key("host: b", "The host on which the node runs.", "the first host"),
        "hosts": Key(
            "hosts: [a, b]", "The hosts among which the replicas are distributed, round-robin.", "the first host"
        ),
        "resources": Key("resources: {memory: 1GiB}", "The [resources](#resources) of each replica.", "-"),
        "stop_timeout": Key(
            "stop_timeout: 1m",
            "How long a stopping node may take to handle its remaining messages and to run `on_stop`. 100ms to 1h.",
        ),
        "env": Key(
            "env: {CUDA_VISIBLE_DEVICES: 1}",
            "[Environment variables](#environment) for a node that is alone in its process.",
            "-",
        ),
        "env_file": Key("env_file: [.env]", "Files with such variables.", "-"),
        "was": Key(
            "was: welcomer",
            "The previous name of a renamed node. The node takes over the [state](state.md) that is stored under "
            "that name.",
        ),
        "copies": Key("copies: 3", "The number of [copies](copies.md) of the node's state.", "`1`"),
        "shards": Key(
            "shards: 24",
            "The number of shards of a [keyed](entities.md) node. It is fixed at the node's first start.",
            "`12`",
        ),
        "active": Key("active: 1000", "How many entities of a keyed node each process keeps in memory.", "`10000`"),
        "repair_after": Key("repair_after: 10m", "How long a copy may be missing before it is replaced.", "`60s`"),
        "hung_after": Key(
            "hung_after: 2m",
            "How long the event loop of a process may be blocked before other copies take over its shards.",
            "`30s`",
        ),
        "erase_within": Key(
            "erase_within: 10m",
            "The time within which erased and overwritten values are removed from the disks.",
            "`1h`",
        ),
    },
    "resources": {
        "cpu": Key(
            "cpu: 0.5", "The number of cores that are reserved for each replica. The replica may use more.", "`0.05`"
        ),
        "memory": Key(
            "memory: 512MiB",
            "The memory that is reserved for each replica. This is also its limit.",
            "128 MiB, no limit",
        ),
        "disk": Key("disk: 10GiB", "The size of its volume in Kubernetes.", "2 GiB, and what its kind needs"),
    },
    "restart": {
        "when": Key(
            "when: always",
            "Whether the actor and its process are restarted only after a failure, after every end, or never.",
        ),
        "backoff": Key("backoff: 100ms..10s", "The first and the longest pause before a restart.", "`100ms..10s`"),
        "limit": Key(
            "limit: 20 in 60s",
            "The most restarts that are allowed within a period. After one more failure, the node is `gone` and "
            "stays down.",
            "`5 in 60s`",
        ),
    },
    "hosts": {
        "address": Key("address: 10.0.0.2", "The address at which the other hosts reach it.", REQUIRED),
        "listen": Key("listen: 172.31.0.5", "The host's own local address, if the host is behind NAT.", "its address"),
        "ssh": Key("ssh: me@b.example.org", "The destination that ssh uses to log in to the host.", "its address"),
        "ports": Key("ports: 5000..5099", "The ports for its processes, two for each.", "any free port"),
        "zone": Key(
            "zone: rack-2", "A name for all hosts that fail together, such as those of a rack.", "the name of the host"
        ),
        "python": Key(
            "python: /opt/zactor/bin/python",
            "The Python interpreter in which zactor is installed.",
            "see [Hosts](hosts.md)",
        ),
        "folder": Key("folder: /data/zactor", "The directory for state and logs.", "`~/.zactor`"),
    },
    "processes": {
        "nodes": Key(
            'nodes: [greeter, "store/*"]',
            "The nodes in this process. A pattern matches only nodes that no process lists by name.",
            REQUIRED,
        ),
        "transport": Key(
            "transport: tcp",
            "How other processes of this computer reach it: by a socket file or by TCP on 127.0.0.1.",
            "that of the topology",
        ),
        "host": Key("host: b", "The host on which it runs.", "the first host"),
        "env": Key("env: {OMP_NUM_THREADS: 4}", "Its [environment variables](#environment).", "-"),
        "env_file": Key("env_file: .env", "Files with such variables.", "-"),
    },
    "sim": {
        "workload": Key("workload: files.workload", "The class of the clients, a subclass of `Workload`.", REQUIRED),
        "clients": Key("clients: 5", "About how many clients there are, at most 64."),
        "settings": Key("settings: {rest_ms: 20}", "Settings of the clients."),
        "links": Key("links: {metadata: metadata}", "Links of the clients.", "to the nodes that handle their messages"),
        "judges": Key(
            "judges: [linearizable, files.is_sound]",
            "The checkers: [consistency levels](judges.md#levels) for the answers that the clients got, and "
            "[invariants](extending.md#an-invariant).",
        ),
        "settles": Key("settles: [files.is_whole]", "Invariants that must hold only at the end of a run."),
        "settles_at_rest": Key(
            "settles_at_rest: true",
            "The invariants under `settles` must also [become true without further "
            "requests](simulation-rules.md#converge-without-further-requests).",
        ),
        "strict": Key(
            "strict: false",
            "With `false`, each run has a [calm start](simulation-rules.md#what-your-workload-may-assume).",
        ),
        "libraries": Key(
            "libraries: [kademlia]",
            "Modules and packages that are [checkouts of libraries](simulation-rules.md#a-checkout-of-a-library), and "
            "get virtual clocks and random numbers.",
        ),
        "real_folders": Key(
            "real_folders: [scratch]",
            "Folders whose [real files](simulation-rules.md#the-real-world) the actors may read and change. A relative "
            "path begins in the folder of the topology.",
        ),
        "unexplained": Key(
            "unexplained: report",
            "With `report`, an [unexplained trouble](simulation-rules.md#unexplained-troubles) fails its seed only if "
            "it is an exception.",
        ),
        "allow": Key(
            "allow: [TimeoutError]",
            "The [troubles that are meant](simulation-rules.md#allow-a-trouble), by exception, function or variable.",
        ),
        "down": Key(
            "down: {store: 1}",
            "How many replicas of a node may be [down or recovering](simulation-rules.md#limit-the-crashes) at once.",
            "-",
        ),
        "sometimes": Key(
            "sometimes: [journal_cut]",
            "Log events that should occur in some runs. A simulation of 100 seeds or more fails if one of these "
            "events never occurs.",
        ),
        "for": Key("for: 10s", "How long faults are injected."),
        "heal": Key("heal: 30s", "After the faults have ended, each client must make progress within this time."),
        "replicas": Key("replicas: {store: 3..5}", "For each seed, the number of replicas is chosen from this range."),
        "damage": Key(
            "damage: {store: 1}",
            "How many actors may lose synced data, either in total or for each node. `unbounded` means any number.",
        ),
        "away": Key(
            "away: store", "One replica of this node may stop permanently. The clients must make progress without it."
        ),
        "also": Key(
            "also: [stall_disk]",
            "Additional faults to inject at random: any of `busy`, `fail_restore`, `far`, `narrow`, `stall_disk` "
            "and `wrong_clock`.",
        ),
        "paths": Key(
            'paths: [{between: [store/0, "*"], delay: 75ms, bandwidth: 2Mbit/s}]',
            "[Network paths with a long delay or little bandwidth](simulation-rules.md#long-and-narrow-paths), "
            "which stay so for the whole run.",
            "-",
        ),
        "without": Key("without: [slow_disk]", "Faults to leave out of the random choice."),
        "spare": Key(
            "spare: greeter", "Nodes whose computers get no faults. Other nodes can still be cut off from them."
        ),
        "steady": Key(
            "steady: greeter", "Nodes whose computers have an exact clock. The clocks of all other computers are wrong."
        ),
        "operators": Key(
            "operators: {store: [lose_folder]}",
            "The actions that simulated [operators](simulation-rules.md#operators) perform on these nodes.",
            "-",
        ),
        "operators_every": Key("operators_every: 10s", "The time between two actions of the operators."),
        "sharding": Key(
            "sharding: {}",
            "Belongs under `sim`. For each node, it lists possible values of `copies` and `shards`, and each seed "
            "picks from them: `{carts: {copies: [1, 3]}}`. They may not exceed the node's own values.",
            "-",
        ),
        "bounds": Key(
            "bounds: {journals: tiny}",
            "Tables of [tiny values](simulation-rules.md#tiny-bounds) for zactor's internal bounds. Seeds with an even "
            "number choose from these values.",
            "-",
        ),
        "ppm": Key("ppm: 25", "The largest drift of a clock, in parts per million, at most 100,000."),
    },
}
"""All keys by the mapping in which they stand."""

DURABLE_KEYS = (
    ("nodes", "copies"),
    ("nodes", "shards"),
    ("nodes", "active"),
    ("nodes", "repair_after"),
    ("nodes", "hung_after"),
    ("nodes", "erase_within"),
    ("sim", "sharding"),
)
"""The keys that only durable applications have, each after its mapping. Their table is in the second book."""

FRAME: dict[str, Any] = {
    "name": "t",
    "hosts": {"a": {"address": "10.0.0.1"}, "b": {"address": "10.0.0.2"}},
    "nodes": {
        "greeter": {"kind": "hello.greeter"},
        "time": {"kind": "ntp.server"},
        "metadata": {"kind": "files.metadata", "links": {"servers": "store"}},
        "store": {"kind": "files.server", "replicas": 3},
        "x": {"kind": "./x.py:X", "replicas": 2},
    },
}
"""A topology in which each example has what it names."""

FILES = {
    ".env": "TZ=UTC\n",
    "prices.csv": "",
    "telemetry.py": "",
    "base.yaml": "peer_timeout: 1s\n",
    "x.py": """\
from zactor import Actor, Ref, Topic
from nodes.hello.messages import Greet


class X(Actor):
    salutation: str = "Hello"
    greeter: Ref[Greet] | None
    news: Topic


class Cart(Actor, durable=True, keyed=True):
    pass
""",
}
"""The files that the frame and the examples name."""

PLACES: dict[str, tuple[tuple[str, ...], dict[str, Any]]] = {
    "topology": ((), {}),
    "nodes": (("nodes", "x"), {}),
    "restart": (("nodes", "x", "restart"), {}),
    "resources": (("nodes", "x", "resources"), {}),
    "hosts": (("hosts", "b"), {}),
    "processes": (("processes", "front"), {"nodes": ["greeter"]}),
    "sim": (("sim",), {"workload": "files.workload"}),
}
"""Where the examples of a table stand in the frame, and what must stand beside them."""

KEYED_PLACE = (("nodes", "carts"), {"kind": "./x.py:Cart"})
"""Where the examples of the keys for keyed nodes stand."""

WORDS = {
    "node": "node: store/0",
    "between": 'between: [store/0, "*"]',
    "for": "for: 2s",
    "by": "by: 20ms",
    "bandwidth": "bandwidth: 2Mbit/s",
    "rate": "rate: 10%",
    "times": "times: 3",
    "ppm": "ppm: 200",
    "one_way": "one_way: true",
    "writing": "writing: true",
    "messages": "messages: [Greet]",
}
"""An example of each word of a fault."""

FAULT_EFFECTS = {
    "kill": "Ends the process, as `kill -9` does. With `writing`: during its next sync.",
    "power": "Cuts the power: what was not synced is lost or torn.",
    "blink": "Cuts the power of all the named nodes at the same instant.",
    "pause": "Stops the process and continues it, as SIGSTOP and SIGCONT do.",
    "busy": "Blocks the loop of the process, as a long handler does.",
    "stop": "Keeps the process down for this time, or until the clients have made progress without it.",
    "partition": "Holds all messages. After `peer_timeout` the connections end.",
    "refuse": "Ends the connection when it carries one of these messages.",
    "cut": "Ends the connections.",
    "slow": "Delays all messages.",
    "far": "Delays all messages, and the handshakes of new connections.",
    "narrow": "Lets all connections between the two sides share this bandwidth, in each direction.",
    "lose": "Loses frames, which ZeroMQ never does.",
    "double": "Delivers frames twice, which ZeroMQ never does.",
    "reorder": "Delivers frames out of order, which ZeroMQ never does.",
    "slow_disk": "Makes the disk slower.",
    "stall_disk": "Blocks all syncs.",
    "full_disk": "Leaves no free space on the disk.",
    "fail_sync": "Makes the next syncs fail.",
    "fail_restore": "Breaks off the next snapshots that a Raft or Paxos peer gets, at a drawn point of `restore`. "
    "The peer halts, and is restarted after 2 s.",
    "misdirect": "Makes the next reads return other bytes of the disk.",
    "rot": "Changes synced bytes.",
    "step": "Sets the clock to another time.",
    "wrong_clock": "Sets the clock to another time, and back.",
    "drift": "Makes the clock run faster or slower.",
}
"""What each fault does, by its name."""
