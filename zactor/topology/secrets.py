"""Reads the secrets to which a topology refers: `{env: NAME}`, `{file: PATH}`, and `@PATH` in an override.

Secrets are read where the command runs. The model has their values, as if they were written; the text of the topology
keeps the references. No message here shows a value.
"""

from __future__ import annotations

import os
import typing
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from zactor.actor import Actor, describe
from zactor.errors import UserError
from zactor.topology.compose import Overrides
from zactor.topology.diagnostics import Diagnostics, Position
from zactor.topology.environment import Environments
from zactor.topology.model import SecretSource
from zactor.topology.source import SourceTree
from zactor.values.secrets.secret import holds_secret, is_secret
from zactor.values.texts.text import join, read_text
from zactor.values.types.shapes import arms_of, bare, hints_of, is_model, is_struct

SIZE_MAX = 1 << 20
"""Largest file of a secret, in bytes."""

Steps = tuple[str | int, ...]


class SecretReader:
    """Finds the references to secrets in settings, and reads the secrets. `piped` is the text of standard input."""

    def __init__(self, report: Diagnostics, environments: Environments, overrides: Overrides, piped: str = "") -> None:
        self._report = report
        self._environments = environments
        self._overrides = overrides
        self._piped = piped
        # A value in quotes has lost its quotes in the tree, so it differs from its text here.
        self._unquoted = {line.partition("=")[2] for lines in overrides.values() for line in lines}
        self.written: list[Steps] = []
        """The paths of the secrets that the last `fill` has found written out, or piped in."""

    def fill(
        self,
        kind: type[Actor],
        settings: dict[str, Any],
        tree: SourceTree | None,
        path: str,
        environment: Mapping[str, str],
    ) -> tuple[SecretSource, ...]:
        """Replace the references to secrets in `settings` by their values, in place. Return the sources of the values.

        `tree` has the same settings with their places. A secret that cannot be read is reported.
        """
        sources = []
        self.written = []
        for name, setting in describe(kind).settings.items():
            written = None if tree is None or name not in settings else tree.get(name)
            if written is None or not holds_secret(setting.type):
                continue
            for steps, found in _secrets_in(setting.type, written, (name,)):
                try:
                    source = self._source(found, steps)
                    if source is None:
                        value = self._literal(found)
                        if value is not None:
                            self.written.append(steps)
                    else:
                        value = secret_from(source, self._environments, environment)
                        sources.append(source)
                except UserError as problem:
                    self._report.add(found.at, join(path, *steps), str(problem))
                    value = ""
                settings[name] = with_value(settings[name], steps[1:], value)
        return tuple(sources)

    def value_of(self, tree: SourceTree, steps: Steps, environment: Mapping[str, str]) -> Any:
        """Return the value of one secret, whether it is written out or referred to. Raises `UserError`."""
        source = self._source(tree, steps)
        return self._literal(tree) if source is None else secret_from(source, self._environments, environment)

    def _is_marked(self, tree: SourceTree) -> bool:
        """Return whether a value is an override that begins with `@`, and has no quotes."""
        return isinstance(tree.value, str) and tree.value[:1] == "@" and tree.value in self._unquoted

    def _literal(self, tree: SourceTree) -> Any:
        """Return the value of a secret that is written out, or that comes from standard input by the override `@-`.

        An override is also rewritten in `tree`: `@-` becomes `{file: /dev/stdin}`, `@@text` becomes `@text`, and
        a number becomes its digits.
        """
        if self._is_marked(tree) and tree.value == "@-":
            tree.value = {"file": SourceTree("/dev/stdin", tree.at)}
            return _without_line_end(self._piped, "standard input")
        if self._is_marked(tree):
            tree.value = str(tree.value)[1:]
        if tree.written is not None and tree.value is not None:
            tree.value = tree.written
        return tree.plain()

    def _source(self, tree: SourceTree, steps: Steps) -> SecretSource | None:
        """Return the file or variable that a value names, or None for a secret that is written out or piped in.

        A file's path is rewritten in `tree`, relative to the topology's folder. Raises `UserError`.
        """
        if self._is_marked(tree) and tree.value != "@-" and not str(tree.value).startswith("@@"):
            name = self._from_folder(str(tree.value)[1:], Path())
            tree.value = {"file": SourceTree(name, tree.at)}  # the text of the topology keeps this reference
            return SecretSource(steps, file=name)
        if not isinstance(tree.value, dict) or tree.get("zactor.value") is not None:  # see `words.for_topology`
            return None
        way, named = next(iter(tree.value.items()), ("", tree))
        if len(tree.value) != 1 or way not in ("env", "file") or not isinstance(named.value, str) or not named.value:
            raise UserError("expected a secret: {env: NAME}, {file: PATH}, or a string")
        if way == "env":
            return SecretSource(steps, variable=named.value)
        if named.at.file:  # an included file or an override: the topology's own file has no name here
            named.value = self._from_folder(named.value, self._base(named.at))
            named.at = Position(1, 1)  # an alias may lead here again, and the path must not be moved twice
        return SecretSource(steps, file=named.value)

    def _base(self, at: Position) -> Path:
        """Return the folder of the file in which a value stands, or the current folder for an override."""
        return Path() if at.file in self._overrides else Path(at.file).parent

    def _from_folder(self, name: str, base: Path) -> str:
        """Convert a path that is relative to `base` into a path that is relative to the topology's folder."""
        if name.startswith(("/", "~")):
            return name
        return os.path.relpath(self._environments.current / base / name, self._environments.folder)


def wants_piped(overrides: Overrides) -> bool:
    """Return whether an override takes its secret from standard input."""
    return any(line.partition("=")[2] == "@-" for lines in overrides.values() for line in lines)


def secret_from(source: SecretSource, environments: Environments, environment: Mapping[str, str]) -> str:
    """Read a secret from its file or variable. `environment` has the variables of its node. Raises `UserError`."""
    if source.file:
        path = environments.path_of(source.file)
        return _without_line_end(read_text(path, SIZE_MAX), str(path))
    name = source.variable
    value = environment[name] if name in environment else environments.take(name)
    if not value:
        state = "not set" if value is None else "empty"
        raise UserError(f"the environment variable {name} is {state}; export it, or put it into an env_file")
    return value


def _without_line_end(text: str, name: str) -> str:
    if not text.rstrip("\r\n"):
        raise UserError(f"{name} is empty; expected the secret (such as a password or a token) as its content")
    return text.rstrip("\r\n")


def with_value(whole: Any, steps: Steps, value: Any) -> Any:
    """Return a copy of nested lists and mappings, with `value` at the path `steps`."""
    if not steps:
        return value
    copy = whole.copy()
    copy[steps[0]] = with_value(whole[steps[0]], steps[1:], value)
    return copy


def _secrets_in(annotation: Any, tree: SourceTree, steps: Steps) -> Iterator[tuple[Steps, SourceTree]]:
    """Yield the values within a setting whose type is a secret, with their paths."""
    arms = [bare(arm) for arm in arms_of(bare(annotation))]
    if any(map(is_secret, arms)):
        is_reference = isinstance(tree.value, dict) and tree.value.keys() in ({"env"}, {"file"})
        if is_reference or isinstance(tree.value, str) or all(is_secret(arm) or arm is type(None) for arm in arms):
            yield steps, tree
            return
    inner = dict(enumerate(tree.value)) if isinstance(tree.value, list) else tree.value
    parts: Mapping[Any, SourceTree] = inner if isinstance(inner, dict) else {}
    for step, part in parts.items():
        types = (type_at(arm, step) for arm in arms)
        if (found := next((each for each in types if holds_secret(each)), None)) is not None:
            yield from _secrets_in(found, part, (*steps, step))


def type_at(kind: Any, step: str | int) -> Any:
    """Return the type of a field, an item or an entry of a type, or None."""
    own = typing.get_origin(kind) or kind
    arguments = typing.get_args(kind)
    if is_model(own):
        fields = own.model_fields.items()
        return next((each.annotation for name, each in fields if step in (name, each.validation_alias)), None)
    if is_struct(own) or typing.is_typeddict(own):
        return hints_of(own).get(str(step))
    if isinstance(step, str):
        return arguments[1] if len(arguments) == 2 and isinstance(own, type) and issubclass(own, Mapping) else None
    if own is tuple and arguments[-1:] != (Ellipsis,):
        return arguments[step] if step < len(arguments) else None
    return arguments[0] if arguments else None
