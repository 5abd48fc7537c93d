"""Plans which states of a topology's nodes are discarded, renamed and moved before the nodes start.

The planner is pure: it compares the memory with the wanted topology, and surveys places only through `look`. Invariant:
after the plan is carried out, each node starts with its last state, or repairs itself, or was named by the operator in
`--discard-state` or `--adopt-state`. The planner refuses anything else, such as a missing folder, with all reasons at
once. Read `_Planner.plan` first.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Literal, NamedTuple, TypeAlias

import msgspec

from zactor.deploys.rollout.changes import NAMES_MAX, chosen, listing
from zactor.errors import UserError
from zactor.launchers.state.files import FoundState, StateSurvey
from zactor.launchers.state.memory import Consent, Record, StateMemory, StatePlace, place_of
from zactor.live.state.stamps import hint_text, trouble_text
from zactor.storage.statefolder import DURABLE, durable_folder, is_same_kind
from zactor.topology.model import NodeSpec, Topology, node_name
from zactor.topology.plugins.registry import is_by_class
from zactor.topology.resizes import can_be_renamed, placed, predecessors
from zactor.topology.statekinds import is_import, misfit, state_kind, stored_shards

Look: TypeAlias = Callable[[StatePlace], StateSurvey | str]
"""A function that returns the survey of a place, or the reason why there is no survey."""

Cause: TypeAlias = Literal["", "lost", "older"]


class StateRefused(UserError):
    """A node would start without its state. The text has the cause, and the commands that resolve it."""


class StatePlan(msgspec.Struct):
    """The steps that give each node its state, in the order of the fields. After `renames`, states have new names."""

    discards: dict[str, tuple[StatePlace, ...]] = {}
    """The nodes that start empty, each with the places that may have its state."""
    repairing: dict[str, StatePlace] = {}
    """The discarded nodes that get their state back from peers."""
    adopts: list[str] = []
    """The nodes whose older state counts from now on."""
    renames: dict[str, str] = {}
    """New names by old names. The same name means that another kind takes the state."""
    imports: dict[str, str] = {}
    """The durable actors that get copies, each with the name of its first copy."""
    moves: dict[str, StatePlace] = {}
    """The nodes whose files are copied to a new place."""
    relocations: dict[str, StatePlace] = {}
    """The nodes whose record gets a new place, while no files move."""
    notes: list[str] = []
    """Lines for the operator."""

    def stops(self, memory: StateMemory) -> dict[str, str]:
        """Return the nodes that must not run during the steps, by old and new names, each with the reason."""
        found = {}
        if any(memory.records[old].is_durable for old in self.renames):
            because = "it may know a durable node by its former name"
            found = {name: because for name, record in memory.records.items() if record.is_durable}
        found |= dict.fromkeys((*self.renames, *self.renames.values()), "its state is renamed")
        found |= dict.fromkeys((*self.imports, *self.imports.values()), "its state goes into its copies")
        return found | dict.fromkeys(self.moves, "its state moves") | dict.fromkeys(self.discards, "it starts empty")


class Wish(msgspec.Struct, frozen=True):
    """The inputs of a plan besides the topology. `up` is the command line for messages.

    `starting` are the nodes that are about to start, or None for all. `going` are nodes that their kinds let go first.
    `new` are the nodes that the last topology did not have.
    """

    consent: Consent
    up: str
    starting: Collection[str] | None = None
    going: Collection[str] = ()
    new: Collection[str] = ()


def plan_state(memory: StateMemory, wanted: Topology, wish: Wish, look: Look) -> StatePlan:
    """Return the steps that give each node its state. Raises `StateRefused`, and `UserError` for an unknown name."""
    return _Planner(memory, wanted, wish, look).plan()


def named(words: Collection[str], memory: StateMemory, others: Iterable[str]) -> list[str]:
    """Return the nodes that match names and patterns. The exact name of a state means that state, without replicas."""
    exact = [word for word in words if word in memory.records]
    return exact + chosen([word for word in words if word not in memory.records], {*memory.records, *others})


def group_of(node: NodeSpec) -> str:
    """Return the name of a node's repair group: the replicas of the node, or all servers of its kind."""
    return node.name if node.asked else node.kind


class _Trouble(NamedTuple):
    """A state that is lost or older. `text` continues the words "the state of NODE"."""

    cause: Cause
    text: str


class _Planner:
    def __init__(self, memory: StateMemory, wanted: Topology, wish: Wish, look: Look) -> None:
        self._memory = memory
        self._wanted = wanted
        self._wish = wish
        self._look = look
        self._placed = placed(wanted)
        self._records = dict(memory.records)  # by their names in `wanted`, as the steps so far leave them
        self._former: dict[str, str] = {}  # old names by new name
        self._discard = named(wish.consent.discard, memory, (*self._placed, *wish.going))
        self._adopt = set(named(wish.consent.adopt, memory, self._placed))
        self._plan = StatePlan()
        self._problems: list[str] = []
        self._troubles: dict[str, _Trouble] = {}

    def plan(self) -> StatePlan:
        for name in self._discard:  # first: a discarded state leaves `_records`, and so hinders no later step
            self._plan_discard(name)
        self._check_sorts()
        stale = superseded(self._records)
        for old, new in sorted(predecessors(self._wanted), key=lambda pair: pair[0] in stale):
            if old in self._records and old not in self._placed and old not in self._wish.going:
                self._plan_rename(old, new)
        for name, record in self._records.items():
            if record.becomes and record.becomes != (self._plan.renames | self._plan.imports).get(self._old(name)):
                hint = f"to finish the rename, run `up` with the topology file that has {record.becomes}"
                self._problems.append(f"the state of {name} was being renamed to {record.becomes}; {hint}")
        self._check_renamed_durable()
        self._check_left_behind()
        for name in self._to_check():
            self._plan_place(name, self._records[name])
        self._judge_troubles()  # after all places: a repair depends on which peers are whole
        self._raise_problems()
        self._note_kept()
        return self._plan

    def _raise_problems(self) -> None:
        if self._problems:
            rest = len(self._problems) - NAMES_MAX
            more = [f"and {rest} more"] if rest > 0 else []
            raise StateRefused("\n  ".join(["nothing was changed:", *self._problems[:NAMES_MAX], *more]))

    def _old(self, name: str) -> str:
        return self._former.get(name, name)

    def _check_sorts(self) -> None:
        """Raise `StateRefused` for a change of keys, shards or copies that a stored state cannot follow."""
        problems = {}
        for name, because in misfits(self._records, self._wanted):
            if not self._is_empty(name):
                stem = node_name(name)
                problems[stem] = (
                    f"{because}. To discard the stored state instead, run: {self._wish.up} --discard-state {stem}"
                )
        self._problems += problems.values()
        self._raise_problems()

    def _node(self, name: str) -> NodeSpec | None:
        return self._wanted.nodes.get(self._placed[name].instance.node) if name in self._placed else None

    def _place(self, name: str) -> StatePlace:
        return place_of(self._placed[name].process, self._wanted)

    def _found(self, name: str, record: Record, survey: StateSurvey) -> FoundState | None:
        return (survey.durable if record.is_durable else survey.plain).get(self._old(name))

    # --- names
    def _plan_discard(self, name: str) -> None:
        record = self._records.pop(name, None)
        if record is not None:
            places = [record.place, *([self._place(name)] if name in self._placed else [])]
            self._plan.discards[name] = tuple({place.key: place for place in places}.values())
            self._plan.notes.append(f"{name}: its state is discarded")
        elif name not in self._wish.going:
            self._plan.notes.append(f"{name}: no state of it is known, so none is discarded")

    def _plan_rename(self, old: str, new: str) -> None:
        """Plan that `new` takes over the state of `old`, by a rename or an import, or note why that is refused."""
        record = self._records[old]
        node = self._node(new)
        up = self._wish.up
        assert node is not None, "a predecessor is that of a node"
        # `was:` in the file asks for the rename.
        is_said = node_name(old) == node.was and not (record.is_released and node.repairs)
        if new in self._records and not self._records[new].is_released:
            # No state stays beside one that is taken over, as `NODE` beside `NODE/0`: a later plan would claim it.
            is_second = new in self._former and not record.is_released
            if not (is_said or is_second or record.is_active) or self._is_empty(old):
                return
            if new in self._former or not self._is_empty(new):
                own = self._former.get(new) or (f"'{node.name}/*'" if node.sharding else new)
                hint = f"discard one of the two: {up} --discard-state {own}, or {up} --discard-state {old}"
                other = f"and also that of {own}" if new in self._former else "but has a state of its own"
                self._problems.append(f"{new} would take over the state of {old}, {other}; {hint}")
                return
        is_wanted = is_said or node.inherits or node.replicas is None or not self._adopt.isdisjoint((old, new))
        if is_import(stored_kind(record), node):
            self._plan.imports[old] = new
            self._former[new] = old
            self._records[new] = self._records.pop(old)
            if old in self._adopt:
                self._adopt.add(new)
            self._plan.notes.append(f"{old}: its state goes into its copies")
        elif is_wanted and can_be_renamed(node, old, new):
            self._plan.renames[old] = new
            self._former[new] = old
            self._records[new] = self._records.pop(old)
            self._plan.notes.append(f"{new}: takes over the state of {old}")
        elif not record.is_released and not self._is_empty(old):
            hint = f"to give that state to {new}, run: {up} --adopt-state {new}"
            if node.repairs:
                hint = f"the peers of a {node.kind} identify each other by name, so keep the old name"
            self._problems.append(
                f"{new} would start without the state of {old}; {hint}; to discard the state instead, run: "
                f"{up} --discard-state {old}"
            )

    def _is_empty(self, name: str) -> bool:
        """Return whether a node has a folder, and has never written a file there."""
        record = self._records[name]
        survey = "" if record.is_durable else self._look(record.place)
        found = None if isinstance(survey, str) else self._found(name, record, survey)
        return found is not None and found.is_empty

    def _check_renamed_durable(self) -> None:
        """Note a problem if a durable node is renamed while any place with durable states is out of reach."""
        renamed = [new for new in self._plan.renames.values() if self._records[new].is_durable]
        places = {record.place.key: record.place for record in self._records.values() if record.is_durable}
        for place in places.values() if renamed else ():
            if isinstance(because := self._look(place), str):
                needs = f"that host is needed to rename the state of {self._former[renamed[0]]}"
                self._problems.append(f"{because}; {needs}, since its durable nodes may have stored the old name")

    def _check_left_behind(self) -> None:
        """Note a problem if a node leaves its state behind, while a new node that may be its successor starts empty."""
        with_state = set(map(node_name, (*self._records, *self._discard)))
        empty = [node for name, node in self._wanted.nodes.items() if name in self._wish.new and name not in with_state]
        problems = {}
        for name, record in self._records.items():
            old = node_name(name)
            is_left = record.is_active and old not in self._wanted.nodes and name not in self._wish.going
            heirs = (node for node in empty if not node.was and _may_succeed(node, record))
            heir = max(heirs, key=lambda node: _is_of_same_sort(node, record), default=None)
            if is_left and heir is not None and not self._is_empty(name):
                up = self._wish.up
                can_be_said = is_free_to_rename(record, self._wanted) and not heir.sharding
                keep = f"write `was: {old}` in {heir.name}" if can_be_said else "keep the old name"
                if self._wanted.file.endswith(".py"):
                    keep = f"keep the old name of its class, or write a topology file that calls the node {old}"
                problems[old] = (
                    f"{old} would leave its state behind, while the new node {heir.name} starts empty; if that is a "
                    f"rename, {keep}; if {heir.name} is meant to start empty, run: {up} --discard-state {heir.name}"
                )
        self._problems += problems.values()

    # --- places
    def _to_check(self) -> list[str]:
        """Return the starting nodes that have state, and the nodes whose state is in the journals of those nodes."""
        starting = set(self._placed if self._wish.starting is None else self._wish.starting)
        starting |= {*self._former, *self._discard, *self._adopt}
        journals = {
            Record(self._place(name), durable_folder(process.name), "").key
            for name, (process, instance) in self._placed.items()
            if instance.durable and name in starting
        }
        starting &= self._placed.keys()
        return [name for name, record in self._records.items() if name in starting or record.key in journals]

    def _plan_place(self, name: str, record: Record) -> None:
        place = self._place(name) if name in self._placed else record.place
        source = self._look(record.place)
        if name in self._placed and name not in self._plan.imports.values():
            self._plan_kind(name, record)
        if place.key != record.place.key:
            self._plan_move(name, record, place, source)
        elif isinstance(source, StateSurvey):
            self._check(name, record, source)
        elif name in self._former:
            self._problems.append(f"{source}; that host has the state of {self._former[name]}, which {name} takes over")

    def _plan_kind(self, name: str, record: Record) -> None:
        instance = self._placed[name].instance
        up = self._wish.up
        if record.is_durable != bool(instance.durable):
            was = "durable" if record.is_durable else "plain"
            self._plan.notes.append(f"{name}: starts without the state that it had as a {was} node")
        elif not record.is_durable and record.kind and not is_same_kind(record.kind, state_kind(instance)):
            if name in self._adopt or self._is_empty(name):
                self._plan.renames.setdefault(self._old(name), name)
            else:
                old = self._old(name)
                self._problems.append(
                    f"the state of {old} belongs to the kind {record.kind}, not to {instance.kind}; if the new kind "
                    f"can read that state, run: {up} --adopt-state {name}; to discard the state instead, run: "
                    f"{up} --discard-state {old}"
                )

    def _cause(self, name: str, record: Record, survey: StateSurvey) -> Cause:
        if record.becomes:  # an interrupted rename: the files may have either name
            return ""
        if self._found(name, record, survey) is None and record.folder not in survey.damaged:
            return "lost"
        if record.folder not in survey.stamps and self._memory.stamp_of(record):
            return "older"  # an earlier process of the node has left this state
        return "older" if survey.stamps.get(record.folder, 0) < self._memory.stamp_of(record) else ""

    def _check(self, name: str, record: Record, survey: StateSurvey) -> Cause:
        """Note a state that is lost or older, unless the operator adopts it. Return "lost", "older", or "" if fine."""
        cause = self._cause(name, record, survey)
        node = self._node(name)
        if name in self._adopt and cause != "lost" and not (node is not None and node.repairs):
            self._plan.adopts.append(name)
            if cause:
                self._plan.notes.append(f"{name}: goes on with an older state")
            return ""
        if cause:
            where = f"{survey.path}/{record.folder}" + (f" on host {record.place.name}" if record.place.name else "")
            stamps = survey.stamps.get(record.folder, 0), self._memory.stamp_of(record)
            self._troubles[name] = _Trouble(cause, trouble_text(cause, where, *stamps))
        return cause

    def _plan_move(self, name: str, record: Record, place: StatePlace, source: StateSurvey | str) -> None:
        target = self._look(place)
        node = self._node(name)
        has_source = isinstance(source, StateSurvey) and not self._cause(name, record, source)
        if isinstance(target, StateSurvey) and self._is_there(name, record, source, target):
            if not self._check(name, record, target):
                self._plan.relocations[name] = place
        elif isinstance(target, str) and record.place.name == place.name and not has_source:
            self._plan.relocations[name] = place  # another computer has the host's name; the node's process checks it
        elif isinstance(target, str):
            self._problems.append(f"{target}; the state of {name} cannot be moved there from {record.place}")
        elif isinstance(source, str):
            self._troubles[name] = _Trouble("lost", f"is out of reach on {record.place}: {source}")
        elif source.runs and self._wish.starting is None:
            self._problems.append(f"{self._wanted.name} still runs on {record.place}, which has the state of {name}")
        elif target.cluster not in ("", source.cluster or target.cluster):
            self._problems.append(
                f"the state of {name} cannot be moved to {place}, which holds the state of another topology"
            )
        elif not self._check(name, record, source):
            self._plan.moves[name] = place
            self._plan.notes.append(f"{name}: its state moves from {record.place} to {place}")
        if name in self._troubles and node is not None and node.repairs:
            self._plan.relocations[name] = place

    def _is_there(self, name: str, record: Record, source: StateSurvey | str, target: StateSurvey) -> bool:
        """Return whether the new place already has the state: as the same folder, or since somebody has moved it."""
        if isinstance(source, StateSurvey) and source.identity and source.identity == target.identity:
            return True
        there = self._found(name, record, target)
        if there is None or (self._cause(name, record, target) and name not in self._adopt):
            return False
        if isinstance(source, str) or self._cause(name, record, source):
            return True
        here = self._found(name, record, source)
        return here is not None and there.order > here.order

    # --- states that are lost or older
    def _judge_troubles(self) -> None:
        """Decide about each lost or older state: repair from a peer with state, adoption on request, or refusal."""
        groups: dict[str, list[str]] = {}
        for name in self._placed:
            if (node := self._node(name)) is not None and node.repairs:
                groups.setdefault(group_of(node), []).append(name)
        for members in groups.values():
            self._judge_group(members)
        for cause in ("lost", "older"):
            self._refuse([name for name, trouble in self._troubles.items() if trouble.cause == cause], cause)

    def _judge_group(self, members: list[str]) -> None:
        """Take out of `_troubles` the members that a peer repairs; without such a peer, those that may be adopted."""
        troubled = [name for name in members if name in self._troubles]
        whole = [name for name in members if name in self._records and name not in troubled]
        older = [name for name in troubled if name in self._adopt and self._troubles[name].cause == "older"]
        if whole:
            discarded = [name for name in members if name in self._plan.discards]
            self._plan.repairing |= {name: self._place(name) for name in discarded}
            for name in troubled:
                text = self._troubles.pop(name).text
                self._plan.notes.append(f"{name}: its state {text}; it repairs itself from its peers")
            self._note_majority(whole, [*troubled, *discarded])
        elif older:
            self._plan.adopts += older
            self._plan.notes.append(f"{listing(older)}: go on with an older state")
            for name in troubled:  # the others repair themselves from the adopted state
                del self._troubles[name]

    def _note_majority(self, whole: list[str], damaged: list[str]) -> None:
        node = self._node(whole[0])
        if node is not None and node.sharding and len(damaged) > (node.sharding.copies - 1) // 2:
            self._plan.notes.append(
                f"{node.name}: without {listing(damaged)} a shard may have no majority; if one finds no leader, "
                f"`zactor state recover {node.name}` continues with what is left"
            )
        elif node is not None and node.asked and not node.sharding and len(damaged) >= len(whole):
            family = node.group_plugin or "raft"
            self._plan.notes.append(
                f"{node.name}: only {listing(whole)} has all of its state, which is not a majority; if the group "
                f"finds no leader, `zactor {family} recover {whole[0]}` continues with what that peer has"
            )

    def _refuse(self, names: list[str], cause: str) -> None:
        if not names:
            return
        formers = [self._old(name) for name in names]
        lines = [f"the state of the node {self._old(name)} {self._troubles[name].text}" for name in names]
        more = [f"and so on, for {len(names)} nodes"] if len(names) > NAMES_MAX else []
        hint = hint_text(self._shortest(formers), cause, self._wish.up)
        self._problems.append("\n  ".join([*lines[:NAMES_MAX], *more, hint]))

    def _shortest(self, names: list[str]) -> list[str]:
        """Return command arguments for exactly these states, with a node's name in place of all its replicas."""
        meant = set(names)
        # The name of such a node would mean another state, too.
        ambiguous = meant | {node_name(name) for name in self._memory.records if name not in meant}
        return list(dict.fromkeys(name if node_name(name) in ambiguous else node_name(name) for name in names))

    def _note_kept(self) -> None:
        is_launch = self._wish.starting is None
        absent = {name: record for name, record in self._records.items() if name not in self._placed}
        kept = [name for name, record in absent.items() if record.is_active or (is_launch and not record.is_released)]
        if kept:
            whole = [name for name in kept if node_name(name) not in self._wanted.nodes]
            free = [name for name in whole if is_free_to_rename(self._records[name], self._wanted)]
            was = f"; `was: {node_name(free[0])}` gives it to another node" if free else ""
            self._plan.notes.append(f"{listing(kept)}: not in the file, and the state is kept{was}")


def superseded(records: Mapping[str, Record]) -> set[str]:
    """Return the states `NODE` and `NODE/0` that a node left behind, and beside which it has run with the other one."""
    last = {node_name(name) for name, each in records.items() if each.is_active and name.partition("/")[2] in ("", "0")}
    twins = (name for node in last for name in (node, f"{node}/0"))
    return {name for name in twins if name in records and not records[name].is_active}


def _may_succeed(node: NodeSpec, record: Record) -> bool:
    """Return whether a node may be the one that wrote a state. A user's class may have been renamed with its node."""
    is_of_user = record.is_durable or stored_shards(record.kind) > 0 or is_by_class(record.kind)
    return (is_of_user and is_by_class(node.kind)) or record.kind == state_kind(node)


def _is_of_same_sort(node: NodeSpec, record: Record) -> bool:
    return bool(node.durable and not node.sharding) if record.is_durable else record.kind == state_kind(node)


def stored_kind(record: Record) -> str:
    """Return the kind that wrote a state, or `DURABLE` for the state of any durable actor."""
    return DURABLE if record.is_durable else record.kind


def misfits(records: Mapping[str, Record], wanted: Topology) -> Iterator[tuple[str, str]]:
    """Yield the name of each state that its node cannot take, with a text that has the cause and the fix."""
    heirs = {node.was: node for node in wanted.nodes.values() if node.was} | wanted.nodes
    for name, record in records.items():
        node = heirs.get(node_name(name))
        if node is not None and (because := _misfit(name, record, node, wanted)):
            yield name, because


def is_free_to_rename(record: Record, wanted: Topology) -> bool:
    """Return whether any node of the same sort could take a state by `was`, unhindered by keys or copies."""
    if not record.is_durable:
        return not stored_shards(record.kind)
    heirs = (node for node in wanted.nodes.values() if node.durable and not node.sharding)
    return not any(_sharded_partner(node, wanted) for node in heirs)


def _misfit(name: str, record: Record, node: NodeSpec, wanted: Topology) -> str:
    stem = node_name(name)
    stored = stored_kind(record)
    if record.is_released and name not in node.instances():
        return ""
    if stem != node.name and (node.sharding or stored_shards(stored)):
        return (
            f"{stem} cannot become {node.name}: a node with keys or copies cannot be renamed, since stored messages "
            f"contain the old name; keep the name {stem}"
        )
    if stem != node.name and record.is_durable and (other := _sharded_partner(node, wanted)):
        return f"{stem} cannot become {node.name}: the shards of {other} have stored the old name; keep the name {stem}"
    if not is_import(stored, node):
        return misfit(stem, stored, node)
    if name != stem:
        return f"{stem} has replicas, but `copies` applies to a single actor; first call `up` without `replicas`"
    return ""


def _sharded_partner(node: NodeSpec, wanted: Topology) -> str:
    """Return a node with keys or copies that is linked with this node in either direction, or ""."""
    for instance in wanted.instances:
        linked = set(map(node_name, instance.targets))
        if instance.sharding and node.name in linked:
            return instance.node
        for name in sorted(linked) if instance.node == node.name else ():
            if name in wanted.nodes and wanted.nodes[name].sharding:
                return name
    return ""


def founders_of(topology: Topology, remembered: Collection[str], away: Collection[str]) -> Iterator[dict[str, Record]]:
    """For each new group of Raft or Paxos with a peer on a host that is away, yield the peers that may begin it.

    `remembered` are the actors that ever had a state, and `away` the keys of the places that do not answer.

    Peers cannot know that their group is new, since an empty folder looks the same after a loss. So peers wait for all
    other peers, unless the launcher names the *founders*: the peers that it can reach
    (`zactor.replication.members.identity`).

    Invariant: the memory has a record of each founder before any founder starts, and a group with a record gets no
    founders. So the launcher vouches for a group at most once.
    """
    stems = set(map(node_name, remembered))
    there = placed(topology)
    for nodes in _groups(topology):
        if any(not stems.isdisjoint((name, topology.nodes[name].was)) for name in nodes):
            continue
        peers = {
            name: Record(place_of(process, topology), name, instance.kind)
            for name, (process, instance) in there.items()
            if instance.node in nodes
        }
        founders = {name: record for name, record in peers.items() if record.place.key not in away}
        if 0 < len(founders) < len(peers):
            yield founders


def _groups(topology: Topology) -> list[set[str]]:
    """Return the nodes of each group: linked nodes that are asked about their peers, and repair each other.

    A node with keys or copies is no such group, since its shards begin with all its processes.
    """
    repairing = (node for node in topology.nodes.values() if node.asked and node.repairs)
    groups = {node.name: {node.name} for node in repairing if not node.sharding}
    for instance in topology.instances:
        if instance.node in groups:
            linked = map(node_name, instance.targets)
            joined = groups[instance.node].union(*(groups[name] for name in linked if name in groups))
            groups |= dict.fromkeys(joined, joined)
    return [nodes for name, nodes in groups.items() if name == min(nodes)]
