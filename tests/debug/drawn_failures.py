"""Draws programs in which things go wrong, and runs them in virtual time. Each program notes what really happened.

The run leaves a folder as `zactor up` does: a recording for each life of a process, and the logs. Nothing
here knows how a tool finds an outcome.
"""

from __future__ import annotations

import contextlib
import random
from dataclasses import dataclass, field

import msgspec

from zactor import Actor, Failure, Message, Refused, on
from zactor.launchers import crash_event
from zactor.recording.file import Mapped
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import WALL_NS, Outside, Virtual
from zactor.topology.model import Instance

MS = 1_000_000
LONG_S = 20
RESTART_NS = 100 * MS
BECAUSE = "killed by SIGSEGV"
DEATHS_MAX = 6


@dataclass(eq=False)
class Step:
    """A drawn message, and what has happened to it. Times are those of the virtual world."""

    node: str
    timeout_s: float | None  # None for a tell
    delay: str
    delay_ns: int
    ending: str
    sender: str
    effects: list[Step] = field(default_factory=list)
    id: int = 0
    sent_ns: int = 0
    began_ns: int = 0
    ended_ns: int = 0
    result: str = ""  # "ok", or the class of the error that the asker got
    result_ns: int = 0

    def tree(self):
        return [self, *(step for effect in self.effects for step in effect.tree())]


class Do(Message[int]):
    step: int


class Doer(Actor):
    @on(interleave=True)
    async def do(self, message: Do) -> int:
        world = self._cell.kernel.world
        run = world.virtual
        step = run.steps[message.step]
        run.note(world, step, began_ns=run.now_ns)
        waits = [run.send(self, effect) for effect in step.effects]
        if step.delay == "sleep":
            await self.sleep(step.delay_ns / 1e9)
        elif step.delay == "compute":
            run.now_ns += step.delay_ns
        for wait in filter(None, waits):
            with contextlib.suppress(Failure):
                await wait
        run.note(world, step, ended_ns=run.now_ns)
        if step.ending == "raise":
            raise ValueError("drawn")
        if step.ending == "refuse":
            raise Refused("drawn")
        if step.ending == "die":
            run.die(world)
        return message.step


class FailingRun(Virtual):
    """The run of the program with a seed. Code that takes time delays only its own process."""

    def __init__(self, seed, folder):
        super().__init__(1)
        self.folder = folder
        self._lot = lot = random.Random(seed)
        processes = ["p", "q", "r"][: lot.randint(1, 3)]
        self.places = {node: lot.choice(processes) for node in ("a", "b", "c", "stopped")}
        self.steps = []
        self.deaths = []  # each process with the start and the end of its last pass
        self.removed = set()  # the processes that have lost a recording
        self.paused = set()  # the requests during which a process stood still
        self._deadly = self.places["a"]
        self._death_share = lot.choice([0, 0, 0.2, 0.8])
        self._free_ns = {}
        self._files = {}
        self._logs = {}
        for process in sorted({*self.places.values()}):
            self._fill(self.add(process))
        self._client = self.add("@client").life.add("@client", Outside).cell
        self.start()
        self.run(seconds=0.01)
        self._stop(self.places["stopped"])
        self.requests = [self._request() for _ in range(lot.randint(1, 3) + 5 * (self._death_share > 0.5))]
        self._end()

    # --- the program
    def _drawn(self, sender, depth):
        lot = self._lot
        node = lot.choice(["a", "a", "b", "b", "c", "c", "stopped"][: 7 if depth else 6])
        timeout_s = lot.choice([None, None, LONG_S, LONG_S, lot.choice([0.15, 0.45])])
        ending = lot.choice(["", "", "", "", "raise", "refuse"])
        deaths = sum(each.ending == "die" for each in self.steps)
        if self.places[node] == self._deadly and deaths < DEATHS_MAX and lot.random() < self._death_share:
            ending = "die"
        step = Step(
            node, timeout_s, lot.choice(["", "", "sleep", "compute"]), lot.choice([100, 300]) * MS, ending, sender
        )
        self.steps.append(step)
        step.effects = [self._drawn(node, depth + 1) for _ in range(lot.randint(0, 2 - depth))]
        return step

    def _request(self):
        step = self._drawn("@client", 0)
        process = self._lot.choice(sorted({*self.places.values()}))
        is_paused = self._lot.random() < 0.15
        if is_paused:
            self.paused.add(step)
            self.pause(process)
        self._client.kernel.run()  # reads the clock, as a real client does for each call
        self.send(self._client.actor, step)
        if is_paused:
            self.run(seconds=0.72)
            self.resume(process)
        self.run(seconds=LONG_S + 5 if any(each.ending in ("die", "raise") for each in step.tree()) else 3)
        return step

    def send(self, actor, step):
        kernel = actor._cell.kernel
        message = Do(step=self.steps.index(step))
        wait = None
        if step.timeout_s is None:
            actor.tell(kernel.ref(step.node), message)
        else:
            wait = actor.ask(kernel.ref(step.node), message, step.timeout_s)
            actor.then(wait, lambda _value, error: self._note_result(kernel.world, step, error))
        self.note(kernel.world, step, id=kernel.sequence, sent_ns=self.now_ns)
        return wait

    def _note_result(self, world, step, error):
        self.note(world, step, result="ok" if error is None else type(error).__name__, result_ns=self.now_ns)

    def note(self, world, step, **facts):
        if world.up:  # a dead process finishes its pass here, without any effect
            vars(step).update(facts)

    # --- processes
    def _fill(self, kernel):
        process = kernel.process
        world = kernel.world
        about = {"instances": self._instances(process)}
        file = self._files[process] = Mapped(self._path(world), 0, 1 << 16)
        Recorder(kernel, file, about.copy)
        for node in about["instances"]:
            kernel.life.add(node.name, Doer)
        send = world.send
        world.send = lambda *frame: not world.up or send(*frame)
        world.log = lambda level, node, event, fields: world.up and self._log(process, level, node, event, **fields)

    def _instances(self, process):
        return [Instance(node, node, "", "", {}, {}, None) for node, place in self.places.items() if place == process]

    def _path(self, world):
        return self.folder / f"{world.process}.{world.incarnation}.rec"

    def _stop(self, process):
        if self.places["stopped"] == process:
            self.processes[process].kernel.life.stop("stopped", "drawn")
            self.run(seconds=0.01)

    def _log(self, log, level, node, event, /, **fields):
        stamp = self.processes[log].kernel.hlc if log in self.processes else WALL_NS + self.now_ns
        head = {"level": level, "hlc": stamp, "node": node, "process": log.removesuffix(".out"), "event": event}
        self._logs.setdefault(log, []).append(msgspec.json.encode(head | fields) + b"\n")

    def die(self, world):
        """End a process in the middle of a handler. Its recording stays as it is now."""
        if world.up:
            world.up = False
            self.deaths.append((world.process, self._pass_ns, self.now_ns))
            self.push(self.now_ns + MS, self._restart, world, self._path(world).read_bytes())

    def _restart(self, world, recording):
        process = world.process
        self._files[process].close()
        self._path(world).write_bytes(recording)
        fields = {"because": BECAUSE, "incarnation": world.incarnation, "node": process}
        self._log(
            f"{process}.out", "error", process, "process_crashed", **fields | crash_event._running(self._path(world))
        )
        self._log("@launcher", "warning", process, "process_restarting", because=BECAUSE, delay_ns=RESTART_NS)
        self.kill(process)
        self.push(self.now_ns + RESTART_NS, self._start_again, process)

    def _start_again(self, process):
        kernel = self.restart(process)
        self._fill(kernel)
        self.publish()
        kernel.life.start()
        if self.places["stopped"] == process:
            kernel.life.stop("stopped", "drawn")

    def _happen(self, process, event):
        self._pass_ns = now_ns = self.now_ns
        if process in self._paused:
            super()._happen(process, event)
        elif self._free_ns.get(process, 0) > now_ns:
            self.push_for(process, self._free_ns[process], event)
        else:
            event()
            self._free_ns[process] = self.now_ns
            self.now_ns = now_ns

    def _end(self):
        for file in self._files.values():
            file.close()
        for name, lines in self._logs.items():
            (self.folder / f"{name}.jsonl").write_bytes(b"".join(lines))
        lives = sorted(self.folder.glob(f"{self._deadly}.*.rec"))
        for path in lives[1:-2] if self._lot.random() < 0.6 else ():
            path.unlink()
            self.removed.add(self._deadly)
