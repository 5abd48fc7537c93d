"""Captures structlog's events at the end of their chain of processors, before they are rendered.

structlog takes 100 ms to import. So the hook is installed only when other code imports structlog.

A user's `structlog.configure` would replace a processor that zactor had added. So `_hook` patches the private method
`BoundLoggerBase._process_event`, which runs the processors. For each event, the patch makes a temporary logger whose
last processor is `_end`, and calls the original method on that logger. The user's configuration stays as it is.

Our `_process_event` runs with the dict `disguise` as its globals, so it can use only the global names in that dict.

The other private names of structlog that this module uses are `_processors`, `_logger`, `_context`, `_file`,
`_encoding` and `_ASYNC_CALLING_STACK`. After a change here, or an upgrade of structlog, run
`tests/live/test_library_logs.py`.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import importlib.util
import logging
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextvars import ContextVar, copy_context
from importlib.machinery import ModuleSpec
from types import FrameType, FunctionType, ModuleType
from typing import Any
from weakref import WeakSet

from zactor.kernel import events
from zactor.logs.capture import listeners
from zactor.logs.capture.fields import Fields, as_rendered, event_of, number_of, with_given_level
from zactor.logs.capture.listeners import Write
from zactor.logs.capture.moved_names import NAME_KEYS, WITHHELD, FieldKeeper, Processor
from zactor.values.texts.event_names import BY_USER, renamed

_WORD = re.compile(r"[^\W_]+")
_PART_LENGTH_MIN = 4
"""A shorter word is often a part of a value by chance."""

_CONSUMED = ("exc_info", "stack_info", "positional_args")
"""The fields that usual processors replace by others."""

_WAY_OUT = (
    "events of self.log and handler_failed keep only what the ProcessorFormatter of the console leaves, or else that "
    "of another handler; to keep these fields, add a console handler whose ProcessorFormatter keeps them, or move this "
    "handler to a logger of its own"
)

_stripping: WeakSet[logging.Handler] = WeakSet()
"""The handlers of which the log has said that their formatters remove fields."""

_structlog: Any = None
_unwanted: list[Processor] = []  # the default time stamper: zactor's events have their own time

_rendered: ContextVar[tuple[Any, Fields] | None] = ContextVar("rendered", default=None)
"""The last text that structlog passed to `logging`, and the fields from which the text was rendered."""


def hook() -> None:
    """Hook into structlog: now, or when it is imported.

    Each call looks again, since a tool such as pytest's `pytester` puts an earlier `sys.meta_path` back.
    """
    if "structlog" in sys.modules:
        _hook()
    elif not any(isinstance(each, _AfterImport) for each in sys.meta_path):
        sys.meta_path.insert(0, _AfterImport())


class _AfterImport:
    """An import finder that calls `_hook` when structlog has been imported."""

    def __init__(self) -> None:
        self._is_looking = False

    def find_spec(self, name: str, *_: Any) -> ModuleSpec | None:
        if name != "structlog" or self._is_looking:  # `importlib.util.find_spec` below asks this finder again
            return None
        self._is_looking = True
        try:
            spec: Any = importlib.util.find_spec(name)
        finally:
            self._is_looking = False
        if spec is not None:
            execute = spec.loader.exec_module

            def execute_and_hook(module: ModuleType) -> None:
                execute(module)
                if module.__name__ == name:  # the loader of an archive serves all modules in it
                    _hook()

            spec.loader.exec_module = execute_and_hook
        found: ModuleSpec | None = spec
        return found


def _hook() -> None:
    global _structlog
    import structlog  # already loaded

    if _structlog is structlog:
        return
    from zactor.logs.capture import async_methods  # imports asyncio, as structlog has

    _check_fit(structlog)
    _structlog = structlog
    async_methods.hook()
    if events.outlet is not None:
        events.outlet.has_processors = True
    if not structlog.is_configured():
        stamper = structlog.processors.TimeStamper
        _unwanted[:] = [each for each in structlog.get_config()["processors"] if isinstance(each, stamper)]
    base: Any = structlog.BoundLoggerBase
    # Processors find a logger's caller by skipping the frames of modules named `structlog*`. So ours gets that name.
    disguise = {"__name__": "structlog.zactor", "_with_our_end": _with_our_end, "_original": base._process_event}
    base._process_event = FunctionType(_process_event.__code__, disguise)
    for factory in (structlog.PrintLoggerFactory, structlog.WriteLoggerFactory):
        factory.__call__ = _naming(factory.__call__)  # type: ignore[method-assign]


def _check_fit(structlog: Any) -> None:
    """Raise ImportError unless this structlog runs its processors as the hook expects. Else it would skip redactors."""
    seen = []

    def end(_logger: Any, method: str, fields: Fields) -> str:
        seen.append((method, fields))
        return "line"

    try:
        bound = structlog.BoundLoggerBase("logger", [end], {"bound": 1})
        parts = (*_parts_of(bound), bound._process_event("info", "name", {}))
    except (AttributeError, TypeError):
        parts = None
    if parts != ("logger", [end], {"bound": 1}, (("line",), {})) or seen != [("info", {"bound": 1, "event": "name"})]:
        raise ImportError(
            f"zactor cannot take the events of structlog {structlog.__version__} into its log; upgrade zactor, or "
            "install an earlier structlog"
        )


_original: Any = None  # never set: `_hook` runs the code of `_process_event` with the globals `disguise`


def _process_event(logger: Any, method_name: str, event: Any, event_kw: Fields) -> Any:
    return _original(_with_our_end(logger), method_name, event, event_kw)


def _naming(make: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a logger factory so that its loggers keep the name from `get_logger(name)`."""

    @functools.wraps(make)
    def make_with_name(factory: Any, *values: Any) -> Any:
        logger = make(factory, *values)
        if values and isinstance(values[0], str):
            logger.name = values[0]
        return logger

    return make_with_name


def _parts_of(bound: Any) -> tuple[Any, list[Processor], Any]:
    """Return the three values from which a structlog logger was made."""
    return bound._logger, list(bound._processors), bound._context


def _with_our_end(bound: Any) -> Any:
    """Return a structlog logger whose processors end in `_end`, which writes the event to zactor's log.

    If the caller belongs to no node, return `bound` unchanged.
    """
    if events.is_muted.get():
        raise _structlog.DropEvent
    found = listeners.find()
    if found is None:
        return bound
    logger, chain, context = _parts_of(bound)
    *processors, last = chain or [lambda _logger, _method, fields: fields]
    if not found.echoes:
        processors = [each for each in processors if each not in _unwanted]
    given: Fields = {}

    def begin(_logger: Any, _method: str, fields: Fields) -> Fields:
        given.update(fields)
        return fields

    end = functools.partial(_end, processors, last, given, *found)
    return _structlog.BoundLoggerBase(logger, [begin, *processors, end], context)


def _end(
    before: list[Processor],
    last: Processor,
    given: Fields,
    write: Write,
    echoes: bool,
    logger: Any,
    method: str,
    fields: Fields,
) -> Any:
    """Write a structlog event to zactor's log, as its last processor. Raises `DropEvent` to keep it off the console.

    `_with_our_end` binds the first five parameters, and structlog passes the last three. `before` and `last` are the
    user's processors; `last` is called if its result is needed. `write` writes to zactor's log. `echoes` says that the
    console belongs to another program, so the user's lines must still be printed.

    `given` has the fields as they were before the first processor. The outcome depends on where `logger` writes:

    - To `logging`: return the rendered event, and write nothing here. `records.py` writes the event.
    - To the console: write the event, and raise `DropEvent`. With `echoes`, also print the rendered line here.
    - Anywhere else, such as to a file: write the event, and return the rendered line for structlog to output.
    """
    is_console = listeners.is_console(getattr(logger, "_file", logger))
    if is_console and not echoes and isinstance(last, _structlog.dev.ConsoleRenderer):
        rendered = None  # rendering would take longer than all the rest
    else:
        rendered = last(logger, method, dict(fields))  # a copy, since a renderer may remove fields
    named = _named(fields, before)
    name = named.get("event", "")
    fields = named if _is_renderer(last) else _named(as_rendered(fields, rendered, str(name)), before)
    if "level" in given and "level" in fields:
        fields = with_given_level(number_of(method), fields, given["level"])
    # the levels and handlers of `logging` decide about the event
    if isinstance(logger, logging.Logger | logging.LoggerAdapter):
        _rendered.set((rendered, fields))
        return rendered
    if echoes and not _structlog.is_configured():
        fields.pop("timestamp", None)
    logger_name = getattr(logger, "name", None) or str(_caller().f_globals.get("__name__", ""))
    event = event_of(number_of(method), {"logger": logger_name} | fields, name)
    if is_console and echoes and isinstance(rendered, str | bytes):
        with listeners.echoing():
            write(*event)
            getattr(logger, method)(rendered)
    else:
        write(*event)
    if not is_console:
        return rendered
    raise _structlog.DropEvent


def _named(fields: Fields, processors: Sequence[Processor], kept: Iterable[str] = ()) -> Fields:
    """Undo structlog's `EventRenamer` and `UnicodeEncoder`: zactor's log has texts, and the name in the field `event`.

    `kept` are the keys from which a `FieldKeeper` has taken the name away already.
    """
    for each in processors:
        if isinstance(each, _structlog.processors.UnicodeEncoder):
            fields = {key: _decoded(value, getattr(each, "_encoding", "utf-8")) for key, value in fields.items()}
    for each in processors:
        if isinstance(each, _structlog.processors.EventRenamer) and each.to in fields.keys() - {"event", *kept}:
            # A field that is called `event` now would collide with the name.
            others = {"event_" if key == "event" else key: fields[key] for key in fields if key != each.to}
            return others | {"event": fields[each.to]}
    return fields


def _decoded(value: Any, encoding: str) -> Any:
    with contextlib.suppress(UnicodeError):  # these bytes were never a text
        return value.decode(encoding) if isinstance(value, bytes) else value
    return value


def _is_renderer(processor: Any) -> bool:
    """Return whether a processor is one of structlog's own renderers, which change no field."""
    kind = processor if hasattr(processor, "__qualname__") else processor.__class__
    words = ("Renderer", "render_to", "wrap_for", "LogCapture")
    return kind.__module__.startswith("structlog.") and any(word in kind.__qualname__ for word in words)


def _caller() -> FrameType:
    """Return the frame that logs: the innermost frame outside structlog and zactor's logging code."""
    frame = sys._getframe()
    passed = ("structlog", __package__ or "", "zactor.kernel.events", "zactor.context")
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith(passed):
        frame = frame.f_back
    return frame


def before_rendering(text: Any) -> Fields | None:
    """Return the fields from which structlog has just rendered `text`, or None if the text is not from structlog."""
    last = _rendered.get()
    return last[1] if last is not None and last[0] is text else None  # an equal text may be of another event


def through_formatter(record: logging.LogRecord, formatter: Any, keeper: FieldKeeper | None = None) -> Fields | None:
    """Return the fields of a record after the processors of structlog's formatter. None for other formatters."""
    if _structlog is None or not isinstance(formatter, _structlog.stdlib.ProcessorFormatter):
        return None
    found: Fields = {}

    def end(logger: Any, method: str, fields: Fields) -> str:
        if keeper is None:
            shown = _named(_finished(last, logger, method, fields), processors)
        else:
            shown = keeper.run(functools.partial(_finished, last), logger, method, fields)
            shown = _named(shown, processors, keeper.keys)
        found.update({key: shown[key] for key in shown if key not in ("_record", "_from_structlog")})
        return ""

    *processors, last = formatter.processors
    twin = copy.copy(formatter)  # other threads may use the user's formatter meanwhile
    steps = processors if keeper is None else [functools.partial(keeper.run, each) for each in processors]
    twin.processors = (*steps, end)
    twin.format(record)
    return found


def _finished(last: Processor, logger: Any, method: str, fields: Fields) -> Fields:
    if _is_renderer(last):
        return fields
    return as_rendered(fields, last(logger, method, dict(fields)), str(fields.get("event", "")))


def processed(
    level: str, node: str, event: str, fields: Fields, *, at_any_level: bool = False, drops: bool = True
) -> tuple[str, Fields] | None:
    """Pass an event of `self.log` through the user's processors. Return name and fields, or None if it is dropped.

    Without `drops`, a processor that drops the event is skipped.
    """
    if _structlog is None:
        return event, fields
    if not _structlog.is_configured():  # of the default processors, only `merge_contextvars` adds anything new
        bound = _structlog.contextvars.get_contextvars() if len(copy_context()) else None
        return event, renamed(bound) | fields if bound else fields
    config = _structlog.get_config()
    skipped = (*_unwanted, _structlog.stdlib.filter_by_level) if at_any_level else _unwanted
    processors = [each for each in config["processors"] if each not in skipped]
    found = fields | {"event": event}
    keeper = None if NAME_KEYS.isdisjoint(fields) else FieldKeeper(NAME_KEYS.intersection(fields), _structlog.DropEvent)
    steps = processors[:-1] + [functools.partial(_finished, last) for last in processors[-1:]]
    try:
        try:
            logger = config["logger_factory"](node)
        except TypeError:  # a factory needs no parameter if the program calls `get_logger()` without a name
            logger = config["logger_factory"]()
        with _called_from(_caller()):
            for step in steps:
                try:
                    found = step(logger, level, found) if keeper is None else keeper.run(step, logger, level, found)
                except _structlog.DropEvent:
                    if drops:
                        raise
            if processors and processors[-1] is _structlog.stdlib.ProcessorFormatter.wrap_for_formatter:
                found = _through_handlers_formatter(logger, level, found, fields, keeper)
        found = _named(found, processors) if keeper is None else _named(keeper.finished(found), processors, keeper.keys)
        own = {key: found.pop(key) for key in fields if key in found}  # `event_of` takes `message` for a name
        _, name, added = event_of(number_of(level), found, event)
        added.pop(BY_USER, None)  # the kernel adds this field
    except _structlog.DropEvent:
        return None
    except Exception as error:  # leave the fields out, since the failed processor may have had to hide passwords
        bound = _structlog.contextvars.get_contextvars()
        return event, {"log_error": _without_values(error, [*fields.values(), *bound.values()])}
    return name, own | added


def _without_values(error: Exception, values: list[Any]) -> str:
    """Return the `repr` of a processor's exception without the event's values, which it may have had to hide."""
    try:
        known = " ".join(f"{value!r} {value}" for value in values)
        _, bracket, text = repr(error).partition("(")
    except Exception:
        return type(error).__name__
    as_bytes = known.encode(errors="replace").decode("ascii", "backslashreplace")
    known = f"{known} {known!a} {as_bytes}".casefold()  # an exception may show a value with escapes
    words = set(_WORD.findall(known))

    def masked(found: re.Match[str]) -> str:
        own = _WORD.findall(found[0].casefold())
        is_value = any(word in (words if len(word) < _PART_LENGTH_MIN else known) for word in own)
        return WITHHELD if is_value else found[0]

    return type(error).__name__ + bracket + re.sub(r"""[^\s'"()]+""", masked, text)


def _through_handlers_formatter(
    logger: Any, level: str, fields: Fields, given: Fields, keeper: FieldKeeper | None
) -> Fields:
    """Return the fields after the `ProcessorFormatter` of the console, or else of a file. No handler gets them.

    `given` has the fields as the caller gave them.
    """
    if not isinstance(logger, logging.Logger):
        return fields
    frame = _caller()
    code = frame.f_code
    extra = {"_logger": logger, "_name": level}  # as `wrap_for_formatter` marks its records
    record = logger.makeRecord(
        logger.name, number_of(level), code.co_filename, frame.f_lineno, fields, (), None, code.co_name, extra
    )
    handlers = [handler for each in listeners.up_from(logger) for handler in each.handlers]
    for handler in sorted(handlers, key=listeners.writes_to_console, reverse=True):
        try:
            found = through_formatter(record, handler.formatter, keeper)
        except (Exception, _structlog.DropEvent):
            # A formatter may rely on its handler's filters, to choose records or to add to them. The filters run only
            # now, since they may count what they see.
            passed: Any = handler.filter(record)
            if not (passed and record.levelno >= handler.level) and not listeners.writes_to_console(handler):
                continue
            if not handler.filters:
                raise
            filtered = passed if isinstance(passed, logging.LogRecord) else record
            found = through_formatter(filtered, handler.formatter, keeper)
        if found is not None:
            if removed := [key for key in given if key not in found and key in fields and key not in _CONSUMED]:
                _warn_of_removed(handler, removed)
            return found
    return fields


def _warn_of_removed(handler: logging.Handler, names: list[str]) -> None:
    """Say once that a formatter removes fields. Its author may have meant it only for the handler's own file."""
    if handler not in _stripping and (destination := listeners.find()) is not None:
        _stripping.add(handler)
        destination.write("warning", "log_fields_removed", {"handler": repr(handler), "fields": names, "fix": _WAY_OUT})


def show_to_capture_logs(level: str, event: str, fields: Fields) -> None:
    """Give an event of `self.log` to structlog's `capture_logs`, if that is active."""
    for last in _structlog.get_config()["processors"][-1:] if _structlog else ():
        if isinstance(last, _structlog.testing.LogCapture):
            with contextlib.suppress(_structlog.DropEvent):
                last(None, level, fields | {"event": event})


@contextlib.contextmanager
def _called_from(frame: FrameType) -> Iterator[None]:
    """Make processors see `frame` as the logger's caller, in the same way as structlog's own async methods do."""
    variable = getattr(_structlog.contextvars, "_ASYNC_CALLING_STACK", None) or ContextVar("unused")
    token = variable.set(frame)
    try:
        yield
    finally:
        variable.reset(token)
