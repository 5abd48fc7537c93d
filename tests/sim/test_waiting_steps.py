"""Which calls a simulation gives a thread of their own, since they may ask."""

from __future__ import annotations

import functools
import json
from functools import partial
from types import ModuleType

import pytest

from zactor.sim.calls import waiting_steps
from zactor.sim.calls.waiting_steps import may_ask


class Attempt:
    """Has the name by which a simulation knows the attempt of a step."""

    ask_async = None


def asks(attempt):
    return attempt.ask()


def is_silent(attempt):
    return is_silent(json.dumps(attempt))


def by_a_helper(attempt):
    return asks(attempt)


def by_inner_code(attempt):
    return lambda: lambda: attempt.ask()


def closing_over(function):
    return lambda attempt: function(attempt)


package = ModuleType("package")
package.tools = ModuleType("package.tools")
package.tools.store = asks


def by_a_module(attempt):
    return package.tools.store(attempt)


class Base:
    def store(self, attempt):
        return attempt.ask()


class Derived(Base):
    pass


class Static:
    store = staticmethod(asks)


class OfClass:
    store = classmethod(asks)


class Asking(Attempt):
    def ask(self): ...


def in_a_library(function):
    """Return a wrapper of a library, whose own code names `ask`."""
    names = {"__name__": "library"}
    exec(compile("def wrapper(attempt): attempt.ask()", "/site-packages/library.py", "exec"), names)
    names["wrapper"].__wrapped__ = function
    return names["wrapper"]


CALLS = {
    "itself": (partial(asks, Attempt()), True),
    "keyword": (partial(asks, attempt=Attempt()), True),
    "helper": (partial(by_a_helper, Attempt()), True),
    "inner code": (partial(by_inner_code, Attempt()), True),
    "closure": (partial(closing_over(asks), Attempt()), True),
    "module": (partial(by_a_module, Attempt()), True),
    "object of a subclass": (partial(is_silent, Attempt(), Derived()), True),
    "static method": (partial(is_silent, Attempt(), Static), True),
    "class method": (partial(is_silent, Attempt(), OfClass), True),
    "the bound method": (partial(Asking().ask), True),
    "cache": (partial(functools.cache(asks), Attempt()), True),
    "wrapped by a library": (partial(is_silent, Attempt(), in_a_library(asks)), True),
    "only in a library": (partial(is_silent, Attempt(), in_a_library(is_silent)), False),
    "installed itself": (partial(in_a_library(is_silent), Attempt()), True),
    "no attempt": (partial(asks, object()), False),
    "no ask": (partial(is_silent, Attempt()), False),
}


@pytest.mark.parametrize("name", CALLS)
def test_a_call_may_ask_if_it_has_an_attempt_and_reaches_that_name_in_the_code_of_the_user(name):
    call, expected = CALLS[name]

    assert may_ask(call) == expected


def test_the_search_has_a_bound(monkeypatch):
    monkeypatch.setattr(waiting_steps, "REACHED_MAX", 3)

    assert [may_ask(partial(function, Attempt())) for function in (asks, by_a_helper)] == [True, False]
