"""Draws programs with several delays, and runs them in virtual time. Nothing here knows how a trace finds a path.

A program is the source of one actor class, so a failing seed can be read. Each delay has a line of its own.
"""

from __future__ import annotations

import random
import runpy
from collections import defaultdict
from functools import partial
from typing import NamedTuple

from zactor import Actor, ActorStopped, Failure
from zactor.debug.runs.trace import Traces
from zactor.recording.file import Mapped
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Outside, Virtual
from zactor.topology.model import Instance

MS = 1_000_000
LONG_S = 500
"""A timeout that no program reaches."""

HEAD = """\
from collections.abc import AsyncIterator

from tests.debug.drawn_programs import Probe
from zactor import method


class Drawn(Probe):
"""


class Program:
    """A drawn program. The request is the handler `h0`, and `parents` has the sender of each other handler."""

    def __init__(self, seed):
        self._lot = lot = random.Random(seed)
        self.delays = []  # nanoseconds, by the number of the delay
        self.owners = []  # the handler of each delay
        self.parents = {}
        self.nodes = {}  # by handler
        self.nodes_with_callbacks = set()
        self._interleaved = set()
        self._sources = {}
        self._handlers_left = lot.randint(2, 7)
        self._has_nest = False
        self.is_told = lot.random() < 0.12
        self._handler(None, "n0", "async" if self.is_told else "")
        self.timeout_s = round(lot.uniform(0.3, 2.5), 3) if lot.random() < 0.2 and not self.is_told else LONG_S
        self.source = HEAD + "\n".join(self._sources[name] for name in self.nodes)
        processes = [f"p{index}" for index in range(lot.randint(1, 4))]
        self.places = {node: lot.choice(processes) for node in dict.fromkeys(self.nodes.values())}
        has_wrong_clocks = lot.random() < 0.25
        offsets = (-30_000 * MS, -300 * MS, 0, 300 * MS, 30_000 * MS) if has_wrong_clocks else (0,)
        self.clocks = {process: lot.choice(offsets) for process in sorted({*self.places.values()})}

    def line_of(self, delay):
        """Return the line at which a delay begins."""
        return next(number for number, line in enumerate(self.source.splitlines(), 1) if f"delay={delay})" in line)

    def is_below(self, handler, other):
        """Return whether a handler is another one, or one of its effects."""
        return handler == other or (handler is not None and self.is_below(self.parents[handler], other))

    def _delay(self, name):
        self.delays.append(self._lot.randrange(100 * MS, 900 * MS))
        self.owners.append(name)
        return f"delay={len(self.delays) - 1}"

    def _handler(self, parent, node, sort=""):
        lot = self._lot
        name = f"h{len(self.nodes)}"
        self.nodes[name] = node
        self.parents[name] = parent
        self._handlers_left -= 1
        sort = sort or lot.choice(["async"] * 6 + ["plain", "then"])
        if sort == "stream" or lot.random() < 0.5:
            self._interleaved.add(name)
        body = [f'self.mark("{name}")', *getattr(self, f"_{sort}")(name), f'self.mark("{name} ends")']
        is_async = sort not in ("plain", "then")
        options = "idempotent=True, interleave=True" if is_async and name in self._interleaved else "idempotent=True"
        result = "AsyncIterator[int]" if sort == "stream" else "None"
        head = [f"@method({options})", f"{'async ' * is_async}def {name}(self, left: int = 0) -> {result}:"]
        if sort == "then":
            body.append("return later")
        self._sources[name] = "".join(f"    {line}\n" for line in (*head, *(f"    {line}" for line in body)))
        return name

    def _call(self, name, sort=""):
        """Return the target and the message for a new handler. It has a node of its own, or shares one."""
        holding = {self.nodes[each] for each in self.nodes.keys() - self._interleaved if self.is_below(name, each)}
        shared = sorted({*self.nodes.values()} - holding)
        node = self._lot.choice(shared) if shared and self._lot.random() < 0.3 else f"n{len(self.nodes)}"
        return f'self.to("{node}"), Drawn.{self._handler(name, node, sort)}'

    def _begun(self, name):
        """Return an expression that begins something which can be awaited."""
        lot = self._lot
        sort = lot.choice(["sleep", "thread", *["ask"] * (5 if self._handlers_left > 0 else 0)])
        if sort == "sleep":
            return f"self.sleep(self.seconds({self._delay(name)}))"
        if sort == "thread":
            return f"self.in_thread(pow, 1, self.seconds({self._delay(name)}))"
        if lot.random() < 0.12:
            return f"self.ask({self._call(name, 'flaky')}(), {LONG_S}, retry=True)"
        if lot.random() < 0.05 and not self._has_nest:
            self._has_nest = True
            return f"self.ask({self._call(name, 'nest')}(left={lot.randint(35, 52)}), {LONG_S})"
        timeout_s = round(lot.uniform(0.2, 1.5), 3) if lot.random() < 0.15 and not self.is_told else LONG_S
        return f"self.ask({self._call(name)}(), {timeout_s})"

    def _async(self, name):
        lot = self._lot
        lines = []
        begun = []
        for index in range(lot.randint(1, 5 if name == "h0" else 3)):
            step = lot.choice(["await", "await", "begin", "begin", "code", "join", "background", "tell", "stream"])
            if step == "code":
                lines.append(f"self.compute({self._delay(name)})")
            elif step == "begin":
                begun.append(f"wait{index}")
                lines.append(f"wait{index} = {self._begun(name)}")
            elif step == "join" and begun:
                lines.append(f'await self.result("{name}", {begun.pop(lot.randrange(len(begun)))})')
            elif step == "background":
                lines.append(f'self.call_back("{name}", {self._begun(name)})')
            elif step == "tell" and self._handlers_left > 0:
                lines.append(f"self.tell({self._call(name, lot.choice(['async', 'plain']))}())")
            elif step == "stream" and self._handlers_left > 0:
                lines.append(f"items = aiter(self.stream({self._call(name, 'stream')}(), {LONG_S}))")
                for _ in range(3):
                    lines.append(f'await self.result("{name}", anext(items, None))')
                    lines += self._pause(name) if lot.random() < 0.4 else []
            else:
                lines.append(f'await self.result("{name}", {self._begun(name)})')
        lot.shuffle(begun)
        return lines + [f'await self.result("{name}", {each})' for each in begun if lot.random() < 0.85 or self.is_told]

    def _pause(self, name):
        if self._lot.random() < 0.3:
            return [f"self.compute({self._delay(name)})"]
        return [f'await self.result("{name}", self.sleep(self.seconds({self._delay(name)})))']

    def _plain(self, name):
        self._interleaved.add(name)
        return [f"self.compute({self._delay(name)})"]

    def _then(self, name):
        self._interleaved.add(name)
        self.nodes_with_callbacks.add(self.nodes[name])
        lines = [f'self.call_back("{name}", {self._begun(name)}, later)']
        if self._lot.random() < 0.4:
            lines.insert(self._lot.randrange(2), f'self.call_back("{name}", {self._begun(name)})')
        return ["later = self.later()", *lines]

    def _stream(self, name):
        return [*self._pause(name), "yield 1", *self._pause(name), "yield 2"]

    def _flaky(self, name):
        return [f'if self.is_first("{name}"):', "    return self.gone()", *self._async(name)]

    def _nest(self, name):
        self._interleaved.add(name)
        deeper = f'await self.result("{name}", self.ask(self.ref, Drawn.{name}(left=left - 1), {LONG_S}))'
        return ["if left:", f"    return {deeper}", *self._pause(name)]


class Probe(Actor):
    """The base of drawn actors, which tells its `ProgramRun` what happens."""

    @property
    def _run(self):
        return self._cell.kernel.world.virtual

    def to(self, node):
        return self._cell.kernel.ref(node)

    def mark(self, what):
        self._run.marks[self._cell.kernel.process].append(what)
        self._run.last_ns = max(self._run.last_ns, self._run.now_ns if what.endswith("ends") else 0)

    def seconds(self, delay):
        run = self._run
        run.spans[delay] = run.now_ns, run.now_ns + run.delays[delay]
        return run.delays[delay] / 1e9

    def compute(self, delay):
        self.seconds(delay)
        self._run.computed.add(delay)
        self._run.now_ns += self._run.delays[delay]

    async def result(self, name, awaitable):
        try:
            await awaitable
        except Failure as failure:
            self._note_result(name, failure)
        else:
            self._note_result(name, None)

    def call_back(self, name, wait, later=None):
        def ended(_value, error):
            self._note_result(f"a callback of {name}", error)
            if wait.target is not None:
                self.mark(f"an ask of {name} ends")
            if later is not None:
                self.mark(f"{name} ends")
                later.reply(None)

        self.then(wait, ended)

    def _note_result(self, name, error):
        self.mark(f"{name} goes on with {type(error).__name__}")
        self._run.has_expired |= error is not None

    def is_first(self, name):
        return self._run.marks[self._cell.kernel.process].count(name) == 1

    def gone(self):
        later = self.later()
        later.fail(ActorStopped("it is away"))
        return later


class Outcome(NamedTuple):
    """What the asker got, and when. `error` is "" for an answer."""

    error: str
    span_ns: int


class ProgramRun(Virtual):
    """One run of a program. Unlike in `Virtual`, code that takes time delays only its own process."""

    def __init__(self, program, kind, delays, folder=None):
        super().__init__(1)
        self.delays = delays
        self.marks = defaultdict(list)  # by process
        self.spans = {}  # when each delay began and ended
        self.computed = set()
        self.has_expired = False
        self.last_ns = 0
        self._program = program
        self._folder = folder
        self._free_ns = {}
        self._files = []
        for process, offset_ns in program.clocks.items():
            self._add_process(process, offset_ns, kind)
        client = self.add("@client").life.add("@client", Outside)
        self.start()
        self.run(seconds=0.01)
        client.cell.kernel.run()  # reads the clock, as a real client does for each call
        self.start_ns = self.now_ns
        self.outcome = self._request(client.cell.actor, kind)
        for file in self._files:  # else 2,000 programs leave more descriptors open than `select` allows
            file.close()

    def _add_process(self, process, offset_ns, kind):
        kernel = self.add(process)
        nodes = [node for node, place in self._program.places.items() if place == process]
        if self._folder is not None:
            about = {"instances": [Instance(node, node, "", "", {}, {}, None, record="ring") for node in nodes]}
            self._files.append(Mapped(self._folder / f"{process}.1.rec", 0, 1 << 18))
            Recorder(kernel, self._files[-1], about.copy)
        for node in nodes:
            kernel.life.add(node, kind).cell.recorded = self._folder is not None
        world = kernel.world
        world.begin = partial(self._begin_thread, process)
        world.wall_ns = partial(lambda right: right() + offset_ns, world.wall_ns)

    def _request(self, client, kind):
        ends = []
        if self._program.is_told:
            client.tell(client.to("n0"), kind.h0())
        else:
            wait = client.ask(client.to("n0"), kind.h0(), self._program.timeout_s)
            client.then(wait, lambda _value, error: ends.append((error, self.now_ns)))
        self.number = client._cell.kernel.sequence
        self.run(seconds=100)
        error, end_ns = ends[0] if ends else (None, self.last_ns)
        self.has_expired |= error is not None
        return Outcome(type(error).__name__ if error else "", end_ns - self.start_ns)

    def _begin_thread(self, process, token, operation):
        _, seconds = operation.values
        complete = partial(self.processes[process].kernel.complete, token, None, None)
        self.push_for(process, self.now_ns + round(seconds * 1e9), complete)

    def _happen(self, process, event):
        now_ns = self.now_ns
        if self._free_ns.get(process, 0) > now_ns:
            self.push_for(process, self._free_ns[process], event)
            return
        event()
        self._free_ns[process] = self.now_ns
        self.now_ns = now_ns

    def traces(self):
        traces = Traces(list(self._folder.glob("*.rec")))
        if any(self._program.clocks.values()):
            traces.hosts = {process: process for process in self._program.clocks}
        return traces


def class_of(program, folder):
    """Return the actor class of a program, whose source is saved as `drawn.py`."""
    path = folder / "drawn.py"
    path.write_text(program.source)
    return runpy.run_path(str(path), run_name="drawn")["Drawn"]
