"""`Machine` and `@query`: the class that a user writes. It is read by the same code as the class of an actor."""

from __future__ import annotations

import inspect
import typing
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, ClassVar, Concatenate, ParamSpec, Self, TypeVar, overload

import msgspec

from zactor.classes.callables import is_async, place_of, place_of_class
from zactor.classes.handlers import SYNC, Handler, read_handlers
from zactor.classes.method_messages import MessageMethod, bind_overrides, check_method_names, method
from zactor.classes.methods import classes_of, mark_own_module
from zactor.declarations import Description, describe, read_description
from zactor.kernel.formats.machine_calls import level_of
from zactor.replication.messages import Level
from zactor.replication.statemachine import Entry
from zactor.values.input.durations import with_durations
from zactor.values.types.class_options import unknown_option
from zactor.values.types.comparing import same
from zactor.values.types.hints import written_annotations
from zactor.values.wire.copying import copied

if TYPE_CHECKING:
    from zactor.classes.method_messages import Method, MethodDecorator

A = TypeVar("A")
P = ParamSpec("P")

mark_own_module(__name__)


class Machine:
    """The base class of a replicated state machine with typed commands. Name it in a peer's setting `machine`.

        class Tally(Machine):
            limit: int = 100
            total = 0

            @method
            def add(self, amount: int) -> int: ...

            @query
            def read(self) -> int: ...

    The attributes are the state, and may hold any value that a message can hold. An attribute with an annotation is
    also a setting, which a topology gives in `machine_settings`. Each peer runs each command (`@method`), so a command
    may depend only on its arguments, on the attributes, and on `self.entry`. That `Entry` has the command's
    `index`, its `time_ns` and the client's `session`. In a query and in `end_session`, it is the last command.

    A command may raise `Refused`. That undoes nothing, so check before you change the state. Any other exception halts
    the peer.

    To change the attributes or a command's signature, write a subclass with a higher `version`, as in
    `class Tally(TallyV1, version=2)`. The base class runs until all peers have the new code.
    See `zactor help machines`.
    """

    __slots__ = ("__dict__", "entry")

    if TYPE_CHECKING:  # at run time, an annotation would declare a setting
        entry: Entry

    __zactor_version__: ClassVar[int] = 1
    __zactor_calls__: ClassVar[dict[str, Handler]] = {}
    """The commands and queries, by name."""
    _handlers: ClassVar[dict[type, Handler]] = {}  # this and the next are those of an actor, for `describe`
    _description: ClassVar[Description]

    def __init_subclass__(cls, version: int | None = None, **options: Any) -> None:
        """Read the class. Raises TypeError for a declaration that a machine cannot have."""
        for option in options:
            raise unknown_option(f"class {cls.__name__}", option, ("version",))
        super().__init_subclass__()
        _read_version(cls, version)
        bind_overrides(cls)
        check_method_names(cls, ())
        handlers, _ = read_handlers(cls)
        cls.__zactor_calls__ = _calls_among(cls, handlers)
        cls._handlers = {handler.message: handler for handler in cls.__zactor_calls__.values()}
        cls._description = read_description(cls)  # type: ignore[arg-type]
        _check_declarations(cls)

    def __new__(cls, *_arguments: object, **_named: object) -> Self:
        """Give the object its own copy of each default. So a test can make a machine, and call its methods directly."""
        machine = super().__new__(cls)
        about = description_of(cls)
        defaults = {name: value for owner in classes_of(cls) for name, value in _plain_attributes(owner).items()}
        for name, setting in about.settings.items():
            if setting.default is not msgspec.UNSET:
                defaults[name] = with_durations(setting.default, setting.type)
        vars(machine).update(copied(defaults, shares_handles=True))
        return machine

    def __init__(self, **settings: Any) -> None:
        """Take the settings of a machine that a test makes. A peer gives them before, and calls this without any."""
        for name in settings.keys() - description_of(type(self)).settings.keys():
            raise TypeError(f"{type(self).__name__} has no setting {name!r}")
        vars(self).update(settings)

    def upgrade(self, version: int) -> None:
        """Convert the state of the base class, which has this `version`. New attributes already have their defaults.

        All peers call this at the same index of the log, once all of them have the new code. If a group skips versions,
        the `upgrade` of each of their classes is called, the oldest first.
        """

    def end_session(self, session: int) -> None:
        """Release all that a client's session holds, since the client has ended it or has been silent for too long."""


@overload
def query(function: Callable[Concatenate[Any, P], A], /) -> Method[P, A, A]: ...
@overload
def query(*, level: Level = "linearizable") -> MethodDecorator: ...
def query(function: Any = None, /, *, level: Level = "linearizable") -> Any:
    """Turn a method of a `Machine` into a query, which one peer answers without an entry in the log.

    A query must not change the state. `level` says how fresh that state has to be, unless the caller chooses a level.
    """
    if level not in typing.get_args(Level):
        raise TypeError(f"@query has the level {level!r}; the levels are {', '.join(typing.get_args(Level))}")

    def mark(written: Any) -> Any:
        member: Any = method(idempotent=True)(written)
        member.level = level
        return member

    return mark if function is None else mark(function)


def is_machine(kind: object) -> typing.TypeGuard[type[Machine]]:
    """Return whether a value is the class of a user's typed machine."""
    return isinstance(kind, type) and issubclass(kind, Machine) and kind is not Machine


def description_of(kind: type[Machine]) -> Description:
    """Return the settings and the messages of a machine."""
    return describe(typing.cast("Any", kind))


def class_of_version(kind: type[Machine], version: int) -> type[Machine] | None:
    """Return the class that runs while a group is at `version`: `kind`, one of its bases, or None."""
    return next((each for each in kind.__mro__ if is_machine(each) and each.__zactor_version__ == version), None)


def first_attributes(kind: type[Machine], settings: dict[str, Any]) -> dict[str, Any]:
    """Return the attributes with which a machine of this class begins. `settings` are converted already."""
    machine = kind.__new__(kind)
    vars(machine).update(copied(settings, shares_handles=True))
    machine.__init__()  # type: ignore[misc]
    for name in settings:
        if not same(vars(machine).get(name), settings[name]):
            raise TypeError(f"it replaces the setting `{name}`; remove that assignment, or @dataclass")
    return vars(machine)


def _plain_attributes(owner: type) -> dict[str, Any]:
    """Return the values in a class's body that are state. None in the place of an inherited method removes that."""
    annotations = written_annotations(owner)
    return {
        name: value
        for name, value in vars(owner).items()
        if not (name.startswith(("__", "_abc_")) or name in vars(Machine) or name == "_description")
        and not (callable(value) or hasattr(type(value), "__get__"))
        and not (value is None and any(type(vars(base).get(name)) is MessageMethod for base in owner.__mro__))
        and "ClassVar" not in str(annotations.get(name))
    }


def _read_version(kind: type[Machine], version: int | None) -> None:
    where = f"{place_of_class(kind)}: {kind.__name__}"
    if version is None:
        if "upgrade" in vars(kind):
            raise TypeError(f"{where} has `upgrade`, which would never run; write version=2 in its `class` line")
        return
    least = 1 + max((each.__zactor_version__ for each in kind.__mro__[1:] if is_machine(each)), default=0)
    if version.__class__ is not int or version < least:
        raise TypeError(f"{where} has version={version!r}; expected a whole number of at least {least}")
    kind.__zactor_version__ = version
    for member in vars(kind).values():
        if type(member) is MessageMethod:
            member.has_own_message = True  # a new version may change the signature


def _calls_among(kind: type[Machine], handlers: dict[type, Handler]) -> dict[str, Handler]:
    """Return the handlers by the names of their methods, and mark their messages as those of a machine."""
    calls = {}
    for handler in handlers.values():  # of two handlers with one name, the later one is the subclass's
        message: Any = handler.message
        where = f"{place_of(handler.function)}: {kind.__name__}.{handler.function.__name__}"
        if not handler.takes_fields:
            raise TypeError(f"{where} has @on, which a machine does not take; write @method or @query")
        if handler.mode != SYNC or handler.is_pooled:
            raise TypeError(f"{where} is async, and a machine must not wait for anything; write it with plain `def`")
        member = inspect.getattr_static(kind, message.__name__, None)
        if type(member) is MessageMethod:
            message.__zactor_level__ = level_of(message) or member.level  # an override inherits the level
            calls[message.__name__] = handler
    return calls


def _check_declarations(kind: type[Machine]) -> None:
    about = description_of(kind)
    where = f"{place_of_class(kind)}: {kind.__name__}"
    for name in (*about.links, *about.topics):
        raise TypeError(f"{where} has the link `{name}`, but a machine sends nothing; let an actor beside it do that")
    if any(vars(owner).get("__slots__") for owner in classes_of(kind)):
        raise TypeError(f"{where} has __slots__, whose values no snapshot would have; remove them")
    if any("entry" in vars(owner) or "entry" in written_annotations(owner) for owner in classes_of(kind)):
        raise TypeError(f"{where} declares `entry`, which is the command that is being applied; choose another name")
    for hook in (kind.__init__, kind.upgrade, kind.end_session):
        if is_async(hook) or inspect.isgeneratorfunction(hook):
            raise TypeError(f"{where}.{hook.__name__} would never run; write it with plain `def`, and without `yield`")
