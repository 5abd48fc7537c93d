"""Loads a topology for a command without importing code of users into the command: see `plugins/apart.py`."""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from zactor.errors import UserError
from zactor.topology.compose import FILE_SIZE_MAX, Overrides, overrides_from
from zactor.topology.diagnostics import Diagnostic, Diagnostics, TopologyError
from zactor.topology.hosts import off_hosts
from zactor.topology.model import Topology, file_and_class
from zactor.topology.plugins.apart import apart, quietly
from zactor.topology.python_file import topology_name
from zactor.topology.read import composed, read, read_python
from zactor.topology.secrets import SIZE_MAX, wants_piped
from zactor.topology.values import is_name
from zactor.units import format_size
from zactor.values.texts.text import decode_text, read_text

PIPED = "<stdin>"
"""The file name of a topology that comes by standard input. Its paths are relative to the current folder."""


class GivenTopology(msgspec.Struct, frozen=True):
    """The unchecked input of a command: a topology's text, its overrides, and a secret from standard input."""

    text: str
    path: Path
    overrides: Overrides
    piped: str = ""
    """The secret of an override with `@-`."""
    chosen: str = ""
    """The class in `counter.py:Counter`. For a Python file, `text` has only the name: the rest needs an import."""
    http_port: int | None = None
    is_rehearsal: bool = False
    """Whether all processes are to run on this computer, whatever hosts the file has."""

    @classmethod
    def of(cls, path: Path, words: Sequence[str] = (), http_port: int | None = None) -> GivenTopology:
        """Read a file, or standard input for `-`. `words` are the arguments of `--set`. Raises `UserError`."""
        overrides = overrides_from(words)
        path, chosen = file_and_class(path)
        if http_port is not None and path.suffix != ".py":
            raise UserError(
                "--http works only with a Python file; in a topology file, add a node of the kind gateway.http"
            )
        if path != Path("-"):
            piped = decode_text(sys.stdin.buffer.read(SIZE_MAX)) if wants_piped(overrides) else ""
            text = f'name: "{topology_name(path)}"' if path.suffix == ".py" else read_text(path, FILE_SIZE_MAX)
            return cls(text, path, overrides, piped, chosen, http_port)
        if wants_piped(overrides):
            raise UserError(
                "standard input can be read only once, so it cannot provide both the topology and a secret; put one "
                "of them into a file"
            )
        return cls(_piped_text(sys.stdin), Path(PIPED), overrides)

    def load(self, *, inline: bool = False) -> Topology:
        """Return the checked topology, as `read.load` does. Only `inline` imports its kinds into this process."""
        if inline:
            return self._read(inline=True)
        found = apart(_checked, self)
        if not isinstance(found, Topology):
            raise TopologyError(found)
        return found

    def load_to_run(self) -> Topology:
        """Return the checked topology, with its kinds imported here. Output at import is discarded."""
        with quietly():
            return self._read()

    def named(self) -> Topology:
        """Return an empty topology with only the name and the folder. Without a valid name, load the whole file.

        That load raises `TopologyError` with all errors of the file.
        """
        return self.only_named() or self.load()  # it says what is wrong

    def only_named(self) -> Topology | None:
        """Return an empty topology with only the name and the folder, or None without a valid name."""
        name = composed(self.text, self.path, self.overrides, Diagnostics(str(self.path), self.text)).get("name")
        if name is None or not isinstance(name.value, str) or not is_name(name.value):
            return None
        return Topology(name.value, str(self.path), str(Path(os.path.abspath(self.path)).parent), {}, (), ())

    def _read(self, *, inline: bool = False) -> Topology:
        if self.path.suffix == ".py":
            return read_python(
                self.path, self.chosen, self.http_port, inline=inline, overrides=self.overrides, piped=self.piped
            )
        topology = read(self.text, self.path, inline=inline, overrides=self.overrides, piped=self.piped)
        return off_hosts(topology) if self.is_rehearsal else topology


@functools.lru_cache(maxsize=1)
def _piped_text(stream: Any) -> str:
    """Read a topology from standard input. The text is cached, since a command may need it twice."""
    content = stream.buffer.read(FILE_SIZE_MAX + 1)
    if len(content) > FILE_SIZE_MAX:
        raise UserError(f"standard input: too much data: a topology may have at most {format_size(FILE_SIZE_MAX)}")
    return decode_text(content)


def _checked(given: GivenTopology) -> Topology | tuple[Diagnostic, ...]:
    try:
        return given._read()
    except TopologyError as error:
        return error.diagnostics
