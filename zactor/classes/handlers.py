"""The handlers of an actor's class: `@on` marks a method, and `read_handlers` builds the kernel's table of handlers.

Each handler is checked against its message when the class is defined: parameters, answer, and options. So a wrong
handler fails at import with its file and line, and not when its first message arrives.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import itertools
import sys
import typing
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Callable, Sequence
from typing import Any, NamedTuple, TypeAlias, TypeVar, overload

import msgspec

from zactor.classes import constructors
from zactor.classes.callables import is_async, is_marked, never_runs, place_of
from zactor.classes.method_messages import MessageMethod, has_keywords, spreading
from zactor.classes.methods import ClassMethod, classes_of, members_of
from zactor.context import Later
from zactor.errors import Failure, warn_of_class
from zactor.message import Message, bulk_fields, check_sendable, decoder, is_stream, item_type
from zactor.units import TimeSpan, to_ns
from zactor.values.types.class_options import check_flag, checks_arguments
from zactor.values.types.hints import type_hints, written_annotations
from zactor.values.types.shapes import arms_of

F = TypeVar("F", bound=Callable[..., Any])

# The modes of a handler.
SYNC = 0  # a plain `def`
ASYNC = 1  # an `async def`, during which the actor takes no other message
INTERLEAVED = 2  # an `async def`, during which the actor takes other messages
WITH_ENVELOPE = 4  # a flag beside the mode: the handler has the parameter `envelope`

COUNT_MAX = 100_000
"""The highest `concurrency` and `batch`: ten times the default size of a mailbox."""

WAIT_NS_MAX = 86_400_000_000_000
"""The longest `wait_s`: one day."""

_STREAM_FORM = (
    "write `async def` with `yield`. If the items come from a blocking generator, read it through `self.iterate`"
)
_HOLDS_UP = (
    "yields a stream, but does not let other messages run meanwhile, so one slow reader would block the whole actor"
)
_PARAMETERS = "a handler takes a message and, optionally, `envelope`; for plain parameters write @method"
_BATCH_PARAMETERS = "a batch handler takes messages and, optionally, `laters`"
_NO_PROPERTY = "a handler is called with a message, so it cannot be a property; remove one of the two decorators"


class Handler(msgspec.Struct):
    """The entry for one class of messages in an actor's table: the function to call, and how to call it.

    `mode` is SYNC, ASYNC or INTERLEAVED, plus WITH_ENVELOPE. `decode` decodes a message from another process.
    """

    function: Callable[..., Any]
    mode: int
    message: type[Message[Any]]
    decode: Callable[[Any], Any]
    is_bulk: bool
    places: tuple[int | None, ...] | None = None
    """If another version of the class wrote the message: for each `Bulk` field, the index of its piece of bulk."""
    concurrency: int = 0
    """The most messages or batches that the handler works on at a time; 0 if the class sets no limit."""
    batch: int = 0
    """The most messages in one call; 0 if the handler takes single messages."""
    wait_ns: int = 0
    """How long a batch that is not full waits for more messages."""
    takes_laters: bool = False
    """Whether a batch handler gets a `Later` for each message, and returns nothing."""
    takes_fields: bool = False
    """Whether the handler is a `@method`, which takes the fields of the message as its arguments."""
    shortcut: tuple[Callable[..., Any], Callable[..., Any]] | None = None
    """For a `@method` that takes all fields by position: the `function` that only passes them on, and the method."""
    shield: bool | None = None
    """Whether no asker can cancel the handler. None means that only a handler that holds its actor is safe."""

    @property
    def is_pooled(self) -> bool:
        """Whether the handler has `concurrency` or `batch`."""
        return bool(self.concurrency or self.batch)


class MarkedMethod(NamedTuple):
    """A method with `@on`: the attribute as its class has it, and an entry for each message that it handles."""

    member: Any
    handlers: list[Handler]


OwnHandlers: TypeAlias = dict[str, MarkedMethod]
"""The methods with `@on` in the body of one class, by name."""


class _NoOverride(Exception):
    """A method has the name of an inherited handler, and cannot take its message. The text says why."""


class _ReturnType(NamedTuple):
    """The return annotation of a handler, without and with metadata such as the unit of a quantity."""

    bare: Any
    with_unit: Any


class _HandlerOptions(msgspec.Struct, frozen=True):
    concurrency: Any = None
    batch: Any = None
    wait_s: Any = None
    shield: Any = None


@overload
def on(function: F, /) -> F: ...
@overload
def on(
    *,
    interleave: bool = False,
    concurrency: int | None = None,
    batch: int | None = None,
    wait_s: TimeSpan | None = None,
    shield: bool | None = None,
) -> Callable[[F], F]: ...
@checks_arguments("write @on alone, and name the message in the signature: def show(self, message: Show)")
def on(
    function: Any = None,
    /,
    *,
    interleave: bool = False,
    concurrency: int | None = None,
    batch: int | None = None,
    wait_s: TimeSpan | None = None,
    shield: bool | None = None,
) -> Any:
    """Mark a method of an actor as a handler. zactor finds the handler by the type of its message.

        @on(concurrency=8)
        async def fetch(self, message: Fetch) -> str: ...

        @on(batch=32)
        def embed(self, messages: list[Embed]) -> list[Vector | Refused]: ...

    If a handler with `concurrency` or `batch` raises an exception, the actor keeps running. Only the request or batch
    that the handler was working on fails.

    With `batch`, one call of the handler gets several messages. These rules apply:

    - A batch consists of consecutive messages of one class from the front of the mailbox, so their order is kept.
      Expired and cancelled messages are left out.
    - A batch waits up to `wait_s` for more messages. It starts earlier if it is full, or if the next message has
      another class.
    - The handler returns a list with one answer for each message, or a numpy array with one row for each.
    - If the handler raises, or returns the wrong number of answers, all requests of the batch fail. zactor counts this
      as one failure of the handler, not one per request.
    - The messages of a batch can have different deadlines. If the handler calls `ask`, the new request gets the latest
      of these deadlines. `zactor trace` shows the new request under the batch's first message.
    - If the limit set by `concurrency` is reached, the next batch waits, and so do the messages behind it.
    - A batch handler cannot stream. A durable actor cannot use the options `batch` and `concurrency`.

    Args:
        interleave: The actor handles other messages while this async handler waits.
        concurrency: Like `interleave`, but the handler works on at most this many messages, or batches, at a time.
        batch: The handler gets a list of at most this many messages, and returns a list with an answer for each. To
            refuse one message, return a `Refused` as its answer. To answer later, write a plain `def` that returns
            nothing and has a second parameter `laters`. That parameter receives one `Later` object for each message.
        wait_s: How long a batch that is not full waits for more messages. By default it does not wait.
        shield: Whether this async handler, once it has begun, continues if the caller times out, cancels or goes away.
            By default it does, unless it has `interleave`, `concurrency` or `batch`, or streams. A caller that times
            out still gets `AskTimeout`. The caller's deadline does not apply to a shielded handler, or to the requests
            that it sends. The handler still ends if the actor stops or restarts. A stream cannot be shielded.

    Raises:
        TypeError: The options conflict with each other, or with the method's signature. This error is raised when the
            actor's class is defined.
    """

    def mark(handler: Any) -> Any:
        if isinstance(handler, property):
            raise TypeError(f"{place_of(handler.fget)}: {_NO_PROPERTY}")
        handler.__zactor_interleave__ = interleave
        handler.__zactor_options__ = _HandlerOptions(concurrency, batch, wait_s, shield)
        return handler

    return mark if function is None else mark(function)


def read_own_handlers(owner: type, known: OwnHandlers) -> OwnHandlers:
    """Return the methods that the body of a class marks with `@on`. Methods in `known` are not read again.

    Raises TypeError for a wrong handler, and for two handlers of the same message.
    """
    own: OwnHandlers = {}
    names: dict[type, str] = {}
    for name, member in members_of(owner):
        if name in known and known[name].member is member:
            own[name] = known[name]
        elif type(member) is MessageMethod:
            if member.name != name:  # a second name, as in `plus = add`
                continue
            own[name] = MarkedMethod(member, [_read_message_method(owner, member)])
        elif member is not None and _is_marked(method := ClassMethod(owner, name, member)):
            if getattr(method.written, "__name__", name) != name and _is_alias(method):
                continue
            own[name] = MarkedMethod(member, read_handler(method))
        else:
            continue
        for handler in own[name].handlers:
            if (other := names.setdefault(handler.message, name)) != name:
                place = place_of(handler.function)
                raise TypeError(
                    f"{place}: {owner.__name__} has two handlers for the message {handler.message.__name__}, the "
                    f"methods `{other}` and `{name}`; keep only one of them"
                )
    return own


def _is_marked(method: ClassMethod) -> bool:
    """Return whether a method has `@on`. Raises TypeError if it has `@method` below another decorator."""
    if any(type(each) is MessageMethod and each.name == method.name for each in method.layers):
        raise TypeError(f"{method.where} has a decorator above @method; @method must be the outermost decorator")
    return method.marked is not None


def _read_message_method(owner: type, member: MessageMethod) -> Handler:
    """Check a method with `@method`, and return the entry for its message. Raises TypeError."""
    kind = member.message_class()
    method = ClassMethod(owner, member.name, member.function)
    where = method.where
    if method.marked is not None or is_marked(member):
        raise TypeError(f"{where} has both @method and @on; remove @on, and give its options to @method")
    concurrency, _, _ = _limits(where, _HandlerOptions(member.concurrency))
    mode = _mode(where, method, concurrency, interleave=member.interleave)
    if is_stream(kind) and method.yields and mode != INTERLEAVED:
        raise TypeError(f"{where} {_HOLDS_UP}; write @method(interleave=True) or @method(concurrency=8)")
    _check_form(where, method, kind)
    is_bulk = bool(bulk_fields(kind))
    entry = Handler(member.function, mode, kind, decoder(kind), is_bulk, concurrency=concurrency, takes_fields=True)
    entry.shield = _checked_shield(method, member.shield)
    return _calling_with_fields(entry, method)


def _calling_with_fields(entry: Handler, method: ClassMethod) -> Handler:
    """Return the entry of a `@method` with the functions that call `method`."""
    kind = entry.message
    if is_stream(kind):
        function = _writing(spreading(method.function(is_awaited=False), kind))
        return msgspec.structs.replace(entry, function=function, shortcut=None)
    direct = method.function(is_awaited=entry.mode != SYNC)
    function = spreading(direct, kind)
    # The kernel takes the shortcut only while the handler's `function` is this very object, and no wrapper.
    shortcut = None if has_keywords(kind) else (function, direct)
    return msgspec.structs.replace(entry, function=function, shortcut=shortcut)


def _is_alias(method: ClassMethod) -> bool:
    """Return whether a method is only a second name for a handler that its class also has under the original name."""
    first = method.written.__name__
    members = [vars(each)[first] for each in method.owner.__mro__ if first in vars(each)]
    if not members or members[0] is None:
        return False
    if first in vars(method.owner):  # the class may keep the method of its base for its own override to call
        return any(each is method.member for each in members)
    return members[0] is method.member


def read_handlers(kind: type) -> tuple[dict[type, Handler], frozenset[str]]:
    """Return the handlers of a class and its bases, by the class of their message, and the names of their methods.

    A handler replaces an inherited handler of the same message. A method without `@on` takes over the messages of the
    inherited handler with its name, and None removes that handler. Only the last override is checked against the
    message. A method that cannot take the message overrides nothing, and gets a warning. Raises TypeError.
    """
    handlers: dict[type, Handler] = {}
    names: dict[type, str] = {}  # by message: the name of the method that a subclass can override
    overrides: dict[type, list[ClassMethod | None]] = {}  # by message, the base's first; None removes the handler
    for owner in classes_of(kind):
        defined: OwnHandlers = vars(owner).get("_own_handlers", {})
        marked = read_own_handlers(owner, defined)  # a decorator of the class, or a mock, may have replaced some
        for name, (_, declared) in (defined | marked).items():
            # The name now means this method. The base's handler of that name stays, but no name overrides it.
            names = {message: each for message, each in names.items() if each != name}
            for handler in declared:
                handlers[handler.message] = handler
                names[handler.message] = name
                overrides.pop(handler.message, None)  # the overrides so far were for the replaced handler
        for name, member in members_of(owner):
            messages = [message for message, each in names.items() if each == name and name not in marked]
            if not messages or constructors.is_computed(member):
                continue
            if member is None and name in written_annotations(owner):  # the default of a setting or a link
                continue
            override = None if member is None else ClassMethod(owner, name, member)
            for message in messages:
                overrides.setdefault(message, []).append(override)
    read: dict[ClassMethod, Callable[..., Any]] = {}  # the messages of a union share one function
    for message, methods in overrides.items():
        for method in reversed(methods):
            if method is None:
                del handlers[message]
                break
            try:
                handlers[message] = _read_override(method, handlers[message])
            except _NoOverride as because:
                warn_of_class(kind, str(because))
                continue
            handlers[message].function = read.setdefault(method, handlers[message].function)
            break
    return handlers, frozenset(name for message, name in names.items() if message in handlers)


def _read_override(method: ClassMethod, inherited: Handler) -> Handler:
    """Return the entry for a method without `@on`. It takes the message and the options of the overridden handler.

    Raises `_NoOverride` if the method cannot take the message, and TypeError if it cannot answer it.
    """
    kind = inherited.message
    mode = ASYNC if method.is_async else SYNC
    if inherited.mode & INTERLEAVED:  # `&`, since the mode may include `WITH_ENVELOPE`
        mode = INTERLEAVED
    if inherited.takes_fields:  # a mock: `bind_overrides` has made a `@method` of each override in a class's body
        return _calling_with_fields(msgspec.structs.replace(inherited, mode=mode), method)
    where = f"{method.where} overrides the handler of {kind.__name__}, and"
    unused = (
        f"{method.where} will not receive {kind.__name__}: the inherited handler of the same name keeps that message, "
        "since this method"
    )
    signature = method.signature(method.written)
    parameters = list(signature.parameters.values())
    is_variadic = any(each.kind is each.VAR_POSITIONAL for each in parameters)
    names_envelope = [each.name for each in parameters[1:2]] == ["envelope"]
    has_second = is_variadic or any(each.kind is each.POSITIONAL_OR_KEYWORD for each in parameters[1:2])
    has_envelope = names_envelope or (has_second and bool(inherited.mode & WITH_ENVELOPE))
    try:
        signature.bind(*[None] * (2 if has_envelope or inherited.takes_laters else 1))
    except TypeError:
        fix = "give it the parameters of that handler, or another name"
        raise _NoOverride(f"{unused} takes {list(signature.parameters)}; {fix}") from None
    try:
        hints, returned = _hints_of(method, method.written)
    except (NameError, TypeError):  # names of `TYPE_CHECKING`, or a mock: zactor needs no annotation of an override
        hints = {}
        returned = _ReturnType(Any, Any)
    taken = hints.get(parameters[0].name, Any)
    arms = arms_of(_element(taken) or taken)
    names_classes = all(isinstance(each, type) and each is not Any for each in arms)
    if names_classes and not any(each in kind.__mro__ for each in arms):
        fix = "write @on above it to handle that message, or choose another name"
        raise _NoOverride(f"{unused} takes {type_name(taken)}; {fix}")
    _check_form(where, method, kind)
    if hints.get("return", Any) is not Any and not is_stream(kind) and not inherited.takes_laters:
        check = _check_answers if inherited.batch else _check_answer
        check(where, kind, returned)
    if inherited.takes_laters and method.is_async:
        raise TypeError(
            f"{where} takes `laters`, so it must be a plain def that returns None. Such a handler answers each message "
            "of the batch through that message's `Later` object in `laters`"
        )
    function = _function_of(method, kind, mode)
    return msgspec.structs.replace(inherited, function=function, mode=mode | (WITH_ENVELOPE if has_envelope else 0))


def check_durable_handlers(cls: Any) -> None:
    """Raise TypeError if a durable class has a handler with `concurrency` or `batch`, or a handler that streams."""
    for handler in cls._handlers.values():
        if handler.is_pooled:
            problem = "has concurrency or batch, but a durable actor handles one message at a time"
        elif is_stream(handler.message):
            problem = "yields, but a durable actor gives one answer; stream from a plain actor"
        else:
            continue
        raise TypeError(f"{place_of(handler.function)}: {cls.__name__}.{handler.function.__name__} {problem}")


def read_handler(method: ClassMethod) -> list[Handler]:
    """Check a method with `@on`, and return an entry for each message that the method handles. Raises TypeError."""
    if constructors.is_computed(method.member):
        raise TypeError(f"{method.where}: {_NO_PROPERTY}")
    if method.front is not method.written:
        with contextlib.suppress(TypeError, ValueError):  # a decorator that does not tell the signature
            return _read_as(method, method.front)
    return _read_as(method, method.written)


def _read_as(method: ClassMethod, function: Any) -> list[Handler]:
    """Read a handler by the signature of `function`, which is the written method or one of its decorators."""
    where = method.where
    options = getattr(method.marked, "__zactor_options__", _HandlerOptions())
    concurrency, batch, wait_ns = _limits(where, options)
    signature = method.signature(function)
    parameters = list(signature.parameters)
    optional = "laters" if batch else "envelope"
    if not parameters or parameters[1:] not in ([], [optional]):
        raise TypeError(f"{where} takes {parameters}; {_BATCH_PARAMETERS if batch else _PARAMETERS}")
    if any(each.kind is each.KEYWORD_ONLY for each in signature.parameters.values()):
        raise TypeError(f"{where} has a parameter after `*`, but a handler gets its values by position; remove the `*`")
    hints, returned = _hints_of(method, function)
    mode = _mode(where, method, concurrency, interleave=method.marked.__zactor_interleave__)
    takes_laters = parameters[1:] == ["laters"]
    if takes_laters and (mode != SYNC or returned.bare is not type(None)):
        raise TypeError(
            f"{where} takes `laters`, so it must be a plain def that returns None. Such a handler answers each message "
            "of the batch through that message's `Later` object in `laters`"
        )
    envelope = WITH_ENVELOPE if parameters[1:] == ["envelope"] else 0
    handlers = []
    called = None  # the messages of a union share one function
    for kind in _message_classes(where, parameters[0], hints.get(parameters[0]), batch):
        if is_stream(kind):
            _check_stream(where, method, kind, batch, mode, returned)
        _check_form(where, method, kind)
        if not is_stream(kind) and not takes_laters:
            check = _check_answers if batch else _check_answer
            check(where, kind, returned)
        check_sendable(kind)
        called = called or _function_of(method, kind, mode)
        handler = Handler(
            function=called,
            mode=mode | envelope,
            message=kind,
            decode=decoder(kind),
            is_bulk=bool(bulk_fields(kind)),
            concurrency=concurrency,
            batch=batch,
            wait_ns=wait_ns,
            takes_laters=takes_laters,
            shield=_checked_shield(method, options.shield),
        )
        handlers.append(handler)
    return handlers


def _hints_of(method: ClassMethod, function: Any) -> tuple[dict[str, Any], _ReturnType]:
    """Return the evaluated annotations of one layer of a method, and the layer's return type."""
    owner = method.owner
    names = getattr(method.written, "__globals__", {}) | getattr(sys.modules.get(owner.__module__), "__dict__", {})
    names[owner.__name__] = owner  # while the class is being defined, its module lacks the name
    hints = type_hints(function, names, is_needed=_says_type_of_handler)
    exact = type_hints(function, names, include_extras=True, is_needed=_says_type_of_handler)
    missing = inspect.Signature.empty
    return hints, _ReturnType(hints.get("return", missing), exact.get("return", missing))


def _says_type_of_handler(parameter: str, _hint: Any) -> bool:
    return parameter not in ("self", "envelope", "laters")


def _function_of(method: ClassMethod, kind: type[Message[Any]], mode: int) -> Callable[..., Any]:
    """Return the function `(actor, message)` through which the kernel calls a handler's method."""
    if is_stream(kind):
        return _writing(method.function(is_awaited=False))
    return method.function(is_awaited=mode != SYNC)


def _check_form(where: str, method: ClassMethod, kind: type[Message[Any]]) -> None:
    """Raise TypeError for a handler whose body would not run, or would run only for the first message."""
    name = kind.__name__
    if is_stream(kind):
        if not method.yields and (method.is_async or never_runs(method.layers)):
            raise TypeError(f"{where} handles the message {name}, which is a Stream, so {_STREAM_FORM}")
    elif method.yields or never_runs(method.layers):
        stream = f"write class {name}(Stream[{type_name(kind.answer)}]) and `async def`"
        raise TypeError(
            f"{where} yields, but {name} has one answer; use `return` in place of `yield`. To stream several answers "
            f"instead, {stream}"
        )
    for outer, inner in itertools.pairwise(method.layers):
        if isinstance(outer, functools._lru_cache_wrapper) and is_async(inner):
            fix = "remove the cache, and keep the answers in an attribute"
            raise TypeError(f"{where} is async, so it cannot be cached (a coroutine runs only once); {fix}")


def _limits(where: str, options: _HandlerOptions) -> tuple[int, int, int]:
    """Check a handler's options. Return `concurrency`, `batch`, and `wait_s` in nanoseconds, each 0 if absent."""
    for name, value in (("concurrency", options.concurrency), ("batch", options.batch)):
        if value is not None and (value.__class__ is not int or not 1 <= value <= COUNT_MAX):
            raise TypeError(f"{where} has {name}={value!r}; expected a whole number from 1 to {COUNT_MAX:,}")
    if options.wait_s is None:
        return options.concurrency or 0, options.batch or 0, 0
    if options.batch is None:
        raise TypeError(f"{where} has wait_s, which only applies to batches; add batch=, or remove wait_s")
    try:
        wait_ns = -1 if isinstance(options.wait_s, str) else to_ns(options.wait_s)
    except (TypeError, ValueError, OverflowError):
        wait_ns = -1
    if not 0 <= wait_ns <= WAIT_NS_MAX:
        raise TypeError(
            f"{where} has wait_s={options.wait_s!r}; expected seconds or a timedelta, between 0 and one day"
        )
    return options.concurrency or 0, options.batch, wait_ns


def _mode(where: str, method: ClassMethod, concurrency: int, *, interleave: bool) -> int:
    check_flag(f"{method.owner.__name__}.{method.name}", "interleave", interleave)
    if method.is_async:
        return INTERLEAVED if interleave or concurrency else ASYNC
    if concurrency:
        fix = "write `async def`, and run code that blocks with `await self.in_thread(...)`"
        raise TypeError(f"{where} has concurrency={concurrency}, but a plain def handles one message at a time; {fix}")
    if interleave:
        raise TypeError(
            f"{where} has interleave=True, but only an async handler can let other messages run while it waits"
        )
    return SYNC


def _checked_shield(method: ClassMethod, shield: bool | None) -> bool | None:
    """Return a handler's option `shield`. Raises TypeError if the handler cannot have it."""
    if shield is None:
        return None
    check_flag(f"{method.owner.__name__}.{method.name}", "shield", shield)
    if shield and method.yields:
        raise TypeError(
            f"{method.where} has shield=True, but a streaming handler is always cancelled when the caller stops "
            "reading the stream; remove shield=True"
        )
    if shield and not method.is_async:
        raise TypeError(
            f"{method.where} has shield=True, but only an async handler can be cancelled; remove shield=True"
        )
    return bool(shield)


def _message_classes(where: str, parameter: str, annotation: Any, batch: int) -> tuple[type[Message[Any]], ...]:
    """Return the classes of messages that a handler's parameter declares. Raises TypeError for any other type."""
    element = _element(annotation)
    if batch and element is None:
        raise TypeError(
            f"{where} has batch={batch}, so `{parameter}` must be annotated as a list of messages, such as "
            f"list[MyMessage], not {annotation}"
        )
    kinds = arms_of(element if batch else annotation)
    for kind in kinds:
        if not (isinstance(kind, type) and issubclass(kind, Message)):
            fix = "" if element is None or batch else "; for a list of messages write @on(batch=32)"
            if isinstance(kind, TypeVar):
                fix = ", which is a type variable; write @on in the subclass that knows the actual message class"
            elif not fix and not batch and kind is not None:
                fix = "; for plain parameters write @method"
            raise TypeError(f"{where}: `{parameter}` must be annotated with a Message class, not {kind}{fix}")
    return kinds


def _check_stream(
    where: str, method: ClassMethod, kind: type[Message[Any]], batch: int, mode: int, returned: _ReturnType
) -> None:
    """Raise TypeError unless the handler of a `Stream` is an interleaved async generator of the stream's items."""
    name = kind.__name__
    if batch:
        raise TypeError(
            f"{where} has batch={batch}, but a batch handler cannot stream; to serve several streams at once, write "
            "@on(concurrency=8)"
        )
    if not method.yields:
        raise TypeError(f"{where} handles the message {name}, which is a Stream, so {_STREAM_FORM}")
    if mode != INTERLEAVED:
        raise TypeError(f"{where} {_HOLDS_UP}; write @on(interleave=True) or @on(concurrency=8)")
    expected = type(None) if item_type(kind) is None else item_type(kind)
    iterators = [each for each in returned if typing.get_origin(each) in (AsyncIterator, AsyncGenerator, AsyncIterable)]
    yielded = [next(iter(typing.get_args(each)), Any) or type(None) for each in iterators]
    if expected not in yielded:
        wanted = f"AsyncIterator[{type_name(expected)}]"
        raise TypeError(
            f"{where} returns {type_name(returned.bare)}, but {name} needs {wanted} as the return type of its handler"
        )


def _writing(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap an async generator in a handler whose coroutine sends each yielded item to the stream's reader."""

    @functools.wraps(function)
    def write(actor: Any, *values: Any) -> Any:
        return actor._cell.kernel.streams.write(actor._cell, function(actor, *values))

    return write


def _check_answer(where: str, kind: type[Message[Any]], returned: _ReturnType) -> None:
    """Raise TypeError unless a handler's return type is the answer of its message, or a `Later` of that answer."""
    expected = type(None) if kind.answer is None else kind.answer
    given = _answered(returned.bare)
    if expected not in (given, _answered(returned.with_unit)):
        raise TypeError(
            f"{where} returns {type_name(given)}, but the answer type of {kind.__name__} is {type_name(expected)}"
        )


def _check_answers(where: str, kind: type[Message[Any]], returned: _ReturnType) -> None:
    """Raise TypeError unless a batch handler returns a list of answers and failures, or None for the answer None."""
    expected = type(None) if kind.answer is None else kind.answer
    if returned.bare is expected is type(None):
        return
    for element in map(_element, returned):
        arms = [arm for arm in arms_of(element) if not (isinstance(arm, type) and issubclass(arm, Failure))]
        if all(arm in arms_of(expected) for arm in arms) and all(arm in arms for arm in arms_of(expected)):
            return
    given = type_name(returned.bare)
    wanted = f"list[{type_name(expected)}] or list[{type_name(expected)} | Refused]"
    raise TypeError(f"{where} returns {given}, but the handler for a batch of {kind.__name__} must return {wanted}")


def _element(annotation: Any) -> Any:
    """Return `T` for `list[T]` or `Sequence[T]`, and None for any other annotation."""
    if typing.get_origin(annotation) not in (list, Sequence) or not typing.get_args(annotation):
        return None
    return typing.get_args(annotation)[0] or type(None)


def _answered(annotation: Any) -> Any:
    """Return the type of a handler's answer, given its return type: `T` for `Later[T]`, and else the type itself."""
    return typing.get_args(annotation)[0] if typing.get_origin(annotation) is Later else annotation


def type_name(annotation: Any) -> str:
    """Return an annotation as an error shows it."""
    if annotation is inspect.Signature.empty:
        return "an undeclared type (it has no return annotation)"
    return annotation.__name__ if isinstance(annotation, type) else str(annotation)
