"""What the class of an actor declares: handlers, settings, links and topics, and how each is read from its annotation.

`describe` reads a whole class, and `assemble` makes an object of it. `zactor.actor` has these names, too.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import inspect
import itertools
import sys
import types
import typing
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Callable, Sequence
from typing import Annotated, Any, ClassVar, Literal, TypeAlias, TypeVar, overload

import msgspec

from zactor.classes import constructors
from zactor.classes.callables import is_async, never_runs
from zactor.classes.callables import place_of as place_of
from zactor.classes.methods import ClassMethod, classes_of, members_of
from zactor.context import Later
from zactor.errors import Failure
from zactor.jobs.limit import Limit
from zactor.message import BUILT_IN, Keyed, Message, Ref, bulk_fields, check_sendable, decoder, is_stream, item_type
from zactor.table import Table
from zactor.topics import Topic
from zactor.units import TimeSpan, to_ns
from zactor.values.copying import copied
from zactor.values.durations import has_durations, with_durations
from zactor.values.hints import attribute_hints, signature_of, type_hints, written_annotations
from zactor.values.shapes import arms_of

if typing.TYPE_CHECKING:
    from zactor.actor import Actor

F = TypeVar("F", bound=Callable[..., Any])

SYNC, ASYNC, INTERLEAVED = 0, 1, 2
WITH_ENVELOPE = 4

RENAMED_HOOKS = {"check_config": "misplaced", "disk_bytes": "room_on_disk"}
"""Class methods that a kind may define, with their names in 0.1.0."""

COMMON_NAMES = (
    "count",
    "emit",
    "every",
    "forward",
    "iterate",
    "map",
    "observe",
    "publish",
    "step",
    "stream",
    *RENAMED_HOOKS,
)
"""Methods of `Actor` whose names a kind may use for settings, attributes and handlers of its own."""

_NO_SETTINGS = (ClassVar, Table, dataclasses.KW_ONLY)

_BASES = ("zactor.actor", "zactor.workflows.workflow")

COUNT_MAX = 100_000
"""The highest `concurrency` and `batch`. It is ten times the default size of a mailbox."""

WAIT_NS_MAX = 86_400_000_000_000

_STREAM_FORM = "write `async def` with `yield`, and run a generator that blocks with `self.iterate`"
_NO_PROPERTY = "a handler is called with a message, so it cannot be a property; remove one of the two decorators"


class Handler(msgspec.Struct):
    """One entry of an actor's table: `mode` is SYNC, ASYNC or INTERLEAVED, plus WITH_ENVELOPE."""

    function: Callable[..., Any]
    mode: int
    message: type[Message[Any]]
    decode: Callable[[Any], Any]
    is_bulk: bool
    places: tuple[int | None, ...] | None = None
    """The piece of bulk of each `Bulk` field, by its index, when another version of the class wrote the message."""
    concurrency: int = 0
    """Most messages, or batches, that it handles at a time; 0 if the class sets no limit."""
    batch: int = 0
    """Most messages in one call; 0 if it takes single messages."""
    wait_ns: int = 0
    """How long a batch that is not full waits for more messages."""
    takes_laters: bool = False
    """Whether a batch handler gets a `Later` for each message, and returns nothing."""

    @property
    def is_pooled(self) -> bool:
        """Whether it has `concurrency` or `batch`."""
        return bool(self.concurrency or self.batch)


OwnHandlers: TypeAlias = dict[str, tuple[Any, list[Handler]]]
"""The handlers in the body of one class, by name: the attribute that was read, and an entry for each message."""


class Setting(msgspec.Struct, frozen=True):
    """A typed attribute that a topology sets. `default` is `msgspec.UNSET` when it must be given."""

    name: str
    type: Any
    default: Any


HOST_ZONE = "the zone of the host"

Zone: TypeAlias = Annotated[str, HOST_ZONE]
"""The type of a setting that a topology with hosts fills in where it is not written: with the zone of the actor's host,
or with the host's name if that has no zone."""


class ActorLink(msgspec.Struct, frozen=True):
    """A role that a topology fills: whom the actor talks to, and which messages it may send there."""

    name: str
    messages: tuple[type[Message[Any]], ...]
    many: bool
    optional: bool
    drop: bool
    own: bool = False
    follow: bool = False
    keyed: bool = False
    is_limit: bool = False


class Description(msgspec.Struct, frozen=True):
    """The settings, links and messages of a kind, as topologies and commands see them."""

    settings: dict[str, Setting]
    links: dict[str, ActorLink]
    messages: dict[str, type[Message[Any]]]
    topics: dict[str, tuple[type[Message[Any]], ...]] = {}
    """The messages of each topic; none for a topic that takes any."""
    durations: frozenset[str] = frozenset()
    """The settings that can hold a `Duration`."""


class NodeConfig(msgspec.Struct):
    """A node as a topology has it. `links` are the actors that its first instance knows, `linked` their nodes."""

    name: str
    settings: dict[str, Any]
    links: dict[str, tuple[str, ...]]
    linked: dict[str, tuple[NodeConfig, ...]]
    instances: tuple[str, ...] = ()
    messages: tuple[str, ...] = ()
    kind: str = ""
    """The name of the node's kind, as the topology has it."""
    """The wire names of the messages that its kind handles."""


class Need(msgspec.Struct, frozen=True):
    """A number of actors, `least`, that a node cannot do without. `who`: what they are to it, such as "peers".

    `otherwise` ends the sentence "its loss ...", for a host on which too many of them are: "stops the store".
    """

    actors: tuple[str, ...]
    least: int
    who: str
    otherwise: str


class _LinkOptions(msgspec.Struct, frozen=True):
    drop: bool = False
    own: bool = False
    follow: bool = False


def link(*, overflow: Literal["fail", "drop"] = "fail", own: bool = False, follow: bool = False) -> Any:
    """Give a link options: `peers: Refs[Ping] = link(own=True, overflow="drop")`.

    Args:
        overflow: What `tell` does when the target is full. "fail" raises `Overloaded`; "drop" drops and counts.
        own: If the topology writes no target, the link leads to the other replicas of the same node.
        follow: When `up` changes the targets, the actor is not restarted. It gets the new link, and `LinkChanged`.
    """
    return _LinkOptions(overflow == "drop", own, follow)


class _HandlerOptions(msgspec.Struct, frozen=True):
    concurrency: Any = None
    batch: Any = None
    wait_s: Any = None


@overload
def on(function: F, /) -> F: ...
@overload
def on(
    *,
    interleave: bool = False,
    concurrency: int | None = None,
    batch: int | None = None,
    wait_s: TimeSpan | None = None,
) -> Callable[[F], F]: ...
def on(
    function: Any = None,
    /,
    *,
    interleave: bool = False,
    concurrency: int | None = None,
    batch: int | None = None,
    wait_s: TimeSpan | None = None,
) -> Any:
    """Mark a method of an actor as a handler. zactor finds the handler by the type of its message.

        @on(concurrency=8)
        async def fetch(self, message: Fetch) -> str: ...

        @on(batch=32)
        def embed(self, messages: list[Embed]) -> list[Vector | Refused]: ...

    With `concurrency` or `batch`, an exception fails only the handler's own askers, and the actor goes on.

    The rules of batches:

    - A batch is the messages of one class at the head of the mailbox, so their order holds. Expired and cancelled
      messages are left out. `wait_s` ends early when the batch is full, or another message follows it.
    - An exception, or a list of another length, fails all askers of the batch, and counts as one failure. An array of
      numpy with a row for each message counts as the list.
    - The asks of the handler inherit the latest deadline of the batch, and the trace of its first message.
    - A batch beyond `concurrency` holds up the messages behind it.
    - A batch handler cannot stream. A durable actor has neither `batch` nor `concurrency`.

    Args:
        interleave: The actor handles other messages while this async handler waits.
        concurrency: The same, with at most so many messages of this handler at a time. With `batch` it counts batches.
        batch: The handler gets a list of at most so many messages, and returns a list with an answer for each. A
            `Refused` in that list fails only its asker. A plain `def` may instead take a second parameter `laters`,
            with a `Later` for each message, and return nothing.
        wait_s: How long a batch that is not full waits for more messages. By default it does not wait.

    Raises:
        TypeError: When the class is made, if the options do not fit each other or the method's signature.
    """

    def mark(handler: Any) -> Any:
        if isinstance(handler, property):
            raise TypeError(f"{place_of(handler.fget)}: {_NO_PROPERTY}")
        handler.__zactor_interleave__ = interleave
        handler.__zactor_options__ = _HandlerOptions(concurrency, batch, wait_s)
        return handler

    return mark if function is None else mark(function)


def describe(kind: type[Actor]) -> Description:
    """Return the settings, links and messages of a kind. Raises TypeError for what cannot be either."""
    found = vars(kind).get("_description")
    if isinstance(found, Description):
        return found
    kind.__zactor_refresh__()
    constructors.check_decorator(kind)
    about = read_description(kind)
    tables = [] if kind._durability is None else _tables_of(kind)
    kind.__zactor_init__ = constructors.read_init(kind, {*about.settings, *about.links, *about.topics, *tables})
    kind._description = about
    return about


def _tables_of(kind: type) -> list[str]:
    return [name for name, hint in attribute_hints(kind).items() if (typing.get_origin(hint) or hint) is Table]


def read_description(kind: type[Actor]) -> Description:
    """Do `describe` for a class that is being defined: its decorators have not run yet, so nothing is kept."""
    settings: dict[str, Setting] = {}
    links: dict[str, ActorLink] = {}
    topics: dict[str, tuple[type[Message[Any]], ...]] = {}
    for name, hint in constructors.with_type_arguments(kind, attribute_hints(kind, include_extras=True)).items():
        annotation = hint.type if isinstance(hint, dataclasses.InitVar) else hint
        if name.startswith("_") or (typing.get_origin(annotation) or annotation) in _NO_SETTINGS:
            continue
        if (typing.get_origin(annotation) or annotation) is Topic:
            topics[name] = read_topic(f"{kind.__name__}.{name}", annotation)
            continue
        declared = constructors.declaration_of(kind, name)
        is_read_only = isinstance(declared.default, property) and declared.default.fset is None
        if is_read_only or not (declared.parameter or declared.default is not msgspec.UNSET):
            continue  # the object computes it: a property, or `field(init=False)`
        default = declared.value()
        if name in COMMON_NAMES and _is_method_of_actor(default):
            default = msgspec.UNSET
        found_link = read_link(name, annotation, default)
        if found_link is not None:
            links[name] = found_link
        else:
            settings[name] = Setting(name, annotation, _default_with_init(kind, name, default))
    handled = [handler.message for handler in kind._handlers.values()]
    messages = by_names([each for each in handled if not each.wire.startswith((BUILT_IN, "zactor.LinkChanged"))])
    durations = frozenset(name for name, setting in settings.items() if has_durations(setting.type))
    return Description(settings, links, messages, topics, durations)


def _is_method_of_actor(default: object) -> bool:
    is_hook = inspect.ismethod(default) or isinstance(default, classmethod)
    return is_hook or getattr(default, "__module__", "") in _BASES


def _default_with_init(kind: type, name: str, default: object) -> object:
    """Return the default of a setting. That of a parameter of `__init__` wins, unless it only means "not given"."""
    written = constructors.written_default(kind, name)
    is_placeholder = written is None or type(written) is object
    return default if written is msgspec.UNSET or (is_placeholder and default is not msgspec.UNSET) else written


def _needs_own_default(kind: type[Actor], setting: Setting) -> bool:
    """Return whether an object must get the default of a setting as an attribute of its own."""
    default = setting.default
    if constructors.is_computed(default):
        return False
    if kind.__zactor_init__ is None or setting.name not in kind.__zactor_init__.passed.values():
        is_in_class = inspect.getattr_static(kind, setting.name, msgspec.UNSET) is default
        return default is msgspec.UNSET or not is_in_class or copied(default, shares_handles=True) is not default
    # A factory runs for each object, within `__init__`. A durable actor would store such a value as state, and then
    # ignore its topology. So an empty tuple and the like count as plain defaults.
    factory = constructors.declaration_of(kind, setting.name).factory
    return factory is None or factory in (tuple, frozenset, str, bytes, int, float, bool)


def by_names(messages: list[type[Message[Any]]]) -> dict[str, type[Message[Any]]]:
    """Return messages by the names of their classes; those that share a name by their wire names, as `users.Get`.

    A message of zactor itself leaves the name to that of a user.
    """
    found = {}
    for message in messages:
        others = {each.wire for each in messages if each.__name__ == message.__name__} - {message.wire}
        if not message.wire.startswith("zactor."):
            others = {wire for wire in others if not wire.startswith("zactor.")}
        found[message.wire if others else message.__name__] = message
    return found


def _blank(kind: type[Actor]) -> dict[str, Any]:
    """The attributes that each new object gets as its own; UNSET marks a setting that must be given."""
    about = describe(kind)
    blank: dict[str, Any] = {
        name: with_durations(setting.default, setting.type) if name in about.durations else setting.default
        for name, setting in about.settings.items()
        if name in about.durations or _needs_own_default(kind, setting)
    }
    for name, role in about.links.items():
        blank[name] = () if role.many else None if role.optional else msgspec.UNSET
    return blank | {name: Topic(name) for name in about.topics}


def assemble(kind: type[Actor], cell: Any, given: dict[str, Any]) -> Actor:
    """Make an object of a kind with its settings and links. Raises TypeError for an unknown or missing one."""
    if kind._blank is None:
        kind._blank = _blank(kind)
    if given:
        about = describe(kind)
        unknown = given.keys() - about.settings.keys() - about.links.keys()
        if unknown:
            known = sorted(about.settings | about.links)
            raise TypeError(f"{kind.__name__} has no setting or link {sorted(unknown)}; it has {known}")
    actor = kind.__new__(kind)
    actor._cell = cell
    # An `__init__` assigns what it takes once more, and then the converters and validators of its class apply.
    passed = () if kind.__zactor_init__ is None else kind.__zactor_init__.passed.values()
    for name, value in kind._blank.items():
        if name not in given:
            if value is msgspec.UNSET:
                raise TypeError(f"{kind.__name__} needs {name!r}")
            (object.__setattr__ if name in passed else setattr)(actor, name, copied(value, shares_handles=True))
    for name, value in given.items():
        if name in about.durations:
            value = with_durations(value, about.settings[name].type)
        (object.__setattr__ if name in passed else setattr)(actor, name, value)
    if kind._durability is None:
        constructors.initialize(actor, given)
    else:
        cell.durable = kind._durability.runtime(cell, actor)  # it calls `__init__` when the state is there
    return actor


def join_hook_names(kind: Any) -> None:
    """Give each renamed hook of a kind both its names. A setting or a handler with the new name stays as it is."""
    for new, old in RENAMED_HOOKS.items():
        own = next(vars(base) for base in kind.__mro__ if old in vars(base) or _is_hook(vars(base).get(new)))
        if old not in own:
            setattr(kind, old, own[new])
        elif new not in own and _is_hook(inspect.getattr_static(kind, new)):
            setattr(kind, new, own[old])
    annotation = written_annotations(kind).get("inherits_state", "ClassVar")
    if vars(kind).get("inherits_state").__class__ is bool and "ClassVar" in str(annotation):
        kind.inherits = kind.inherits_state


def _is_hook(value: Any) -> bool:
    return isinstance(value, classmethod) and len(signature_of(value.__func__).parameters) == 2


def read_own_handlers(owner: type, known: OwnHandlers) -> OwnHandlers:
    """Return the handlers that the body of a class marks with `on`. Those in `known` are not read again."""
    own: OwnHandlers = {}
    names: dict[type, str] = {}
    for name, member in members_of(owner):
        if name in known and known[name][0] is member:
            own[name] = known[name]
        elif member is not None and (method := ClassMethod(owner, name, member)).marked is not None:
            if getattr(method.written, "__name__", name) != name and _is_alias(method):
                continue
            own[name] = member, read_handler(method)
        for handler in own[name][1] if name in own else ():
            if (other := names.setdefault(handler.message, name)) != name:
                place = place_of(handler.function)
                raise TypeError(
                    f"{place}: {owner.__name__} handles {handler.message.__name__} twice: in {other} and in {name}"
                )
    return own


def _is_alias(method: ClassMethod) -> bool:
    """Return whether a method is a second name for a handler that its class has under the first name, too."""
    first = method.written.__name__
    members = [vars(each)[first] for each in method.owner.__mro__ if first in vars(each)]
    if not members or members[0] is None:
        return False
    if first in vars(method.owner):  # the class may keep the method of its base for its own override to call
        return any(each is method.member for each in members)
    return members[0] is method.member


def read_handlers(kind: type) -> tuple[dict[type, Handler], frozenset[str]]:
    """Return the handlers of a class and its bases by the class of their message, and their names. Raises TypeError.

    A handler replaces an inherited one of the same message. A method without `on` takes over the messages of the
    handler with its name, and None removes that handler. Only the method that counts in the end has to fit.
    """
    handlers: dict[type, Handler] = {}
    names: dict[type, str] = {}  # of the methods that can be overridden
    overrides: dict[type, ClassMethod | None] = {}
    for owner in classes_of(kind):
        defined: OwnHandlers = vars(owner).get("_own_handlers", {})
        marked = read_own_handlers(owner, defined)  # a decorator of the class, or a mock, may have replaced some
        for name, (_, declared) in (defined | marked).items():
            names = {message: each for message, each in names.items() if each != name}
            for handler in declared:
                handlers[handler.message] = handler
                names[handler.message] = name
                overrides.pop(handler.message, None)
        for name, member in members_of(owner):
            messages = [message for message, each in names.items() if each == name and name not in marked]
            if not messages or constructors.is_computed(member):
                continue
            if member is not None:
                overrides |= dict.fromkeys(messages, ClassMethod(owner, name, member))
            elif name not in written_annotations(owner):  # else it is the default of a setting or a link
                overrides |= dict.fromkeys(messages)
    read: dict[ClassMethod, Callable[..., Any]] = {}  # the messages of a union share one function
    for message, method in overrides.items():
        if method is None:
            del handlers[message]
        else:
            handlers[message] = _read_override(method, handlers[message])
            handlers[message].function = read.setdefault(method, handlers[message].function)
    return handlers, frozenset(name for message, name in names.items() if message in handlers)


def _read_override(method: ClassMethod, inherited: Handler) -> Handler:
    """Return the entry for a method without `on`, which has the message and the options of the handler it overrides."""
    kind = inherited.message
    where = f"{method.where} overrides the handler of {kind.__name__}, and"
    fix = "give it the parameters of that handler, or another name"
    signature = method.signature(method.written)
    parameters = list(signature.parameters.values())
    is_variadic = any(each.kind is each.VAR_POSITIONAL for each in parameters)
    has_envelope = [each.name for each in parameters[1:2]] == ["envelope"]
    has_envelope = has_envelope or (is_variadic and bool(inherited.mode & WITH_ENVELOPE))
    try:
        signature.bind(*[None] * (2 if has_envelope or inherited.takes_laters else 1))
    except TypeError:
        raise TypeError(f"{where} takes {list(signature.parameters)}; {fix}") from None
    try:
        hints, returned = _hints_of(method, method.written)
    except (NameError, TypeError):  # names of `TYPE_CHECKING`, or a mock: zactor needs no annotation of an override
        hints, returned = {}, []
    taken = hints.get(parameters[0].name, Any)
    arms = arms_of(_element(taken) or taken)
    if all(isinstance(each, type) and each is not Any for each in arms) and not any(
        each in kind.__mro__ for each in arms
    ):
        raise TypeError(f"{where} takes {_name(taken)}; write @on above it to handle that, or choose another name")
    _check_form(where, method, kind)
    if hints.get("return", Any) is not Any and not is_stream(kind) and not inherited.takes_laters:
        (_check_answers if inherited.batch else _check_answer)(where, kind, *returned)
    if inherited.takes_laters and method.is_async:
        raise TypeError(f"{where} takes `laters`, so it is a plain def that returns None")
    mode = INTERLEAVED if inherited.mode & INTERLEAVED else ASYNC if method.is_async else SYNC
    function = _function_of(method, kind, mode)
    return msgspec.structs.replace(inherited, function=function, mode=mode | (WITH_ENVELOPE if has_envelope else 0))


def check_durable_handlers(cls: type[Actor]) -> None:
    """Raise TypeError for a handler that a durable class cannot have."""
    for handler in cls._handlers.values():
        if handler.is_pooled:
            problem = "has concurrency or batch, but a durable actor handles one message at a time"
        elif is_stream(handler.message):
            problem = "yields, but a durable actor gives one answer; stream from a plain actor"
        else:
            continue
        raise TypeError(f"{place_of(handler.function)}: {cls.__name__}.{handler.function.__name__} {problem}")


def read_handler(method: ClassMethod) -> list[Handler]:
    """Return an entry for each message that a method with `on` handles. Raises TypeError."""
    if constructors.is_computed(method.member):
        raise TypeError(f"{method.where}: {_NO_PROPERTY}")
    if method.front is not method.written:
        with contextlib.suppress(TypeError, ValueError):  # a decorator that does not tell the signature
            return _read_as(method, method.front)
    return _read_as(method, method.written)


def _read_as(method: ClassMethod, function: Any) -> list[Handler]:
    """Do `read_handler` by the signature of `function`, which is the method itself or one of its decorators."""
    where = method.where
    concurrency, batch, wait_ns = _limits(where, getattr(method.marked, "__zactor_options__", _HandlerOptions()))
    parameters = list(method.signature(function).parameters)
    if batch and not (parameters and parameters[1:] in ([], ["laters"])):
        raise TypeError(f"{where} takes {parameters}; a batch handler takes messages and, if it likes, `laters`")
    if not batch and not (parameters and parameters[1:] in ([], ["envelope"])):
        raise TypeError(f"{where} takes {parameters}; a handler takes a message and, if it likes, `envelope`")
    hints, returned = _hints_of(method, function)
    mode, takes_laters = _mode(where, method, concurrency), parameters[1:] == ["laters"]
    if takes_laters and (mode != SYNC or returned[0] is not type(None)):
        raise TypeError(f"{where} takes `laters`, so it is a plain def that returns None")
    envelope = WITH_ENVELOPE if parameters[1:] == ["envelope"] else 0
    handlers = []
    called = None  # the messages of a union share one function
    for kind in _message_classes(where, parameters[0], hints.get(parameters[0]), batch):
        if is_stream(kind):
            _check_stream(where, method, kind, batch, mode, returned)
        _check_form(where, method, kind)
        if not is_stream(kind) and not takes_laters:
            (_check_answers if batch else _check_answer)(where, kind, *returned)
        check_sendable(kind)
        limits = (concurrency, batch, wait_ns, takes_laters)
        called = called or _function_of(method, kind, mode)
        handlers.append(Handler(called, mode | envelope, kind, decoder(kind), bool(bulk_fields(kind)), None, *limits))
    return handlers


def _hints_of(method: ClassMethod, function: Any) -> tuple[dict[str, Any], list[Any]]:
    """Return the annotations of a function, and that of its result: without and with the unit of a quantity."""
    owner = method.owner
    names = getattr(method.written, "__globals__", {}) | getattr(sys.modules.get(owner.__module__), "__dict__", {})
    names[owner.__name__] = owner
    hints = type_hints(function, names, is_needed=_says_type_of_handler)
    exact = type_hints(function, names, include_extras=True, is_needed=_says_type_of_handler)
    return hints, [each.get("return", inspect.Signature.empty) for each in (hints, exact)]


def _says_type_of_handler(parameter: str, _hint: Any) -> bool:
    return parameter not in ("self", "envelope", "laters")


def _function_of(method: ClassMethod, kind: type[Message[Any]], mode: int) -> Callable[..., Any]:
    """Return the function that the kernel calls for a message."""
    if is_stream(kind):
        return _writing(method.function(is_awaited=False))
    return method.function(is_awaited=mode != SYNC)


def _check_form(where: str, method: ClassMethod, kind: type[Message[Any]]) -> None:
    """Raise TypeError for a handler whose body would not run, or not each time."""
    name = kind.__name__
    if is_stream(kind):
        if not method.yields and (method.is_async or never_runs(method.layers)):
            raise TypeError(f"{where} handles the Stream {name}; {_STREAM_FORM}")
    elif method.yields or never_runs(method.layers):
        stream = f"write class {name}(Stream[{_name(kind.answer)}]) and `async def`"
        raise TypeError(f"{where} yields, but {name} has one answer; {stream}, or use `return` in place of `yield`")
    for outer, inner in itertools.pairwise(method.layers):
        if isinstance(outer, functools._lru_cache_wrapper) and is_async(inner):
            fix = "remove the cache, and keep the answers in an attribute"
            raise TypeError(f"{where} is async, so its cache would keep a coroutine, which runs only once; {fix}")


def _limits(where: str, options: _HandlerOptions) -> tuple[int, int, int]:
    """Return the concurrency, the batch size and the nanoseconds of `wait_s`; 0 for each that was not given."""
    for name, value in (("concurrency", options.concurrency), ("batch", options.batch)):
        if value is not None and (value.__class__ is not int or not 1 <= value <= COUNT_MAX):
            raise TypeError(f"{where} has {name}={value!r}; expected a whole number from 1 to {COUNT_MAX:,}")
    if options.wait_s is None:
        return options.concurrency or 0, options.batch or 0, 0
    if options.batch is None:
        raise TypeError(f"{where} has wait_s, which is the time that a batch waits; add batch=, or remove wait_s")
    try:
        wait_ns = -1 if isinstance(options.wait_s, str) else to_ns(options.wait_s)
    except (TypeError, ValueError, OverflowError):
        wait_ns = -1
    if not 0 <= wait_ns <= WAIT_NS_MAX:
        raise TypeError(f"{where} has wait_s={options.wait_s!r}; expected seconds from 0 to a day, or a timedelta")
    return options.concurrency or 0, options.batch, wait_ns


def _mode(where: str, method: ClassMethod, concurrency: int) -> int:
    if method.is_async:
        return INTERLEAVED if method.marked.__zactor_interleave__ or concurrency else ASYNC
    if concurrency:
        fix = "write `async def`, and run code that blocks with `await self.in_thread(...)`"
        raise TypeError(f"{where} has concurrency={concurrency}, but a plain def handles one message at a time; {fix}")
    if method.marked.__zactor_interleave__:
        raise TypeError(f"{where} has interleave=True, but only an async handler can be overtaken")
    return SYNC


def _message_classes(where: str, parameter: str, annotation: Any, batch: int) -> tuple[type[Message[Any]], ...]:
    element = _element(annotation)
    if batch and element is None:
        raise TypeError(f"{where} has batch={batch}, so `{parameter}` needs a type like list[Embed], not {annotation}")
    kinds = arms_of(element if batch else annotation)
    for kind in kinds:
        if not (isinstance(kind, type) and issubclass(kind, Message)):
            fix = "" if element is None or batch else "; for a list of messages write @on(batch=32)"
            if isinstance(kind, TypeVar):
                fix = "; write @on in the subclass that knows the class of the message"
            raise TypeError(f"{where}: its parameter `{parameter}` needs the type of a Message, not {kind}{fix}")
    return kinds


def _check_stream(
    where: str, method: ClassMethod, kind: type[Message[Any]], batch: int, mode: int, returned: list[Any]
) -> None:
    """Check a handler whose message is a `Stream`."""
    name = kind.__name__
    if batch:
        raise TypeError(f"{where} has batch={batch}, but a batch handler cannot stream; write @on(concurrency=8)")
    if not method.yields:
        raise TypeError(f"{where} handles the Stream {name}; {_STREAM_FORM}")
    if mode != INTERLEAVED:
        fix = "write @on(interleave=True) or @on(concurrency=8)"
        raise TypeError(f"{where} yields, so one slow reader would hold up all messages of its actor; {fix}")
    expected = type(None) if item_type(kind) is None else item_type(kind)
    iterators = [each for each in returned if typing.get_origin(each) in (AsyncIterator, AsyncGenerator, AsyncIterable)]
    if expected not in [(*typing.get_args(each), Any)[0] or type(None) for each in iterators]:
        raise TypeError(f"{where} returns {_name(returned[0])}, but {name} needs AsyncIterator[{_name(expected)}]")


def _writing(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return a handler whose coroutine sends the items that `function` yields."""

    @functools.wraps(function)
    def write(actor: Any, *values: Any) -> Any:
        return actor._cell.kernel.streams.write(actor._cell, function(actor, *values))

    return write


def _check_answer(where: str, kind: type[Message[Any]], returned: Any, with_unit: Any) -> None:
    expected, given = type(None) if kind.answer is None else kind.answer, _answered(returned)
    if expected not in (given, _answered(with_unit)):
        raise TypeError(f"{where} returns {_name(given)}, but {kind.__name__} is answered by {_name(expected)}")


def _check_answers(where: str, kind: type[Message[Any]], returned: Any, with_unit: Any) -> None:
    """Check the return type of a batch handler: a list of answers and failures, or None where the answer is None."""
    expected = type(None) if kind.answer is None else kind.answer
    if returned is expected is type(None):
        return
    for element in (_element(returned), _element(with_unit)):
        arms = [arm for arm in arms_of(element) if not (isinstance(arm, type) and issubclass(arm, Failure))]
        if all(arm in arms_of(expected) for arm in arms) and all(arm in arms for arm in arms_of(expected)):
            return
    wanted = f"list[{_name(expected)}] or list[{_name(expected)} | Refused]"
    raise TypeError(f"{where} returns {_name(returned)}, but a batch of {kind.__name__} is answered by {wanted}")


def _element(annotation: Any) -> Any:
    """Return the type in the brackets of a list; None for another annotation."""
    if typing.get_origin(annotation) not in (list, Sequence) or not typing.get_args(annotation):
        return None
    return typing.get_args(annotation)[0] or type(None)


def _answered(annotation: Any) -> Any:
    """The type of the answer that a handler returns, perhaps later."""
    return typing.get_args(annotation)[0] if typing.get_origin(annotation) is Later else annotation


def _name(annotation: Any) -> str:
    if annotation is inspect.Signature.empty:
        return "nothing that is annotated"
    return annotation.__name__ if isinstance(annotation, type) else str(annotation)


def read_link(name: str, annotation: Any, default: Any) -> ActorLink | None:
    """The link that an annotation means, or None when it is a setting."""
    parts = [annotation]
    optional = False
    if typing.get_origin(annotation) in (typing.Union, types.UnionType):
        parts = [part for part in typing.get_args(annotation) if part is not type(None)]
        optional = len(parts) < len(typing.get_args(annotation))
    if len(parts) != 1:
        return None
    many = typing.get_origin(parts[0]) is tuple and typing.get_args(parts[0])[-1] is Ellipsis
    ref = typing.get_args(parts[0])[0] if many else parts[0]
    sort = typing.get_origin(ref) or ref
    if sort is Limit:
        if many or isinstance(default, _LinkOptions):
            raise TypeError(f"the link {name} leads to one limit, and takes no options: write `{name}: Limit`")
        return ActorLink(name, (), many, optional, drop=False, is_limit=True)
    if sort is not Ref and sort is not Keyed:
        return None
    said = default if isinstance(default, _LinkOptions) else _LinkOptions()
    return ActorLink(name, _messages_of(ref), many, optional, said.drop, said.own, said.follow, sort is Keyed)


def has_following_link(kind: type) -> bool:
    """Return whether a class has a link with `follow=True`."""
    values = [value for base in kind.__mro__ for value in vars(base).values()]
    values += [value.default for value in values if isinstance(value, dataclasses.Field)]
    values += [field.default for base in kind.__mro__ for field in constructors.own_fields(base).values()]
    return any(value.__class__ is _LinkOptions and value.follow for value in values)


def _messages_of(annotation: Any) -> tuple[Any, ...]:
    """The classes in the brackets of a `Ref` or a `Topic`."""
    takes = typing.get_args(annotation)[0] if typing.get_args(annotation) else Message
    if typing.get_origin(takes) in (typing.Union, types.UnionType):
        return typing.get_args(takes)
    return (takes,) if isinstance(takes, type) and takes is not Message else ()


def read_topic(where: str, annotation: Any) -> tuple[type[Message[Any]], ...]:
    """Return the messages of a topic; none if it takes any. Raises TypeError."""
    messages = tuple(each for each in _messages_of(annotation) if each is not Any)
    for message in messages:
        if not issubclass(message, Message):
            raise TypeError(f"{where} is a topic of {_name(message)}, which is no Message")
        check_sendable(message)
    return messages
