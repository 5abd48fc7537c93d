"""The attributes of an actor as a user names them: by a path for `--changes`, and in an expression for `--stop-when`.

An actor around a pure core keeps that core in `_core`. A name that the actor lacks is looked for there. A peer of
Raft or Paxos stands for a user's state machine: the machine's attributes come first, and the peer's are shown only to
those who name them.
"""

from __future__ import annotations

import ast
import difflib
import inspect
from collections.abc import Iterable, Mapping
from typing import Any

from zactor.actor import Actor
from zactor.debug.changes.changes import Change, ChangeFinder
from zactor.debug.changes.snapshot_texts import path_text
from zactor.debug.changes.snapshots import (
    ITEMS,
    MISSING,
    Field,
    HandleMark,
    Restorer,
    ValuePath,
    by_class,
    fields_of,
    own_reader_of,
    part_at,
)
from zactor.errors import UserError
from zactor.values.types.classes import is_shipped

CORE = "_core"

NAMES_SHOWN = 30
"""The most names that an error lists."""


def subject_of(actor: Any) -> Any:
    """Return the object whose attributes tools list: the user's machine for a peer of zactor, or else the actor."""
    sessions = getattr(actor, "sessions", None) if is_shipped(type(actor)) else None  # a stopped actor has no cell
    watch = getattr(sessions, "watch", None)
    return actor if watch is None else watch.own


def named_attributes(actor: Any) -> dict[str, Any]:
    """Return all attributes that a user may name: those of an actor, and those of its `subject_of`."""
    subject = subject_of(actor)
    return attributes_of(actor) | ({} if subject is actor else attributes_of(subject))


def attributes_of(actor: Any) -> dict[str, Any]:
    """Return the attributes of an object. A dict stands for itself, and None has no attributes."""
    if actor is None or type(actor) is dict:
        return actor or {}
    kind = type(actor)
    attributes = {name: body[name] for name, body in _bodies_of(kind) if name in body}
    attributes |= own_reader_of(kind)(actor)
    attributes.pop("entry" if hasattr(kind, "__zactor_calls__") else "_cell", None)  # these are zactor's
    attributes.pop("_asyncio_host", None)
    if hasattr(kind, "__zactor_calls__"):
        attributes.pop("entry", None)  # a typed machine gets a new one with each command
    if CORE in attributes and _computes_role(type(attributes[CORE])):
        attributes.setdefault("role", attributes[CORE].role)
    return attributes


@by_class
def _bodies_of(kind: type) -> list[tuple[str, Mapping[str, Any]]]:
    """Return the name and the class body of each default in a user's classes. The values themselves can change."""
    bodies = (vars(base) for base in reversed(kind.__mro__[:-1]) if not is_shipped(base))
    members = {name: body for body in bodies for name in body}
    return [
        (name, body)
        for name, body in members.items()
        if name[:2] != "__" and name not in ("_abc_impl", "_is_protocol") and not hasattr(Actor, name)
        if not (callable(body[name]) or hasattr(body[name], "__get__"))
    ]


@by_class
def _computes_role(kind: type) -> bool:
    """Return whether a core has the property `role`, of which we know that it changes nothing."""
    return is_shipped(kind) and isinstance(getattr(kind, "role", None), property)


def value_at(attributes: dict[str, Any], path: ValuePath) -> Any:
    """Return the value that a user's path names among live attributes or their snapshots, or `MISSING`."""
    return part_at(attributes, path if path[0] in attributes else (CORE, Field(path[0]), *path[1:]))


def values_at(attributes: dict[str, Any], paths: dict[str, ValuePath]) -> dict[str, Any]:
    """Return the values that exist at some paths, by the texts of the paths."""
    return {text: value for text, path in paths.items() if (value := value_at(attributes, path)) is not MISSING}


def shown_path(path: ValuePath) -> str:
    """Return a path as a user would write it."""
    return path_text(path).removeprefix(f"{CORE}.")


def parse_path(text: str) -> ValuePath:
    """Return the steps of a path such as `accounts['ada'].balance`. Raises `UserError`."""
    text = text.strip().removeprefix("self.")
    node = _parsed(text, "--changes").body
    steps: list[Any] = []
    while isinstance(node, ast.Attribute | ast.Subscript):
        if isinstance(node, ast.Attribute):
            steps.append(Field(node.attr))
        elif isinstance(node.slice, ast.Slice) and not isinstance(node.slice.lower, ast.Name):
            raise UserError(f"--changes does not support slices such as {text}: name one item, or the whole list")
        else:
            try:
                steps.append(ast.literal_eval(node.slice))
            except (ValueError, TypeError):  # the shell has taken the quotes of a text
                steps.append(ast.get_source_segment(text, node.slice))
        node = node.value
    if not isinstance(node, ast.Name):
        raise UserError(
            f"--changes takes a name or a path such as accounts['ada'], not {text}; for an expression, use --stop-when"
        )
    return (node.id, *reversed(steps))


def _parsed(text: str, flag: str) -> ast.Expression:
    try:
        compile(text, flag, "eval")  # finds more errors than the parser, such as an `await`
        return ast.parse(text, mode="eval")
    except SyntaxError as problem:
        column = problem.offset or len(text) + 1
        raise UserError(f"{flag}: {problem.msg} at column {column}:\n  {text}\n  {'^':>{column}}") from None


def nearest_paths(attributes: dict[str, Any], path: ValuePath) -> str:
    """Return a sentence with the paths that exist in the place of a missing one."""
    known = max(count for count in range(len(path)) if not count or value_at(attributes, path[:count]) is not MISSING)
    if known:
        holder = value_at(attributes, path[:known])
        fields = fields_of(holder)
        items = fields.get(ITEMS, holder)
        steps = [*(Field(name) for name in fields if name), *(items if isinstance(items, dict) else ())]
        names = [path_text((*path[:known], step)) for step in steps]
    else:
        names = [*attributes, *fields_of(attributes.get(CORE))]
    return _nearest(path_text(path[: known + 1]), names)


def _nearest(name: str, names: Iterable[str]) -> str:
    names = list(names)
    if near := difflib.get_close_matches(name, names):
        return f" Did you mean {' or '.join(near)}?"
    more = ", ..." if len(names) > NAMES_SHOWN else ""
    return f" There are: {', '.join(names[:NAMES_SHOWN])}{more}" if names else ""


class _ActorView:
    """`self` or `old` in an expression. Each attribute is made anew from a snapshot when it is first read.

    So the expression cannot change the actor, even by a method or by the key of a `defaultdict`.
    """

    def __init__(self, kind: type, snapshot: dict[str, Any]) -> None:
        self.__kind = kind
        self.__snapshot = snapshot
        self.__restorer = Restorer(snapshot)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """The class of the actor, which `super()` in its methods and `isinstance` ask for."""
        return self.__kind

    def __getattr__(self, name: str) -> Any:
        snapshot = value_at(self.__snapshot, (name,))
        if type(snapshot) is HandleMark and snapshot.because:
            raise ValueError(f"changes of the attribute {name} cannot be tracked, since {snapshot.because}")
        if snapshot is not MISSING:
            return vars(self).setdefault(name, self.__restorer.restored(snapshot))
        member: Any = inspect.getattr_static(self.__kind, name, MISSING)
        if member is MISSING:
            raise AttributeError(name, name=name, obj=self)
        return member.__get__(self, self.__kind) if hasattr(member, "__get__") else member


class StopCondition:
    """The expression of `--stop-when`. Raises `UserError` if the text is no expression."""

    def __init__(self, text: str) -> None:
        tree = _parsed(text.strip(), "--stop-when")
        self._code = compile(tree, "--stop-when", "eval")
        uses = [node for node in ast.walk(tree) if isinstance(node, ast.Name) and node.id in ("self", "old")]
        reads = [node.attr for node in ast.walk(tree) if isinstance(node, ast.Attribute) and node.value in uses]
        self._paths: dict[str, ValuePath] = {name: (name,) for name in reads}
        self._reads_only_these = len(reads) == len(uses)
        self._error: BaseException | None = None  # the last one that is not in `_lacking`
        self._lacking: dict[str, None] = {}  # the attributes that the expression has read while the actor lacked them
        self.has_had_result = False
        """Whether the expression has ever ended without an error."""
        self._is_due = True
        self.finder = ChangeFinder()
        """Follows the attributes that the expression can read."""
        self.changes: list[Change] = []
        """How the last input has changed these attributes."""

    def holds_after(self, actor: Any) -> bool:
        """Return whether the expression is true, with the actor of the last call as `old`. One that raises is false."""
        kind = type(actor)
        attributes = named_attributes(actor)
        values = values_at(attributes, self._paths)
        calls_methods = len(values) < len(self._paths) and any(
            hasattr(kind, name) for name in self._paths.keys() - values
        )
        old = self.finder.snapshot
        self.changes = self.finder.look(values if self._reads_only_these and not calls_methods else attributes)
        is_due = self._is_due or self.changes  # else the expression would get the same values as the last time
        self._is_due = bool(self.changes)
        if not is_due:
            return False
        module = inspect.getmodule(kind)
        names = {"self": _ActorView(kind, self.finder.snapshot), "old": _ActorView(kind, old)}
        try:
            result = bool(eval(self._code, (vars(module) if module else {}) | names))  # noqa: S307
        except (Exception, SystemExit) as problem:
            if isinstance(problem, AttributeError) and type(problem.obj) is _ActorView:
                self._lacking[str(problem.name)] = None
            else:
                self._error = problem.with_traceback(None)
            return False
        self.has_had_result = True
        return result

    def objection(self, attributes: dict[str, Any]) -> str:
        """Return an error that may have kept the expression from holding, or "". `attributes` are the actor's last.

        In `self.n > 5 and self.nn`, the error comes only for the inputs that matter. But most expressions raise until
        `on_start` has set their attributes, so that counts only if the expression never had a result.
        """
        for name in self._lacking:
            if value_at(attributes, (name,)) is MISSING:
                return f"the actor has no attribute {name}.{nearest_paths(attributes, (name,))}"
        error = self._error
        if isinstance(error, NameError):
            return f"NameError: {error}; write self.NAME or old.NAME for an attribute"
        if error is not None:
            return f"{type(error).__name__}: {error}"
        if self._lacking and not self.has_had_result:
            return f"the actor had no attribute {next(reversed(self._lacking))} yet"
        return ""
