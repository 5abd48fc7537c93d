"""The subject of an invariant: the class that it is about, the entities that it can see, and whether it saw any.

An invariant that finds no actor of its class returns None, and so does one that looks at the blank object which stands
for a node with keys or copies. Both would pass for ever. So `SubjectWatch` notes what an invariant was given.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, MutableMapping
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from zactor.account.expectations import Expectations
from zactor.account.troubles import Trouble, node_of, unchecked
from zactor.actor import Actor
from zactor.errors import is_own_module
from zactor.seams import Seam
from zactor.topology.plugins import registry
from zactor.values.texts.text import did_you_mean

if TYPE_CHECKING:
    from zactor.kernel.cell import Cell

T = TypeVar("T")

ReadFile = Callable[[Actor, str], bytes]
"""Returns a file in the folder of an actor."""

ReadEntities = Callable[[Iterable["Cell"]], Mapping[str, Actor]]
"""Returns the committed entities of the shards that these cells lead, by address. One function serves one run."""

ENTITY_READERS: Seam[Callable[[ReadFile], ReadEntities]] = Seam("entity_readers")

MISSED_MAX = 100
"""The most names that are remembered because an invariant has not found them."""

_ABOUT = "__zactor_about__"


def about(*kinds: type | str) -> Callable[[T], T]:
    """Declare the classes of actors or state machines that an invariant checks. Decorate its function or class.

        @about(Peer)
        def one_leader(actors: Mapping[str, Actor]) -> str | None: ...

    zactor then reports the invariant as unchecked if it has never seen an actor of any of these classes. The invariant
    still gets all actors. You can also name a class as a topology does, such as `"raft.peer"`.

    Raises:
        TypeError: An argument is neither such a class nor a text, or there is no argument.
    """
    if not kinds or not all(isinstance(each, str) or _has_objects_to_see(each) for each in kinds):
        raise TypeError(f"`about` takes classes of actors or of state machines, as in @about(Peer); found {kinds!r}")

    def declare(invariant: T) -> T:
        setattr(invariant, _ABOUT, kinds)
        return invariant

    return declare


def _has_objects_to_see(kind: object) -> bool:
    return isinstance(kind, type) and (
        issubclass(kind, Actor) or hasattr(kind, "__zactor_calls__") or hasattr(kind, "apply")
    )


class RunningActors(dict[str, Actor]):
    """The argument of an invariant: a dict with the object of each running actor, by name.

    A node with keys or with `copies` has only blank objects in this dict. Its state is in `entities`. The state of
    a group of Raft or Paxos is in `machines`.
    """

    _read: Callable[[RunningActors], Mapping[str, Actor]] | None = None
    _shown: Mapping[str, Actor] | None = None  # what the running invariant has got from `entities`
    _missed: set[str] | None = None  # the names that invariants have looked for in vain

    def __contains__(self, name: object) -> bool:
        return dict.__contains__(self, name) or self._miss(name)

    def get(self, name: str, default: Any = None) -> Any:
        """Return the actor with this name if it runs, or else `default`. zactor reports a name that fits no node."""
        return self[name] if name in self else default

    def _miss(self, name: object) -> bool:
        if self._missed is not None and isinstance(name, str) and len(self._missed) < MISSED_MAX:
            self._missed.add(name)
        return False

    @property
    def entities(self) -> Mapping[str, Actor]:
        """Each entity, and each actor with `copies`, once by its address, such as `accounts:ada` or `bank`.

        An object has the committed attributes. It is a copy that runs no handler, and you must only read it. Left out
        are the entities that have never stored anything, those of a shard that has no leader at this moment or whose
        files are damaged, and the runs of workflows. With `is_local`, you get the shards that this process leads.
        """
        self._shown = {} if self._read is None else self._read(self)
        return self._shown

    @property
    def machines(self) -> Mapping[str, Any]:
        """Your state machine at each running peer of Raft or Paxos, by the peer's name, such as `tally/0`.

        You must only read these objects. A peer may lag behind the others, so compare two machines only if their peers
        have the same `applied`. Left out are a machine that has halted, and a `Machine` that has no attributes yet.
        """
        watches = {name: _cell_of(actor).machine for name, actor in self.items()}
        return {name: each.own for name, each in watches.items() if each and each.has_state}


class SubjectWatch:
    """Watches the invariants of one run until each has seen its subject."""

    def __init__(self, read_file: ReadFile) -> None:
        self._read_file = read_file
        self._read_entities: ReadEntities | None = None
        self._watched: list[_WatchedInvariant] = []
        self._missed: set[str] = set()

    def new_actors(self) -> RunningActors:
        """Return an empty argument for the invariants."""
        actors = RunningActors()
        actors._read = self._entities_of
        actors._missed = self._missed
        return actors

    def watch(self, invariants: MutableMapping[str, Any], name: str, *, may_have_shards: bool) -> None:
        """Wrap an invariant that may miss its subject. The wrapper removes itself when the subject is seen."""
        if may_have_shards or hasattr(invariants[name], _ABOUT):
            invariants[name] = watched = _WatchedInvariant(invariants, name)
            self._watched.append(watched)

    def _entities_of(self, actors: RunningActors) -> Mapping[str, Actor]:
        cells = [_cell_of(each) for each in actors.values() if _is_blank(each)]
        if not cells:
            return {}
        if self._read_entities is None:
            self._read_entities = ENTITY_READERS.get("an invariant that reads entities")(self._read_file)
        return self._read_entities(cells)

    def add_to(self, expectations: Expectations, created: Collection[str]) -> None:
        """Note for each invariant whether it has seen its subject. `created` has the names of all actors of the run."""
        parents = {each.partition("/")[0] for each in created}
        for name in sorted(self._missed):
            parent, slash, _ = name.partition("/")  # a replica or a child may be absent by right
            what = f"an invariant has looked in vain for {name!r}"
            lack = replace(unchecked(what, name), detail=f"`actors` never has that name.{did_you_mean(name, created)}")
            expectations.expect(lack, is_met=name in created or bool(slash and parent in parents))
        for each in self._watched:
            if each.has_subject():
                expectations.expect(each.lack(), is_met=each.has_seen)


class _WatchedInvariant:
    """Calls an invariant, and notes which actors it was given and whether it has read the entities."""

    def __init__(self, place: MutableMapping[str, Any], name: str) -> None:
        self._place = place
        self._name = name
        self._invariant = place[name]
        declared = getattr(self._invariant, _ABOUT, ())
        self._kinds = tuple(registry.find(each, None) if isinstance(each, str) else each for each in declared)
        self.has_seen = False  # an actor of its class; without a class, an entity
        self._reads_entities = False
        self._blank_node = ""  # a node whose blank object it may have taken for its subject

    def __call__(self, actors: RunningActors) -> object:
        actors._shown = None
        result = self._invariant(actors)
        self._look(actors)
        if self.has_seen:
            self._place[self._name] = self._invariant
        return result

    def _look(self, actors: RunningActors) -> None:
        subject = self._kinds or Actor
        if (shown := actors._shown) is not None:
            self._reads_entities = True
            self.has_seen = any(isinstance(each, subject) for each in shown.values())
        self.has_seen |= any(isinstance(each, self._kinds) for each in actors.machines.values())
        for name, actor in actors.items():
            if not isinstance(actor, subject):
                continue
            if _is_blank(actor):
                self._blank_node = node_of(name)
            elif self._kinds:
                self.has_seen = True

    def has_subject(self) -> bool:
        """Return whether there is something that the invariant has to see."""
        return bool(self._kinds or self._blank_node or self._reads_entities)

    def lack(self) -> Trouble:
        """Return the trouble that this invariant is if no run shows it its subject."""
        if self._blank_node and not self._reads_entities:
            what = f"was shown only a blank object for the node {self._blank_node}, which has keys or copies"
            other = "" if self._kinds else ", or name the invariant's own class with `@zactor.judges.about(...)`"
            detail = f"read `actors.entities`{other}"
        else:
            what = f"has seen no {' or '.join(each.__name__ for each in self._kinds) or 'entity'}"
            detail = ""
        subject = f"the invariant {self._name}"
        allow = (self._name.rpartition(":")[2], self._name)
        return Trouble(sort="unchecked", kind=subject, what=f"{subject} {what}", allow=allow, detail=detail)


def _cell_of(actor: Actor) -> Cell:
    return actor._cell


def _is_blank(actor: Actor) -> bool:
    """Return whether an object only stands for a process of a user's node with keys or copies."""
    return _cell_of(actor).sharding is not None and not is_own_module(type(actor).__module__)
