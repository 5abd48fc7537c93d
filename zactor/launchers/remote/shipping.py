"""Checks that processes on other hosts and in pods get all the files that they use on this computer."""

from __future__ import annotations

import ast
import functools
import os
import posixpath
import re
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

from zactor.errors import UserError
from zactor.launchers.remote import connection
from zactor.launchers.remote.sources import Shipment, Sources, gathered
from zactor.topology.model import Instance, NodeSpec, Process, Topology

_OF_A_COMPUTER = re.compile(
    r"HOME|PATH|PWD|USER|LOGNAME|SHELL|TERM|TZ|TMPDIR|HOSTNAME|LANG|COLUMNS|NO_COLOR|(LC|XDG|SSH|ZACTOR)_\w+|PYTHON\w+"
)
"""Variables that each computer sets for itself."""

PATH_LENGTH_MAX = 255
"""The most characters of a text that is taken for a possible file name."""

_READERS = ("read_text", "read_bytes")


class Gap(NamedTuple):
    """A file, module or variable that is not shipped. A gap is an error if it `is_certain`, and else a warning."""

    text: str
    is_certain: bool = True


def for_host(instances: tuple[Instance, ...], topology: Topology) -> tuple[Sources, bool]:
    """Return the files for a process on another host, and whether any of them are data files. Raises `UserError`."""
    shipment = gathered(instances, topology)
    has_data = bool(shipment.data)
    for node in nodes_of(instances, topology):
        for _, name in named_files(node, node.secret_files):
            if _is_relative(name) and (path := Path(os.path.abspath(shipment.folder / name))).is_file():
                shipment.add_file(path)
    return shipment.sources(), has_data


def check_hosts(topology: Topology, only: Collection[str] | None = None) -> list[str]:
    """Return warnings about files that other hosts may lack. Raises `UserError` for files that they certainly lack.

    `only` limits the check to the processes of these nodes.
    """
    found: dict[Gap, None] = {}
    chosen = topology.processes if only is None else topology.processes_with(only)
    for name, host in topology.hosts.items():
        processes = [process for process in chosen if process.host == name]
        instances = tuple(each for process in processes for each in process.instances)
        if not instances or host.pod:
            continue
        try:
            shipment = gathered(instances, topology)
            found |= dict.fromkeys(map(_unmatched, shipment.unmatched))  # an error, wherever the host is
            own = list(gaps(shipment, nodes_of(instances, topology), topology))
            own += unset(shipment, processes, is_certain=False)  # a host may set the variable itself
        except UserError as problem:
            own = [Gap(str(problem))]
        if set(own) - found.keys() and not connection.is_this_computer(host):
            found |= dict.fromkeys(own)
    return warnings_of(found)


def warnings_of(found: Iterable[Gap]) -> list[str]:
    """Return the texts of the uncertain gaps. Raises `UserError` with a line for each certain gap."""
    unique = dict.fromkeys(found)
    if certain := [gap.text for gap in unique if gap.is_certain]:
        raise UserError("\n".join(certain))
    return [gap.text for gap in unique]


def gaps(shipment: Shipment, nodes: Iterable[NodeSpec], topology: Topology) -> Iterator[Gap]:
    """Yield the files and modules that these nodes use here, and would not find among the shipped files."""
    yield from map(_unmatched, shipment.unmatched)
    for module, user in shipment.unfound.items():
        hint = "name its file or folder in `files`"
        yield Gap(f"{_shown(user, shipment)} imports {module}, which is neither installed nor shipped; {hint}")
    named = secret_files(topology)
    for node in nodes:
        for setting, name in named_files(node, [each for each in node.settings if each not in node.secrets]):
            path = Path(os.path.abspath(shipment.folder / name))
            is_path = setting in node.paths
            is_there = os.path.isfile(path) or (is_path and path != shipment.folder and _has_files(path))
            if _is_relative(name) and is_there and setting not in node.secret_files and not _has(shipment, path):
                hint = f"add it to `files`, or name an absolute path that exists where {node.name} runs"
                yield Gap(f"nodes.{node.name}.settings.{setting}: {name} is not shipped; {hint}", is_path)
            named.add(path)
    yield from _opened(shipment, named | {shipment.folder / Path(topology.file).name})


def _unmatched(pattern: str) -> Gap:
    return Gap(f"files: {pattern} names no file; write a path or a pattern that is relative to the topology")


def _opened(shipment: Shipment, known: set[Path]) -> Iterator[Gap]:
    """Yield a `Gap` for each file that the shipped code names, and that exists here but is not sent to other hosts."""
    for source in sorted(shipment.imported):
        found = scan(shipment.files[source])
        above = [each for each in source.parents if each.is_relative_to(shipment.root)]
        for name in [*sorted(found.reads), *sorted(found.mentions)]:
            paths = [Path(os.path.abspath(base / name)) for base in (*above, shipment.folder)]
            path = next((each for each in paths if os.path.isfile(each)), None)
            if path is not None and path not in known and path not in shipment.files:
                known.add(path)  # so that each file is reported once
                verb = "reads" if name in found.reads else "names"
                shown = _shown(path, shipment)
                text = f"{_shown(source, shipment)} {verb} {shown}, which is not shipped; add it to `files`"
                yield Gap(text, name in found.reads)


def inherited(shipment: Shipment, processes: Iterable[Process]) -> dict[str, Path]:
    """Return the variables that the code reads from this command's environment, each with a source that reads it.

    Variables that the topology sets, or that each computer sets for itself, are left out.
    """
    given = {name for process in processes for name in process.environment}
    return {
        name: source
        for source in sorted(shipment.imported)
        for name in sorted(scan(shipment.files[source]).variables - given)
        if name in os.environ and not _OF_A_COMPUTER.fullmatch(name)
    }


def unset(shipment: Shipment, processes: Iterable[Process], *, is_certain: bool) -> Iterator[Gap]:
    """Yield a `Gap` for each environment variable that the code reads from this shell, and would lack elsewhere."""
    for name, source in inherited(shipment, processes).items():
        hint = f"set it by `env`, or by the line {name}=${{{name}}} in an `env_file`"
        yield Gap(f"{_shown(source, shipment)} reads the variable {name}, which is not shipped; {hint}", is_certain)


def nodes_of(instances: Iterable[Instance], topology: Topology) -> list[NodeSpec]:
    """Return the nodes of some instances, each once."""
    return [topology.nodes[name] for name in dict.fromkeys(each.node for each in instances) if name in topology.nodes]


def named_files(node: NodeSpec, settings: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield the setting and the text, for each text in these settings of a node that may name a file."""
    for setting in settings:
        yield from ((setting, text) for text in texts_in(node.settings.get(setting)) if text and text.isprintable())


def texts_in(value: Any) -> Iterator[str]:
    """Yield the texts in a value, at any depth."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from texts_in(item)


def secret_files(topology: Topology) -> set[Path]:
    """Return the `env_file`s of a topology, and the files of its secret settings."""
    names = {name for process in topology.processes for layer in process.env for name in layer.files}
    paths = (os.path.join(topology.folder, os.path.expanduser(name)) for name in (*names, *topology.secret_sources))
    return {Path(os.path.abspath(path)) for path in paths}


def _has(shipment: Shipment, path: Path) -> bool:
    return path in shipment.files or any(each.is_relative_to(path) for each in shipment.data)


def _has_files(path: Path) -> bool:
    return os.path.isdir(path) and any(names for _, _, names in os.walk(path))


def _is_relative(name: str) -> bool:
    return name[0] not in "/~"


def _shown(path: Path, shipment: Shipment) -> str:
    return os.path.relpath(path, shipment.folder)


class SourceScan(NamedTuple):
    """What `scan` finds in one source, without running it.

    `reads` has the relative paths that the source evidently reads, and `mentions` all texts that look like such paths.
    `variables` has the environment variables that the source reads by name.
    """

    reads: frozenset[str] = frozenset()
    mentions: frozenset[str] = frozenset()
    variables: frozenset[str] = frozenset()


@functools.lru_cache(maxsize=2_000)
def scan(source: bytes) -> SourceScan:
    """Return the file paths and environment variables that a Python source names. Invalid Python has none."""
    try:
        tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError):
        return SourceScan()
    nodes = list(ast.walk(tree))
    values: dict[str, ast.expr] = {}
    for node in nodes:
        values |= {_last(target): value for target, value in _assigned(node) if _last(target)}
    read: set[str] = set()
    written: set[str] = set()
    for node in nodes:
        if isinstance(node, ast.Call) and (access := _access(node)) is not None:
            path, only_reads = access
            paths = read if only_reads else written
            paths.add(posixpath.join("", *_texts(path, values)))
    texts = {node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)}
    return SourceScan(
        frozenset(filter(_is_relative_path, read - written)),
        frozenset(text for text in texts - written if _is_relative_path(text) and "." in text.strip("./")),
        frozenset(filter(None, map(_variable, nodes))),
    )


def _variable(node: ast.AST) -> str:
    """Return the name in `os.environ["NAME"]`, `os.environ.get("NAME")` or `os.getenv("NAME")`; else ""."""
    name: ast.expr | None = None
    if isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Load) and _last(node.value) == "environ":
        name = node.slice
    elif isinstance(node, ast.Call) and node.args:
        is_get = isinstance(node.func, ast.Attribute) and (_last(node.func.value), node.func.attr) == ("environ", "get")
        name = node.args[0] if is_get or _last(node.func) == "getenv" else None
    return name.value if isinstance(name, ast.Constant) and isinstance(name.value, str) else ""


def _last(node: ast.expr) -> str:
    """Return the last word of a dotted name."""
    return node.attr if isinstance(node, ast.Attribute) else getattr(node, "id", "")


def _assigned(node: ast.AST) -> list[tuple[ast.expr, ast.expr]]:
    if isinstance(node, ast.AnnAssign) and node.value is not None:
        return [(node.target, node.value)]
    return [(target, node.value) for target in node.targets] if isinstance(node, ast.Assign) else []


def _access(call: ast.Call) -> tuple[ast.expr, bool] | None:
    """Return the path that a call opens, and whether the call only reads. None if the call opens no file."""
    name = _last(call.func)
    if name == "load_dotenv":
        return [*call.args, ast.Constant(".env")][0], True
    if isinstance(call.func, ast.Attribute) and name in (*_READERS, "write_text", "write_bytes"):
        return call.func.value, name in _READERS
    if name != "open":
        return None
    # In `path.open(mode)` the path stands before the dot, and in `open(path, mode)` it is the first argument.
    words = [call.func.value, *call.args] if isinstance(call.func, ast.Attribute) else call.args
    modes = [*words[1:3], *(each.value for each in call.keywords if each.arg == "mode")]
    # A mode that only reads has no letters but r, b and t.
    is_written = any(isinstance(mode, ast.Constant) and set(str(mode.value)) - set("rbt") for mode in modes)
    return (words[0], not is_written) if words else None


def _texts(node: ast.AST, values: dict[str, ast.expr], depth: int = 0) -> Iterator[str]:
    """Yield the texts of an expression from left to right. A name stands for the value that was assigned to it."""
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value
    elif depth < 8:  # an assignment may have its own name on the right side
        named = values.get(_last(node)) if isinstance(node, ast.Name | ast.Attribute) else None
        for part in ast.iter_child_nodes(node) if named is None else [named]:
            yield from _texts(part, values, depth + 1)


def _is_relative_path(text: str) -> bool:
    return 0 < len(text) <= PATH_LENGTH_MAX and text.isprintable() and text[0] not in "/~"
