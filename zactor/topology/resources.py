"""Resources: the processor time, memory and disk that a node asks of Kubernetes or systemd."""

from __future__ import annotations

import re
from collections.abc import Iterable

from zactor.errors import UserError
from zactor.topology.diagnostics import Diagnostics, join, word
from zactor.topology.model import Process, Resources, Topology
from zactor.topology.source import SourceTree
from zactor.topology.values import Values
from zactor.units import format_size, parse_size

SIZE_MIN = 64 << 20
"""The least memory or disk in which a process starts."""

DISK_BYTES = 2 << 30
"""The disk that a process gets for logs, recordings and small states, if the file gives no size."""

_CORES = re.compile(r"([0-9]{1,4}(?:\.[0-9]{1,3})?)|([0-9]{1,7})m")


def read_resources(tree: SourceTree, path: str, report: Diagnostics) -> Resources:
    """Read `{cpu: 0.5, memory: 512MiB, disk: 10GiB}`. The spellings of Kubernetes, `500m` and `512Mi`, work too."""
    found: dict[str, int] = {}
    for key, entry in Values(report).mapping(tree, path, ["cpu", "memory", "disk"]).items():
        try:
            if key == "cpu":
                found["millicores"] = _millicores(entry.plain())
            else:
                found[f"{key}_bytes"] = _size(str(entry.plain()))
        except UserError as problem:
            report.add(entry.at, join(path, key), str(problem))
    return Resources(**found)


def _millicores(value: object) -> int:
    matched = _CORES.fullmatch(str(value))
    count = 0 if matched is None else int(matched[2] or round(float(matched[1]) * 1000))
    if not count:
        raise UserError(f"expected a number of cores such as 0.5 or 2, found {word(value)}")
    return count


def _size(text: str) -> int:
    size = parse_size(f"{text}B" if text.endswith(("i", "M", "G", "T")) else text)
    if size < SIZE_MIN:
        raise UserError(f"expected at least {format_size(SIZE_MIN)}, found {format_size(size)}")
    return size


def resources_of(topology: Topology, processes: Iterable[Process]) -> Resources:
    """Add up the resources of the actors in processes. Memory is a limit, so it counts only if all actors set it."""
    names = [each.node for process in processes for each in process.instances if each.node in topology.nodes]
    asked = [topology.nodes[name].resources for name in names]
    unnamed = [name for name, each in zip(names, asked, strict=True) if not each.disk_bytes]
    disk = sum(topology.nodes[name].room_bytes for name in unnamed) + (DISK_BYTES if unnamed else 0)
    memories = [each.memory_bytes for each in asked]
    return Resources(
        millicores=sum(each.millicores for each in asked),
        memory_bytes=sum(memories) if all(memories) else 0,
        disk_bytes=disk + sum(each.disk_bytes for each in asked),
    )
