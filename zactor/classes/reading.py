"""Reads a subclass of `Actor`: checks its methods, and makes the tables in which the kernel finds its handlers."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zactor.classes.callables import check_hooks, place_of
from zactor.classes.class_line import check_body
from zactor.classes.handlers import SYNC, Handler, check_durable_handlers, read_handlers, read_own_handlers
from zactor.classes.method_messages import bind_overrides, check_method_names
from zactor.classes.methods import check_super_calls, classes_of, members_of
from zactor.declarations import COMMON_NAMES, has_following_link, read_inherits_state, refuse_former_hooks
from zactor.message import Message, decoder
from zactor.seams import Seam

if TYPE_CHECKING:
    from zactor.actor import Actor

DURABLE_CLASSES: Seam[Callable[[type[Actor], dict[str, Any]], None]] = Seam("durable_classes")
"""Makes a class durable, with the options from its `class` line: sets `_durability`, and wraps the handlers."""


class ClassReader:
    """Fills the tables of actors' classes.

    `actor.py` imports this module, and so gives it `Actor` as `base`, `LinkChanged`, and its default handler.
    """

    def __init__(self, base: type[Actor], link_changed: type[Message[None]], ignore: Callable[..., None]) -> None:
        self._base = base
        self._link_changed = link_changed
        self._ignore = ignore

    def read_new(self, kind: type[Actor], durable_options: dict[str, Any] | None) -> None:
        """Read a class at its definition. Without options the class is not durable."""
        bind_overrides(kind)  # first: the next steps must see each override of a `@method` as a `@method`
        check_method_names(kind, COMMON_NAMES)
        kind._own_handlers = read_own_handlers(kind, {})  # as defined: a method that is replaced keeps its message
        self._read(kind, durable_options)
        check_body(kind, kind._durability)

    def read_again_if_changed(self, kind: type[Actor]) -> None:
        """Read a class whose methods were replaced after its definition, by a class decorator or by a mock."""
        before = vars(kind).get("__zactor_methods__")  # None also if a base's `__init_subclass__` has not called ours
        now = _methods_of(kind)
        if before is not None and before.keys() == now.keys() and all(before[name] is now[name] for name in now):
            return
        wires = kind._wires
        self._read(kind, None if kind._durability is None else {})
        for wire, handler in wires.items():  # a message of a plain file has a second name
            if handler.message in kind._handlers:
                kind._wires.setdefault(wire, kind._handlers[handler.message])

    def mixins_of(self, kind: type) -> tuple[type, ...]:
        """Return the bases that stand after `Actor`, with `object`."""
        return kind.__mro__[kind.__mro__.index(self._base) + 1 :]

    def _read(self, kind: type[Actor], durable_options: dict[str, Any] | None) -> None:
        """Check the methods of a class, and make the kernel's tables of them."""
        kind.__zactor_methods__ = None  # if the class is refused, each use of it is refused again
        self._keep_names_of_mixins(kind)
        refuse_former_hooks(kind)
        read_inherits_state(kind)
        self._collect_handlers(kind)  # makes new tables, so `make_durable` below never wraps a handler twice
        kind._has_turn_end = kind.on_turn_end is not self._base.on_turn_end
        kind._description = None  # two caches of `declarations.py`, which a subclass must not inherit
        kind._blank = None
        if durable_options is not None:
            check_durable_handlers(kind)
            make_durable = DURABLE_CLASSES.get(f"{kind.__name__} has durable=True, which")
            make_durable(kind, durable_options)
        methods = _methods_of(kind)
        check_hooks(kind, {name: each for name, each in methods.items() if name not in kind.__zactor_handler_names__})
        check_super_calls(kind, sorted({"on_start", "on_stop", *kind.__zactor_handler_names__}))
        self._check_hooks_of_mixins(kind)
        kind.__zactor_methods__ = methods  # last, when all checks have passed
        kind.__zactor_used__ = None

    def _keep_names_of_mixins(self, kind: type[Actor]) -> None:
        """Let a mixin that stands after `Actor` among the bases keep its own `count`, `map` and so on."""
        for name in COMMON_NAMES:
            for base in self.mixins_of(kind):
                if name in vars(base) and inspect.getattr_static(kind, name) is vars(self._base)[name]:
                    setattr(kind, name, vars(base)[name])

    def _check_hooks_of_mixins(self, kind: type[Actor]) -> None:
        """Raise TypeError for a mixin whose handlers would run without its hooks, since those of `Actor` come first."""
        for base in self.mixins_of(kind)[:-1]:
            for name in ("on_start", "on_stop", "on_turn_end"):
                if (
                    name in vars(base)
                    and getattr(kind, name) is getattr(self._base, name)
                    and read_own_handlers(base, {})
                ):
                    where = f"{place_of(vars(base)[name])}: {base.__name__}.{name}"
                    fix = f"write {base.__name__} first among the bases of {kind.__name__}"
                    raise TypeError(
                        f"{where} would never run: Actor comes before this mixin among the base classes, so "
                        f"Actor.{name} hides it; {fix}"
                    )

    def _collect_handlers(self, kind: type[Actor]) -> None:
        """Give a new class the tables in which the kernel finds handlers. Its own ones override inherited ones."""
        handlers, kind.__zactor_handler_names__ = read_handlers(kind)
        notice = self._link_changed
        if notice not in handlers and has_following_link(kind):
            handlers[notice] = Handler(self._ignore, SYNC, notice, decoder(notice), False)
        kind._handlers = handlers
        kind._wires = {handler.message.wire: handler for handler in handlers.values()}
        if len(kind._wires) < len(handlers):
            raise TypeError(
                f"{kind.__name__} handles two messages with the same wire name (the name under which a message is "
                f"sent); rename one of the two. The wire names of its messages are {sorted(kind._wires)}"
            )
        kind._is_pooled = any(handler.is_pooled for handler in handlers.values())


def _methods_of(kind: type[Actor]) -> dict[str, Any]:
    return {name: member for owner in classes_of(kind) for name, member in members_of(owner)}
