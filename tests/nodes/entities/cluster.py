"""Simulated processes with real placements and copies. Their runtimes count up in each shard, and notice losses."""

from __future__ import annotations

from collections import Counter, defaultdict
from contextlib import contextmanager
from functools import partial

from nodes.entities.placement import ShardPlacement
from zactor.actor import Actor, on
from zactor.errors import Corrupt
from zactor.kernel.addresses import Sharding, instances_of
from zactor.message import Message, Ref
from zactor.replication.members.resizing import LetGo, MayGo, ResizeVerdict, Welcome, decide
from zactor.sim.launcher import SimLauncher
from zactor.sim.world import Knobs, Simulation
from zactor.stateful.entities.store import NotCached, wake
from zactor.storage.setbacks import Setback, marking
from zactor.topology.model import Instance, Process

SECOND_NS = 10**9
EVENTS_MAX = 150_000


class Count(Message[None]):
    pass


class TrialPlacement(ShardPlacement):
    def find_runtime(self):
        return self._cell.parent.actor


class CountingRuntime(Actor):
    """A `ShardRuntime`. Each record has the next number of its shard."""

    def on_start(self):
        self.cluster = cluster = self._cell.kernel.cluster
        self.name, self.node = self.ref.name, self.ref.name.partition("/")[0]
        number = int(self.name.partition("/")[2] or 0)
        zone = cluster.zones[number] if cluster.zones else ""
        self.sharding = Sharding(cluster.shards, cluster.copies, 10, int(cluster.repair_s * 1e9), zone)
        self.version, self.is_keyed, self.snapshot_bytes = cluster.version, True, cluster.snapshot_bytes
        self.troubles, self.stores, self.numbers, self.writing = {}, {}, {}, set()
        self.changed, self.known = lambda: None, self.instances()
        self.spawn(TrialPlacement, "shards")
        if cluster.write_s:
            self.every(cluster.write_s, Count())

    def instances(self):
        return instances_of(self.node, list(self._cell.kernel.peers.nodes))

    def on_instances(self, function):
        self.changed = function

    def on_copy(self, committed):
        pass

    def may_hand_over(self, number):
        return True

    def begin(self, store):
        assert store.shard not in self.stores
        self.stores[store.shard] = store
        self.cluster.served.append((store.shard, self.name, self.version))
        wake(self, partial(self._read, store))

    def _read(self, store):
        if self.stores.get(store.shard) is not store:
            return
        if self.cluster.written[store.shard] > self.version:
            store.hand_over("its rows have a later version")
            return
        try:
            rows = dict(store.scan(b"e", b"f", 1000))
        except NotCached as miss:
            store.fetch(miss, partial(self._read, store))
            return
        except Corrupt:
            return
        store.release()
        number, least = int(rows.get(b"en", 0)), self.cluster.counts[store.shard]
        store.confirm(partial(self._confirmed, store, number, least))

    def _confirmed(self, store, number, least):
        if number < least:
            self.cluster.wrongs.append(f"{self.name} serves shard {store.shard} at {number}, after {least}")
        self.numbers[store.shard] = number

    def end(self, store, because):
        assert self.stores.pop(store.shard) is store
        self.numbers.pop(store.shard, None)
        self.writing.discard(store.shard)

    @on
    def count_up(self, message: Count) -> None:
        for shard in sorted(self.numbers.keys() - self.writing) if self.cluster.is_writing else ():
            self.writing.add(shard)
            self.numbers[shard] = number = self.numbers[shard] + 1
            changes = {b"en": b"%d" % number, b"e%d" % (number % 40): b"x" * self.cluster.row_size}
            self.stores[shard].keep(changes, partial(self._kept, shard, number))

    def _kept(self, shard, number):
        cluster, now_ns = self.cluster, self.cluster.sim.now_ns
        self.writing.discard(shard)
        if number in cluster.answered[shard]:
            cluster.wrongs.append(f"shard {shard} has answered {number} twice")
        cluster.answered[shard].add(number)
        cluster.counts[shard] = max(cluster.counts[shard], number)
        cluster.written[shard] = max(cluster.written[shard], self.version)
        cluster.pause_ns = max(cluster.pause_ns, now_ns - cluster.kept_ns.get(shard, now_ns))
        cluster.kept_ns[shard] = now_ns


class Asker(Actor):
    pass


class Cluster:
    """The node `carts`, and an operator."""

    def __init__(self, count, copies, *, shards=4, seed=1, zones="", write_s=0.05, repair_s=60, knobs=None):
        self.sim = sim = Simulation(seed, knobs or Knobs(), 2 * SECOND_NS)
        self.shards, self.copies, self.zones, self.write_s, self.repair_s = shards, copies, zones, write_s, repair_s
        self.version, self.snapshot_bytes, self.is_writing = 1, 2048, True
        self.row_size = 60
        self.counts, self.written, self.answered = Counter(), Counter(), defaultdict(set)
        self.kept_ns, self.pause_ns, self.served, self.wrongs, self.events = {}, 0, [], [], []
        sim.listen.append(self.events.append)
        self.launcher, self._number, self._removed = SimLauncher(sim, None, self._fill), 0, {}
        self.add("operator", *self.names(range(count)))

    def __enter__(self):
        return self

    def __exit__(self, kind, *_error):
        failed = [each for each in self.events if each[3] in ("handler_failed", "process_ends")]
        self.sim.close()
        assert not failed, failed[0][4].get("traceback", failed[0])
        assert kind or not self.wrongs, self.wrongs

    @staticmethod
    def names(numbers):
        return tuple(f"carts/{number}" for number in numbers)

    def _fill(self, kernel, process):
        kernel.cluster = self
        kernel.life.add(process.name, Asker if process.name == "operator" else CountingRuntime)

    @property
    def members(self):
        return [name for name in self.launcher.members if name != "operator"]

    def placement(self, name):
        world = self.launcher.members[name].world
        cell = world and world.kernel.cells.get(f"{name}/shards")
        return cell.actor if cell and cell.state == "ready" else None

    def copy(self, name, shard):
        return self.launcher.members[name].world.kernel.cells[f"{name}/shards/{shard}"].actor

    def warnings(self):
        found = {name: each.early_warnings(frozenset()) for name in self.members if (each := self.placement(name))}
        return {name: warnings for name, warnings in found.items() if warnings}

    def holders(self):
        """For each shard, the processes that have its files."""
        found = defaultdict(set)
        for name in self.members:
            for folder, file in self.sim.machines[name].files if name in self.sim.machines else ():
                if folder.startswith(f"{name}/@shards/@") and file.startswith(("journal", "snapshot")):
                    found[int(folder.rpartition("@")[2])].add(int(name.partition("/")[2] or 0))
        return [found[shard] for shard in range(self.shards)]

    def forget(self, shards):
        """Accept that these shards go back."""
        for shard in shards:
            self.counts[shard], self.answered[shard] = 0, set()

    def logged(self, event):
        return [(node, fields) for _, _, node, name, fields in self.events if name == event]

    # --- time
    def run(self, seconds):
        end_ns = self.sim.now_ns + int(seconds * 1e9)
        while self.sim.now_ns < end_ns:
            self.sim.run_until(min(end_ns, self.sim.now_ns + (SECOND_NS // 20 if self.write_s else 100 * SECOND_NS)))
            assert self.sim.events < EVENTS_MAX, self.events[-20:]
            for name in self.members:
                each = self.placement(name)
                if each is not None and each.runtime.known != each.runtime.instances():
                    each.runtime.known = each.runtime.instances()
                    each.runtime.changed()

    def until(self, condition, seconds=30):
        end_ns = self.sim.now_ns + seconds * SECOND_NS
        while not condition():
            assert self.sim.now_ns < end_ns, self.warnings()
            self.run(0.05)

    def settle(self, seconds=30):
        self.until(lambda: all(map(self.placement, self.members)) and not self.warnings(), seconds)
        self.until_served()

    def until_served(self, shards=None, seconds=30):
        before = dict(self.counts)
        wanted = range(self.shards) if shards is None else shards
        if self.write_s:
            self.until(lambda: all(self.counts[shard] > before.get(shard, 0) + 1 for shard in wanted), seconds)

    def longest_pause_s(self):
        """The longest time without an answer of a shard, since the last call."""
        pause_ns, self.pause_ns = max(self.pause_ns, self.sim.now_ns - min(self.kept_ns.values())), 0
        return pause_ns / 1e9

    # --- the operator
    def tell(self, names, message, shard=None):
        self.until(lambda: self.launcher.members["operator"].ready)
        kernel = self.launcher.members["operator"].world.kernel
        path = "shards" if shard is None else f"shards/{shard}"
        return [kernel.ask(kernel.cells["operator"], Ref(f"{name}/{path}"), message, 5 * SECOND_NS) for name in names]

    def ask(self, names, message, shard=None):
        waits = self.tell(names, message, shard)
        self.until(lambda: all(wait.done for wait in waits))
        return [wait.error or wait.value for wait in waits]

    def agree(self, message, names=None, seconds=60):
        end_ns = self.sim.now_ns + seconds * SECOND_NS
        while True:
            asked = names or self.members
            answers = dict(zip(asked, self.ask(asked, message), strict=True))
            verdict = decide({name: each for name, each in answers.items() if isinstance(each, ResizeVerdict)})
            if verdict.word == "no" or (verdict.word == "yes" and ResizeVerdict in map(type, answers.values())):
                return verdict
            assert self.sim.now_ns < end_ns, (answers, self.warnings())
            self.run(0.05)

    def add(self, *names):
        for name in names:
            if name in self._removed:
                self.launcher.members[name] = self._removed.pop(name)
                self.start(name)
                continue
            self._number += 1
            instance = Instance(name, name.partition("/")[0], "counting", "", {}, {}, None)
            self.launcher.add(Process(name, self._number, "ipc", (instance,)))

    def remove(self, *names):
        for name in names:
            self.launcher.stop(name)
        self.run(0.01)
        for name in names:
            self._removed[name] = self.launcher.members.pop(name)
        self.launcher.publish()

    def resize(self, count):
        now = len(self.members)
        if count > now:
            self.add(*self.names(range(now, count)))
            return self.agree(Welcome(coming=self.names(range(now, count))))
        going = self.names(range(count, now))
        verdict = self.agree(MayGo(going=going))
        if verdict.word == "yes":
            verdict = self.agree(LetGo(going=going))
            self.remove(*going)
        return verdict

    def kill(self, *names):
        for name in names:
            self.launcher.stop(name)
            self.run(0.01)

    def start(self, *names, run_s=0):
        for name in names:
            self.launcher.let(name)
        self.run(run_s)

    def restart(self, name):
        self.kill(name)
        self.start(name)
        self.until(lambda: self.placement(name))
        self.run(0.5)

    def restart_with(self, name, files, cause=None, *, run_s=0):
        self.kill(name)
        self.put_back(name, files, cause)
        self.start(name, run_s=run_s)

    def put_back(self, name, files, cause=None):
        """Replace the folder of a process that is down."""
        machine = self.sim.machines[name]
        machine.put_back(files)
        for operation in marking(name, Setback(cause, 1_700_000_000 * SECOND_NS)) if cause else ():
            machine.do(operation)


@contextmanager
def settled(count, copies, **options):
    with Cluster(count, copies, **options) as cluster:
        cluster.settle()
        yield cluster
