"""Runs in virtual time. Their processes come up by themselves, and their actors answer the launcher by a script."""

from __future__ import annotations

import asyncio
import functools
import math
import time
from collections.abc import Callable, Coroutine, Iterable, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.launchers.story import QUICK, Engine, Started, Story
from tests.support.virtual_loop import VirtualLoop
from zactor.deploys.rollout.resizer import Resizer
from zactor.kernel.addresses import Sharding
from zactor.launchers.crash_reports import Reporter
from zactor.launchers.local import Last
from zactor.launchers.run import Run
from zactor.replication.members.resizing import ResizeVerdict
from zactor.topology.model import Host, Instance, NodeSpec, Process, Topology

TEST_S_MAX = 3600.0
"""Most virtual seconds of a test, so that a poll without an end fails."""

HOSTS = {"a": Host("127.0.0.1"), "b": Host("127.0.0.2"), "c": Host("127.0.0.3")}


def virtual(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Make a test of a coroutine function. The test runs in virtual time, and waits for no disk."""

    @functools.wraps(test)
    def run(**values: Any) -> None:
        runner = asyncio.Runner(loop_factory=lambda: VirtualLoop(0.0, TEST_S_MAX))
        with pytest.MonkeyPatch.context() as patch, runner:
            patch.setattr("zactor.launchers.processes.SLOW_LOOK_S", math.inf)
            patch.setattr(Reporter, "crashed", lambda *_given: None)
            patch.setattr(Resizer, "_sent", _scripted)
            patch.setattr("zactor.launchers.remote.agent.time", SimpleNamespace(**vars(time) | {"monotonic": now_s}))
            patch.setattr("os.fsync", lambda _handle: None)
            patch.setattr("zactor.launchers.state.files.sync_tree", lambda _folder: None)
            EVENTS.clear()
            SCRIPT.clear()
            runner.run(test(**values))

    return run


EVENTS: list[str] = []
"""The questions to actors, and the starts and stops of processes. A repeated question stands once."""

SCRIPT: dict[str, list[Any]] = {}
"""Answers and errors by question, such as `LetGo pool`. The last answer is repeated. All else gets `yes`."""


async def _scripted(_resizer: Resizer, name: str, message: Any) -> Any:
    question = f"{type(message).__name__}{'?' if getattr(message, 'only_asks', False) else ''} {name}"
    event = " ".join([question, *(getattr(message, "going", None) or getattr(message, "coming", ()))])
    if EVENTS[-1:] != [event]:
        EVENTS.append(event)
    answers = SCRIPT.get(question) or [ResizeVerdict("yes")]
    answer = answers.pop(0) if len(answers) > 1 else answers[0]
    return SimpleNamespace(value=answer, error=answer if isinstance(answer, Exception) else None)


def now_s() -> float:
    return asyncio.get_running_loop().time()


async def settled() -> None:
    """Let all happen that needs no time."""
    await asyncio.sleep(0.001)


def node(name: str, replicas: int | None = None, to: str = "", **facts: Any) -> NodeSpec:
    """A node with a link `to` some nodes. With `copies`, the node has shards."""
    if "copies" in facts:
        facts["sharding"] = Sharding(copies=facts.pop("copies"), shards=facts.pop("shards", 12))
    given = {"kind": "hello.greeter", "settings": {}, "restart": QUICK} | facts
    return NodeSpec(name=name, replicas=replicas, links={"to": tuple(to.split())} if to else {}, **given)


def built(*nodes: NodeSpec, shared: Iterable[str] = (), hosts: Mapping[str, Host] = HOSTS) -> Topology:
    """A topology with a process for each instance. The instances `shared` are together in the process `shared`."""
    known = {each.name: each for each in nodes}
    crews: dict[tuple[str, str], list[Instance]] = {}
    for each in nodes:
        links = {role: tuple(n for to in ends for n in known[to].addresses()) for role, ends in each.links.items()}
        facts = {fact: getattr(each, fact) for fact in ("durable", "sharding", "keyed", "version", "follows")}
        for index, name in enumerate(each.instances()):
            host = each.hosts[index % len(each.hosts)] if each.hosts else ""
            instance = Instance(name, each.name, each.kind, "/t", each.settings, links, each.restart, **facts)
            crews.setdefault(("shared" if name in shared else name, host), []).append(instance)
    processes = tuple(
        Process(name, number, "ipc", tuple(crew), host) for number, ((name, host), crew) in enumerate(crews.items(), 1)
    )
    has_hosts = any(process.host for process in processes)
    return Topology("t", "t.yaml", "/t", known, processes, (), hosts=dict(hosts) if has_hosts else {})


class Prompt(Engine):
    """An engine whose processes bind and get ready at once, except the `failing` and the `hanging` ones."""

    def __init__(self) -> None:
        super().__init__()
        self.failing: set[str] = set()
        self.hanging: set[str] = set()
        self.found: dict[str, Last] = {}

    async def known(self, process: str) -> Last:
        return self.found.pop(process, Last())

    async def start(self, *given: Any) -> Any:
        process: Any = await super().start(*given)
        name = process.assignment.process
        stop = process.stop
        EVENTS.append(f"start {name}")
        process.stop = lambda because, **_how: (EVENTS.append(f"stop {name}"), stop(because))
        steps = [process.bind] if name in self.hanging else [process.bind, process.ready]
        for step in [functools.partial(process.on_exit, 1)] if name in self.failing else steps:
            asyncio.get_running_loop().call_soon(step)
        return process


class VirtualRun(Story):
    """A run for `async with`, which starts the run unless `is_up` is false."""

    def __init__(self, folder: Path, wanted: Topology, *, is_up: bool = True) -> None:
        super().__init__(folder, wanted)
        self.engine: Prompt = Prompt()
        self.run = Run(wanted, self.home, self.run_id, self.engine, lambda *news: self.told.append(news))
        self._is_up = is_up
        self._is_open = True

    async def __aenter__(self) -> Any:
        if self._is_up:
            await self.run.start()
        EVENTS.clear()
        return self

    async def __aexit__(self, *_error: object) -> None:
        if self._is_open:
            await self.run.hand_over("the test is over")

    async def down(self) -> None:
        self._is_open = False
        await self.run.stop()

    def __getitem__(self, process: str) -> Started:
        return self.engine.last(process)

    def lose(self, *hosts: str) -> None:
        """Let only these hosts be away."""
        self.engine.lost = dict.fromkeys(hosts, "no route")
        self.run.look_at_hosts()
