"""Takes the vital signs of a live process every few seconds, and writes them to a ring (`zactor.recording.vitals`).

A thread takes the samples, so they go on while a handler blocks the loop, and a slow disk does not hold the loop up.
The thread only reads the kernel and the actors. It runs no code of users, and keeps no values of theirs but lengths.
"""

from __future__ import annotations

import contextlib
import functools
import heapq
import os
import signal
import time
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from itertools import islice
from pathlib import Path
from types import MemberDescriptorType
from typing import Any, NamedTuple

from zactor.kernel.cell import Cell
from zactor.kernel.formats.reports import TotalsReport
from zactor.live.assignment import Assignment
from zactor.recording.vitals import EVERY_S, AttributeLength, VitalSigns, VitalsRing, vitals_path
from zactor.system.threads import unpatched
from zactor.system.usage import UsageGauges, files_and_limit, thread_count
from zactor.values.secrets.masking import masked_text
from zactor.values.texts.phrases import shortened
from zactor.values.texts.text import readable

VISITS_MAX = 50
"""A sample visits so many nodes, and so many children and entities."""

ATTRIBUTES_MAX = 200
"""The most attributes of one actor that are read."""

LENGTH_MIN = 10
"""A shorter container is not worth the time that its name takes to mask and write."""

LONGEST_MAX = 16
BUSIEST_MAX = 2
NAME_LENGTH_MAX = 60
"""With these limits, a sample usually fits into its slot."""

CONTAINERS = (dict, list, set, deque, tuple, frozenset, bytearray)


class VitalsSampler:
    """Samples a process that has its own interpreter, until `close`. Make it in the thread of the loop."""

    def __init__(self, assignment: Assignment, cells: Mapping[str, Cell]) -> None:
        self._assignment = assignment
        self._visitor = ActorVisitor(cells)
        self._gauges = UsageGauges()
        self._ring = VitalsRing(vitals_path(Path(assignment.log)))
        self._is_closed = False
        self.state_disk: os.statvfs_result | None = None
        """The figures of the disk with the state, at the last sample. Only the thread asks a disk, which may hang."""
        self._disk: os.statvfs_result | None = None  # the same, or else those of the disk with the log
        # Users' code may wait for all threads that `threading` knows.
        unpatched("_thread", "start_new_thread")(self._watch, ())

    def report(self) -> TotalsReport:
        """Return the usage of the process, for `top` and the metrics. The free space is that of the last sample."""
        signs = self._sample({}, ())
        return {
            "usage": {
                "cpu_ns": signs.cpu_ns,
                "memory_bytes": signs.memory_bytes,
                "files": signs.files,
                "files_max": signs.files_max,
                "disk_free_bytes": signs.disk_free_bytes,
            }
        }

    def close(self) -> None:
        """Stop sampling. The thread closes its files and ends by itself."""
        self._is_closed = True

    def _watch(self) -> None:
        # Else this thread would get the signals that users' code blocks in order to wait for them.
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        while not self._is_closed:
            with contextlib.suppress(MemoryError):  # the next sample may find memory again
                self.state_disk = _figures_of(self._assignment.state)
                self._disk = self.state_disk or _figures_of(self._assignment.log)
                self._ring.add(self._sample(*self._visitor.visit()))
            unpatched("time", "sleep")(EVERY_S)
        self._ring.close()
        self._gauges.close()

    def _sample(self, busy_ns: dict[str, int], longest: tuple[AttributeLength, ...]) -> VitalSigns:
        files, files_max = files_and_limit()
        disk = self._disk
        return VitalSigns(
            process=self._assignment.process,
            incarnation=self._assignment.incarnation,
            wall_ns=time.time_ns(),
            cpu_ns=time.process_time_ns(),
            loop_cpu_ns=self._gauges.own_thread_cpu_ns(),
            memory_bytes=self._gauges.memory_bytes(),
            files=files,
            files_max=files_max,
            threads=thread_count(),
            disk_free_bytes=None if disk is None else disk.f_bavail * disk.f_frsize,
            disk_bytes=None if disk is None else disk.f_blocks * disk.f_frsize,
            busy_ns=busy_ns,
            longest=longest,
        )


def _figures_of(path: str) -> os.statvfs_result | None:
    with contextlib.suppress(OSError):
        return os.statvfs(path)
    return None


class _ActorPlace(NamedTuple):
    """The name of a cell, and the key of an entity in that cell, or ""."""

    cell: str
    key: str = ""


class ActorVisitor:
    """Finds the longest containers and the busiest nodes of a process, by visiting a few actors at a time.

    The actors take turns. Those with the longest containers are visited each time, so that their growth shows. The loop
    may change anything meanwhile, so each collection is copied by one call, which keeps the interpreter.
    """

    def __init__(self, cells: Mapping[str, Cell]) -> None:
        self._cells = cells
        self._nodes: Iterator[_ActorPlace] = iter(())
        self._others: Iterator[_ActorPlace] = iter(())
        self._leaders: list[_ActorPlace] = []
        self._busy_ns: dict[str, int] = {}  # of each node, at its last visit

    def visit(self) -> tuple[dict[str, int], tuple[AttributeLength, ...]]:
        """Visit the next actors. Return the fields `busy_ns` and `longest` of a sample."""
        nodes = list(islice(self._nodes, VISITS_MAX))
        others = list(islice(self._others, VISITS_MAX))
        if not nodes or not others:
            cells = list(self._cells.values())
            if not nodes:
                self._nodes = iter([_ActorPlace(cell.name) for cell in cells if cell.parent is None])
                nodes = list(islice(self._nodes, VISITS_MAX))
            if not others:
                self._others = self._children_and_entities([cell.name for cell in cells])
                others = list(islice(self._others, VISITS_MAX))
        places = {*self._leaders, *nodes, *others}
        found = (
            (length, place, name) for place in places for name, length in self._lengths(place) if length >= LENGTH_MIN
        )
        longest = heapq.nlargest(LONGEST_MAX, found)
        self._leaders = [place for _, place, _ in longest]
        return self._busiest(nodes), tuple(
            AttributeLength(_shown(f"{place.cell}:{place.key}" if place.key else place.cell), _shown(name), length)
            for length, place, name in longest
        )

    def _children_and_entities(self, names: list[str]) -> Iterator[_ActorPlace]:
        for name in names:
            cell = self._cells.get(name)
            if cell is not None and cell.parent is not None:
                yield _ActorPlace(name)
            if cell is not None and (durable := cell.durable) is not None:
                yield from (_ActorPlace(name, key) for key in durable.active_keys())

    def _busiest(self, nodes: list[_ActorPlace]) -> dict[str, int]:
        spent_ns: Counter[str] = Counter()
        for name, _ in nodes:
            if (cell := self._cells.get(name)) is not None:
                total_ns = cell.busy_ns
                spent_ns[_shown(name)] = total_ns - self._busy_ns.get(name, 0)
                self._busy_ns[name] = total_ns
        return {name: span_ns for name, span_ns in spent_ns.most_common(BUSIEST_MAX) if span_ns > 0}

    def _lengths(self, place: _ActorPlace) -> list[tuple[str, int]]:
        cell = self._cells.get(place.cell)
        if cell is None or cell.name.startswith("@"):
            return []
        try:
            durable = cell.durable
            actor = cell.actor if durable is None else durable.entity(place.key)
            lengths = [] if actor is None else container_lengths(actor)
            return lengths if place.key else lengths + _queue_lengths(cell)
        except (AttributeError, KeyError):  # the actor has stopped or left the memory meanwhile
            return []


def container_lengths(actor: object) -> list[tuple[str, int]]:
    """Return the name and length of each attribute that is a builtin container. No method of a user's class runs."""
    attributes = list(islice(object.__getattribute__(actor, "__dict__").copy().items(), ATTRIBUTES_MAX))
    kind: type = type(actor)
    for slot in _slots_of(kind):
        with contextlib.suppress(AttributeError):  # the slot is empty
            attributes.append((slot.__name__, slot.__get__(actor)))
    lengths = []
    for name, value in attributes:
        if type(name) is str and issubclass(type(value), CONTAINERS):  # `isinstance` would read `__class__`
            builtin: Any = next(each for each in CONTAINERS if issubclass(type(value), each))
            lengths.append((name, builtin.__len__(value)))
    return lengths


@functools.lru_cache(maxsize=1024)
def _slots_of(kind: type) -> list[MemberDescriptorType]:
    return [each for base in kind.__mro__ for each in list(vars(base).values()) if type(each) is MemberDescriptorType]


def _queue_lengths(cell: Cell) -> list[tuple[str, int]]:
    queues = {"(children)": cell.children, "(handlers)": cell.tasks, "(laters)": cell.laters, "(timers)": cell.timers}
    return [("(mailbox)", cell.waiting_count()), *((name, len(each or ())) for name, each in queues.items())]


def _shown(name: str) -> str:
    return shortened(readable(masked_text(name)), NAME_LENGTH_MAX)
