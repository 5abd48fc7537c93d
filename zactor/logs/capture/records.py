"""Captures the records of `logging`. A node's log acts like a handler of the root logger, at the level INFO.

If the user has a console handler, the level, filters and formatter of that handler decide about the event.
Invariant: all other handlers get the same records as without zactor.

Adding a handler to the root logger would be simpler, but it fails in three ways:

- `logging.basicConfig` does nothing once the root logger has a handler, so the user's configuration would be lost.
- A console handler would print each record as well, and the captured output would bring it into the log a second time.
- To get INFO records, zactor lowers the root logger's level. The user's file handlers would then get those records too.

So `hook` replaces two methods of `logging`, for the whole process and for good:

- `Logger.callHandlers` becomes `deliver`, which gets each record once, in the thread that logs. It asks the listeners
  which node that is, lets the handlers run, and writes the event unless a console handler has decided about it.
- `Handler.handle` becomes `take_or_handle`, which gets a record once for each handler. It turns the output of a console
  handler into the event, and hides the records that pass only by zactor's level from all other handlers.

If the code that logs belongs to no node, all handlers get what they would get without zactor.
"""

from __future__ import annotations

import functools
import logging
import os
import weakref
from contextvars import ContextVar
from typing import Any

from zactor.kernel import events
from zactor.logs.capture import chains, listeners
from zactor.logs.capture.fields import Fields, as_rendered, event_of, number_of, with_given_level
from zactor.logs.capture.listeners import Write, up_from, writes_to_console
from zactor.telemetry.failures import FAILURES_LOGGER
from zactor.values.texts.event_names import renamed

_OF_ALL_RECORDS = frozenset({*vars(logging.makeLogRecord({})), "message", "asctime", "taskName"})
"""The attributes that `logging` gives a record. Any other attribute comes from `extra`, and becomes a field."""


class _Default(int):
    """A level that zactor has set. The class tells this level from an equal level that a user has set."""


_INFO = _Default(logging.INFO)
"""The level that zactor gives the root logger. Compare it with `is`, never with `==`.

`logging` stores the very object that `setLevel` gets, and does not report changes. If the user sets INFO later, the
root logger has an equal but other object. From then on INFO records reach all handlers, and zactor leaves the level.
"""


class _Delivery:
    """A `logging` record on its way through the handlers."""

    def __init__(self, record: logging.LogRecord, write: Write | None, *, echoes: bool, is_extra: bool) -> None:
        self.record = record
        self.echoes = echoes
        """Whether console handlers also print the record, because the console belongs to the user's program."""
        self.is_extra = is_extra
        """Whether the record passes only because zactor has lowered the level. Then no handler may emit it."""
        self._write: Write | None = write
        """The function that writes the event. It is None after the first `take`, or if no event is wanted."""

    def take(self, record: logging.LogRecord, formatter: logging.Formatter | None) -> None:
        """Write the `logging` record to zactor's log as an event, at most once."""
        write = self._write
        if write is None:
            return
        self._write = None  # several console handlers may take the record, and `deliver` does at its end
        try:
            fields = _fields_of(record, formatter)
            if "level" in vars(record) and "level" in fields:
                fields = with_given_level(record.levelno, fields, vars(record)["level"])
        except Exception as error:  # the arguments do not fit the format string, or the formatter fails
            fields = {"event": record.msg if isinstance(record.msg, str) else "", "log_error": repr(error)}
        write(*event_of(record.levelno, {"logger": record.name} | fields, record.msg if fields else ""))


_delivery: ContextVar[_Delivery | None] = ContextVar("delivery", default=None)
"""The record that `deliver` is passing to the handlers in this thread or task, for `take_or_handle`."""

_has_queues = False
"""Whether a record has ever met a handler that passes records on, such as a `QueueHandler`. It never becomes false.

`deliver` writes the event of such a record at once, while it still knows which node has logged. If the record later
reaches a console handler from the queue, this flag keeps it from becoming a second event.
"""


def lower_level(is_wanted: bool) -> None:
    """Lower the root logger's level to INFO unless the user has configured logging, or undo that change."""
    root = logging.getLogger()
    if is_wanted and root.level == logging.WARNING and not any(map(writes_to_console, root.handlers)):
        root.setLevel(_INFO)
    elif not is_wanted and root.level is _INFO:
        root.setLevel(logging.WARNING)


@functools.cache
def hook() -> None:
    """Wrap `Logger.callHandlers` and `Handler.handle` of `logging`, so that records become events of zactor's log.

    Only the first call acts. The wrappers are never removed, since another library may have wrapped them in turn.
    """
    call_handlers = logging.Logger.callHandlers
    handle = logging.Handler.handle

    def deliver(logger: logging.Logger, record: logging.LogRecord) -> None:
        if events.is_muted.get():  # a workflow runs code again whose records were logged the first time
            return
        is_extra = record.levelno < logging.WARNING and logger.getEffectiveLevel() is _INFO
        found = listeners.find()
        if found is None:
            if not is_extra:
                call_handlers(logger, record)
            return
        write = None if record.name == FAILURES_LOGGER else found.write  # the log has that failure already
        delivery = _Delivery(record, write, echoes=found.echoes, is_extra=is_extra)
        reaches_the_log = _reaches_the_log(logger)
        token = _delivery.set(delivery)
        try:
            call_handlers(logger, record)
        finally:
            _delivery.reset(token)
        if reaches_the_log:
            delivery.take(record, None)  # does nothing if a console handler has taken the record

    def take_or_handle(handler: logging.Handler, record: logging.LogRecord) -> Any:
        delivery = _delivery.get()
        if not writes_to_console(handler):
            return handle(handler, record) if delivery is None or not delivery.is_extra else False
        if delivery is None or delivery.record is not record:  # not by way of `deliver`, as from a `QueueListener`
            found = listeners.find()
            if found is None or found.echoes:
                return handle(handler, record)
            if _has_queues and record.process == os.getpid():
                return True  # the record became an event when it entered the queue
            delivery = _Delivery(record, found.write, echoes=False, is_extra=False)
        passed: Any = handler.filter(record)
        if passed:
            record = passed if isinstance(passed, logging.LogRecord) else record  # a filter may return another record
            if delivery.echoes and not delivery.is_extra:
                with listeners.echoing():
                    delivery.take(record, handler.formatter)
                    handler.emit(record)
            else:
                delivery.take(record, handler.formatter)
        return passed

    logging.Logger.callHandlers = deliver  # type: ignore[method-assign, assignment]
    logging.Handler.handle = take_or_handle  # type: ignore[method-assign, assignment]


def show_to_handlers(level: str, node: str, event: str, fields: Fields) -> None:
    """Give an event of `self.log` to the handlers that write to no console, such as that of pytest's `caplog`."""
    logger = logging.getLogger(node)
    number = number_of(level)
    if not logger.isEnabledFor(number):
        return
    record = logger.makeRecord(node, number, "", 0, event, (), None, extra=renamed(fields, _OF_ALL_RECORDS))
    for handler in (handler for each in up_from(logger) for handler in each.handlers):
        if number >= handler.level and not writes_to_console(handler):
            handler.handle(record)


def _reaches_the_log(logger: logging.Logger) -> bool:
    """Return whether a logger's records become events even if no console handler takes them.

    Sets `_has_queues` for good if a handler passes records on, as a `QueueHandler` does.
    """
    global _has_queues
    path = list(up_from(logger))
    if any(hasattr(handler, "queue") or hasattr(handler, "target") for each in path for handler in each.handlers):
        _has_queues = True  # the destination of a queue is unknown
        return True
    return path[-1].parent is None and not any(map(writes_to_console, path[-1].handlers))


def _fields_of(record: logging.LogRecord, formatter: logging.Formatter | None) -> Fields:
    if formatter is not None and (processed := chains.through_formatter(record, formatter)) is not None:
        return processed
    fields = {key: value for key, value in vars(record).items() if key not in _OF_ALL_RECORDS and key[:1] != "_"}
    # websockets logs a weak proxy. Its object may be gone when a story or a test reads the event.
    fields |= {key: repr(value) for key, value in fields.items() if type(value) in weakref.ProxyTypes}
    fields |= {key: getattr(record, key) for key in ("exc_info", "stack_info") if getattr(record, key)}
    if "event" in fields:
        fields = renamed(fields, ("event",))
    of_structlog = record.msg if isinstance(record.msg, dict) else chains.before_rendering(record.msg)
    fields |= {"event": record.getMessage()} if of_structlog is None else of_structlog
    if "exception" in fields:
        fields.pop("exc_info", None)
    if formatter is None or formatter.__class__ is logging.Formatter:
        return fields
    error = record.exc_info[1] if record.exc_info else None
    rendered = as_rendered(fields, formatter.format(record), record.getMessage(), str(error or ""))
    is_extra = "event" in vars(record) and str(rendered.get("event")) == str(vars(record)["event"])
    return renamed(rendered, ("event",)) if is_extra else rendered
