"""Reads the settings, links and topics that the class of an actor declares by annotations.

`describe` reads a whole class, and `assemble` makes an object of the class. `zactor.actor` has these names, too.
`classes/handlers.py` reads handlers; its names are repeated here for programs that import them.
"""

from __future__ import annotations

import dataclasses
import inspect
import types
import typing
from typing import Annotated, Any, ClassVar, Literal, TypeAlias

import msgspec

from zactor.classes import constructors
from zactor.classes.callables import place_of as place_of
from zactor.classes.handlers import (
    type_name,
)
from zactor.classes.methods import OWN_MODULES
from zactor.message import BUILT_IN, Keyed, Message, Ref, check_sendable
from zactor.table import Table
from zactor.topics import Topic
from zactor.values.input.durations import has_durations, with_durations
from zactor.values.types.hints import attribute_hints, signature_of, written_annotations
from zactor.values.wire.copying import copied

if typing.TYPE_CHECKING:
    from zactor.actor import Actor

_REFUSED_HOOKS = {"misplaced": "check_config", "room_on_disk": "disk_bytes"}
"""Names of class methods that zactor never calls, each with the hook that their author means."""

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
    "check_config",
    "disk_bytes",
)
"""Methods of `Actor` whose names a kind may use for its own settings, attributes and handlers."""

_NO_SETTINGS = (ClassVar, Table, dataclasses.KW_ONLY)


class Setting(msgspec.Struct, frozen=True):
    """A typed attribute that a topology sets. `default` is `msgspec.UNSET` for a setting that must be given."""

    name: str
    type: Any
    default: Any


HOST_ZONE = "the zone of the host"

Zone: TypeAlias = Annotated[str, HOST_ZONE]
"""The type for an actor's setting that holds the name of an availability zone.

If the topology file lists computers under `hosts`, zactor gives such a setting a default value. That value is the zone
of the host on which the actor runs, or the name of that host if it has no zone.
"""


class ActorLink(msgspec.Struct, frozen=True):
    """A link that a class declares: an attribute that a topology fills with refs, and the messages sent there."""

    name: str
    messages: tuple[type[Message[Any]], ...]
    many: bool
    optional: bool
    drop: bool
    own: bool = False
    follow: bool = False
    keyed: bool = False
    limit_class: type[Ref[Any]] | None = None
    """The class `Limit`, if the link leads to a limit. The kernel makes the link from this class."""
    named: tuple[type, ...] = ()
    """The classes in the brackets. Those of actors choose among the nodes of a Python file that fit the link."""

    @property
    def is_limit(self) -> bool:
        """Whether the link is declared as a `Limit`, which gives permits to the attempts of steps."""
        return self.limit_class is not None


class Description(msgspec.Struct, frozen=True):
    """The settings, links and messages of a kind, as topologies and commands see them."""

    settings: dict[str, Setting]
    links: dict[str, ActorLink]
    messages: dict[str, type[Message[Any]]]
    topics: dict[str, tuple[type[Message[Any]], ...]] = {}
    """The messages of each topic. The tuple is empty for a topic that takes any message."""
    durations: frozenset[str] = frozenset()
    """The settings that can hold a `Duration`."""


class NodeConfig(msgspec.Struct):
    """The configuration of one node of a topology. zactor passes it to `Actor.check_config`.

    A link is an attribute that holds the addresses of other actors, its targets. Two dicts describe the targets of the
    node's links. For example, for a link named `workers`:

    - `linked["workers"]` contains the `NodeConfig` of each target node.
    - `links["workers"]` contains the name of each target actor.

    If this node has several replicas, `links` describes the links of the first replica.
    """

    name: str
    settings: dict[str, Any]
    links: dict[str, tuple[str, ...]]
    linked: dict[str, tuple[NodeConfig, ...]]
    instances: tuple[str, ...] = ()
    messages: tuple[str, ...] = ()
    """The names of the message classes that the node handles. These are the names that are used on the wire."""
    kind: str = ""
    """The value of the node's `kind` in the topology, which names its actor class."""


class Need(msgspec.Struct, frozen=True):
    """A quorum requirement: a node works only while enough actors of a group are running.

    Return it from `Actor.needs`. `zactor check` then warns if the loss of one host would leave too few of these actors.
    The fields are:

    - `actors`: the names of the actors in the group.
    - `least`: how many of them must be running.
    - `who`: what the warning calls the actors, such as "peers".
    - `otherwise`: how the warning describes the effect of the loss, such as "stops the store".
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
    """Set the options of a link: `peers: Refs[Ping] = link(own=True, overflow="drop")`.

    Args:
        overflow: What `tell` does when the target's mailbox or the connection is full. "fail" raises `Overloaded`, and
            "drop" drops the message and counts it.
        own: If true, the link's default targets are this actor's peers: the other replicas of the same node. The
            topology file can still name a different target.
        follow: What happens when `zactor up` changes the link's targets in a running topology. By default, the actor is
            restarted. With True, it keeps running: zactor updates the link, and sends the actor a `LinkChanged`
            message.
    """
    return _LinkOptions(overflow == "drop", own, follow)


def describe(kind: type[Actor]) -> Description:
    """Return the settings, links and messages of a kind. Raises TypeError for a declaration that is not valid."""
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
    """Describe a class without caching the result: the class is being defined, and its decorators have not run."""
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
        if name in COMMON_NAMES and _is_method_of_actor(default):  # `count: int` has inherited `Actor.count`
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
    return is_hook or getattr(default, "__module__", "") in OWN_MODULES


def _default_with_init(kind: type, name: str, default: object) -> object:
    """Return the default of a setting. The default in `__init__` wins if `__init__` assigns the setting."""
    written = constructors.written_default(kind, name)
    if written is msgspec.UNSET:
        return default
    if default is msgspec.UNSET:
        return written
    means_not_given = written is None or type(written) is object
    return default if means_not_given or not constructors.is_assigned_by_init(kind, name) else written


def _needs_own_default(kind: type[Actor], setting: Setting) -> bool:
    """Return whether an object must get the default of a setting as an attribute of its own."""
    default = setting.default
    if constructors.is_computed(default):
        return False
    if kind.__zactor_init__ is None or setting.name not in kind.__zactor_init__.passed.values():
        # Objects can share the default in the class, unless it is mutable: then `copied` returns another object.
        is_in_class = inspect.getattr_static(kind, setting.name, msgspec.UNSET) is default
        return default is msgspec.UNSET or not is_in_class or copied(default, shares_handles=True) is not default
    # A factory runs for each object, within `__init__`. A durable actor would store such a value as state, and then
    # ignore its topology. So an empty tuple and the like count as plain defaults.
    factory = constructors.declaration_of(kind, setting.name).factory
    return factory is None or factory in (tuple, frozenset, str, bytes, int, float, bool)


def by_names(messages: list[type[Message[Any]]]) -> dict[str, type[Message[Any]]]:
    """Return messages by their class names. Messages that share a name get their wire names, such as `users.Get`.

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
    """Return the attributes that each new object gets as its own. UNSET marks a setting or link that must be given."""
    about = describe(kind)
    blank: dict[str, Any] = {
        name: with_durations(setting.default, setting.type) if name in about.durations else setting.default
        for name, setting in about.settings.items()
        if name in about.durations or _needs_own_default(kind, setting)
    }
    for name, role in about.links.items():
        if role.many:
            blank[name] = ()
        else:
            blank[name] = None if role.optional else msgspec.UNSET
    return blank | {name: Topic(name) for name in about.topics}


def assemble(kind: type[Actor], cell: Any, given: dict[str, Any]) -> Actor:
    """Make an object of a kind with its settings and links. Raises TypeError if a name is unknown or missing."""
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
    # An `__init__` assigns its parameters once more. The converters and validators of the class must apply only then.
    passed = () if kind.__zactor_init__ is None else kind.__zactor_init__.passed.values()
    for name, value in kind._blank.items():
        if name not in given:
            if value is msgspec.UNSET:
                raise TypeError(f"{kind.__name__} needs {name!r}")
            assign = object.__setattr__ if name in passed else setattr
            assign(actor, name, copied(value, shares_handles=True))
    for name, value in given.items():
        if name in about.durations:  # `about` is set, since `given` is not empty
            value = with_durations(value, about.settings[name].type)
        assign = object.__setattr__ if name in passed else setattr
        assign(actor, name, value)
    if kind._durability is None:
        constructors.initialize(actor, given)
    else:
        cell.durable = kind._durability.runtime(cell, actor)  # it calls `__init__` when the state is there
    return actor


def hook_of(kind: type, name: str) -> Any:
    """Return the class method `check_config` or `disk_bytes` of a kind, even if a setting or a handler hides it."""
    members = (vars(base).get(name) for base in kind.__mro__)
    hook: Any = next(filter(_is_hook, members))
    return hook.__get__(None, kind)


def refuse_former_hooks(kind: type) -> None:
    """Raise TypeError if a kind has a hook under a name that zactor does not call: its check would silently not run."""
    for name, hook in _REFUSED_HOOKS.items():
        member = inspect.getattr_static(kind, name, None)
        if isinstance(member, classmethod | staticmethod):
            where = f"{place_of(member.__func__)}: {kind.__name__}"
            raise TypeError(f"{where} defines `{name}`, which zactor does not call; rename that method to `{hook}`")


def read_inherits_state(kind: Any) -> None:
    """Set `inherits` from the class variable `inherits_state`. A setting of that name declares nothing."""
    annotation = written_annotations(kind).get("inherits_state", "ClassVar")
    if vars(kind).get("inherits_state").__class__ is bool and "ClassVar" in str(annotation):
        kind.inherits = kind.inherits_state


def _is_hook(value: Any) -> bool:
    return isinstance(value, classmethod) and len(signature_of(value.__func__).parameters) == 2


def read_link(name: str, annotation: Any, default: Any) -> ActorLink | None:
    """Return the link that an annotation declares, or None if the annotation declares a setting."""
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
    if isinstance(sort, type) and issubclass(sort, Ref) and sort._is_limit:
        if many or isinstance(default, _LinkOptions):
            raise TypeError(
                f"the link `{name}` has the type Limit. Such a link cannot have several targets or options from "
                f"`link(...)`, so declare it simply as `{name}: Limit`"
            )
        return ActorLink(name, (), many, optional, drop=False, limit_class=sort)
    if sort is not Ref and sort is not Keyed:
        return None
    options = default if isinstance(default, _LinkOptions) else _LinkOptions()
    flags = (many, optional, options.drop, options.own, options.follow, sort is Keyed)  # in `ActorLink`'s order
    return ActorLink(name, _messages_of(ref), *flags, named=_classes_in(ref))


def has_following_link(kind: type) -> bool:
    """Return whether a class has a link with `follow=True`."""
    values = [value for base in kind.__mro__ for value in vars(base).values()]
    values += [value.default for value in values if isinstance(value, dataclasses.Field)]
    values += [field.default for base in kind.__mro__ for field in constructors.own_fields(base).values()]
    return any(value.__class__ is _LinkOptions and value.follow for value in values)


def _messages_of(annotation: Any) -> tuple[Any, ...]:
    """Return the classes in the brackets of a `Ref` or a `Topic`. The class of an actor stands for its messages."""
    return tuple(dict.fromkeys(message for each in _classes_in(annotation) for message in _messages_in(each)))


def _classes_in(annotation: Any) -> tuple[Any, ...]:
    takes = typing.get_args(annotation)[0] if typing.get_args(annotation) else Message
    if typing.get_origin(takes) in (typing.Union, types.UnionType):
        return typing.get_args(takes)
    return (takes,) if isinstance(takes, type) and takes is not Message else ()


def _messages_in(kind: Any) -> list[Any]:
    """Return the messages that users send to the class of an actor. Any other class stands for itself."""
    if hasattr(kind, "__zactor_calls__"):
        raise TypeError(
            f"{kind.__name__} is a machine: declare its link as `Replicated`, and give that to a MachineClient"
        )
    if not hasattr(kind, "__zactor_handler_names__"):
        return [kind]
    return [message for message in kind._handlers if not message.wire.startswith("zactor.")]


def read_topic(where: str, annotation: Any) -> tuple[type[Message[Any]], ...]:
    """Return the message classes of a topic, or none if it takes any message. Raises TypeError."""
    messages = tuple(each for each in _messages_of(annotation) if each is not Any)
    for message in messages:
        if not issubclass(message, Message):
            raise TypeError(
                f"a topic can publish only subclasses of Message, but {where} is declared with {type_name(message)}, "
                "which is not a Message"
            )
        check_sendable(message)
    return messages
