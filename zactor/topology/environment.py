"""The environment of a process: `env` and `env_file` of the topology, of the process, and of its only node.

These three are layers, and a later layer wins. Within a layer, `env` wins over the files, and a later file over an
earlier file. Values may be secret, so no message shows a value.
"""

from __future__ import annotations

import io
import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from zactor.errors import UserError
from zactor.telemetry.variables import SETUP
from zactor.topology.compose import OPTION, VARIABLE, check_reading
from zactor.topology.diagnostics import Diagnostics
from zactor.topology.model import Env, NodeSpec, Process, path_in
from zactor.topology.source import SourceTree
from zactor.topology.values import Values
from zactor.values.texts.text import join, read_text, readable, word

FILE_SIZE_MAX = 1 << 20
"""Largest `env_file`, in bytes."""

VARIABLE_SIZE_MAX = 128 * 1024 - 1
"""Most bytes of `NAME=value`. Linux starts no subprocess with a longer variable (MAX_ARG_STRLEN)."""

_NAME = re.compile(r"[^\s=\0]+")
_REFERENCE = re.compile(r"\$\{(\w+)(?::-([^}]*))?\}")


class _Binding(NamedTuple):
    """One line of an `env_file`. `is_literal`: the value is in single quotes, so `${...}` is not filled in."""

    name: str
    value: str
    is_literal: bool


class EnvReader:
    """Reads `env` and `env_file`, and reports their errors. Each file is read once."""

    def __init__(self, report: Diagnostics, folder: Path) -> None:
        self._report = report
        self._values = Values(report)
        self.environments = Environments(folder)

    def layer(self, entries: Mapping[str, SourceTree], path: str) -> Env:
        """Read `env` and `env_file` from the keys of a topology, a process or a node."""
        values = self._variables(entries["env"], join(path, "env")) if "env" in entries else {}
        files = self._files(entries["env_file"], join(path, "env_file")) if "env_file" in entries else ()
        return Env(values, files)

    def with_setup(self, env: Env, tree: SourceTree | None) -> Env:
        """Add the key `setup` to the variables of a topology. As a variable it reaches hosts, pods and deploys."""
        name = None if tree is None else self._values.string(tree, "setup")
        if tree is None or name is None:
            return env
        place, _, function = name.rpartition(":")
        if not place or not function.isidentifier():
            self._report.add(tree.at, "setup", f"expected a function such as ./telemetry.py:setup, found {word(name)}")
        elif place.endswith(".py") and not os.path.isfile(self.environments.path_of(place)):
            self._report.add(
                tree.at, "setup", f"there is no file {place}; correct its path, which is relative to the topology file"
            )
        return Env(env.values | {SETUP: name}, env.files)

    def _variables(self, tree: SourceTree, path: str) -> dict[str, str]:
        if not isinstance(tree.value, dict):
            self._report.add(tree.at, path, "expected a mapping such as {OMP_NUM_THREADS: 4}")
            return {}
        variables = {}
        for name, entry in list(tree.value.items()):
            if entry.value is None or (isinstance(entry.value, list | dict) and entry.written is None):
                hint = '; write "" for an empty one' if entry.value is None else ""
                self._report.add(entry.at, join(path, name), f"expected a text, found {word(entry.value)}", hint)
                continue
            text = entry.value if isinstance(entry.value, str) else entry.word or entry.written or ""
            # Version 0.9.0 has kept the digits of an override, and no other word of a variable.
            is_kept = entry.origin is None or (entry.origin in (OPTION, VARIABLE) and text.isdecimal())
            if not is_kept:
                check_reading(entry, "this variable", entry.at, join(path, name), self._report)
            if wrong := _wrong(name, text):
                self._report.add(tree.keys[name], join(path, name), wrong)
                continue
            variables[name] = text
            tree.value[name] = SourceTree(text, entry.at)  # the tree becomes the topology's text
        return variables

    def _files(self, tree: SourceTree, path: str) -> tuple[str, ...]:
        files = []
        for name, entry, where in self._values.one_or_more(tree, path, "the name of a file"):
            try:
                self.environments.read(name)
                files.append(name)
            except UserError as problem:
                self._report.add(entry.at, where, str(problem))
        return tuple(files)


class Environments:
    """Resolves environments from a topology's `env_file`s and from the command's own variables. Reads each file once.

    `earlier` has the variables that an earlier command took. They are used where this command lacks them.
    """

    def __init__(self, folder: Path, earlier: Mapping[str, str] | None = None) -> None:
        self.folder = folder
        self.taken = dict(earlier or {})
        self.current = _current_folder()  # before any import of a kind changes it, or the variables
        self._own = dict(os.environ)
        self._read: dict[str, list[_Binding]] = {}

    def take(self, name: str) -> str | None:
        """Return a variable of this command's environment, and save it in `taken`.

        If this command lacks the variable, return the value that an earlier command took, or None.
        """
        if name in self._own:
            self.taken[name] = readable(self._own[name])
        return self.taken.get(name)

    def path_of(self, name: str) -> Path:
        """Return the path of a file that the topology names."""
        return path_in(self.folder, name)

    def environment(self, layers: Iterable[Env]) -> dict[str, str]:
        """Return the variables that these layers set. Raises `UserError` for a file that cannot be used."""
        found: dict[str, str] = {}

        def fill(reference: re.Match[str]) -> str:
            name, default = reference.groups()
            value = found[name] if name in found else self.take(name)
            return value or default or ""

        for layer in layers:
            for file in layer.files:
                for name, value, is_literal in self.read(file):
                    found[name] = value if is_literal else _REFERENCE.sub(fill, value)
            found |= layer.values
        return found

    def read(self, name: str) -> list[_Binding]:
        """Return the variables of an `env_file`. Raises `UserError`."""
        if name not in self._read:
            self._read[name] = _parse(self.path_of(name))
        return self._read[name]


def _parse(path: Path) -> list[_Binding]:
    from dotenv.parser import parse_stream  # only topologies with such a file pay for this import

    if not os.path.exists(path):
        raise UserError(
            f"there is no file {path}; create it, or correct its path, which is relative to the topology file"
        )
    variables = []
    for binding in parse_stream(io.StringIO(read_text(path, FILE_SIZE_MAX))):
        written = binding.original.string
        line = binding.original.line + written[: len(written) - len(written.lstrip())].count("\n")
        if binding.error or (binding.key is not None and binding.value is None):
            raise UserError(f"{path}:{line}: expected NAME=value, with each quote closed; a comment begins with #")
        if binding.key is not None and binding.value is not None:
            if wrong := _wrong(binding.key, binding.value):
                raise UserError(f"{path}:{line}: {wrong}")
            is_literal = written.partition("=")[2].lstrip().startswith("'")
            variables.append(_Binding(binding.key, binding.value, is_literal))
    return variables


def _wrong(name: str, value: str) -> str:
    """Return why no environment can hold this variable, or ""."""
    if not _NAME.fullmatch(name):
        return "the name of a variable may not contain = or a space; write NAME: value"
    if "\0" in value:
        return f"the value of {name} has a zero byte, which no environment can hold"
    if len(f"{name}={value}".encode(errors="replace")) > VARIABLE_SIZE_MAX:
        return f"the value of {name} has more than 128 KiB, which no environment can hold; keep it in a file"
    return ""


def shared(environments: Iterable[Mapping[str, str]]) -> tuple[dict[str, str], list[str]]:
    """Merge environments for an inline process. Return the agreed variables, and the names whose values differ."""
    found: dict[str, str] = {}
    differing: dict[str, None] = {}
    for environment in environments:
        differing |= {name: None for name, value in environment.items() if found.get(name, value) != value}
        found |= environment
    return {name: value for name, value in found.items() if name not in differing}, list(differing)


def with_environments(
    processes: Iterable[Process], top: Env, nodes: Mapping[str, NodeSpec], files: Environments
) -> tuple[Process, ...]:
    """Return the processes with their variables, from the `env` and `env_file` of topology, process and node.

    On entry, a process's `env` has only its own keys.
    """

    def with_environment(process: Process) -> Process:
        own = nodes[process.instances[0].node].env
        layers = tuple(layer for layer in (top, *process.env, own) if layer != Env())
        return msgspec.structs.replace(process, env=layers, environment=files.environment(layers))

    return tuple(map(with_environment, processes))


def check_alone(
    processes: Iterable[Process], nodes: Mapping[str, NodeSpec], tree: SourceTree, report: Diagnostics
) -> None:
    """Report each node that has its own environment but shares its process with another node."""
    for process in processes:
        names = list(dict.fromkeys(instance.node for instance in process.instances))
        for name in (each for each in names if len(names) > 1 and nodes[each].env != Env()):
            path = ("nodes", name, "env" if nodes[name].env.values else "env_file")
            other = next(each for each in names if each != name)
            text = (
                f"{name} cannot have its own environment variables, because it shares process "
                f"{word(process.name)} with {other}"
            )
            fix = f"; set the variables under processes.{process.name}, or take {name} out of that process"
            report.add(tree.place(*path, of_key=True), join(*path), text, fix)


def _current_folder() -> Path:
    try:
        return Path.cwd()
    except FileNotFoundError:  # it was removed; a topology with an absolute path does not need it
        return Path("/")
