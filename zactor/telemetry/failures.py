"""Gives failures to the logger `zactor.failures`, where an error tracker such as Sentry finds them.

A tracker takes the records of all loggers, also of one without handlers. So there are no records until the user has
given this logger a level or a handler.

A tracker sends the exception to another computer, and the text of an exception may quote a secret. So a record has a
copy, whose texts are masked. zactor's own log has the failure already, and leaves these records out.
"""

from __future__ import annotations

import contextlib
import functools
import sys
from collections.abc import Mapping
from contextvars import copy_context
from typing import Any

from zactor.telemetry.current import make_current
from zactor.telemetry.w3c import log_fields
from zactor.values.secrets.masking import shown_text
from zactor.values.texts.text import readable

FAILURES_LOGGER = "zactor.failures"

COPIES_MAX = 100
"""The most exceptions that are copied for one failure: its causes, and the members of groups."""


def are_wanted() -> bool:
    """Return whether the user has turned the records on."""
    logging = sys.modules.get("logging")
    logger = None if logging is None else logging.root.manager.loggerDict.get(FAILURES_LOGGER)
    return bool(getattr(logger, "level", 0) or getattr(logger, "handlers", ()))


def write_record(
    failure: str, what: str, error: BaseException | None, fields: Mapping[str, Any], trace: bytes | None
) -> None:
    """Give the logger one record, while the trace is current. `failure` is its sort, and `what` its text."""
    import logging

    extra = {"failure": failure, **{name: _masked(value) for name, value in fields.items()}}
    variables = copy_context()
    if trace is not None:
        extra |= log_fields(trace)
        variables.run(make_current, trace)
    copy = None if error is None else masked_copy(error)
    variables.run(logging.getLogger(FAILURES_LOGGER).error, _safe(what), exc_info=copy, extra=extra)


def masked_copy(error: BaseException) -> BaseException:
    """Return an exception with the class, the traceback and the causes of another, and with its texts masked.

    The copy has no attributes, since those may hold anything.
    """
    return _copy(error, {})


def _copy(error: BaseException, copies: dict[int, BaseException]) -> BaseException:
    if id(error) in copies:
        return copies[id(error)]
    if isinstance(error, BaseExceptionGroup):
        members = [_copy(each, copies) for each in error.exceptions[: max(1, COPIES_MAX - len(copies))]]
        kind: Any = type(error)
        copy: BaseException = _group_namesake(kind)(_safe(error.message), members)
    else:
        copy = _with_masked_text(error)
    copies[id(error)] = copy
    copy.__traceback__ = error.__traceback__
    if notes := getattr(error, "__notes__", None):
        copy.__notes__ = [_safe(str(note)) for note in notes]
    if error.__cause__ is not None and len(copies) < COPIES_MAX:
        copy.__cause__ = _copy(error.__cause__, copies)
    if error.__context__ is not None and len(copies) < COPIES_MAX:
        copy.__context__ = _copy(error.__context__, copies)
    copy.__suppress_context__ = error.__suppress_context__
    return copy


def _with_masked_text(error: BaseException) -> BaseException:
    """Return a bare exception with the masked text of another: of its class if that shows the text, or a namesake."""
    kind: Any = type(error)
    try:
        text = _safe(str(error))
    except Exception:  # its `__str__` is people's code
        text = "<exception str() failed>"
    only_texts = tuple(_safe(each) for each in error.args if each.__class__ is str)  # a KeyError shows a repr
    for arguments in ((text,), only_texts):
        with contextlib.suppress(Exception):  # the class needs more than its arguments
            copy: BaseException = kind.__new__(kind)
            copy.args = arguments
            if str(copy) == text:
                return copy
    return _namesake(kind)(text)


@functools.lru_cache(maxsize=256)
def _namesake(kind: type[BaseException]) -> type[BaseException]:
    """Return a plain class with the name of another. It is a subclass of that class, if the class allows one."""
    names = {"__module__": kind.__module__, "__qualname__": kind.__qualname__}
    plain = {name: getattr(BaseException, name) for name in ("__init__", "__str__", "__repr__")}
    with contextlib.suppress(Exception):
        # A class of a library may enter each subclass into a table, or need attributes for its properties.
        if kind.__module__ == "builtins" and not issubclass(kind, SyntaxError):
            subclass = type(kind.__name__, (kind,), names | plain)
            subclass("")
            return subclass
    return type(kind.__name__, (Exception,), names)


@functools.lru_cache(maxsize=256)
def _group_namesake(kind: type[BaseException]) -> Any:
    """Return a plain class of groups with the name of another, whose own constructor may take anything."""
    if kind.__module__ == "builtins":
        return BaseExceptionGroup  # it makes an `ExceptionGroup` of ordinary exceptions
    names = {"__module__": kind.__module__, "__qualname__": kind.__qualname__}
    return type(kind.__name__, (ExceptionGroup if issubclass(kind, Exception) else BaseExceptionGroup,), names)


def _masked(value: object) -> object:
    return _safe(value) if isinstance(value, str) else value


def _safe(text: str) -> str:
    """Return a text without secrets, and without lone surrogates, for which an exporter would drop the whole text."""
    return readable(shown_text(text))
