"""Corrects the settings whose meaning depends on their type, which is not known while the files are composed.

- An override or a variable is read as YAML, so `--set shop.release=007` gives a number. If the setting takes no such
  value but takes the source as a text, it gets that text.
- Nodes run in the folder of the main file. So a relative `Path` in an included file of another folder may mean a file
  that the topologies share, or one that each has for itself. Nothing tells which, and so it is refused.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from zactor.actor import Actor, describe
from zactor.topology import source
from zactor.topology.compose import OPTION, VARIABLE, two_readings
from zactor.topology.diagnostics import Diagnostics, join
from zactor.topology.secrets import Steps, type_at
from zactor.topology.source import SourceTree
from zactor.values.input.words import typed
from zactor.values.secrets.secret import holds_secret
from zactor.values.types.shapes import arms_of, resolved
from zactor.values.types.type_descriptions import describe_type


def refit_settings(
    kind: type[Actor], settings: dict[str, Any], tree: SourceTree, path: Steps, report: Diagnostics
) -> None:
    """Correct a kind's settings in place: in `settings`, and in their `tree`, which becomes the topology's text."""
    for name, setting in describe(kind).settings.items():
        if name in settings:
            fits = partial(_takes, [setting.type], settings[name])
            _refit([setting.type], settings, tree, (*path, name), report, fits)


def _refit(
    types: list[Any], values: Any, parent: SourceTree, path: Steps, report: Diagnostics, fits: Callable[[], bool]
) -> None:
    """Correct the item of `values` at the end of `path`, which may have any of these types, and all of its parts.

    `fits` returns whether the whole setting is valid. A model's validator may take what the field's type refuses.
    """
    step = path[-1]
    value = values[step]
    tree = parent.get(step)
    if tree is None or not types:
        return
    if isinstance(value, list | dict) and (tree.written is None or not _is_only_text(types)):
        for inner in range(len(value)) if isinstance(value, list) else value:
            found = (type_at(arm, inner) for arm in _arms_in(types))
            _refit([each for each in found if each is not None], value, tree, (*path, inner), report, fits)
        return
    if isinstance(value, str) and tree.written is not None and tree.word is None and not _is_only_text(types):
        source.parse(value, report, tree.at.file, tree.at, tuple(map(str, path)))  # says why the override is no YAML
    if tree.written is not None and not _takes(types, value) and _takes(types, tree.written) and not fits():
        values[step] = tree.written
        entries: Any = parent.value
        entries[step] = msgspec.structs.replace(tree, value=tree.written)  # an alias may share the old tree
    is_path = any(isinstance(arm, type) and issubclass(arm, Path) for arm in _arms_in(types))
    if is_path and isinstance(values[step], str) and (problem := _doubt_about(values[step], tree, report)):
        report.add(tree.at, join("", *path), problem)


def _is_only_text(types: list[Any]) -> bool:
    """Return whether these types take a text, but no list and no mapping, and are no secret."""
    arms = [describe_type(arm) for arm in _arms_in(types)]
    return all(arm.sort in ("single", "literal", "enum") and not holds_secret(arm.own) for arm in arms)


def _arms_in(types: list[Any]) -> Iterator[Any]:
    return (resolved(arm) for each in types for arm in arms_of(resolved(each)))


def _takes(types: list[Any], value: Any) -> bool:
    for each in types:
        with contextlib.suppress(Exception):  # also of a validator, which `convert_settings` reports
            typed(value, each)
            return True
    return False


def _doubt_about(name: str, tree: SourceTree, report: Diagnostics) -> str:
    """Return why a path that is written at the place of `tree` may mean two files, or ""."""
    main = ("", OPTION, VARIABLE)
    if tree.at.file in main or name[:1] in ("", "/", "~"):
        return ""
    folder = Path(report.file).parent
    moved = os.path.relpath(Path(tree.at.file).parent / name, folder)
    if os.path.abspath(folder / moved) == os.path.abspath(folder / name):
        return ""
    if tree.origin in main:  # the main file has given the path; version 0.9.0 has preferred a file that exists
        return two_readings(name, moved) if os.path.exists(folder / moved) and not os.path.exists(folder / name) else ""
    return two_readings(name, moved)
