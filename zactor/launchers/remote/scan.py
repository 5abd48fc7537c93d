"""Finds the file names and environment variables in a Python source, without running the source."""

from __future__ import annotations

import ast
import functools
import posixpath
from collections.abc import Iterator
from typing import NamedTuple

PATH_LENGTH_MAX = 255
"""The most characters of a text that is taken for a possible file name."""

_READERS = ("read_text", "read_bytes")


class SourceScan(NamedTuple):
    """The result of `scan` for one source.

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
    words = [call.func.value, *call.args] if isinstance(call.func, ast.Attribute) else call.args
    modes = [*words[1:3], *(each.value for each in call.keywords if each.arg == "mode")]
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
