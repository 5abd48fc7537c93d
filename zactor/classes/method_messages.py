"""`@method` makes a message class from the signature of a method. `handlers.py` makes the method a handler.

    Counter.add       the message class: its fields are the parameters, and its answer is the return type
    self.add          the function itself

The class is an ordinary `Message` or `Stream`, so no other part of zactor needs to know where it came from. Its wire
name is `Counter.add`, which is also the name under which a reader of stored values finds the class.
"""

from __future__ import annotations

import copy
import dataclasses
import functools
import inspect
import sys
import types
import typing
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Callable, Collection, Coroutine
from types import CodeType
from typing import Any, Concatenate, Generic, NamedTuple, ParamSpec, Protocol, TypeVar, overload

import msgspec

from zactor.classes.callables import is_async, is_marked, is_method, layers_of, place_of
from zactor.classes.methods import OWN_MODULES, classes_of
from zactor.context import Later
from zactor.errors import warn_of_class
from zactor.message import CLASS_ATTRIBUTES, Envelope, Message, MessageType, Ref, Stream, check_sendable
from zactor.system.introspection.bytecode import calls_with, code_of, uses_of
from zactor.system.introspection.members import FunctionHolder
from zactor.values.storing.renames import Renamed, renamed_parameters_of
from zactor.values.types.class_options import checks_arguments
from zactor.values.types.hints import names_a_member, signature_of, type_hints, written_annotations
from zactor.values.types.shapes import arms_of, bare, class_of, resolved
from zactor.values.wire.codec import is_sendable

A = TypeVar("A")
K = TypeVar("K")
R = TypeVar("R")
P = ParamSpec("P")

_NO_DEFAULT = inspect.Parameter.empty
_ITERATORS = (AsyncIterator, AsyncGenerator, AsyncIterable)
_NO_VALUES = (object, dataclasses.Field, type(msgspec.field()))


class MessageOptions(NamedTuple):
    """The options of `@method` that a written message has in its `class` line."""

    wire: str | None = None
    idempotent: bool = False
    repeated: bool = False


class MessageMethod(FunctionHolder):
    """A method with `@method`, as its class has it: the class gets the message class, and `self` the function.

    `interleave`, `concurrency` and `shield` are the options of `@on`.
    """

    level = ""
    """The level of a machine's `@query`."""
    has_own_message = False
    """Whether the method gets a message of its own, even if it overrides another."""

    def __init__(
        self,
        function: Any,
        options: MessageOptions,
        *,
        interleave: bool,
        concurrency: int | None,
        shield: bool | None = None,
    ) -> None:
        self.function = function
        self.options = options
        self.interleave = interleave
        self.concurrency = concurrency
        self.shield = shield
        self.__wrapped__ = function
        self.__doc__ = getattr(function, "__doc__", None)
        self.__isabstractmethod__ = getattr(function, "__isabstractmethod__", False)
        self._place: tuple[type, str] | None = None
        self._message: type[Message[Any]] | None = None

    def __set_name__(self, owner: type, name: str) -> None:
        # The first place counts: `plus = add` is a second name of one message, and `@dataclass` may copy the class.
        self._place = self._place or (owner, name)

    def __get__(self, actor: object, kind: type | None = None) -> Any:
        if actor is None:
            return self._message or self.message_class()
        return self.function.__get__(actor, kind)

    def __call__(self, *values: Any, **named: Any) -> Any:
        """Call the function. As a callable, a wrongly decorated method is found, and refused, by `handlers.py`."""
        return self.function(*values, **named)

    @property
    def name(self) -> str:
        """The name under which the method was defined."""
        return str(self.function.__name__) if self._place is None else self._place[1]

    def message_class(self) -> type[Message[Any]]:
        """Return the class of the method's message. Raises TypeError for a signature that no message can have."""
        if self._message is None:
            if self._place is None:
                raise TypeError(f"{place_of(self.function)}: @method belongs above a `def` in the body of a class")
            owner, name = self._place
            overridden = None if self.has_own_message else overridden_method(owner, name)
            self._message = _message_class(_Signature(owner, name, self.function), self.options, overridden)
        return self._message


def overridden_method(owner: type, name: str) -> MessageMethod | None:
    """Return the nearest `@method` of this name in the bases of a class, or None."""
    members = (vars(base).get(name) for base in owner.__mro__[1:])
    return next((each for each in members if type(each) is MessageMethod), None)


def spreading(function: Callable[..., Any], kind: type[Message[Any]]) -> Callable[..., Any]:
    """Return the handler `(actor, message)` that calls a method with the fields of the message as its arguments."""
    count = len(kind.__match_args__)  # msgspec lists only the positional fields there
    keywords = kind.__struct_fields__[count:]  # type: ignore[attr-defined]
    astuple: Any = msgspec.structs.astuple

    def by_position(actor: Any, message: Any) -> Any:
        return function(actor, *astuple(message))

    def with_keywords(actor: Any, message: Any) -> Any:
        values = astuple(message)
        return function(actor, *values[:count], **dict(zip(keywords, values[count:], strict=True)))

    return functools.update_wrapper(with_keywords if keywords else by_position, function, updated=())


def has_keywords(kind: Any) -> bool:
    """Return whether the method of a message class has parameters after `*`."""
    return len(kind.__match_args__) < len(kind.__struct_fields__)


class _Signature:
    """The parameters and the types of a method, checked for what a message can hold."""

    def __init__(self, owner: type, name: str, function: Any) -> None:
        self.owner = owner
        self.name = name
        self.written = layers_of(function, name)[-1]
        self.where = f"{place_of(self.written)}: {owner.__name__}.{name}"
        if isinstance(function, staticmethod | classmethod) or not inspect.isfunction(self.written):
            raise TypeError(
                f"{self.where} has @method, so it must be a `def` that takes `self`; remove the other decorator"
            )
        parameters = list(signature_of(self.written).parameters.values())
        if not parameters or parameters[0].kind is inspect.Parameter.KEYWORD_ONLY:
            raise TypeError(f"{self.where} takes no `self`; write def {name}(self, ...)")
        for each in parameters:
            if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
                stars, instead = ("*", "list[int]") if each.kind is each.VAR_POSITIONAL else ("**", "dict[str, int]")
                fix = f"write one parameter such as `{each.name}: {instead}`"
                raise TypeError(f"{self.where} takes {stars}{each.name}, but a message has fixed fields; {fix}")
        self.parameters = parameters[1:]
        self.hints = self._hints()
        self._check_self(parameters[0].name)
        for each in self.parameters:
            self._check(each.name)
        for part in (part for part, hint in self.hints.items() if names_a_member(hint)):
            fix = "Write the type in quotes, or rename the method"
            raise TypeError(
                f"{self.where}: the type of `{part}` is hidden by a method of the same name as the type, so Python "
                f"reads the annotation as that method. {fix}"
            )

    def _hints(self) -> dict[str, Any]:
        names = self.written.__globals__ | getattr(sys.modules.get(self.owner.__module__), "__dict__", {})
        nested = {name: each for name, each in vars(self.owner).items() if isinstance(each, type)}
        variables = {each.__name__: each for each in getattr(self.owner, "__type_params__", ())}
        needed = {"return", *(each.name for each in self.parameters)}

        def is_needed(name: str, known: Any) -> bool:
            # The brackets of a `Ref` mean nothing on the wire, and may name an actor that is defined later.
            arms = [class_of(each) for each in arms_of(known) if each is not type(None)]
            return name in needed and arms != [Ref]

        try:
            scope = names | nested | variables | {self.owner.__name__: self.owner}
            return type_hints(self.written, scope, include_extras=True, is_needed=is_needed)
        except NameError as problem:
            fix = f"define or import it above {self.owner.__name__}, and not under TYPE_CHECKING"
            raise TypeError(f"{self.where} has a type annotation that cannot be resolved: {problem}; {fix}") from None

    def _check_self(self, name: str) -> None:
        """Warn if the first parameter was meant as a field. An actor may have another name than `self`."""
        if name == "self":
            return
        kinds = [class_of(bare(each)) for each in arms_of(self.hints.get(name, Any))]
        is_value = all(_is_class_of_values(each, self.owner) for each in kinds)
        if is_value or "self" in self.written.__code__.co_names:
            fix = f"write def {self.name}(self, {name}, ...)"
            warn_of_class(
                self.owner,
                f"{self.where} takes no `self`, so Python passes the actor itself as the parameter `{name}`; {fix}",
            )

    def _check(self, name: str) -> None:
        if name not in self.hints:
            fix = f"write its type, as in `{name}: int`"
            raise TypeError(f"{self.where}: its parameter `{name}` has no annotation; {fix}")
        if name in CLASS_ATTRIBUTES or name.startswith("__") or (name.startswith("_") and hasattr(Stream, name)):
            raise TypeError(
                f"{self.where} has the parameter `{name}`, but that name is reserved in every message; choose another "
                "name"
            )
        if Envelope in arms_of(self.hints[name]):
            fix = "write @on instead, and define a Message class for this handler"
            raise TypeError(f"{self.where} takes an Envelope, which @method does not support; {fix}")

    def check_default(self, name: str, default: Any) -> None:
        """Raise TypeError for a default that a caller could not send, and that a gateway would give to the method."""
        if isinstance(default, Renamed) or default is _NO_DEFAULT:
            return
        if default is None:
            if all(map(_excludes_none, arms_of(resolved(self.hints[name])))):
                raise TypeError(f"{self.where}: `{name}` has the default None; add `| None` to its type")
        elif type(default) in _NO_VALUES or not is_sendable(type(default)):
            what = f"the default of `{name}` is of the class {type(default).__name__}, which no message can hold"
            raise TypeError(f"{self.where}: {what}; write a plain value such as `[]`, or None")

    def base(self) -> Any:
        """Return the base of the message class: `Message[answer]`, or `Stream[item]`."""
        if "return" not in self.hints:
            fix = "write the type of its answer, such as `-> int` or `-> None`"
            raise TypeError(f"{self.where} has no return type; {fix}")
        returned = self.hints["return"]
        outer = class_of(bare(returned))
        inner = next(iter(typing.get_args(bare(returned))), Any)
        base: Any = Stream if outer in _ITERATORS else Message
        answer = inner if outer in _ITERATORS or outer is Later else returned
        if base is Message and inspect.isasyncgenfunction(self.written):
            raise TypeError(
                f"{self.where} uses `yield`, so its return type must be an async iterator of the items that it yields, "
                "such as `-> AsyncIterator[str]`"
            )
        if inspect.isgeneratorfunction(self.written):
            fix = "write `async def` and `-> AsyncIterator[str]` for a stream, or return a list"
            raise TypeError(f"{self.where} yields in a plain def; {fix}")
        return base[None if answer is type(None) else answer]

    def fields(self) -> list[tuple[str, bool, Any]]:
        """Return the name, whether it is keyword-only, and the type of each field."""
        return [(each.name, each.kind is each.KEYWORD_ONLY, self.hints[each.name]) for each in self.parameters]


def _is_class_of_values(kind: Any, actor_class: type) -> bool:
    """Return whether a type is a class of which an actor of this class is certainly no instance."""
    if not isinstance(kind, type) or kind is Any or Protocol in kind.__bases__:
        return False
    return not issubclass(actor_class, kind) and not hasattr(kind, "__zactor_methods__")


def _excludes_none(hint: Any) -> bool:
    """Return whether a type is a class of which None is certainly no value."""
    kind = class_of(bare(hint))
    return type(kind) is type and kind not in (object, type(None), typing.Union, types.UnionType)


def _message_class(
    signature: _Signature, options: MessageOptions, overridden: MessageMethod | None
) -> type[Message[Any]]:
    base = signature.base()
    renamed = renamed_parameters_of(signature.owner)
    defaults = {each.name: renamed.get(id(each.default), each.default) for each in signature.parameters}
    for name, default in defaults.items():
        signature.check_default(name, default)
    _give_function_its_defaults(signature, defaults)  # also for an override, which returns below
    if overridden is not None:
        return _inherited(signature, overridden, base, options)

    def body(*, is_keyword_only: bool) -> dict[str, Any]:
        hints = {name: hint for name, is_keyword, hint in signature.fields() if is_keyword is is_keyword_only}
        given = {name: _field_default(defaults[name]) for name in hints if defaults[name] is not _NO_DEFAULT}
        return {"__module__": signature.owner.__module__, "__annotations__": hints, **given}

    # msgspec makes all fields of one class positional, or none. So the positional ones stand in a base class.
    positional = body(is_keyword_only=False)
    former = {name: each.was for name, each in positional.items() if isinstance(each, Renamed)}
    positional |= {name: positional[name].of_struct for name in former}
    namespace = body(is_keyword_only=True) | {
        "__qualname__": f"{signature.owner.__qualname__}.{signature.name}",
        "__doc__": signature.written.__doc__,
        "_is_of_method": True,
    }
    make_struct: Any = msgspec.StructMeta
    make_message: Any = MessageType
    try:
        struct = make_struct(f"{signature.name}_fields", (msgspec.Struct,), positional, frozen=True)
        struct.former_names = former
        namespace["__orig_bases__"] = (struct, base)  # `MessageType` reads the type of the answer from there
        wire = options.wire or f"{signature.owner.__name__}.{signature.name}"
        made: type[Message[Any]] = make_message(
            signature.name, (struct, class_of(base)), namespace, **options._replace(wire=wire)._asdict()
        )
        check_sendable(made)
    except (TypeError, NameError) as problem:
        raise TypeError(f"{signature.where}: {problem}") from None
    return made


def _field_default(default: Any) -> Any:
    """Return the default of a field. A list, a dict or a set is copied for each message."""
    if default.__class__ in (list, dict, set, bytearray):
        factory = functools.partial(copy.deepcopy, default) if default else default.__class__
        return msgspec.field(default_factory=factory)
    return default


def _give_function_its_defaults(signature: _Signature, defaults: dict[str, Any]) -> None:
    """Replace each `field(was=...)` among the defaults of the function by its value, for calls such as `self.add()`."""
    if not any(isinstance(each, Renamed) for each in defaults.values()):
        return
    by_position: list[Any] = []
    by_keyword: dict[str, Any] = {}
    for each in signature.parameters:
        value = _plain_default(defaults[each.name])
        if each.kind is each.KEYWORD_ONLY:
            if value is not _NO_DEFAULT:
                by_keyword[each.name] = value
        elif value is not _NO_DEFAULT:
            by_position.append(value)
        elif by_position:
            fix = "add `default=` to its `field(...)`, or write `*,` before it to make it keyword-only"
            raise TypeError(
                f"{signature.where}: `{each.name}` has no default, but an earlier parameter has a default; {fix}"
            )
    signature.written.__defaults__ = tuple(by_position) or None
    signature.written.__kwdefaults__ = by_keyword or None


def _plain_default(default: Any) -> Any:
    if not isinstance(default, Renamed):
        return default
    if default.of_struct.default_factory is not msgspec.NODEFAULT:
        return default.of_struct.default_factory()
    return _NO_DEFAULT if default.of_struct.default is msgspec.NODEFAULT else default.of_struct.default


def _inherited(
    signature: _Signature, overridden: MessageMethod, base: Any, options: MessageOptions
) -> type[Message[Any]]:
    """Return the message class of an overridden method: a caller of the base reaches each subclass by one message."""
    kind = overridden.message_class()
    theirs = _Signature(*typing.cast("tuple[type, str]", overridden._place), overridden.function)
    first = f"{signature.where} overrides {kind.__qualname__}, so it handles the same message"
    if signature.fields() != theirs.fields() or base != theirs.base():
        wanted = f"def {signature.name}{signature_of(theirs.written)}"
        raise TypeError(f"{first} and needs the same signature; write `{wanted}`, or choose another name")
    if not all(map(_have_one_default, signature.parameters, theirs.parameters)):
        raise TypeError(f"{first}; its parameters must have the same defaults as those of {kind.__qualname__}")
    if options not in (MessageOptions(), overridden.options):
        raise TypeError(
            f"{first}; remove `wire`, `idempotent` and `repeated` from its @method: these options are inherited from "
            f"{kind.__qualname__}"
        )
    return kind


def _have_one_default(one: inspect.Parameter, other: inspect.Parameter) -> bool:
    is_equal = one.default is other.default or one.default == other.default
    return is_equal if isinstance(is_equal, bool) else repr(one.default) == repr(other.default)  # arrays


if typing.TYPE_CHECKING:

    class MethodCall(Message[A], Generic[K, A]):
        """For type checkers: the message of a method of the actor class `K`. A `Ref[K]` takes it."""

        def __zactor_fits__(self) -> K: ...  # type: ignore[override]

        def __getattr__(self, name: str) -> Any: ...

    class MethodStream(Stream[A], Generic[K, A]):
        """For type checkers: the message of a method that yields."""

        def __getattr__(self, name: str) -> Any: ...

    class Method(Generic[P, R, A]):
        """For type checkers: a method that returns an `R`, and whose message is answered by an `A`."""

        @overload
        def __get__(self, actor: None, kind: type[K]) -> Callable[P, MethodCall[K, A]]: ...
        @overload
        def __get__(self, actor: object, kind: type) -> Callable[P, R]: ...
        def __get__(self, actor: object, kind: type) -> Any: ...

    class StreamMethod(Generic[P, A]):
        """For type checkers: a method that yields items of the type `A`."""

        @overload
        def __get__(self, actor: None, kind: type[K]) -> Callable[P, MethodStream[K, A]]: ...
        @overload
        def __get__(self, actor: object, kind: type) -> Callable[P, AsyncIterator[A]]: ...
        def __get__(self, actor: object, kind: type) -> Any: ...

    class MethodDecorator(Protocol):
        """For type checkers: the result of `method(idempotent=True)`."""

        @overload
        def __call__(self, function: Callable[Concatenate[Any, P], AsyncIterator[A]], /) -> StreamMethod[P, A]: ...  # type: ignore[overload-overlap]
        @overload
        def __call__(
            self, function: Callable[Concatenate[Any, P], Coroutine[Any, Any, A]], /
        ) -> Method[P, Coroutine[Any, Any, A], A]: ...
        @overload
        def __call__(self, function: Callable[Concatenate[Any, P], Later[A]], /) -> Method[P, Later[A], A]: ...
        @overload
        def __call__(self, function: Callable[Concatenate[Any, P], A], /) -> Method[P, A, A]: ...


@overload
def method(function: Callable[Concatenate[Any, P], AsyncIterator[A]], /) -> StreamMethod[P, A]: ...  # type: ignore[overload-overlap]
@overload
def method(
    function: Callable[Concatenate[Any, P], Coroutine[Any, Any, A]], /
) -> Method[P, Coroutine[Any, Any, A], A]: ...
@overload
def method(function: Callable[Concatenate[Any, P], Later[A]], /) -> Method[P, Later[A], A]: ...
@overload
def method(function: Callable[Concatenate[Any, P], A], /) -> Method[P, A, A]: ...
@overload
def method(
    *,
    interleave: bool = False,
    concurrency: int | None = None,
    idempotent: bool = False,
    repeated: bool = False,
    wire: str | None = None,
    shield: bool | None = None,
) -> MethodDecorator: ...
@checks_arguments(
    "write @method alone, or @method(wire=...) to name its message. To handle an existing Message class, use @on"
)
def method(
    function: Any = None,
    /,
    *,
    interleave: bool = False,
    concurrency: int | None = None,
    idempotent: bool = False,
    repeated: bool = False,
    wire: str | None = None,
    shield: bool | None = None,
) -> Any:
    """Turn a method of an actor into a handler. zactor generates the message class from the method's signature.

        @method
        def add(self, amount: int = 1) -> int: ...

        total = client.ask("counter", Counter.add(amount=2))

    `Counter.add` is the message class: the method's parameters are the message's fields, and the return type is the
    type of the answer. If the method is an `async def` with `yield`, the message is a `Stream`. Inside the actor,
    `self.add(2)` is an ordinary method call. If a subclass overrides the method, the override handles the same message
    class. If you need an `Envelope` or batches, use `@on` instead.

    Args:
        interleave: The actor handles other messages while this async handler waits. See `on`.
        concurrency: Like `interleave`, but for at most this many messages at a time. See `on`.
        idempotent: It is safe to handle the message twice. See `Message`.
        repeated: Set this if your own code resends the message when it is lost. zactor normally reports a message that
            it cannot deliver (a "dead letter"), and this option turns that report off. See `Message`.
        wire: The name that identifies the message when it is sent or stored. The default has the form `Counter.add`. If
            you rename the class or the method, give the old name here, so that older messages are still recognized. Do
            the same if the method replaces a message class that you wrote by hand.
        shield: Whether the handler continues when its asker times out, cancels or goes away. See `on`.

    Raises:
        TypeError: No message class can be made from the signature, or the method's name is already in use. This error
            is raised when the actor's class is defined.
    """

    def mark(handler: Any) -> MessageMethod:
        if isinstance(handler, property):
            raise TypeError(
                f"{place_of(handler.fget)}: a function with @method cannot be a property; remove @method or @property"
            )
        if not callable(handler) and not isinstance(handler, classmethod):
            raise TypeError(
                f"@method must decorate a `def`, but got a {type(handler).__name__}; remove the decorator below @method"
            )
        options = MessageOptions(wire, idempotent, repeated)
        return MessageMethod(handler, options, interleave=interleave, concurrency=concurrency, shield=shield)

    return mark if function is None else mark(function)


# --- the names of `@method`s: an override keeps its message, and a name that is taken is refused
def bind_overrides(kind: type) -> None:
    """Make a `@method` of each plain method that overrides one, so that `Subclass.add` is the message, too."""
    for name in _method_names(kind):
        member = inspect.getattr_static(kind, name)
        overridden = overridden_method(kind, name)
        if type(member) is MessageMethod or overridden is None or not is_method(member) or is_marked(member):
            continue
        layers = layers_of(member, name)
        if any(type(each) is MessageMethod for each in layers):
            continue  # `handlers.py` refuses a decorator above `@method`
        may_wait = any(map(is_async, layers))
        interleave = overridden.interleave and may_wait
        concurrency = overridden.concurrency if may_wait else None
        shield = overridden.shield if may_wait else None
        bound = MessageMethod(member, MessageOptions(), interleave=interleave, concurrency=concurrency, shield=shield)
        bound.__set_name__(kind, name)  # Python calls this only for the attributes in a class's body
        setattr(kind, name, bound)


def check_method_names(kind: type, yielding: Collection[str]) -> None:
    """Raise TypeError for a `@method` with the name of a setting, an attribute, or a method of `Actor`.

    The methods of `Actor` in `yielding` leave their names to users.

    The name of a handler with `@on` is free. That of a `@method` is also an attribute that callers and `self` use.
    """
    names = _method_names(kind)
    if not names:
        return
    own = classes_of(kind)
    _check_calls_by_class(own, names)
    ours = [base for base in kind.__mro__ if base.__module__ in OWN_MODULES]
    assigned = _assignments(own, names)
    for name, member in names.items():
        holder = next((base for base in ours if name in vars(base) or name in written_annotations(base)), None)
        if holder is not None and name not in yielding:
            taken = f"zactor already uses that name for {holder.__name__}.{name}"
        elif any(name in written_annotations(base) for base in own):
            taken = "a setting or a link has that name"
        elif name in assigned:
            taken = f"line {assigned[name]} assigns self.{name}"
        else:
            continue
        where = f"{place_of(member.function)}: {kind.__name__}.{name}"
        raise TypeError(f"{where} has @method, but {taken}; choose another name for one of them")


def _method_names(kind: type) -> dict[str, MessageMethod]:
    members = (each for owner in classes_of(kind) for each in vars(owner).items())
    return {name: member for name, member in members if type(member) is MessageMethod}


def _assignments(classes: list[type], names: dict[str, Any]) -> dict[str, int | None]:
    """Return a line for each of these names that a method assigns as an attribute of `self`."""
    uses = (use for code in _codes_of(classes) for use in uses_of(names.keys(), code, code.co_varnames[0]))
    return {use.name: use.line for use in uses if use.is_assigned}


def _check_calls_by_class(classes: list[type], names: dict[str, Any]) -> None:
    """Raise TypeError for `Base.reset(self)`, which would make a message and run nothing."""
    members = ((owner, name, inspect.getattr_static(owner, name, None)) for owner in classes for name in names)
    pairs = {(owner.__name__, name) for owner, name, member in members if type(member) is MessageMethod}
    for code in _codes_of(classes):
        for owner, name, line in calls_with(code.co_varnames[0], pairs, code):
            what = f"{owner}.{name}(...) makes a message instead of running the method, since `{name}` has @method"
            raise TypeError(
                f"{code.co_filename}:{line}: {what}. To run it, write super().{name}(...) or self.{name}(...)"
            )


def _codes_of(classes: list[type]) -> list[CodeType]:
    codes = (code_of(member) for owner in classes for member in vars(owner).values())
    return [code for code in codes if code is not None and code.co_argcount]
