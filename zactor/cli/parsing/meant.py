"""Checks that the running topology which a command has found belongs to the current folder.

Commands find the only running topology from anywhere. But a user inside a project means that project, even while only
another project runs.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
from pathlib import Path

from zactor.errors import UserError
from zactor.live.home.folders import FILE_SUFFIXES, Home, LockFile, chosen_folder, home_of
from zactor.values.texts.text import text_of

DEFAULT_NAME = "topology.yaml"

HEAD_BYTES = 1 << 16
"""Bytes of a YAML file that are read to tell whether it is a topology."""

_HAS_NAME = re.compile(r"""(^|^\{|^\s+"|, *)["']?name["']? *:""", re.MULTILINE)
_HAS_NODES = re.compile(r"""(^|^\{|^\s+"|, *)["']?(nodes|include)["']? *:""", re.MULTILINE)
_IS_OF_ANOTHER_TOOL = re.compile(r"^(services|apiVersion|kind):", re.MULTILINE)
"""Files of Docker Compose and of Kubernetes may have a `name`, too, and `include` or `nodes`."""


def rivals(home: Home, lock: LockFile, name: str | None, folder: Path | None) -> list[Path]:
    """Return the topology files of the current folder that the user may mean instead of the running topology.

    Return [] if the running topology is one of them. `name` is the name after `-t`: only topologies of that name count
    then. `folder` is `--dir`.
    """
    running = Path(lock.file)
    files = _local_files(running, is_named=name is not None)
    if any(os.path.realpath(file) == lock.file for file in files):
        return []
    # Projects that share one `--dir` get the same home by the same name. A pod has only its own topology.
    is_shared = chosen_folder(folder) is not None and name is None and "ZACTOR_LAUNCHER" not in os.environ
    found = []
    for file in files:
        own = _home_of(file, folder)
        has_name = own is not None and own.name == home.name
        if own is not None and own.folder == home.folder and (not is_shared or file.parent == running.parent):
            return []
        if has_name and lock.is_hand:  # an agent on this host runs a part of the topology
            return []
        if has_name or name is None:
            found.append(file)
    return found


def _local_files(running: Path, *, is_named: bool) -> list[Path]:
    """Return the topology files of the current folder, or else of the nearest folder above that has some."""
    try:
        here = Path.cwd()
    except OSError:  # the current folder was removed
        return []
    for place in (here, *here.parents):
        with contextlib.suppress(OSError):  # a folder that cannot be read
            if place != here and place.stat().st_mode & stat.S_ISVTX:  # such as /tmp, which is nobody's project
                break
            if (place / DEFAULT_NAME).is_file() and not is_named:
                return [place / DEFAULT_NAME]
            if running.is_relative_to(place) and not (place / DEFAULT_NAME).is_file():
                break
            files = sorted(filter(_is_topology, place.iterdir()))
            if not is_named:  # a Python file counts only where there is no YAML
                files = [each for each in files if each.suffix != ".py"] or files
            if place == here:
                files = files or sorted(place.glob(f"*/{DEFAULT_NAME}"))
            if files:
                return files
    return []


def _is_topology(file: Path) -> bool:
    """Return whether a file looks like a topology. The file may still have errors."""
    if file.suffix not in FILE_SUFFIXES or not file.is_file():
        return False
    if file.suffix == ".py":  # only an import could tell more
        return (file.parent / ".zactor" / file.stem.lower()).is_dir()
    try:
        with file.open("rb") as opened:
            head = text_of(opened.read(HEAD_BYTES), "replace")
    except OSError:
        return False
    if file.name == DEFAULT_NAME:
        return True
    return bool(_HAS_NAME.search(head) and _HAS_NODES.search(head) and not _IS_OF_ANOTHER_TOOL.search(head))


def _home_of(file: Path, folder: Path | None) -> Home | None:
    """Return the home of the topology in a file, or None if its name cannot be read. No code is imported."""
    from zactor.topology.loading import GivenTopology  # reading YAML takes a while to import

    try:
        named = GivenTopology.of(file, ()).only_named()
    except (UserError, OSError):
        return None
    return None if named is None else home_of(named, folder)
