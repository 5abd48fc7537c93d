"""The data of the viewer's page, in named parts. The server sends each part on request; an exported file has all.

`run` is JSON with nodes, spans and log. `columns` has the numbers of each message. `contents/N` has the fields and
answers of `CHUNK` messages. `requests` is the list of requests, and `request/ID` is a waterfall. Times count from the
run's origin, since JavaScript's numbers cannot hold nanoseconds since 1970.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Any

import numpy as np

from zactor.debug.display.formatting import LENGTH_MAX
from zactor.debug.display.handler_source import source_of
from zactor.debug.runs.run import PROGRAMS, RunFolder, RunNode, shown_level
from zactor.debug.runs.spans import LogMark, Span
from zactor.kernel.formats.wire import gateway_prefix
from zactor.recording.scan import ASK, FAR, TIMER
from zactor.values.input.words import encode
from zactor.view.requests import PageRequests

MESSAGES_MAX = 2_000_000
"""The most messages in a page; earlier messages are left out. Each takes 70 bytes in the browser."""

LINES_MAX = 50_000
"""The most log lines in a page. Errors are kept first, then warnings, then the newest other lines."""

CHUNK = 1024

SECOND_NS = 10**9

MARKS = {"lost": 8, "failed": 16, "crashed": 16, "refused": 64}
"""The flags by which `page/run.js` knows an outcome."""

RANKS = {"warning": 1, "error": 2}


class Parts:
    """Encodes the page's data for a run between the two times of `span`. `command` is how the user calls zactor."""

    def __init__(self, run: RunFolder, span: tuple[int, int], command: str, *, is_live: bool = False) -> None:
        self._run = run
        self._since_ns, self._until_ns = span
        self._command = command
        self.is_live = is_live
        self.can_replay = False  # whether the page may ask its server for the changes of a message
        self._origin_ns = run.note.wall_ns or run.first_ns // SECOND_NS * SECOND_NS
        self._requests = PageRequests(run, span, self._origin_ns)
        rows = run.messages.sent_between(*span)
        self.rows = rows[-MESSAGES_MAX:]
        self._lines = [line for line in run.lines if self._since_ns <= line.at_ns <= self._until_ns]
        self.gaps = list(run.gaps)
        for count, name in ((len(rows) - MESSAGES_MAX, "messages"), (len(self._lines) - LINES_MAX, "log lines")):
            if count > 0:
                self.gaps.append(f"{count:,} earlier {name} are left out; see them with --until")

    def names(self) -> list[str]:
        """Return the names of the parts of a saved page, which has only some waterfalls."""
        return [*self._fixed_names(), *(f"request/{each}" for each in self._requests.saved_ids())]

    def has(self, name: str) -> bool:
        """Return whether `get` knows a name."""
        return name.startswith("request/") or name in self._fixed_names()

    def _fixed_names(self) -> list[str]:
        return ["run", "columns", "requests", *(f"contents/{index}" for index in range(-(-len(self.rows) // CHUNK)))]

    def get(self, name: str) -> Iterator[bytes | memoryview]:
        """Yield the encoded content of the part with this name."""
        messages = self._run.messages
        if name == "run":
            yield encode(self._about())
        elif name == "columns":
            yield from (memoryview(column) for column in self._columns())
        elif name == "requests":
            yield encode(self._requests.listing(self.rows))
        elif name.startswith("request/"):
            yield encode(self._requests.waterfall(name.removeprefix("request/")))
        else:
            rows = self.rows[int(name.removeprefix("contents/")) * CHUNK :][:CHUNK]
            yield encode([(messages.fields(row), messages.answer(row)) for row in rows])

    def _columns(self) -> Iterator[Any]:
        """Yield the arrays of the part `columns`, in the order of `COLUMNS` in `page/run.js`."""
        messages = self._run.messages
        rows = slice(self.rows.start, self.rows.stop)
        yield (messages.sent[rows] - self._origin_ns).astype("<f8")
        yield messages.id[rows].astype("<u8", copy=False)
        for times in (messages.came, messages.handled, messages.answered, messages.settled):
            after = (times[rows] - messages.sent[rows]).astype("<f4")
            after[times[rows] == 0] = np.nan
            yield after
        causes = messages.causes()[rows] - rows.start
        causes[(causes < 0) | (causes >= len(self.rows))] = -2
        causes[messages.cause[rows] == 0] = -1
        yield causes.astype("<i4", copy=False)
        for names in (messages.sender, messages.target, messages.kind):
            yield names[rows].astype("<u4", copy=False)
        yield messages.ending[rows].astype("<u4", copy=False)
        marks = np.array([MARKS.get(each.outcome, 0) for each in messages.endings], "u1")
        yield (messages.flags[rows] & (ASK | TIMER | FAR)).astype("u1") | marks[messages.ending[rows]]

    def _about(self) -> dict[str, Any]:
        run = self._run
        messages = run.messages
        is_actor = np.zeros(len(messages.names), bool)
        is_actor[messages.sender] = is_actor[messages.target] = True
        homes = [run.lane(name) if used else "" for name, used in enumerate(is_actor.tolist())]
        gateways = {gateway_prefix(name): name for name in run.nodes}
        for index, name in enumerate(messages.names):
            if homes[index] == PROGRAMS:  # a gateway sends by a client of its own
                homes[index] = gateways.get(f"{name.rpartition('.')[0]}.", PROGRAMS)
        nodes = [*run.nodes.values(), *(RunNode(name, name) for name in sorted({*homes} - {"", *run.nodes}))]
        groups = {group: index for index, group in enumerate(dict.fromkeys(node.group for node in nodes))}
        nodes.sort(key=lambda node: (node.name != PROGRAMS, node.name[:1] != "@", groups[node.group]))
        lanes = {node.name: index for index, node in enumerate(nodes)}
        handlers = messages.contents.handlers
        sources = {each: None for known in handlers.values() for each in known.values()}
        places = {each: index for index, each in enumerate(sources)}
        first_ns = min(max(run.first_ns, self._since_ns), run.last_ns)
        last_ns = max(run.last_ns, run.read_ns) if self.is_live else run.last_ns
        cut_ns = messages.sent.item(self.rows.start - 1) if self.rows.start else first_ns
        ranked = sorted(self._lines, key=lambda line: RANKS.get(shown_level(line), 0))[-LINES_MAX:]
        kept = set(map(id, ranked))
        return {
            "name": run.note.name,
            "run": run.folder.name,
            "replay": [f"{self._command} replay", shlex.join(["-r", str(run.folder.absolute())])],
            "trace": f"{self._command} trace",
            "hasRequests": run.has_requests(slice(self.rows.start, self.rows.stop)),
            "canReplay": self.can_replay,
            "isLive": self.is_live,
            "seed": run.note.seed,
            "verdict": run.note.verdict,
            "because": run.note.because,
            "wrong": run.note.wrong_ns,
            "blamed": run.note.blamed,
            "origin": self._origin_ns // SECOND_NS,
            "first": first_ns - self._origin_ns,
            "last": max(first_ns, min(last_ns, self._until_ns)) - self._origin_ns,
            "whole": max(run.whole_ns, cut_ns) - self._origin_ns,
            "count": len(self.rows),
            "chunk": CHUNK,
            "gaps": self.gaps,
            "nodes": nodes,
            "shipped": [messages.contents.is_inner(node.name, node.name, "") for node in nodes],
            "names": messages.names,
            "lanes": [lanes.get(home, -1) for home in homes],
            "endings": [each._asdict() for each in messages.endings],
            "spans": [self._of_span(span, lanes) for span in run.spans if span.node in lanes],
            "lines": [self._of_line(line, lanes) for line in self._lines if id(line) in kept],
            "handlers": [
                (node, wire, places[each], messages.contents.has_users_handler(node, wire))
                for node, known in handlers.items()
                for wire, each in known.items()
            ],
            "sources": [source_of(each, run) for each in sources],
        }

    def _of_span(self, span: Span, lanes: dict[str, int]) -> dict[str, Any]:
        until = (2**63 if span.until_ns is None else span.until_ns) - self._origin_ns
        times = {"at": span.at_ns - self._origin_ns, "until": until}
        others = [lanes[name] for name in span.others]
        return {"lane": lanes[span.node], "sort": span.sort, "text": span.text, "others": others} | times

    def _of_line(self, line: LogMark, lanes: dict[str, int]) -> dict[str, Any]:
        node = line.node if line.node in lanes else self._run.members.get(line.node, [line.node])[0]
        home = self._run.track(node)
        texts = line.texts()
        if isinstance(stack := line.fields.get("stack"), list):
            texts["stack"] = "\n".join(map(str, stack))
        return {
            "at": line.at_ns - self._origin_ns,
            "lane": -1 if home == PROGRAMS else lanes.get(home, -1),
            "node": line.node,
            "level": shown_level(line),
            "event": line.event,
            "message": line.message,
            "fields": {key: text if key == "traceback" else text[:LENGTH_MAX] for key, text in texts.items()},
        }
