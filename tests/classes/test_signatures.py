"""A factory that reads the signature of an actor's class finds the parameters that Python shows for a plain class."""

from __future__ import annotations

import dataclasses
import functools
import inspect
from types import SimpleNamespace

import pytest

from zactor import Actor


def passed_on(function):
    @functools.wraps(function)
    def wrapper(*values, **named):
        return function(*values, **named)

    return wrapper


def classes_with(base: type) -> SimpleNamespace:
    class Bare(base):
        pass

    class Own(base):
        def __init__(self, size: int = 3, *, name: str = "x") -> None: ...

    class Inherited(Own):
        pass

    @dataclasses.dataclass
    class Fields(base):
        size: int = 3

    class InheritedFields(Fields):
        pass

    class Tagged:
        def __init__(self, tag: int = 1) -> None: ...

    class MixinLast(base, Tagged):
        pass

    class MixinFirst(Tagged, base):
        pass

    class Allocating:
        def __new__(cls, flavour: int = 2):
            made = super().__new__(cls)
            made.flavour = flavour
            return made

    class NewOfMixin(base, Allocating):
        pass

    class Wrapped(base):
        @passed_on
        def __init__(self, depth: int = 1) -> None: ...

    class InheritedWrapper(Wrapped):
        pass

    return SimpleNamespace(**locals())


ACTORS = classes_with(Actor)
PLAIN = classes_with(type("Base", (), {}))
NAMES = ["Own", "Inherited", "Fields", "InheritedFields", "MixinLast", "MixinFirst", "NewOfMixin", "InheritedWrapper"]


@pytest.mark.parametrize("name", ["Bare", *NAMES])
@pytest.mark.parametrize("eval_str", [False, True])
def test_an_actor_has_the_signature_of_a_plain_class(name: str, eval_str: bool) -> None:
    found = inspect.signature(getattr(ACTORS, name), eval_str=eval_str)

    assert found == inspect.signature(getattr(PLAIN, name), eval_str=eval_str)


@pytest.mark.parametrize("name", NAMES)
def test_an_actor_has_the_argument_names_of_a_plain_class(name: str) -> None:
    assert inspect.getfullargspec(getattr(ACTORS, name)) == inspect.getfullargspec(getattr(PLAIN, name))


def test_the_new_of_a_mixin_gets_the_arguments() -> None:
    assert ACTORS.NewOfMixin(flavour=5).flavour == 5


def test_a_new_of_the_user_may_pass_its_arguments_on() -> None:
    class Counted(Actor):
        def __new__(cls, *values, **named):
            return super().__new__(cls, *values, **named)

    assert isinstance(Counted(3, kind="a"), Counted)
