"""`make_durable` carries out `durable=True`: checks a class, and leads the handlers through the shell.

A transaction can neither wait nor undo a call of the outside, so a durable actor lacks parts of `self`. An error at the
call alone would hide in a rare branch until production. So the bytecode of the methods is searched when the class is
defined. `_Refusal` catches the remaining uses, by functions outside of the class.
"""

from __future__ import annotations

import functools
import inspect
import itertools
import random
import typing
from collections import deque
from collections.abc import Iterator
from typing import Any

import msgspec

from zactor.actor import SYNC, WITH_ENVELOPE, Actor, Handler, describe
from zactor.classes.callables import place_of, place_of_class
from zactor.classes.methods import mark_own_module
from zactor.classes.reading import DURABLE_CLASSES
from zactor.declarations import read_description
from zactor.kernel.cell import Cell
from zactor.kernel.runtime import DurableRuntime, runtime_of
from zactor.message import Message, Opaque, Ref, decoder
from zactor.stateful.durable.attempt_hooks import hook_objection
from zactor.stateful.durable.class_tensors import ClassTensors
from zactor.stateful.durable.context import DurableContext
from zactor.stateful.durable.durable_asks import AskProbe, DurableAsk
from zactor.stateful.durable.journaled import JournaledActor
from zactor.stateful.durable.messages import (
    AdoptState,
    Due,
    GetCopy,
    GiveBack,
    ListAside,
    PutCopy,
    ReadKept,
    RemoveTimers,
    WentBack,
)
from zactor.stateful.durable.shell import HELD
from zactor.stateful.durable.step_jobs import StepEnded, StepsInterrupted
from zactor.stateful.durable.steps import (
    StepDue,
    step_due,
    step_ended,
    step_permitted,
    steps_interrupted,
    transaction_of,
)
from zactor.stateful.durable.store import SNAPSHOT_BYTES, SNAPSHOT_BYTES_MIN
from zactor.stateful.feeds.feed import ITEMS, ITEMS_MAX
from zactor.stateful.feeds.messages import ReadFeed
from zactor.stateful.holds.messages import ListDue
from zactor.stateful.limits.messages import PermitsWait, StepDueByPermit
from zactor.stateful.limits.process import permits_wait
from zactor.stateful.sql.scans.messages import ScanState
from zactor.system.introspection.bytecode import uses_of
from zactor.system.introspection.members import function_in
from zactor.table import Table
from zactor.topics import Topic
from zactor.units import TimeSpan, to_ns
from zactor.values.types.classes import is_mutable
from zactor.values.types.hints import attribute_hints, written_annotations
from zactor.values.types.shapes import arms_of, byte_fields, is_tensor

mark_own_module(__name__)

BESIDE = "do that in a plain actor beside it, which tells it the result"

REFUSED = {
    name: because
    for names, because in {
        "ask ask_soon then take_back": f"cannot wait for an answer; write a Workflow, or {BESIDE}",
        "send": "cannot wait for a full mailbox; use self.tell, whose messages are kept",
        "sleep": "cannot wait; use self.after, whose timers are kept",
        "later": "cannot keep an asker waiting; answer at once, or let a plain actor beside it wait",
        "spawn": f"has no children; {BESIDE}",
        "disk": f"has no disk of its own; use its attributes, or {BESIDE}",
        "call in_thread": "cannot undo a call of the outside; use self.step, which makes it after the commit",
        "zeromq udp": f"makes no calls to the outside, which nobody could undo; {BESIDE}",
        "watch unwatch": f"watches nobody; {BESIDE}",
        "stop": "does not stop itself; keep in an attribute that it is done",
    }.items()
    for name in names.split()
}
"""The parts of `self` that a durable actor does not have."""

_OWN = dict.fromkeys(("checkpoint", "from_checkpoint"), "uses its attributes as its checkpoint; remove this method")
_OWN |= dict.fromkeys(("tell", "after", "cancel", "rng"), "reserves this name; choose another name")
_OWN["on_stop"] = "must behave the same after a stop as after a crash; move that code to a separate plain actor"
_OWN["supervision"] = "rolls back a failed handler and keeps running; remove this attribute"


class Durable:
    """Facts about a durable class. `handlers` are the user's functions, without the shell."""

    def __init__(self, kind: type[Actor], version: int, snapshot_bytes: int, is_keyed: bool, feed_items: int) -> None:
        self._kind = kind
        self.version = version
        self.snapshot_bytes = snapshot_bytes
        self.is_keyed = is_keyed
        self.feed_items = feed_items
        self.handlers = kind._handlers
        self.is_workflow = hasattr(kind, "_declare_handlers")

    def prepare(self, cell: Cell) -> None:
        """Let a new cell take the messages for shards, if the node has keys or copies."""
        if self.is_keyed or cell.sharding is not None:
            from zactor.stateful.entities.runtime import prepare  # only now: most processes never load it

            prepare(cell)

    def runtime(self, cell: Cell, actor: Actor) -> DurableRuntime:
        """Return the runtime for a new object. This is where the topology chooses the store."""
        if cell.sharding is None:
            return JournaledActor(cell, actor)
        from zactor.stateful.entities.runtime import EntityRuntime

        return EntityRuntime(cell, actor)

    def hook_objection(self, name: str) -> str:
        """Return why the class's method with the name of a hook is not called, or ""."""
        return hook_objection(self._kind, name)

    def emit(self, actor: Actor, item: object) -> None:
        """Do `Actor.emit`, for the `self` of a run or of a handler."""
        if self.is_workflow:
            actor._execution.emit(item)  # type: ignore[attr-defined]
        else:
            transaction_of(actor).emit(item)

    @functools.cached_property
    def changeable(self) -> dict[str, Any]:
        """The defaults of settings that a handler could change in place."""
        settings = describe(self._kind).settings
        return {name: each.default for name, each in settings.items() if is_mutable(each.default)}

    @functools.cached_property
    def defaults(self) -> dict[str, Any]:
        """The tables and containers of the class body. Each object gets a duplicate, or changes would be missed."""
        hints = {name: typing.get_origin(hint) or hint for name, hint in attribute_hints(self._kind).items()}
        found: dict[str, Any] = {name: Table() for name, hint in hints.items() if hint is Table}
        found |= {name: value for name, value in self._variables() if is_tensor(value) or is_mutable(value)}
        return {name: value for name, value in found.items() if not is_tensor(value)}

    @functools.cached_property
    def tensors(self) -> ClassTensors | None:
        """The tensors of the class body that are no settings, or None if there are none."""
        settings = describe(self._kind).settings
        names = {name: None for name, value in self._variables() if is_tensor(value) and name not in settings}
        return ClassTensors(self._kind, names) if names else None

    @functools.cached_property
    def lent_tensors(self) -> ClassTensors | None:
        """The tensors that an object borrows for each call. A run of a workflow gets its copies once instead."""
        return None if self.is_workflow else self.tensors

    def _variables(self) -> Iterator[tuple[str, Any]]:
        """Yield the members of the class that are not written as constants."""
        hints = attribute_hints(self._kind)
        for name, value in _members(self._kind):
            hint = typing.get_origin(hints.get(name)) or hints.get(name)
            if not (name.isupper() or name[:2] == "__" or hint is typing.ClassVar):
                yield name, value


class _OwnRuntime(DurableRuntime, typing.Protocol):
    """A runtime of this package, whose transactions have more members than the kernel knows."""

    def transaction(self) -> DurableContext: ...


class _RunningCell(typing.Protocol):
    """The cell of a durable actor whose code runs."""

    durable: _OwnRuntime


class _Context:
    """The methods that replace those of `Actor` in a durable class."""

    _cell: _RunningCell

    def tell(self, target: Ref[Any], message: Message[object]) -> None:
        self._cell.durable.transaction().tell(target, message)

    def publish(self, topic: Topic[Any], message: Message[object]) -> None:
        self._cell.durable.transaction().publish(topic, message)

    def after(self, seconds: TimeSpan, message: Message[object]) -> int:
        return self._cell.durable.transaction().timers.after(to_ns(seconds), message)

    def cancel(self, timer: int) -> bool:
        return self._cell.durable.transaction().timers.cancel(timer)

    @property
    def rng(self) -> random.Random:
        return self._cell.durable.transaction().rng()

    @property
    def ref(self) -> Any:
        return self._cell.durable.ref()

    def checkpoint(self) -> object:
        return self._cell.durable.checkpoint()

    def from_checkpoint(self: Any, state: Any) -> None:
        given, content = state
        vars(self).update(given)
        runtime = JournaledActor(self._cell, self)
        self._cell.durable = runtime
        runtime.from_checkpoint(content)


class _KeyedContext:
    """The parts of `self` that only entities have."""

    _cell: Any

    @property
    def key(self) -> Any:
        """The key of this entity: `ada` for `carts:ada`."""
        return self._cell.durable.transaction().key

    def erase(self) -> None:
        """Remove its attributes, tables and timers when the handler ends. What it has told is still sent.

        The steps that this handler makes get all their attempts, and their results go to nobody.
        """
        self._cell.durable.transaction().erase()


class _Refusal:
    """Stands for a part of `self` that is refused, for code outside of the class."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, actor: Actor | None, kind: type) -> Any:
        if actor is None:
            return self
        raise TypeError(f"{kind.__name__} uses self.{self._name}, but a durable actor {REFUSED[self._name]}")


_CONTEXT = {name: value for name, value in vars(_Context).items() if name[0] != "_"}
_CONTEXT |= {name: _Refusal(name) for name in REFUSED}
_KEYED = {name: value for name, value in vars(_KeyedContext).items() if name[0] != "_"}


@DURABLE_CLASSES.provider
def make_durable(kind: type[Actor], options: dict[str, Any]) -> None:
    """Make a class durable. Raises TypeError for what cannot be kept."""
    version = options.get("version", getattr(kind._durability, "version", 1))
    snapshot_bytes = options.get("snapshot_bytes", getattr(kind._durability, "snapshot_bytes", SNAPSHOT_BYTES))
    for name, value, least in (("version", version, 1), ("snapshot_bytes", snapshot_bytes, SNAPSHOT_BYTES_MIN)):
        if value.__class__ is not int or not least <= value < 1 << 63:
            raise TypeError(f"{kind.__name__} has {name}={value!r}; expected a whole number of at least {least}")
    feed_items = options.get("feed_items", getattr(kind._durability, "feed_items", ITEMS))
    if feed_items.__class__ is not int or not 1 <= feed_items <= ITEMS_MAX:
        raise TypeError(f"{kind.__name__} has feed_items={feed_items!r}; expected a number from 1 to {ITEMS_MAX:,}")
    is_keyed = options.get("keyed", getattr(kind._durability, "is_keyed", False))
    if is_keyed.__class__ is not bool:
        raise TypeError(f"{kind.__name__} has keyed={is_keyed!r}; expected True or False")
    if hasattr(kind, "_declare_handlers"):  # a `Workflow` waits, and has a context and checks of its own
        kind._handlers = kind._handlers | kind._declare_handlers()
        _check_messages(kind)
    else:
        _check(kind, version)
        if is_keyed:
            _make_keyed(kind)
        elif getattr(kind._durability, "is_keyed", False):
            raise TypeError(
                f"{kind.__name__} has keyed=False, but its base class is keyed; move the shared code to a base class "
                "that is not keyed"
            )
    kind._handlers = _STEPS_AND_ASKS | kind._handlers
    # The order matters: `Durable` keeps the handlers as they are before `_through_shell` wraps them.
    kind._durability = Durable(kind, version, snapshot_bytes, is_keyed, feed_items)
    for name, value in _CONTEXT.items():
        if inspect.getattr_static(kind, name) is vars(Actor)[name]:  # else a base or the user has replaced it
            setattr(kind, name, value)
    kind._handlers = {message: _through_shell(handler) for message, handler in kind._handlers.items()} | _BUILT_IN
    kind._wires = {handler.message.wire: handler for handler in kind._handlers.values()}
    kind._has_turn_end = True  # `end_turn` writes the record, also without a user's `on_turn_end`


def _make_keyed(kind: type[Actor]) -> None:
    annotated = {name for base in kind.__mro__ for name in written_annotations(base)}
    for name, value in _KEYED.items():
        if name in annotated or inspect.getattr_static(kind, name, value) is not value:
            raise TypeError(f"{kind.__name__} defines `{name}`, but a keyed actor {_OWN['tell']}")
        setattr(kind, name, value)


def _through_shell(handler: Handler) -> Handler:
    @functools.wraps(handler.function)
    def receive(actor: Actor, message: Message[object]) -> object:
        runtime = actor._cell.durable
        assert runtime is not None, "it runs"  # `runtime_of`, written out for speed
        return runtime.receive(handler, message)

    return msgspec.structs.replace(handler, function=receive, mode=SYNC)


def _due(actor: Actor, message: Due) -> None:
    runtime = actor._cell.durable
    if isinstance(runtime, JournaledActor):  # a shard has its timers in rows
        runtime.due(message)


def _serve(actor: Actor, message: Message[object]) -> object:
    return runtime_of(actor._cell).receive(None, message)


def _read_feed(actor: Actor, message: ReadFeed) -> object:
    runtime = runtime_of(actor._cell)
    if not isinstance(runtime, JournaledActor):
        return runtime.receive(None, message)
    if (ask := actor._cell.kernel.current.ask) is not None:
        runtime.shell.feed_readers().read(runtime, ask, message)
    return HELD


def _ignore(_actor: Actor, _message: Message[object]) -> None:
    """Do nothing: only a workflow waits for others."""


def _handlers_of(functions: dict[Any, Any]) -> dict[type, Handler]:
    return {kind: Handler(function, SYNC, kind, decoder(kind), False) for kind, function in functions.items()}


_OF_TOOLS = (GetCopy, PutCopy, ListAside, ReadKept, GiveBack, AdoptState, WentBack, RemoveTimers, ListDue, ScanState)
"""The messages that `operating.py` answers."""

_BUILT_IN = _handlers_of(
    {Due: _due, **dict.fromkeys(_OF_TOOLS, _serve), ReadFeed: _read_feed, PermitsWait: permits_wait}
)

_STEPS_AND_ASKS = _handlers_of(
    {
        StepDue: step_due,
        StepEnded: step_ended,
        DurableAsk: _ignore,
        AskProbe: _ignore,
        StepsInterrupted: steps_interrupted,
        StepDueByPermit: step_permitted,
    }
)
"""Built-in handlers that run as transactions. The context itself unwraps a `DurableAsk`."""


def _members(kind: type) -> Iterator[tuple[str, Any]]:
    """Yield the members that users have written into a class and the bases, the bases first."""
    for base in reversed(kind.__mro__):
        if base in (Actor, object):
            continue
        for name, value in vars(base).items():
            is_of_zactor = name in _CONTEXT and value is _CONTEXT[name]  # `make_durable` has put it into a base
            if not is_of_zactor:
                yield name, value


def _check(kind: type[Actor], version: int) -> None:
    members = {name: function_in(value) for name, value in _members(kind)}
    for name, value in members.items():
        if name in _OWN and name not in kind.__zactor_handler_names__:
            place = place_of(value) if inspect.isfunction(value) else place_of_class(kind)
            raise TypeError(f"{place}: {kind.__name__} has {name}, but a durable actor {_OWN[name]}")
    if any(vars(base).get("__slots__") for base in kind.__mro__):
        where = f"{place_of_class(kind)}: {kind.__name__}"
        fix = "remove __slots__, or pass slots=False to @dataclass or @define"
        raise TypeError(f"{where} has __slots__, but a durable actor cannot store attributes that are in slots; {fix}")
    for container in (dict, list, set, deque, bytearray):
        if container in kind.__mro__:
            where = f"{place_of_class(kind)}: {kind.__name__}"
            fix = "keep the items in an attribute, and remove that base class"
            raise TypeError(
                f"{where} is a {container.__name__}, but a durable actor stores only its attributes, so the items "
                f"would be lost; {fix}"
            )
    if "upgrade" in kind.__zactor_handler_names__:
        raise TypeError(
            f"{kind.__name__}.upgrade is a handler, "
            "but a durable actor reserves this name for the method that converts an older state; choose another name"
        )
    if "upgrade" in members and version == 1:
        hint = f"give the class a version: class {kind.__name__}(Actor, durable=True, version=2)"
        raise TypeError(
            f"{kind.__name__}.upgrade would never be called, "
            f"because zactor calls it only after the class's version has increased; {hint}"
        )
    _check_code(kind, members)
    _check_messages(kind)


def _check_code(kind: type[Actor], members: dict[str, Any]) -> None:
    """Raise TypeError for a method that waits, or that uses a part of `self` which a durable actor lacks."""
    getters = (each.fget if isinstance(each, property) else each for each in members.values())
    functions: list[Any] = [*filter(inspect.isfunction, getters), *(each.function for each in kind._handlers.values())]
    codes = [inspect.unwrap(each).__code__ for each in functions]
    methods = [code for code in codes if code.co_argcount]
    uses = [(code, use) for code in methods for use in uses_of(REFUSED.keys(), code, code.co_varnames[0])]
    own = {use.name for _, use in uses if use.is_assigned} | members.keys()  # a user may have an attribute `stop`
    own.update(*(written_annotations(base) for base in kind.__mro__))
    for code, use in uses:
        if use.name not in own:
            where = f"{code.co_filename}:{use.line}: {code.co_qualname}"
            raise TypeError(f"{where} uses self.{use.name}, but a durable actor {REFUSED[use.name]}")
    for code in codes:
        if code.co_flags & inspect.CO_COROUTINE:
            where = f"{code.co_filename}:{code.co_firstlineno}: {code.co_qualname}"
            raise TypeError(
                f"{where} is async, but a durable actor cannot wait; write a Workflow, or let a separate plain "
                "(non-durable) actor do the waiting and send the result to the durable actor"
            )
    for handler in kind._handlers.values():
        if handler.mode & ~WITH_ENVELOPE != SYNC:
            where = f"{place_of(handler.function)}: {kind.__name__}.{handler.function.__name__}"
            raise TypeError(f"{where} has an async decorator, but a durable actor cannot wait; remove the decorator")


def _check_messages(kind: type[Actor]) -> None:
    for handler in kind._handlers.values():
        _check_message(kind, handler.message)
    try:
        about = read_description(kind)
    except NameError:
        return  # its links name classes that come later in the file: `tell` refuses those
    for message in itertools.chain(*about.topics.values(), *(link.messages for link in about.links.values())):
        _check_message(kind, message)


def _check_message(kind: type, message: Any) -> None:
    if message is Opaque:
        raise TypeError(
            f"{kind.__name__} uses Opaque (undecoded) messages, but a durable actor must decode every message; "
            "handle Opaque messages in a separate plain (non-durable) actor"
        )
    for each in (message, *arms_of(getattr(message, "answer", None))):
        if isinstance(each, type) and byte_fields(each):
            hint = "let a separate plain actor store the bytes, and send the durable actor only their location"
            field = f"{each.__name__}.{byte_fields(each)[0]}"
            raise TypeError(f"{field} is Bulk, which the durable actor {kind.__name__} cannot store; {hint}")
