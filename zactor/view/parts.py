"""The data of the viewer's page, in named parts. The server sends each part on request; an exported file has all.

`run` is JSON with nodes, spans and log. `columns` has the numbers of each message. `contents/N` has the fields and
answers of `CHUNK` messages. `requests` is the list of requests, and `request/ID` is a waterfall. Times count from the
run's origin, since JavaScript's numbers cannot hold nanoseconds since 1970.
"""

from __future__ import annotations

import linecache
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np

from zactor.debug.formatting import LENGTH_MAX
from zactor.debug.run import PROGRAMS, RunFolder, RunNode
from zactor.debug.spans import LogMark, Span
from zactor.message import BUILT_IN
from zactor.recording.handlers import Handling
from zactor.values.words import encode
from zactor.view.requests import PageRequests

MESSAGES_MAX = 2_000_000
"""The most messages in a page; earlier messages are left out. Each takes 70 bytes in the browser."""

LINES_MAX = 50_000
"""The most log lines in a page. Errors are kept first, then warnings, then the newest other lines."""

CHUNK = 1024

SOURCE_LINES_MAX = 60

SECOND_NS = 10**9

RANKS = {"warning": 1, "error": 2}

STACK_EVENTS = ("process_crashed", "process_blocked")


class Parts:
    """Encodes the page's data for a run between the two times of `span`. `command` is how the user calls zactor."""

    def __init__(self, run: RunFolder, span: tuple[int, int], command: str, *, is_live: bool = False) -> None:
        self._run = run
        self._since_ns, self._until_ns = span
        self._command = command
        self.is_live = is_live
        self.can_replay = False  # whether the page may ask its server for the changes of a message
        self._origin_ns = run.note.wall_ns or run.first_ns // SECOND_NS * SECOND_NS
        self._requests = PageRequests(run, span, self._origin_ns, is_running=is_live)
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
        yield messages.flags[rows]

    def _about(self) -> dict[str, Any]:
        run = self._run
        messages = run.messages
        is_actor = np.zeros(len(messages.names), bool)
        is_actor[messages.sender] = is_actor[messages.target] = True
        homes = [run.lane(name) if used else "" for name, used in enumerate(is_actor.tolist())]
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
        ranked = sorted(self._lines, key=lambda line: RANKS.get(_level(line), 0))[-LINES_MAX:]
        kept = set(map(id, ranked))
        return {
            "name": run.note.name,
            "run": run.folder.name,
            "replay": [f"{self._command} replay", shlex.join(["-r", str(run.folder.absolute())])],
            "trace": f"{self._command} trace",
            "hasRequests": self._has_requests(),
            "canReplay": self.can_replay,
            "isLive": self.is_live,
            "seed": run.note.seed,
            "verdict": run.note.verdict,
            "because": run.note.because,
            "wrong": run.note.wrong_ns,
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
            "endings": {row - self.rows.start: text for row, text in run.endings.items() if row in self.rows},
            "spans": [self._of_span(span, lanes) for span in run.spans if span.node in lanes],
            "lines": [self._of_line(line, lanes) for line in self._lines if id(line) in kept],
            "handlers": [
                (node, wire, places[each], messages.contents.has_users_handler(node, wire))
                for node, known in handlers.items()
                for wire, each in known.items()
            ],
            "sources": [_source(each, run) for each in sources],
        }

    def _has_requests(self) -> bool:
        """Return whether a program has sent a message to a node. The page must know that before it has the list."""
        messages = self._run.messages
        rows = slice(self.rows.start, self.rows.stop)
        is_outside = np.array([name.startswith("@") for name in messages.names], bool)
        sent = np.flatnonzero(is_outside[messages.sender[rows]]) + rows.start
        kinds = messages.kind[sent[~is_outside[messages.target[sent]]]]
        return any(not messages.names[kind].startswith(BUILT_IN) for kind in set(kinds.tolist()))

    def _of_span(self, span: Span, lanes: dict[str, int]) -> dict[str, Any]:
        until = (2**63 if span.until_ns is None else span.until_ns) - self._origin_ns
        times = {"at": span.at_ns - self._origin_ns, "until": until}
        others = [lanes[name] for name in span.others]
        return {"lane": lanes[span.node], "sort": span.sort, "text": span.text, "others": others} | times

    def _of_line(self, line: LogMark, lanes: dict[str, int]) -> dict[str, Any]:
        node = line.node if line.node in lanes else self._run.members.get(line.node, [line.node])[0]
        home = self._run.track(node)
        texts = line.texts()
        if line.own_event in STACK_EVENTS and isinstance(stack := line.fields.get("stack"), list):
            texts["stack"] = "\n".join(map(str, stack))
        return {
            "at": line.at_ns - self._origin_ns,
            "lane": -1 if home == PROGRAMS else lanes.get(home, -1),
            "node": line.node,
            "level": _level(line),
            "event": line.event,
            "message": line.message,
            "fields": {key: text if key == "traceback" else text[:LENGTH_MAX] for key, text in texts.items()},
        }


def _level(line: LogMark) -> str:
    """Return the level at which the page shows a line. Whatever makes a card red belongs under "Problems"."""
    if line.own_event == "printed" and str(line.fields.get("text")).startswith("Fatal Python error"):
        return "error"  # these words are all that an older run has of a crash
    if line.own_event in ("process_blocked", "mailbox_full") and line.level == "info":
        return "warning"
    return line.level


def _source(handler: Handling, run: RunFolder) -> dict[str, Any]:
    """Return a handler's place, and its source text if the file still has the handler at that line."""
    path = Path(handler.file)
    lines = []
    is_newer = False
    try:
        if path.suffix == ".py" and path.is_file():
            lines = linecache.getlines(handler.file)[handler.line - 1 :][:SOURCE_LINES_MAX]
            began_ns = run.first_ns if run.note.seed is None else run.folder.stat().st_mtime_ns
            is_newer = path.stat().st_mtime_ns > began_ns
    except OSError:
        pass  # the run is from another computer or user: the page says that there is no text
    text = _function(lines, handler.name.rpartition(".")[2])
    return {"file": handler.file, "line": handler.line, "name": handler.name, "isNewer": is_newer, "text": text}


def _function(lines: list[str], name: str) -> list[str]:
    """Return the dedented lines of the function `name` at the start of `lines`, or no lines if it is not there."""
    start = next((index for index, line in enumerate(lines[:5]) if f"def {name}(" in line), None)
    if start is None:
        return []
    depth = len(lines[start]) - len(lines[start].lstrip())
    ends = (index for index, line in enumerate(lines) if index > start and line[: depth + 1].strip() not in ("", ")"))
    return "\n".join(line.rstrip()[depth:] for line in lines[: next(ends, None)]).rstrip().split("\n")
