"""The rows of commands. Most run in this process. Their topology runs in real processes, which are not measured."""

from __future__ import annotations

import json
import math
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from string import Template
from typing import Any

from nodes.files.mount.mount_point import require_fuse
from tests.cli.forks import ROOT
from tests.cli.transcript import TIMEOUT_S, Place, forking, lines_until
from tests.growth.histories import history
from tests.growth.measuring import FLAT, LINEAR, Cost, Growth, Meter, Row, Scene
from tests.support.ports import free_port
from zactor.errors import UserError
from zactor.judges import History
from zactor.live.output.logs import Lines

KINDS = Path(__file__).with_name("kinds.py")


def shell(line: str, place: Place) -> None:
    done = place.shell(forking(f"set -e; {line}"))
    assert done.code == 0, (line, done)


def command(line: str, growth: Growth, before: str = "", code: int = 0) -> Row:
    """Return the row of a command line without `zactor`. `before` is for a shell, and `code` is the exit code.

    `$NAME` stands for a variable of the place.
    """

    def work(place: Place) -> None:
        done = place.command(f"zactor {Template(line).substitute(place.environment)}")
        assert done.code == code, (line, done.code, done.out[-1000:], done.err[-1000:])

    return Row(line, growth, work, partial(shell, before) if before else lambda _place: None, line)


def command_apart(line: str, growth: Growth, ready: str = "", then: str = "") -> Row:
    """Return the row of a command that runs in a process of its own.

    If the command goes on until a signal comes, it prints `ready` first. A shell then runs the line `then`.
    """

    def apart(place: Place, meter: Meter) -> Cost:
        measuring = f"PYTHONPATH={ROOT} exec python -m tests.growth.apart {meter.__name__} cost.json"
        process = place.start(f"{measuring} {line}", stderr=subprocess.STDOUT)
        if ready:
            said = lines_until(process, lambda lines: ready in lines[-1])
            assert process.poll() is None, (line, said)
            try:
                shell(then or "true", place)
            finally:
                process.send_signal(signal.SIGTERM)
                process.wait(TIMEOUT_S)
        rest, _ = process.communicate(timeout=TIMEOUT_S)
        assert process.returncode == 0, (line, rest[-1000:])
        cost: Cost = json.loads((place.folder / "cost.json").read_text())
        return cost

    return Row(line, growth, lambda _place: None, command=line, apart=apart)


def until(line: str) -> str:
    """Return a line for a shell that repeats a line until that succeeds."""
    return f"until {line}; do sleep 0.2; done"


def scene(
    name: str, size: int, things: str, fill: Callable[[Place, int], object], rows: list[Row], **more: Any
) -> Scene:
    @contextmanager
    def opened(size: int) -> Iterator[Place]:
        with closing(Place()) as place:
            place.environment["SIZE"] = str(size)
            fill(place, size)
            yield place

    return Scene(f"commands: {name}", size, things, opened, rows, **more)


def write(place: Place, nodes: dict[str, Any], **more: Any) -> None:
    """Write the topology that all commands in the place mean."""
    (place.folder / "topology.yaml").write_text(json.dumps({"name": "growth", "nodes": nodes} | more))


def start(place: Place, nodes: dict[str, Any], then: str = "", **more: Any) -> None:
    write(place, nodes, **more)
    shell(f"zactor up -d; {then}", place)


def kind(name: str, **more: Any) -> dict[str, Any]:
    return {"kind": f"{KINDS}:{name}"} | more


# --- topologies
def many_nodes(place: Place, size: int, **more: Any) -> None:
    greeters = {f"n{number}": {"kind": "hello.greeter"} for number in range(size)}
    others = {"other": {"kind": "hello.greeter"}}
    write(place, greeters | others, processes={"all": {"nodes": list(greeters)}}, **more)


def simulated_nodes(place: Place, size: int) -> None:
    many_nodes(place, size, sim={"workload": f"{KINDS}:Reader", "judges": ["linearizable"], "clients": 1})


def nodes_under_faults(place: Place, size: int) -> None:
    trial = {"workload": f"{KINDS}:Reader", "judges": ["linearizable"], "clients": 1, "for": "1s"}
    many_nodes(place, size, sim=trial, nemesis=[{"at": "100ms", "do": "kill", "node": "other"}])


def many_processes(place: Place, size: int) -> None:
    write(place, {"greeter": {"kind": "hello.greeter", "replicas": max(1, size)}})


UP_ROWS = [command_apart("up", LINEAR, ready="ready: ")]

FILE_ROWS = [
    command("check", LINEAR),
    command("graph", LINEAR),
    command("export systemd -o units", LINEAR),
    command("export kubernetes --offline -o deploy", LINEAR),
]

RUNNING_ROWS = [
    command("ps", LINEAR, before="zactor up -d"),
    command_apart("up", LINEAR),
    command("top", LINEAR),
    command("ask n0 Greet name=ada", LINEAR),
    command("send n0 Greet name=ada", LINEAR),
    command("stop n0", LINEAR),
    command("start n0", LINEAR),
    command("restart 'n*'", LINEAR),
    command("fault slow other --by 1ms", LINEAR),
    command("fault skew other --by 1ms", LINEAR),
    command("fault cut other", LINEAR),
    command("fault heal", LINEAR),
    command("fault pause other", LINEAR),
    command("fault resume", LINEAR),
    command("ls", FLAT),
    command("kill other", LINEAR),
    command("down", LINEAR),
]


def many_keys(place: Place, size: int) -> None:
    gateway = {"kind": "gateway.zeromq", "links": {"nodes": "greeter"}, "settings": {"expose": "greeter.Greet"}}
    write(place, {"greeter": {"kind": "hello.greeter"}, "api": gateway})
    for number in range(size):
        command(f"key new key{number} -t topology.yaml", FLAT).work(place)


KEY_ROWS = [
    command(f"key {line} -t topology.yaml", LINEAR) for line in ("new last", "list", "revoke last", "rotate --yes")
]


# --- runs
def long_log(place: Place, size: int) -> None:
    (place.folder / "run").mkdir()
    for process in ("back", "front"):
        stamps = range(10**18 - size * 10**9, 10**18, 10**9)  # until 01:46:40 UTC on 9 September 2001
        with closing(Lines(place.folder / f"run/{process}.jsonl", budget_bytes=1 << 30)) as lines:
            for at in stamps:
                lines.add({"level": "info", "hlc": at, "node": process, "event": "sold", "order": at % 977})


LOG_ROWS = [
    command("logs -r ./run --tail 10", FLAT),
    command("logs -r ./run --tail 10 --event sold --level info", FLAT),
    command("logs -r ./run --since 2001-09-09T01:46:30+00:00", FLAT),
    command("logs -r ./run --json --event sold --where order=7", LINEAR),
    command("logs -r ./run --grep bought", LINEAR),
    command("lost -r ./run", LINEAR),
]


def long_run(place: Place, _size: int) -> None:
    nodes = {"counter": kind("Counter", record="full"), "driver": kind("Driver", links={"counter": "counter"})}
    start(place, nodes, "zactor ask driver drive count=$SIZE --timeout 50s; zactor down")


RUN_ROWS = [
    command("logs", LINEAR),
    command("trace", LINEAR),
    command("trace drive", LINEAR),
    command("why", LINEAR),
    command("replay counter", LINEAR),
    command("replay driver", LINEAR),
    command("replay counter --changes", LINEAR),
    command("replay counter --from add --set amount=2", LINEAR),
    command("diagram drive", LINEAR),
    command("diff latest latest", LINEAR),
    command("export perfetto -o run.pftrace", LINEAR),
    command("view --html page.html", LINEAR),
]


def wide_run(place: Place, _size: int) -> None:
    nodes = {"counter": kind("Counter"), "driver": kind("Driver", links={"counter": "counter"})}
    start(place, nodes, "zactor ask driver fan_out count=$SIZE --timeout 50s")


WIDE_ROWS = [command("why", LINEAR), command("trace fan_out", LINEAR), command("ps", LINEAR)]


def many_runs(place: Place, _size: int) -> None:
    copies = "for n in $(seq 1000 $((999 + SIZE))); do cp -r $first 20200101-000000-$n; done"
    start(
        place,
        {"greeter": {"kind": "hello.greeter"}},
        f"zactor down; cd .zactor/growth/runs; first=$(ls -d 2*); {copies}",
    )


RUNS_ROWS = [
    command("runs", LINEAR),
    command("runs rm 20200101-000000-1000", LINEAR),
    command("runs prune --keep 1", LINEAR),
]


def long_history(place: Place, size: int) -> None:
    operations = history("register", size)
    events = sorted((place, each.id) for each in operations for place in (each.invoked, each.completed))
    with (place.folder / "history.jsonl").open("w") as file:
        written = History(iter(range(len(events))).__next__, "register", file.write)
        for number, each in ((number, operations[index]) for number, index in events):
            if number == each.invoked:
                written.invoke(each.client, each.call.function, *each.call.arguments)
            else:
                written.complete(each.id, each.call.result)


# --- durable state
def much_state(place: Place, _size: int) -> None:
    nodes = {
        "ledger": kind("Ledger"),
        "tally": kind("Tally", shards=2),
        "job": kind("Job", shards=2),
        "filler": kind("Filler", links={"tally": "tally", "job": "job"}),
    }
    start(place, nodes, "zactor ask ledger fill count=$SIZE; zactor ask filler fill count=$SIZE --timeout 50s")


STATE_ROWS = [
    command("state get tally:0", FLAT),
    command("state get ledger --all", LINEAR),
    command("state list tally", LINEAR),
    command("state timers ledger", LINEAR),
    command("state query 'select * from tally'", LINEAR),
    command("state upgrade tally", LINEAR),
    command("state follow job:long", LINEAR),
    command("state adopt ledger", FLAT),
    command("state save ledger ledger.state", LINEAR),
    command("state erase tally:0 --yes", FLAT),
    command("state purge-former-values tally:1 --yes", FLAT),
    command("state restore ledger ledger.state --yes", LINEAR),
    command("workflow start job:new Work", FLAT),
    command("workflow result job:long", FLAT),
    command("workflow status job:long", FLAT),
    command("workflow follow job:long", LINEAR),
    command("workflow list --limit 100000", LINEAR),
    command("workflow export -o runs.jsonl", LINEAR),
    command("workflow check", LINEAR),
    command("workflow retry job --all --status parked", LINEAR, code=1),
    command("workflow cancel job --all", LINEAR),
    command("save saved", LINEAR),
    command("restore saved --yes", LINEAR, before="zactor down"),
    command("hold list", LINEAR, before="zactor up -d --hold"),
    command("hold release", LINEAR),
]


def many_shards(place: Place, size: int) -> None:
    start(place, {"tally": kind("Tally", replicas=4, copies=3, shards=max(1, size))}, "zactor ask tally:0 add amount=1")


SHARD_ROWS = [
    command("state drain tally/3", LINEAR),
    command(
        "state recover tally",
        LINEAR,
        before="zactor stop tally/0 tally/1; " + until("zactor state recover tally --dry-run"),
    ),
]


# --- systems
def many_files(place: Place, size: int) -> None:
    (place.folder / "many").mkdir()
    for number in range(size):
        (place.folder / f"many/{number}").write_text("content")
    servers = {"kind": "files.server", "replicas": 3, "settings": {"capacity": "1GiB"}}
    start(place, {"metadata": {"kind": "files.metadata", "links": {"servers": "store"}}, "store": servers})


FS_ROWS = [
    command("fs put -r many /", LINEAR),
    command("fs get -r /many fetched", LINEAR),
    command("fs put word.txt /many/word", FLAT),
    command("fs cat /many/word", FLAT),
    command("fs stat /many/word", FLAT),
    command("fs mkdir /many/folder", FLAT),
    command("fs ls -l /many", LINEAR),
    command("fs tree", LINEAR),
    command("fs du", LINEAR),
    command("fs df", FLAT),
    command("fs fsck", LINEAR),
    command("fs snapshot /many first", FLAT),
    command("fs save many.tar /many", LINEAR),
    command("fs restore many.tar /restored", LINEAR),
    command("fs cp -r /many /copied", LINEAR),
    command("fs mv /copied /moved", FLAT),
    command("fs rm -r /moved --yes", LINEAR),
    command("fs drain -d store/2", FLAT),
    command("fs undrain store/2", FLAT),
]


USE_S3 = """
import os
from urllib.request import ProxyHandler, Request, build_opener

def call(method, path, body=None):
    url = f"http://127.0.0.1:{os.environ['PORT']}/{path}"
    request = Request(url, body, {"Content-Type": "text/plain"}, method=method)
    build_opener(ProxyHandler({})).open(request).read()

call("PUT", "bucket")
for number in range(int(os.environ["SIZE"])):
    call("PUT", f"bucket/{number}", b"content")
    call("GET", f"bucket/{number}")
call("GET", "bucket?list-type=2")
"""


def files_for_s3(place: Place, size: int) -> None:
    many_files(place, size)
    (place.folder / "use.py").write_text(USE_S3)
    place.environment["PORT"] = str(free_port())


S3_ROWS = [command_apart("fs s3 --listen 127.0.0.1:$PORT", LINEAR, ready="127.0.0.1", then="python use.py")]


def files_to_mount(place: Place, size: int) -> None:
    many_files(place, size)
    (place.folder / "mounted").mkdir()


def lacks_fuse() -> str:
    try:
        require_fuse()
    except UserError as problem:
        return str(problem)
    return ""


USE_MOUNT = "cp -r many mounted; ls -l mounted/many; cat mounted/many/*; rm -r mounted/many"
MOUNT_ROWS = [command_apart("fs mount mounted", LINEAR, ready="mounted on", then=USE_MOUNT)]

FILL_STORE = """
import asyncio, os
from nodes.kv import connect

async def fill():
    async with connect("growth") as kv:
        shared = await kv.grant(3600)
        print(shared)
        for number in range(int(os.environ["SIZE"])):
            await kv.put(b"key/%d" % number, b"value")
            await kv.put(b"leased/%d" % number, b"value", lease=shared)
            await kv.grant(3600)

asyncio.run(fill())
"""


def full_store(name: str, place: Place, _size: int) -> None:
    (place.folder / "fill.py").write_text(FILL_STORE)
    peers = {"kind": f"{name}.peer", "replicas": 3, "links": {"peers": "kv"}, "settings": {"machine": "kv.store"}}
    processes = {"third": {"nodes": ["kv/2", "spoiler"]}}
    start(place, {"kv": peers, "spoiler": kind("Spoiler")}, "python fill.py > lease", processes=processes)
    place.environment["LEASE"] = (place.folder / "lease").read_text().strip()


def diverge(name: str) -> str:
    """Return a line for a shell that makes the state of kv/2 differ, and waits until the group knows that."""
    is_known = f"zactor {name} status 2>&1 | grep -q '{name} repair kv/2'"
    return f"zactor ask spoiler spoil; zactor kv put diverging value; {until(is_known)}"


WITHOUT_QUORUM = f"zactor stop kv/1 kv/2; {until('! zactor kv status')}"

KV_ROWS = [
    command("kv get key/0", FLAT),
    command("kv put other value", FLAT),
    command("kv txn --then 'put other value'", FLAT),
    command("kv status", FLAT),
    command("kv range key --prefix", LINEAR),
    command("kv watch key --prefix --start 1 --count 3", LINEAR),
    command("kv lock name -- true", FLAT),
    command("kv elect name value -- true", FLAT),
    command("kv lease grant 1h", FLAT),
    command("kv lease ls", LINEAR),
    command("kv lease show $LEASE", LINEAR),
    command("kv save keys.kv", LINEAR),
    command("kv delete key --prefix --yes", FLAT),
    command("kv restore keys.kv --merge", LINEAR),
    command("raft status", FLAT),
    command("raft log --limit 100000", LINEAR),
    command("raft snapshot kv/0", FLAT),
    command("raft transfer", FLAT),
    command("raft repair kv/2 --yes", LINEAR, before=diverge("raft")),
    command("raft recover kv/0 --yes", FLAT, before=WITHOUT_QUORUM),
]

PAXOS_ROWS = [
    command("paxos status", FLAT),
    command("paxos log --limit 100000", LINEAR),
    command("paxos snapshot kv/0", FLAT),
    command("paxos resign", FLAT),
    command("paxos repair kv/2 --yes", LINEAR, before=diverge("paxos")),
    command("paxos recover kv/0 --yes", FLAT, before=WITHOUT_QUORUM),
]


def many_workers(place: Place, size: int) -> None:
    workers = {"kind": "balancer.worker", "replicas": size}
    pool = {"kind": "balancer.broker", "links": {"workers": "worker"}}
    start(place, {"pool": pool, "worker": workers}, processes={"workers": {"nodes": ["worker"]}})


BALANCER_ROWS = [command(f"balancer {line}", LINEAR) for line in ("status", "drain worker/0", "undrain worker/0")]


# --- clocks
def many_clocks(place: Place, size: int) -> None:
    master = {"kind": "ptp.clock", "links": {"peers": "slave"}, "settings": {"priority1": 1}}
    slaves = {"kind": "ptp.clock", "replicas": size, "links": {"peers": "master"}, "settings": {"slave_only": True}}
    start(place, {"master": master, "slave": slaves}, processes={"all": {"nodes": ["slave"]}})
    shell(until("zactor time exchange"), place)


CLOCK_ROWS = [command("time status", LINEAR, before=until("zactor time status")), command("time exchange", LINEAR)]


def many_pairs(place: Place, size: int) -> None:
    greeters = {"kind": "hello.greeter", "replicas": math.isqrt(size)}
    nodes = {"time": {"kind": "ntp.server"}, "greeter": greeters}
    start(place, nodes, until("zactor time status"), clock={"source": "time"})


def steered_clocks(place: Place, size: int) -> None:
    (place.folder / "run").mkdir()
    event = {"level": "info", "event": "clock_steered", "correction_us": 1.0, "bound_us": 2.0, "frequency_ppm": 3.0}
    with closing(Lines(place.folder / "run/clocks.jsonl")) as lines:
        for number in range(size):
            lines.add(event | {"hlc": 10**18 + number * 10**9, "node": f"clock/{number % 3}"})


SCENES = (
    scene("up with nodes", 20, "nodes", many_nodes, UP_ROWS),
    scene("up with processes", 3, "processes", many_processes, UP_ROWS, times_max=2),
    scene("chaos", 20, "nodes", nodes_under_faults, [command_apart("chaos", LINEAR)]),
    scene("a file", 20, "nodes", many_nodes, FILE_ROWS),
    scene("a simulation", 20, "nodes", simulated_nodes, [command("sim --seed 1 --for 100ms", LINEAR)]),
    scene("a topology", 20, "nodes", many_nodes, RUNNING_ROWS),
    scene("keys", 10, "keys", many_keys, KEY_ROWS),
    scene("a log", 5000, "events of each process", long_log, LOG_ROWS),
    scene("a run", 100, "asks", long_run, RUN_ROWS),
    scene("a wide request", 100, "children", wide_run, WIDE_ROWS),
    scene("runs", 10, "runs", many_runs, RUNS_ROWS),
    scene("a history", 200, "operations", long_history, [command("judge history.jsonl --level session", LINEAR)]),
    scene("state", 30, "entities, runs and steps", much_state, STATE_ROWS),
    scene("fs", 30, "files in one folder", many_files, FS_ROWS),
    scene("shards", 6, "shards", many_shards, SHARD_ROWS, times_max=1),
    scene("s3", 30, "objects in one bucket", files_for_s3, S3_ROWS),
    scene("a mount", 30, "files in one folder", files_to_mount, MOUNT_ROWS, lacks=lacks_fuse),
    scene("kv and raft", 50, "keys and leases", partial(full_store, "raft"), KV_ROWS),
    scene("paxos", 50, "keys and leases", partial(full_store, "paxos"), PAXOS_ROWS),
    scene("balancer", 10, "workers", many_workers, BALANCER_ROWS),
    scene("clocks", 10, "clocks", many_clocks, CLOCK_ROWS, times_max=1),
    scene("pairs of clocks", 20, "pairs", many_pairs, [command("time matrix", LINEAR)], times_max=2),
    scene("a plot", 300, "corrections", steered_clocks, [command("time plot -r ./run -o clocks.svg", LINEAR)]),
)
