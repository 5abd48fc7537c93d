"""A recorded run in virtual time whose actors follow a plan, so that a test knows where the time went."""

from __future__ import annotations

import contextlib
import shutil
from functools import partial

import msgspec

from nodes.balancer.actor import Broker
from zactor import Actor, Failure, Message, Refused, Secret, method, on
from zactor.debug.request.reading import read_request
from zactor.debug.runs.sim_info import TrialNote
from zactor.debug.runs.trace import Traces
from zactor.recording.file import Mapped
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Outside, Virtual
from zactor.topology.model import Instance
from zactor.world import InThread, Sync

DELAY_NS = 300_000_000
DELAY_S = DELAY_NS / 1e9


class Plan(msgspec.Struct, frozen=True):
    node: str
    before: str = ""
    after: str = ""
    calls: tuple[Plan, ...] = ()
    is_parallel: bool = False


class Work(Message[int]):
    plan: Plan


def slow_library():
    pass


class Worker(Actor):
    @on
    async def work(self, message: Work) -> int:
        plan = message.plan
        await self._do(plan.before)
        asks = (self.ask(self._to(each.node), Work(plan=each), 5) for each in plan.calls)
        for ask in list(asks) if plan.is_parallel else asks:
            with contextlib.suppress(Failure):
                await ask
        await self._do(plan.after)
        return 7

    async def _do(self, what):
        match what.split():
            case ["sleep"]:
                await self.sleep(DELAY_S)
            case ["hang"]:
                await self.sleep(1000)
            case ["code"]:
                self.burn()
            case ["thread"]:
                await self.in_thread(slow_library)
            case ["sync"]:
                await self.disk.append("log", b"x")
                await self.disk.synced()
            case ["hold", node]:
                self.tell(self._to(node), Worker.hold())
            case ["burn", node]:
                self.tell(self._to(node), Worker.burn())
            case ["raise"]:
                raise LookupError("no ink")
            case ["refuse"]:
                raise Refused("closed")
            case ["die"]:
                self._cell.kernel.world.virtual.on_death()

    def _to(self, name):
        return self._cell.kernel.ref(name)

    @method
    async def hold(self) -> None:
        await self.sleep(DELAY_S)

    @method
    def burn(self) -> None:
        self._cell.kernel.world.virtual.now_ns += DELAY_NS

    @method
    def token(self, text: str) -> Secret:
        return Secret("hunter2-hunter2")


class PlantedRun:
    """`places` gives the process of each node. Threads and syncs take `DELAY_NS`. The node `off` is not recorded."""

    def __init__(self, folder, places, kind=Worker, balancer="", off=""):
        workers = tuple(places)
        places = places | ({balancer: balancer} if balancer else {})
        self.folder = folder
        self.virtual = virtual = Virtual(1)
        self.recorders = {}
        for process in dict.fromkeys(places.values()):
            kernel = virtual.add(process)
            nodes = [node for node in places if places[node] == process]
            records = {node: "off" if node == off else "ring" for node in nodes}
            about = {"instances": [Instance(node, node, "", "", {}, {}, None, record=records[node]) for node in nodes]}
            self.recorders[process] = Recorder(kernel, Mapped(folder / f"{process}.1.rec", 0, 1 << 18), about.copy)
            for node in nodes:
                if node == balancer:
                    kernel.life.add(node, Broker, links={"workers": workers})
                else:
                    kernel.life.add(node, kind).cell.recorded = node != off
            kernel.world.begin = partial(self._begin, process, kernel.world.begin)
        outside = virtual.add("@client").life.add("@client", Outside)
        virtual.start()
        virtual.run(seconds=0.01)
        virtual.on_death = self._die
        self._client = outside.cell.actor

    @property
    def client(self):
        self._client._cell.kernel.run()  # reads the clock, as a real client does for each call
        return self._client

    def _begin(self, process, begin, token, operation):
        delay_ns = DELAY_NS if isinstance(operation, InThread | Sync) else 0
        self.virtual.push_for(process, self.virtual.now_ns + delay_ns, partial(begin, token, operation))

    def _die(self):
        """Keep the files as a crash of the process `p` would leave them now."""
        self.folder = shutil.copytree(self.folder, self.folder / "crashed")
        stamp = self.virtual.processes["p"].wall_ns() + 10**6
        event = {"level": "warning", "hlc": stamp, "node": "p", "process": "@launcher", "event": "process_gone"}
        line = msgspec.json.encode(event | {"because": "killed by signal 11"})
        (self.folder / "@launcher.jsonl").write_bytes(line + b"\n")

    def ask(self, node, message, seconds=2.0):
        wait = self.client.ask(self.client.to(node), message, 8)
        wait.notify = lambda _wait: None
        self.virtual.run(seconds=seconds)
        return wait.id

    def work(self, plan, seconds=2.0):
        return self.ask(plan.node, Work(plan=plan), seconds)

    def traces(self, *, is_trial=False):
        events = ({"level": level, "node": node, "event": name} | rest for level, node, name, rest in self.virtual.logs)
        lines = (msgspec.json.encode(event | {"true_ns": 0}) + b"\n" for event in events)
        (self.folder / "log.jsonl").write_bytes(b"".join(lines))
        wall_ns = self.virtual.processes["@client"].wall_ns() - self.virtual.now_ns
        trial = TrialNote(seed=1, wall_ns=wall_ns, in_flight={process: [] for process in self.recorders})
        return Traces(list(self.folder.glob("*.rec")), trial=trial if is_trial else None)

    def read(self, number, traces=None):
        traces = traces or self.traces()
        return read_request(traces, traces.root_of(number), number)
