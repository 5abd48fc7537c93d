"""Finds judges and models by the names that topologies, commands and histories use, and checks the users' own."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Any, get_args

from zactor.errors import UserError, warn_user
from zactor.judges import roles
from zactor.judges.convergence import judge_convergence
from zactor.judges.history import Operation
from zactor.judges.linearizability import LINEARIZABLE, SEQUENTIAL, STEPS_EACH, STEPS_MAX, Criterion, judge_order
from zactor.judges.models import BUILT_IN, Model
from zactor.judges.sessions import GUARANTEES, judge_sessions
from zactor.judges.transactions.isolation import ISOLATION_LEVELS, STRICT_SERIALIZABLE, judge_isolation
from zactor.judges.transactions.lists import LIST_APPEND, ListAppendModel
from zactor.judges.verdict import Verdict, Word
from zactor.topology.plugins import registry
from zactor.units import parse_duration

BOUNDED = "bounded:"

NAMES = ("linearizable", "sequential", f"{BOUNDED}500ms", "session", *GUARANTEES, "converges", *ISOLATION_LEVELS)
"""The names of the built-in judges. `bounded:` takes any duration. An isolation level yields to a plugin's judge."""

MODEL_NAMES = (*BUILT_IN, LIST_APPEND)
"""The names of the built-in models. `list-append` yields to a plugin's model."""

OF_PREFIXES = frozenset({"linearizable", "session", *GUARANTEES})
"""The judges for which a violation in a prefix of a history is a violation of the whole history, beside `bounded:`."""

NO_ANSWERS = Verdict("unknown", "no operation was answered, so there is nothing to judge")
"""The verdict in place of `ok` for a history without answers, which cannot contradict each other."""

Judge = Callable[[Sequence[Operation], Model | None], Verdict]
"""A function that judges operations, by a model if it needs one. Raises `UserError` if model and history do not fit."""


def judge_named(name: str, steps_max: int | None = None, base: Path | None = None, initial: object = None) -> Judge:
    """Return a built-in or registered judge, or load `./file.py:name` relative to `base`. Raises `UserError`.

    `steps_max` limits the search of the judges that look for an order. `initial` is the first value of each key for the
    session guarantees, which have no model.
    """
    found = _judge_named(name, steps_max, base, initial)

    def judge(operations: Sequence[Operation], model: Model | None) -> Verdict:
        verdict = found(operations, model)
        return NO_ANSWERS if verdict.word == "ok" and all(each.outcome != "ok" for each in operations) else verdict

    return judge


def _judge_named(name: str, steps_max: int | None, base: Path | None, initial: object) -> Judge:
    criterion = _criterion(name)
    if criterion is not None:
        return lambda operations, model: _judge_order(operations, _required_model(model, name), criterion, steps_max)
    if name == "converges":
        return lambda operations, _model: judge_convergence(operations)
    if name == "session":
        return lambda operations, _model: judge_sessions(operations, GUARANTEES, initial)
    if name in GUARANTEES:
        return lambda operations, _model: judge_sessions(operations, (name,), initial)
    known = registry.judges()
    if name in known or registry.is_file(name):
        found = _users_judge(registry.load(known.get(name, name), base), name)
        return lambda operations, _model: _verdict_of(found, name, operations)
    if name in registry.invariants():
        raise UserError(_invariant_is_no_judge(name))
    if name in ISOLATION_LEVELS:
        return lambda operations, _model: _judge_isolation(operations, name, steps_max)
    names = [*NAMES, *sorted(known)]
    hint = registry.did_you_mean(name, names) or f" There are: {', '.join(names)}; or ./file.py:judge."
    raise UserError(f"there is no judge {name!r}.{hint}")


def is_judge(name: str, base: Path | None, actors: Sequence[str] = ()) -> bool:
    """Return True if `./file.py:name` is a judge, and False if it is an invariant.

    The code is imported, and code whose signature shows no role is called once with fake actors. If that shows no role
    either, the code is an invariant, with a warning; or `UserError` is raised if the code makes a `Verdict`.

    `actors` are the names of the topology's actors. An invariant without annotations is recognised when it looks up an
    actor, and may do so only for certain names.
    """
    found = roles.made(registry.load(name, base), repr(name))
    if not callable(found):
        raise UserError(f"{name!r} cannot be called, so it cannot be used to check a test; {roles.FORMS}")
    roles.check_plain(found, repr(name))
    role = roles.declared_role(found, name)
    if role is None and not roles.looks_up_actors(found, actors):
        doubt = f"{name!r} may be a judge or an invariant; add type annotations to show which: {roles.FORMS}"
        if roles.names_verdict(found):
            raise UserError(doubt)
        warn_user(f"{doubt}. It runs as an invariant until you add them.")
    return role == "judge"


def holds_for_prefixes(name: str) -> bool:
    """Return whether the judge `name` may judge a cut history: a violation in a prefix is a violation of the whole."""
    if name == STRICT_SERIALIZABLE:
        return name not in registry.judges()
    return name in OF_PREFIXES or name.startswith(BOUNDED)


def model_named(name: str, base: Path | None) -> Model:
    """Return a built-in model, a kind's model such as `files.paths`, or `./file.py:Model` relative to `base`.

    Raises `UserError` for an unknown name, and for a class that is no model.
    """
    if name in BUILT_IN:
        return BUILT_IN[name]
    known = registry.models()
    if name not in known and name == LIST_APPEND:
        return ListAppendModel()
    if name not in known and not registry.is_file(name):
        names = [*MODEL_NAMES, *sorted(known)]
        hint = registry.did_you_mean(name, names) or f" There are: {', '.join(names)}; or ./file.py:Model."
        raise UserError(f"there is no model {name!r}.{hint}")
    return _checked_model(registry.load(known.get(name, name), base), name)


def _judge_order(operations: Sequence[Operation], model: Model, criterion: Criterion, steps_max: int | None) -> Verdict:
    """Search for an order. Transactions need no search to be linearizable, which is to be strictly serializable."""
    if isinstance(model, ListAppendModel):
        strict = _judge_isolation(operations, STRICT_SERIALIZABLE, steps_max)  # checks the form that the model needs
        if criterion is LINEARIZABLE or strict.word == "ok":  # such an order meets all other criteria
            return strict
    return judge_order(operations, model, criterion, steps_max)


def _judge_isolation(operations: Sequence[Operation], level: str, steps_max: int | None) -> Verdict:
    return judge_isolation(operations, level, steps_max or max(STEPS_MAX, STEPS_EACH * len(operations)))


def _users_judge(found: Any, name: str) -> Any:
    """Return the callable for a user's function or class. Raises `UserError` if the code cannot be a judge."""
    found = roles.made(found, f"the judge {name}")
    if not callable(found):
        raise UserError(f"{name!r} cannot be called, so it cannot be used to check a test; {roles.FORMS}")
    roles.check_plain(found, f"the judge {name}")
    if roles.declared_role(found, name) == "invariant":
        raise UserError(_invariant_is_no_judge(name))
    return found


def _invariant_is_no_judge(name: str) -> str:
    return f"{name!r} is an invariant, which needs the actors of a simulation; {roles.FORMS}"


def _verdict_of(judge: Any, name: str, operations: Sequence[Operation]) -> Verdict:
    """Call a user's judge, and check the result. Raises `UserError` if the judge raises, or gives no valid verdict."""
    try:
        verdict = judge(list(operations))  # a copy: a judge may sort or empty its list, and other judges follow
    except UserError:
        raise
    except roles.BUGS as error:
        raise UserError(f"the judge {name} failed: {roles.described(error)}") from error
    if verdict is None and roles.may_return_none(judge):
        return Verdict("ok", f"{name} found nothing wrong with {len(operations)} operations")
    if not isinstance(verdict, Verdict):
        hint = ". If None means ok, annotate the judge with `-> Verdict | None`" if verdict is None else ""
        raise UserError(f"the judge {name} returned {roles.discard(verdict)}; expected a Verdict{hint}")
    if verdict.word not in get_args(Word):
        expected = ", ".join(map(repr, get_args(Word)))
        raise UserError(
            f"the judge {name} returned a Verdict whose field `word` is {verdict.word!r}; expected {expected}"
        )
    evidence: object = verdict.evidence or ()
    if not isinstance(evidence, tuple | list) or not all(isinstance(each, Operation) for each in evidence):
        raise UserError(
            f"the judge {name} returned a Verdict whose field `evidence` is {roles.discard(evidence)}; expected a "
            "tuple of operations"
        )
    return Verdict(verdict.word, str(verdict.because), tuple(evidence))


def _criterion(name: str) -> Criterion | None:
    if name.startswith(BOUNDED):
        bound = name.removeprefix(BOUNDED)
        return Criterion(f"linearizable with reads up to {bound} late", stale_ns=parse_duration(bound))
    return {"linearizable": LINEARIZABLE, "sequential": SEQUENTIAL}.get(name)


def _required_model(model: Model | None, name: str) -> Model:
    if model is None:
        raise UserError(
            f"the judge {name!r} needs a model of the correct behavior, but the history does not name a model; choose "
            f"one with --model: {', '.join(BUILT_IN)}, ..."
        )
    return model


def _checked_model(found: Any, name: str) -> Model:
    """Return a user's model, given its class or an object. Raises `UserError` for a missing or wrong member."""
    model: Model = roles.made(found, f"the model {name!r}")
    missing = [part for part in ("reads", "writes", "initial", "step", "partition") if not hasattr(model, part)]
    if missing:
        raise UserError(
            f"{name!r} is not a model, because it lacks these attributes or methods: {', '.join(missing)} "
            "(see zactor/judges/models.py)"
        )
    for method in ("step", "partition", "states", "shown"):
        roles.check_plain(getattr(model, method, None), f"`{method}` of the model {name!r}")
    for part in ("reads", "writes"):
        if not isinstance(functions := getattr(model, part), AbstractSet):
            raise UserError(
                f"the attribute `{part}` of the model {name!r} is {roles.discard(functions)}; "
                "expected a set of operation names"
            )
    return model
