"""Corrects the settings whose meaning depends on their type, which is not known while the files are composed.

- A word of an override is read as YAML, so `--set shop.release=007` gives a number. If the setting takes no such value
  but takes the word, it gets the word.
- A `Path` in an included file is relative to that file, but nodes run in the folder of the main file. A topology may
  give the path from that folder, also for files that do not exist yet. So a path is moved only if it exists
  beside the included file, and not beside the main file.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from zactor.actor import Actor, describe
from zactor.topology.compose import OPTION, VARIABLE
from zactor.topology.diagnostics import Diagnostics, Position, word
from zactor.topology.secrets import type_at
from zactor.topology.source import SourceTree
from zactor.values.shapes import arms_of, bare
from zactor.values.words import WrongValueError, typed


def refit_settings(kind: type[Actor], settings: dict[str, Any], tree: SourceTree, report: Diagnostics) -> None:
    """Correct a kind's settings in place: in `settings`, and in their `tree`, which becomes the topology's text."""
    for name, setting in describe(kind).settings.items():
        if name in settings:
            fits = partial(_takes, [setting.type], settings[name])
            _refit([setting.type], settings, tree, name, report, fits)


def _refit(
    types: list[Any], values: Any, parent: SourceTree, step: str | int, report: Diagnostics, fits: Callable[[], bool]
) -> None:
    """Correct `values[step]`, which may have any of these types, and all of its parts.

    `fits` returns whether the whole setting is valid. A model's validator may take what the field's type refuses.
    """
    value = values[step]
    tree = parent.get(step)
    if tree is None or not types:
        return
    if isinstance(value, list | dict):
        for inner in range(len(value)) if isinstance(value, list) else value:
            found = (type_at(arm, inner) for arm in _arms_in(types))
            _refit([each for each in found if each is not None], value, tree, inner, report, fits)
        return
    if tree.written is not None and not _takes(types, value) and _takes(types, tree.written) and not fits():
        values[step] = tree.written
    if isinstance(values[step], str) and any(
        isinstance(arm, type) and issubclass(arm, Path) for arm in _arms_in(types)
    ):
        values[step] = _from_main_folder(values[step], tree.at, report)
    if values[step] is not value:
        entries: Any = parent.value
        entries[step] = msgspec.structs.replace(tree, value=values[step])  # an alias may share the old tree


def _arms_in(types: list[Any]) -> Iterator[Any]:
    return (bare(arm) for each in types for arm in arms_of(bare(each)))


def _takes(types: list[Any], value: Any) -> bool:
    for each in types:
        try:
            typed(value, each)
        except WrongValueError:
            continue
        return True
    return False


def _from_main_folder(name: str, at: Position, report: Diagnostics) -> str:
    """Return the path that leads from the main file's folder to the file that `name` means at this place."""
    if at.file in ("", OPTION, VARIABLE) or name[:1] in ("", "/", "~"):
        return name
    folder = Path(report.file).parent
    moved = os.path.relpath(Path(at.file).parent / name, folder)
    if not os.path.exists(folder / moved):
        return name
    if not os.path.exists(folder / name):
        if os.path.isdir(Path(at.file).parent / ".zactor"):  # its nodes may have made the file, and may use it now
            fix = "if this topology needs a file of its own, give the setting in the main file"
            report.add_notice(at, f"{word(name)} refers to {moved}, in a folder where another topology has run; {fix}")
        return moved
    if not os.path.samefile(folder / name, folder / moved):
        fix = f"to use the one beside this included file, write {moved}"
        report.add_notice(at, f"{word(name)} refers to the path in the main topology's folder; {fix}")
    return name
