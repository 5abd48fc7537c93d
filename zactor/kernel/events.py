"""Log events of actors. Each event gets the stamp of the turn and the ids of the current message.

The ids let `zactor trace` place an event among the messages of all processes. An event is also an output of the actor:
a recording has a digest of level and name, which a replay compares. `log` is a method of `Kernel`.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol, TypeAlias

from zactor.context import EventWithArguments, with_traceback
from zactor.errors import class_path
from zactor.kernel.cell import FAILURES, Cell, Mail
from zactor.kernel.hooks import report_raised
from zactor.kernel.tap import digest_of
from zactor.message import SEQUENCE_BITS, format_id
from zactor.telemetry.current import outgoing
from zactor.telemetry.w3c import log_fields
from zactor.values.secrets.error_texts import shown_error
from zactor.values.texts.event_names import BY_USER, ERROR_CLASS, OWN_EVENTS, OWN_FIELDS, renamed, with_key
from zactor.values.texts.event_names import STAMPS as STAMPS

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

Level: TypeAlias = Literal["debug", "info", "warning", "error"]

LEVELS = ("debug", "info", "warning", "error")

_digest = functools.lru_cache(1024)(digest_of)
_origin = functools.lru_cache(1024)(lambda origin: format_id(origin << SEQUENCE_BITS)[:-1])  # without the sequence "0"
_SEQUENCE = (1 << SEQUENCE_BITS) - 1


class LogOutlet(Protocol):
    """The part of `self.log` that a kernel cannot know: threads, and the processors that users give to structlog."""

    has_processors: bool
    """False while `processed` would change nothing."""

    def beside(self, cell: Cell) -> Callable[[str, str, dict[str, Any]], None] | None:
        """Return a function that writes an event, if the caller is a thread or a library. None within a handler."""

    def processed(
        self, level: str, node: str, event: str, fields: dict[str, object]
    ) -> tuple[str, dict[str, Any]] | None:
        """Return name and fields of an event after the processors, or None if one of them drops it."""

    def processed_failure(self, node: str, fields: dict[str, Any]) -> dict[str, Any]:
        """Return the fields of `handler_failed` after the processors, with those that the handler has bound."""


outlet: LogOutlet | None = None
"""The outlet of this process, while events of libraries are captured (`zactor.logs.capture`)."""


class StepOwner(NamedTuple):
    """The instance of a node, and the address of its actor or entity."""

    node: str
    address: str


step_owner: ContextVar[StepOwner | None] = ContextVar("step_owner", default=None)
"""The actor or entity whose step is being started."""

is_muted: ContextVar[bool] = ContextVar("is_muted", default=False)
"""True while a workflow is replayed or unloaded. Events that the workflow logs through a library are then dropped."""


@contextlib.contextmanager
def muted() -> Iterator[None]:
    """Set `is_muted` within a `with`."""
    token = is_muted.set(True)
    try:
        yield
    finally:
        is_muted.reset(token)


@dataclass(slots=True)
class UserCall:
    """The outcome of a call of user code. `error` is the exception that has ended it, if any."""

    error: BaseException | None = None


@contextlib.contextmanager
def user_code(cell: Cell, where: str) -> Iterator[UserCall]:
    """Catch the exception that ends a `with`, and tell the witness. `where` names the hook that the actor runs."""
    call = UserCall()
    try:
        yield call
    except FAILURES as error:
        call.error = error
        report_raised(cell.witness, cell.name, where, error)


def log(
    kernel: Kernel,
    level: Level,
    cell: Cell,
    event: str,
    fields: dict[str, Any],
    is_own: bool = False,
    raised: BaseException | None = None,
) -> None:
    """Stamp and write a log event. `is_own` is True for an event of `self.log`, and False for the kernel's events.

    An event of the kernel may report an exception that has left the user's code: as `raised`, or in the field
    `exc_info`. The witness gets that exception, with the text that the user's processors have left of it.
    """
    if level == "debug" and not kernel.log_debug:
        return
    if "exc_info" in fields:
        if not is_own:
            raised = fields["exc_info"]
        fields = with_traceback(fields)
    if is_own and not OWN_FIELDS.isdisjoint(fields):
        fields = renamed(fields)
    if cell.sharding is not None and cell.durable is not None and (key := cell.durable.key):
        fields = with_key(key, fields) if is_own and "key" in fields else {"key": key} | fields
    template = event
    if event.__class__ is EventWithArguments:
        template = str(event)
        event = event.formatted()  # type: ignore[attr-defined, unused-ignore]
    through = outlet if is_own else None
    write = None if through is None else through.beside(cell)
    if write is None and kernel.tap is not None and level != "debug":  # a replay can also show debug events
        kernel.surroundings.note_event(cell, level, template, fields, is_own)
        if cell.sharding is not None and cell.durable is not None:
            cell.durable.logged(level, str(template))
    if through is not None and through.has_processors:
        processed = through.processed(level, cell.name, event, fields)
        if processed is None:
            return
        has_arguments = event is not template
        event, fields = processed
        if has_arguments and fields.keys() == {"log_error"}:  # a processor has raised, and may have had to redact them
            event = template
            fields = {"log_error": str(fields["log_error"]).partition("(")[0]}
    elif not is_own and event == "handler_failed" and outlet is not None and outlet.has_processors:
        fields = outlet.processed_failure(cell.name, fields)
    elif not is_own and "error" in fields:
        fields = with_shown_error(fields)
    if raised is not None and kernel.hooks.witness is not None:
        actor = f"{cell.name.partition('/')[0]}:{fields['key']}" if cell.sharding and fields.get("key") else cell.name
        text = fields["error"].partition(f"{type(raised).__name__}: ")[2] if event == "handler_failed" else ""
        report_raised(kernel.hooks.witness, actor, fields.get("where") or event.removesuffix("_failed"), raised, text)
    if raised is not None and event == "handler_failed" and kernel.hooks.can_be_killed:  # only live logs have it
        fields = fields | {ERROR_CLASS: class_path(type(raised))}
    if is_own and (not isinstance(event, str) or event in OWN_EVENTS):  # the log has the value of an enum as a text
        fields = fields | {BY_USER: True}
    if write is not None:  # a replay runs no thread, so the event of a thread is no output
        write(level, event, fields)
    elif is_own and (log_of_kind := kernel.hooks.log_of_kind) is not None:
        log_of_kind(level, cell.name, event, stamps(kernel.hlc, kernel.current) | fields, cell.kind)
    else:
        kernel.world.log(level, cell.name, event, stamps(kernel.hlc, kernel.current) | fields)


def with_shown_error(fields: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of one of zactor's own events, with the text and the traceback of its error redacted."""
    texts = (name for name in ("error", "traceback") if isinstance(fields.get(name), str))
    return fields | {name: shown_error(fields[name]) for name in texts}


def note_event(cell: Cell, level: str, event: str, _fields: dict[str, Any], _is_own: bool) -> None:
    """Show the tap of an actor's kernel the digest of a log event: that of its level and its name."""
    tap = cell.kernel.tap
    assert tap is not None
    digest = _digest if event.__class__ is str else digest_of  # the cache needs a hashable name
    tap.output(cell, "log", digest((level, event)))


def stamps(hlc: int, mail: Mail) -> dict[str, object]:
    """Return the `STAMPS` of an event, and the ids of its trace. Without a message there is only the time."""
    number = mail.id
    cause = mail.cause
    root = mail.root
    if not number:
        return {"hlc": hlc}
    message_id = f"{_origin(number >> SEQUENCE_BITS)}{number & _SEQUENCE}"  # as `format_id`, in half the time
    cause_id = None
    root_id = message_id
    if cause:
        cause_id = f"{_origin(cause >> SEQUENCE_BITS)}{cause & _SEQUENCE}"
        root_id = cause_id if root == cause else f"{_origin(root >> SEQUENCE_BITS)}{root & _SEQUENCE}"
    found: dict[str, object] = {"hlc": hlc, "message_id": message_id, "cause": cause_id, "root_id": root_id}
    return found if mail.trace is None else found | log_fields(outgoing(mail.trace))
