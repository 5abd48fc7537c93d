"""Recorded runs in virtual time, with actors that do all that a recording can hold."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from zactor import Actor, Message, Ref, Refused, on
from zactor.live.output.logs import Lines
from zactor.recording.file import Mapped
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Outside, Virtual
from zactor.topology.model import Instance

NASTY = "</script><img src=x onerror=alert(1)> \"'&; שלום \u202egpj.exe\n%%{init}%% #35;"


class Go(Message[int]):
    count: int
    text: str = ""


class Item(Message[int]):
    index: int
    text: str = ""


class Odd(Message[None], wire="runs.<b>Odd&"):
    pass


class Sink(Actor):
    @on
    async def item(self, message: Item) -> int:
        if message.index < 0:
            raise Refused("not below 0")
        if message.index % 97 == 96:
            await self.sleep(0.001)  # so it takes less of its mailbox than it was offered
        if message.text and message.index == 1:
            self.log.warning(message.text, text=message.text)
            raise ValueError(message.text)
        return message.index


class Source(Actor):
    near: Ref[Item]
    far: Ref[Item]

    @on
    async def go(self, message: Go) -> int:
        self.after(0.001, Odd())
        for sink in (self.near, self.far):
            for index in range(message.count):
                await self.send(sink, Item(index=index, text=message.text))
            await self.ask(sink, Item(index=7))
            try:
                await self.ask(sink, Item(index=-1))
            except Refused:
                pass
        return message.count

    @on
    def odd(self, message: Odd) -> None: ...


def record(folder: Path, *messages: Go, budget_bytes: int = 0, as_requests: bool = False, tells: bool = False) -> Path:
    """Record a run. Each `Go` makes 6 messages with itself, and twice its count."""
    folder.mkdir(exist_ok=True)
    virtual, lines, recorders = Virtual(1), Lines(folder / "all.jsonl"), []
    for process, nodes in {"p": ["source", "near"], "q": ["far"]}.items():
        kernel = virtual.add(process)
        for name in nodes:
            links: Any = {"near": "near", "far": "far"} if name == "source" else {}
            kernel.life.add(name, Source if links else Sink, links=links)
        about = {"instances": [Instance(name, name, "runs", "", {}, {}, None) for name in nodes]}
        recorders.append(
            Recorder(kernel, Mapped(folder / f"{process}.1.rec", budget_bytes, budget_bytes // 4), about.copy)
        )

        def log(level: str, node: str, event: str, fields: dict[str, Any], process: str = process) -> None:
            lines.add({"level": level, "node": node, "process": process, "event": event} | fields)

        kernel.world.log = log  # type: ignore[method-assign]
    home = virtual.add("@client" if as_requests else "r")
    if as_requests:  # only a program's messages are requests
        home.life.add("@client", Outside)
    virtual.start()
    virtual.run(seconds=0.01)
    outside: Any = home.cells["@client"].actor if as_requests else virtual.outside("r")
    for message in messages:
        virtual.result((outside.send if tells else outside.ask)(outside.to("source"), message))
        virtual.run(seconds=0.01)
    for recorder in recorders:
        recorder.close()
    lines.close()
    return folder
