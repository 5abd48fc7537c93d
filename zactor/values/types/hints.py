"""Reads the annotations of users' classes and functions, alike in each version of Python. No other module reads them.

Until 3.13 an annotation is a value, or a text under `from __future__ import annotations`. From 3.14 on, an annotation
is an expression that Python evaluates on demand, even if the caller only wants the names of the parameters. That
evaluation fails for a class that is imported under `TYPE_CHECKING`. The evaluation also finds names that were defined
later: in a class with a method `list`, `list[str]` means that method.

So this module returns such an annotation as its text, as the import from `__future__` does. `type_hints` evaluates the
texts, and raises only for an annotation that the caller needs.
"""

from __future__ import annotations

import contextlib
import inspect
import sys
import typing
from collections.abc import Callable
from types import FunctionType, MemberDescriptorType, SimpleNamespace
from typing import Any

from zactor.system.introspection.members import FunctionHolder

_MEMBERS = (FunctionType, FunctionHolder, MemberDescriptorType, property, staticmethod, classmethod)
"""The classes of members that may hide a type of the same name, as the field in `date: date` does."""

if sys.version_info >= (3, 14):
    from annotationlib import Format, get_annotations

    def written_annotations(owner: Any) -> dict[str, Any]:
        """Return the annotations of a function, or of one class without its bases. Each is a value or a text."""
        with contextlib.suppress(Exception):  # an annotation may be any expression
            values = get_annotations(owner)
            if not any(_contains(each, _MEMBERS) for each in values.values()):
                return values
        texts = get_annotations(owner, format=Format.STRING)
        try:
            values = get_annotations(owner, format=Format.FORWARDREF)
        except Exception:
            return texts
        unusable = (typing.ForwardRef, *_MEMBERS)
        return {name: texts[name] if _contains(each, unusable) else each for name, each in values.items()}

    def signature_of(function: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
        """Return a function's signature, even if an annotation fails. Each annotation is a value or a text."""
        with contextlib.suppress(Exception):  # an error that is not an annotation's is raised again below
            return inspect.signature(function, follow_wrapped=follow_wrapped)
        return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.STRING)

    def copy_annotations(source: FunctionType, target: FunctionType) -> None:
        """Give the function `target` the annotations of `source`, without evaluating them."""
        if source.__annotate__ is None:
            target.__annotations__ = source.__annotations__
        else:
            target.__annotate__ = source.__annotate__

else:
    written_annotations = inspect.get_annotations
    signature_of = inspect.signature

    def copy_annotations(source: FunctionType, target: FunctionType) -> None:
        """Give the function `target` the annotations of `source`."""
        target.__annotations__ = source.__annotations__


def evaluated_signature(function: Any) -> inspect.Signature:
    """Return a function's signature with evaluated annotations, which resolves aliases. If that fails, texts stay."""
    with contextlib.suppress(Exception):  # an annotation names a class of `TYPE_CHECKING`
        return inspect.signature(function, eval_str=True)
    return signature_of(function)


def type_hints(
    owner: Any,
    names: dict[str, Any] | None = None,
    *,
    include_extras: bool = False,
    is_needed: Callable[[str, Any], bool] | None = None,
) -> dict[str, Any]:
    """Evaluate the annotations of a class or a function, like `typing.get_type_hints`. `names` replaces the globals.

    If an annotation cannot be evaluated, `is_needed` gets the annotation's name and its `known_type`. If the annotation
    is not needed, the result has that known type. Else, or without `is_needed`, the error is raised, such as NameError.
    """
    with contextlib.suppress(Exception):  # the loop below raises the error again if it matters
        hints = typing.get_type_hints(owner, names, include_extras=include_extras)
        if sys.version_info < (3, 14) or not any(_contains(each, _MEMBERS) for each in hints.values()):
            return hints
    hints = {}
    for part in reversed(owner.__mro__) if isinstance(owner, type) else (owner,):
        scope = _scope_of(part, names)
        for name, annotation in written_annotations(part).items():
            is_field = isinstance(part, type)
            try:
                hints[name] = _evaluated(annotation, scope, {}, is_field=is_field, include_extras=include_extras)
            except Exception:
                hints[name] = known_type(annotation, scope, is_field=is_field)
                if is_needed is None or is_needed(name, hints[name]):
                    raise
    return hints


def attribute_hints(kind: type, *, include_extras: bool = False) -> dict[str, Any]:
    """Evaluate the annotations of an actor's class. A private attribute or a `ClassVar` may name a missing class."""
    return type_hints(kind, include_extras=include_extras, is_needed=_is_public)


def known_type(annotation: Any, names: dict[str, Any], *, is_field: bool = False) -> Any:
    """Evaluate an annotation with the global `names` of its module, and with `Any` for each name that is missing."""
    missing: dict[str, Any] = {}
    while True:
        try:
            return _evaluated(annotation, names, missing, is_field=is_field, include_extras=True)
        except NameError as problem:
            if problem.name is None or problem.name in missing:
                return Any
            missing[problem.name] = Any
        except Exception:  # an annotation may be any expression
            return Any


def names_a_member(annotation: Any) -> bool:
    """Return whether an annotation has found a method in place of a type, as `date` does below `def date(self)`."""
    return _contains(annotation, _MEMBERS)


def _evaluated(
    annotation: Any, names: dict[str, Any], more: dict[str, Any], *, is_field: bool, include_extras: bool
) -> Any:
    """Evaluate one annotation. A field is put into a class, since `ClassVar` and `Final` are legal only there."""
    own = {"__annotations__": {"only": annotation}}
    holder = type("Holder", (), own) if is_field else SimpleNamespace(**own)
    return typing.get_type_hints(holder, names, more, include_extras=include_extras)["only"]


def _scope_of(owner: Any, names: dict[str, Any] | None) -> dict[str, Any]:
    """Return the names that annotations of a class or function may use. As in `typing`, a global hides a member."""
    variables = {each.__name__: each for each in getattr(owner, "__type_params__", ())}
    if isinstance(owner, type):
        members = {name: each for name, each in vars(owner).items() if not isinstance(each, _MEMBERS)}
        return members | getattr(sys.modules.get(owner.__module__), "__dict__", {}) | variables
    return (names or getattr(inspect.unwrap(owner), "__globals__", {})) | variables


def _is_public(name: str, hint: Any) -> bool:
    return not name.startswith("_") and (typing.get_origin(hint) or hint) is not typing.ClassVar


def _contains(annotation: Any, classes: tuple[type, ...]) -> bool:
    """Return whether an annotation, or one of its arguments at any depth, is an instance of `classes`."""
    if isinstance(annotation, classes):
        return True
    parts = annotation if isinstance(annotation, list) else typing.get_args(annotation)
    if typing.get_origin(annotation) is typing.Annotated:  # the metadata may be any object
        parts = parts[:1]
    return any(_contains(each, classes) for each in parts)
