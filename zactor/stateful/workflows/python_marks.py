"""Notes in a history which Python wrote it, and compares calls across versions of Python. Pure.

The same files give other calls under another Python: a function of the standard library has moved to a private module,
or a lambda has other bytecode. Paths and fingerprints are stored as this Python has them. Only the comparison
knows of other versions.

A row gets a mark if it is the first of its Python, or has a step with a lambda. The mark is a command of the sort
`PATCH`. Its `arguments` have the `PortableForm` of each such step, by number.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

import msgspec

from zactor.stateful.introspection.lambda_forms import PortableForm, former_constants, has_loop, portable_form
from zactor.stateful.introspection.step_functions import RealCall, constants_of
from zactor.stateful.workflows.history import PATCH, WRITER_MARK, RunCommand, stored

THIS_VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"

_SAME_PARTS = {
    "genericpath": "posixpath",
    "PurePath": "Path",
    "PathBase": "Path",
    "PurePathBase": "Path",
    "PosixPath": "Path",
}
"""Modules and classes of the standard library between which functions have moved."""

_read_forms = msgspec.msgpack.Decoder(dict[int, PortableForm]).decode

HadDigest = Callable[[Any, int], bool]
"""Says whether a value is the one that the history has at a position of the fingerprint."""


class PythonMarks:
    """The marks of one history. `others` has the other versions of Python that have written its rows so far."""

    __slots__ = ("_new_forms", "_stored_forms", "_version", "others")

    def __init__(self) -> None:
        self.others: tuple[str, ...] = ()
        self._version = ""  # of the last mark
        self._stored_forms: dict[int, PortableForm] | None = None
        self._new_forms: dict[int, PortableForm] | None = None

    def read(self, mark: RunCommand) -> None:
        """Take the mark of a row that is replayed."""
        self._version = mark.name.removeprefix(WRITER_MARK)
        self._stored_forms = _read_forms(mark.arguments) if mark.arguments else None
        if self._version != THIS_VERSION and self._version not in self.others:
            self.others += (self._version,)

    def note_lambdas(self, number: int, real: RealCall) -> None:
        """Keep the form of a step for the mark of its row."""
        self._new_forms = self._new_forms or {}
        self._new_forms[number] = portable_form(real.lambdas)

    def add_mark(self, commands: list[RunCommand]) -> None:
        """Add a mark to the commands of a row that is written, if the row needs one."""
        if self._new_forms is not None or self._version != THIS_VERSION:
            forms = stored(self._new_forms) if self._new_forms else None
            commands.append(RunCommand(PATCH, WRITER_MARK + THIS_VERSION, "", "", arguments=forms))
            self._version = THIS_VERSION
            self._new_forms = None

    def may_be_of_another(self, number: int) -> bool:
        """Return whether the history lacks the form of a step with a lambda."""
        return number not in (self._stored_forms or ())

    def correct(
        self, differing: dict[int, int | None], number: int, real: RealCall, values: list[Any], had: HadDigest
    ) -> None:
        """Correct the `differing` positions among the `values` of a step with a lambda, by the form of that lambda.

        `differing` is changed in place. It has the new digest at each position whose digest differs, or None if one
        side has no argument there. Call this during the replay of the step's row, after `read` for that row.
        """
        codes = {id(constants_of(code)): code for code in real.lambdas}
        constants = {position: codes[id(value)] for position, value in enumerate(values) if id(value) in codes}
        old = (self._stored_forms or {}).get(number)
        new = portable_form(real.lambdas)
        # From Python 3.12 on, a comprehension is a part of the lambda's code, which changes the order of variables.
        has_other_order = (self._version == "3.11") != (THIS_VERSION == "3.11") and any(map(has_loop, real.lambdas))
        same: list[int] = []
        if old is None:  # the history has no form, so the constants of other Pythons are tried
            candidates = ((position, each) for position, code in constants.items() for each in former_constants(code))
            same = [position for position, each in candidates if differing.get(position) and had(each, position)]
        elif old.constants != new.constants or (has_other_order and old.variables != new.variables):
            # The fingerprints may be equal: that of Python 3.14 lacks slices, and that of 3.15 lacks True and None.
            differing.update(dict.fromkeys(constants.keys() - differing.keys(), new.constants))
        elif self._version != THIS_VERSION:  # the same lambda, which another Python has compiled
            same = list(constants)
            if has_other_order:
                same += _reordered(differing, len(real.values) + len(real.named), constants, values, had)
        for position in same:
            if differing.get(position) is not None:
                del differing[position]


def _reordered(
    differing: dict[int, int | None], first: int, constants: dict[int, Any], values: list[Any], had: HadDigest
) -> list[int]:
    """Return the differing positions from `first` on, if they have the same values in another order."""
    changed = [position for position, digest in differing.items() if digest is not None]
    positions = [each for each in changed if each >= first and each not in constants]
    left = list(positions)
    for position in positions:
        found = next((each for each in left if had(values[each], position)), None)
        if found is None:
            return []
        left.remove(found)
    return positions


def portable_path(path: str) -> str:
    """Return the path of a function without the private modules in which one version of Python has it."""
    package, *parts = path.split(".")
    if package not in sys.stdlib_module_names or not parts:
        return path
    public = [package.lstrip("_"), *(each for each in parts[:-1] if not each.startswith("_"))]
    return ".".join([*(_SAME_PARTS.get(each, each) for each in public), parts[-1]])
