"""Tells the user about Python files that a process meets outside of its kept code (`kept_imports.py`).

`import` does not see such a file, and its error says why. But a program has many ways to load a file by its path, and
each may be meant, so the file then comes from the disk. This module notes it for `ps`, `why` and the next deploy.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator, Sequence
from types import FrameType

from zactor.deploys.code.kept_code import KeptCode
from zactor.deploys.code.loaded_code import is_of_library, note_file
from zactor.topology.plugins import searches
from zactor.values.texts.phrases import first_few

FILES_MAX = 100
"""Most files that are noted. A handler may load a file for each message."""

NAMED_MAX = 3
"""Most files that a warning names."""

FRAMES_MAX = 8
"""Most frames between the import of a module and the call of its finder or its loader."""

hidden: dict[str, str] = {}
"""The file or folder that an import would have found on the disk, by the name of the module."""

_in_project: dict[str, None] = {}
_elsewhere: dict[str, None] = {}


class HiddenFileFinder:
    """Explains a failed import of a file that is not deployed. It is asked only after all other finders."""

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> None:  # noqa: ARG002
        """Raise `ModuleNotFoundError` within an `import`. Whoever only looks for a module gets None, as usual."""
        if name not in hidden or not os.path.exists(hidden[name]):
            return
        callers = [each.f_code.co_name for each in _frames_of_importlib(sys._getframe(1))]
        later = [each for each in sys.meta_path[sys.meta_path.index(self) + 1 :] if hasattr(each, "find_spec")]
        # Only a real import has this caller in importlib. `importlib.util.find_spec` only looks.
        if "_find_and_load_unlocked" not in callers[:2] or any(each.find_spec(name, path, None) for each in later):
            return
        text = f"No module named {name!r}: {hidden[name]} is not deployed; deploy it with: zactor up --code"
        # `from package import module` would replace an error with this name by one without the cause.
        raise ModuleNotFoundError(text, name=None if "_handle_fromlist" in callers else name)


def note_load(code: KeptCode, path: str, began_ns: int, caller: FrameType) -> None:
    """Note that a loader reads a source file. `began_ns` is when this process has got its first kept code."""
    if is_of_library(path):
        return
    frames = list(_frames_of_importlib(caller))
    is_import = any(each.f_code.co_name == "_load_unlocked" for each in frames)
    if is_import and not code.hides(path):
        return
    path = os.path.abspath(path)
    if code.has(path) or code.hides(path):
        note_file(path)
        user = frames[-1].f_back if frames else caller
        if user is not None and code.has(user.f_code.co_filename):  # that code may load each file of the folder
            folder = os.path.dirname(path)
            if folder not in searches.listed:
                searches.listed[folder] = searches.module_files(folder)
    if code.has(path) or path in code.written or len(_in_project) + len(_elsewhere) >= FILES_MAX:
        return
    with contextlib.suppress(OSError):  # the loader reports a missing file
        is_generated = os.stat(path).st_ctime_ns >= began_ns
        if code.hides(path):
            _in_project[path] = None
        elif not is_generated:  # libraries write such files into their caches
            _elsewhere[path] = None


def warning() -> str:
    """Return a text about the files that this process has loaded from the disk, or ""."""
    texts = []
    for files, way_on in (
        (list(_in_project), "deploy with `zactor up --code`, or remove the file and restart"),
        (list(_elsewhere), "to keep such a file, name its folder in `files` of the topology"),
    ):
        if files:
            texts.append(f"{first_few(files, NAMED_MAX)} came from the disk, and not from the release; {way_on}")
    return "; ".join(texts)


def _frames_of_importlib(first: FrameType) -> Iterator[FrameType]:
    """Yield the innermost frames, as far as they belong to Python's machinery of imports."""
    frame: FrameType | None = first
    for _ in range(FRAMES_MAX):
        if frame is None or not frame.f_code.co_filename.startswith("<frozen importlib"):
            return
        yield frame
        frame = frame.f_back
