"""Checks of a user's policy: of its class when a topology is read, and of each call while the balancer runs.

A bug in a policy is named with its method and line. The bug fails at most the request for which `pick` was called. The
balancer's own records never depend on a policy, so nothing has to restart. The shipped policies run unchecked.
"""

from __future__ import annotations

import ast
import inspect
import textwrap
import traceback
from collections.abc import Callable, Iterator
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import TYPE_CHECKING, Any

from zactor.errors import ActorFailed
from zactor.topology.plugins.registry import place_of
from zactor.values.types.hints import signature_of

from ..workers import PoolWorker, Request, Workers
from .performance import Performance
from .policy import Policy

if TYPE_CHECKING:
    from random import Random

METHODS = ("pick", "run_length", "on_joined", "on_sent", "on_reply", "on_error", "on_gone", "why")

OCCASIONAL_METHODS = ("run_length", "on_error", "on_gone", "why")
"""The methods that a balancer may never call. So a policy with a bug in one of them may work, and gets a warning."""

_UNRUN = (GeneratorType, CoroutineType, AsyncGeneratorType)
"""The types that a generator or async function returns. The call of such a function does not run its body."""

_FAILED = object()


def objection(kind: type[Policy]) -> str:
    """Make an object of a policy class, and check its methods and its `credit`. Return the first bug's text, or ""."""
    name = kind.__name__
    try:
        policy = kind()
    except Exception as error:
        return f"{place_of(error)}{name}() has raised {type(error).__name__}: {error}"
    if kind.pick is Policy.pick:
        return f"{name} has no method pick{_parameters('pick')}"
    for method in METHODS:
        if method not in OCCASIONAL_METHODS and (because := _objection_to(method, getattr(policy, method))):
            return f"{name}.{method} {because}"
    if _never_returns(kind.pick):
        return f"{name}.pick has no `return`, so no request would reach a worker; return one of `workers`"
    credit: object = policy.credit
    if not isinstance(credit, int | float) or not credit >= 1:
        return f"{name}.credit is {credit!r:.40}; expected a number of requests, at least 1"
    return ""


def occasional_bugs(policy: Policy) -> Iterator[str]:
    """Yield a warning for each of the `OCCASIONAL_METHODS` of a policy that would fail when it is called."""
    for method in OCCASIONAL_METHODS:
        if because := _objection_to(method, getattr(policy, method)):
            yield f"{type(policy).__name__}.{method} {because}"


def _objection_to(method: str, function: Any) -> str:
    if not callable(function):
        return f"is {function!r:.40}; expected a method"
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        return "is async, and a policy cannot wait; write `def`"
    if inspect.isgeneratorfunction(function):
        return "is a generator, so its body would never run; write `return` instead of `yield`"
    count = len(signature_of(getattr(Policy, method)).parameters) - 1
    try:
        signature_of(function, follow_wrapped=False).bind(*[None] * count)
    except TypeError:
        return f"has other parameters than {_parameters(method)}"
    except ValueError:  # a built-in function has no signature; its calls are checked
        return ""
    return ""


def _parameters(method: str) -> str:
    return f"({', '.join(signature_of(getattr(Policy, method)).parameters)})"


def _never_returns(function: Any) -> bool:
    """Return whether a function has neither `return` nor `raise`. False if its source is not available."""
    if not inspect.isfunction(function) or function.__name__ == "<lambda>":
        return False
    try:
        tree = ast.parse(textwrap.dedent(inspect.getsource(function.__code__)))
    except (OSError, SyntaxError):
        return False
    return not any(isinstance(node, ast.Return | ast.Raise) for node in ast.walk(tree))


def _inherits_choice_by_load(kind: type[Policy]) -> bool:
    """Return whether a class keeps the `pick` of a shipped policy that chooses by speed or load.

    Only then may workers rest. A user's own `pick` may need a certain worker, and would wait in vain for it.
    """
    shipped = [base for base in kind.__mro__ if vars(base).get("_chooses_by_load") is True]
    return any(kind.pick is getattr(base, "pick", None) for base in shipped)


class CheckedPolicy(Policy):
    """Wraps a user's policy, and checks each call. `report` gets the method's name and the error of each bug."""

    _is_custom = True

    def __init__(self, policy: Policy, report: Callable[[str, ActorFailed], None]) -> None:
        self.name = type(policy).__name__
        self._declined_reason = (
            f"the policy {self.name}.pick has returned None while all workers were idle; is a `return` missing?"
        )
        self._policy = policy
        self._report = report
        self._chooses_by_load = _inherits_choice_by_load(type(policy))
        has_own_weights = isinstance(policy, Performance) and type(policy).weight is not Performance.weight
        self._has_own_choice = has_own_weights or not self._chooses_by_load
        self._is_weighted = self._chooses_by_load and policy._is_weighted
        self._copy_attributes()
        for method in ("on_sent", "on_reply"):  # these run for each request, so only an override gets the check
            if getattr(getattr(policy, method), "__func__", None) is getattr(Policy, method):
                setattr(self, method, getattr(policy, method))

    def _copy_attributes(self) -> None:
        self.credit = self._policy.credit
        self.has_keys = self._policy.has_keys
        self.has_runs = self._policy.has_runs

    def pick(self, workers: Workers, request: Request, now_ns: int, rng: Random) -> PoolWorker | None:
        """Return the worker that the user's policy picks; None for no worker, or one whose fixed credit is used up.

        Reports a bug and raises `ActorFailed` if the policy raises, or returns anything that may get no requests.
        """
        try:
            worker: Any = self._policy.pick(workers, request, now_ns, rng)
        except Exception as error:
            raise self._raised("pick", error) from None
        if worker is None:
            return None
        if worker.__class__ is not PoolWorker:
            raise self._returned("pick", worker, "one of `workers`, or None")
        picked: PoolWorker = worker
        if picked.place >= 0 and picked.name in workers.all and workers.all[picked.name] is picked:
            return picked
        is_there = workers.all.get(picked.name) is picked
        if not is_there or picked.is_draining or not picked.weight:
            state = "gets no requests" if is_there else "is gone"
            raise self._bug("pick", f"has returned {picked.name}, which {state}; expected one of `workers`, or None")
        if picked.says_credit and not picked.has_room:  # a policy may insist on a worker, which then needs a place
            return None
        return picked

    def run_length(self, worker: PoolWorker, workers: Workers) -> int:
        """Return how many requests the user's policy sends to the picked worker at once, or 1 after a bug."""
        length = self._call("run_length", worker, workers)
        if isinstance(length, int):
            return length
        if length is not _FAILED:
            self._returned("run_length", length, "a whole number")
        return 1

    def why(self, worker: PoolWorker, now_ns: int) -> str:
        """Return the policy's reason for a pick, or a note that `why` has failed."""
        text = self._call("why", worker, now_ns)
        if isinstance(text, str):
            return text
        if text is not _FAILED:
            self._returned("why", text, "a text")
        return f"{self.name}.why has failed"

    def on_joined(self, worker: PoolWorker) -> None:
        """Call `on_joined` of the user's policy.

        Then copy `credit`, `has_keys` and `has_runs`, which it may have changed.
        """
        self._call("on_joined", worker)
        self._copy_attributes()

    def on_sent(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Call `on_sent` of the user's policy, and report an exception as a bug."""
        self._call("on_sent", worker, request, now_ns)

    def on_reply(self, worker: PoolWorker, request: Request, now_ns: int, took_ns: int) -> None:
        """Call `on_reply` of the user's policy, and report an exception as a bug."""
        self._call("on_reply", worker, request, now_ns, took_ns)

    def on_error(self, worker: PoolWorker, request: Request, now_ns: int) -> None:
        """Call `on_error` of the user's policy, and report an exception as a bug."""
        self._call("on_error", worker, request, now_ns)

    def on_gone(self, worker: PoolWorker) -> None:
        """Call `on_gone` of the user's policy, and report an exception as a bug."""
        self._call("on_gone", worker)

    def _call(self, method: str, *values: object) -> object:
        """Call a method of the user's policy, and return the result. After a bug, report it and return `_FAILED`."""
        try:
            result = getattr(self._policy, method)(*values)
        except Exception as error:
            self._raised(method, error)
            return _FAILED
        if result.__class__ in _UNRUN:
            self._returned(method, result, "")
            return _FAILED
        return result

    def _raised(self, method: str, error: Exception) -> ActorFailed:
        place = place_of(error).removesuffix(": ")
        text = f"has raised {type(error).__name__}: {error}" + (f" ({place})" if place else "")
        return self._bug(method, text, error)

    def _returned(self, method: str, result: object, expected: str) -> ActorFailed:
        if not isinstance(result, _UNRUN):
            return self._bug(method, f"has returned {result!r:.60}; expected {expected}")
        if not isinstance(result, AsyncGeneratorType):
            result.close()  # else Python warns of a coroutine that was never awaited
        return self._bug(method, f"has returned a {type(result).__name__}, which never runs; write a plain `def`")

    def _bug(self, method: str, text: str, cause: Exception | None = None) -> ActorFailed:
        detail = "" if cause is None else "".join(traceback.format_exception(cause))
        error = ActorFailed(f"the policy {self.name}.{method} {text}", detail)
        error.__cause__ = cause
        self._report(method, error)
        return error
