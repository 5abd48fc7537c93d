"""Marks by which zactor tells a harmless difference of two digests from a real one.

Digests of different code mean nothing to each other, so each digest travels with `code_mark`. And a digest may be
*unstable*: `hash` of a text differs from process to process, and so does the order of a set. So a digest of a user's
machine also travels with `fingerprint`, which is equal if the machines have equal attributes.
"""

from __future__ import annotations

import ast
import functools
import os
import sys
from collections import deque
from collections.abc import Collection, Iterator
from hashlib import blake2b
from importlib.machinery import PathFinder
from operator import mul
from pathlib import Path
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from zlib import crc32

from zactor.plugins import loaded_code
from zactor.version import VERSION

FILES_MAX = 500
"""The most files of one machine whose imports are followed."""

WALKED_SIZE_MAX = 4 << 20
"""Bytes of plain values beyond which a machine has no fingerprint. The walk takes about 30 ms then."""

OBJECT_SIZE = 512
"""Any other object counts as so many bytes, since it takes as long."""

_PLAIN = frozenset({int, float, str, bytes, bool, type(None)})
_CODE = (type, FunctionType, BuiltinFunctionType, MethodType, ModuleType)
_OWN_PACKAGES = ("zactor", "nodes")
_OWN_FOLDERS = tuple(f"{Path(__file__).parents[2] / package}{os.sep}" for package in _OWN_PACKAGES)


def is_shipped(kind: type) -> bool:
    """Return whether the class of a machine is one of zactor's. Their digests are stable, and take little time."""
    return _file_of(kind).startswith(_OWN_FOLDERS)


@functools.lru_cache(maxsize=64)
def code_mark(kind: type) -> int:
    """Return 63 bits for the code of a machine: zactor's version, the machine's files, and the files that they import.

    The imports of an installed library are not followed, unless the machine itself is in that library.
    """
    checksums: dict[str, int] = {}
    waiting = [(_file_of(each), each.__module__) for each in kind.__mro__]
    own_packages = {module.partition(".")[0] for _, module in waiting}
    while waiting and len(checksums) < FILES_MAX:
        file, module = waiting.pop()
        package = module.partition(".")[0]
        if not file or file in checksums or file.startswith(_OWN_FOLDERS) or package in sys.stdlib_module_names:
            continue
        # The file may have been edited since its import.
        checksums[file] = loaded_code.checksums.get(module) or loaded_code.checksum_of(file) or 0
        if package in own_packages or "-packages" not in file:
            waiting += _imports_of(file)
    return _mixed(VERSION, kind.__qualname__, sorted(checksums.values()))


def _file_of(kind: type) -> str:
    return getattr(sys.modules.get(kind.__module__), "__file__", None) or ""


def _imports_of(file: str) -> Iterator[tuple[str, str]]:
    """Yield file and name of each module that a file imports, also within functions. Nothing is imported for that."""
    try:
        tree = ast.parse(Path(file).read_bytes())
    except (OSError, SyntaxError, ValueError):  # an archive or an extension: its own checksum has to do
        return
    anywhere = [os.path.dirname(file), *sys.path]
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield from _modules_along(alias.name, anywhere)
        elif isinstance(node, ast.ImportFrom):
            folders = (
                [str(each) for each in Path(file).parents[node.level - 1 : node.level]] if node.level else anywhere
            )
            for alias in node.names:
                yield from _modules_along(f"{node.module}.{alias.name}" if node.module else alias.name, folders)


def _modules_along(dotted: str, folders: list[str]) -> Iterator[tuple[str, str]]:
    names = dotted.split(".")
    if names[0] in sys.stdlib_module_names or names[0] == "zactor":
        return
    for count, name in enumerate(names, 1):
        spec = PathFinder.find_spec(name, folders)
        if spec is None:
            return
        yield spec.origin or "", ".".join(names[:count])
        folders = [os.path.join(folder, name) for folder in folders]


def fingerprint(machine: object) -> int | None:
    """Return 63 bits of a machine's attributes, whatever the order of their sets and dicts.

    Return None if the machine is too large, has no attributes, or has one that Python cannot look into.
    """
    of_class = {
        name: value
        for kind in reversed(type(machine).__mro__)
        for name, value in vars(kind).items()
        if isinstance(value, list | dict | set) and not name.startswith("__")
    }
    try:
        attributes = object.__getstate__(machine)
        return _Walk(machine).mark((attributes, of_class)) if attributes or of_class else None
    except Exception:  # also whatever the `__reduce_ex__` of a user's class raises
        return None


class _Walk:
    """One walk over the objects that a machine holds."""

    def __init__(self, machine: object) -> None:
        self._left_size = WALKED_SIZE_MAX
        self._path = {id(machine)}

    def mark(self, value: object) -> int:
        """Return the mark of any value. Raises `OverflowError` when the walk has become too long."""
        self._spend(OBJECT_SIZE)
        if type(value) in _PLAIN:
            self._spend(sys.getsizeof(value))
            return _mixed(value)
        if isinstance(value, _CODE) or id(value) in self._path:
            return 0
        self._path.add(id(value))
        mark = _mixed(type(value).__name__, self._content(value))
        self._path.remove(id(value))
        return mark

    def _content(self, value: object) -> object:
        if isinstance(value, dict):
            if self._is_plain(value.keys()) and self._is_plain(value.values()):
                return _unordered(value.items())
            return sum(map(self.mark, value.items()))
        if isinstance(value, set | frozenset):
            return _unordered(value) if self._is_plain(value) else sum(map(self.mark, value))
        if isinstance(value, list | tuple | deque):
            return list(value) if self._is_plain(value) else list(map(self.mark, value))
        # Python's protocol for copies takes any other object apart.
        pieces = value.__reduce_ex__(4)
        return [self.mark(list(piece) if isinstance(piece, Iterator) else piece) for piece in pieces]

    def _is_plain(self, values: Collection[object]) -> bool:
        """Return whether the values are numbers and texts, which need no call each."""
        self._spend(len(values) * 16)  # a large container ends the walk before anything has read it
        if not _PLAIN.issuperset(map(type, values)):
            return False
        self._spend(sum(map(sys.getsizeof, values)))
        return True

    def _spend(self, size: int) -> None:
        self._left_size -= size
        if self._left_size < 0:
            raise OverflowError


def _unordered(values: Collection[object]) -> int:
    """Add up squared checksums. Plain checksums are linear, so two changes could cancel each other out."""
    checksums = list(map(crc32, map(str.encode, map(ascii, values))))
    return sum(map(mul, checksums, checksums))


def _mixed(*values: object) -> int:
    return int.from_bytes(blake2b(ascii(values).encode(), digest_size=8).digest(), "big") >> 1
