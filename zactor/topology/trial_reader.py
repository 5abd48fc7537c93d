"""Reads `sim` and `nemesis` of a topology, and checks each name against the nodes and the table of faults."""

from __future__ import annotations

import functools
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any

import msgspec

from zactor.actor import describe
from zactor.errors import UserError
from zactor.judges.workload import Workload
from zactor.topology.check import check_settings
from zactor.topology.diagnostics import Diagnostics, Position, join, word
from zactor.topology.hosts import zone_of
from zactor.topology.links import complaint
from zactor.topology.model import REPLICA_COUNT_MAX, Host, NodeSpec
from zactor.topology.plugins import registry
from zactor.topology.plugins.registry import did_you_mean
from zactor.topology.source import SourceTree, parse
from zactor.topology.trials import FAULTS, OPERATIONS, PLACES, DownLimit, Fault, FaultType, SteadyPath, Trial
from zactor.topology.values import Values
from zactor.units import parse_bandwidth, parse_duration
from zactor.values.input.words import floats

CLIENTS_MAX = 64
FAULTS_MAX = 10_000
TIMES_MAX = 1_000
PPM_MAX = 100_000
BOUND_MAX = 1 << 30

Reader = Callable[[SourceTree, str], Any]


class TrialReader:
    """Reads `sim` into a `Trial`, and `nemesis` into faults. `nodes` has the nodes whose instances are known."""

    def __init__(
        self,
        report: Diagnostics,
        nodes: dict[str, NodeSpec],
        written: Collection[str],
        folder: Path,
        hosts: Mapping[str, Host] = MappingProxyType({}),
    ) -> None:
        self._report = report
        self._values = Values(report)
        self._nodes = nodes
        self._written = written
        self._folder = folder
        self._places = {"host": dict.fromkeys(hosts), "zone": dict.fromkeys(map(zone_of, hosts, hosts.values()))}

    # --- sim
    def trial(self, tree: SourceTree) -> Trial | None:
        """Read `sim`. Return None if the file has any error so far."""
        readers: dict[str, tuple[str, Reader]] = {
            "workload": ("workload", self._text),
            "judges": ("judges", self._texts),
            "settles": ("settles", self._texts),
            "settles_at_rest": ("settles_at_rest", self._truth),
            "strict": ("strict", self._truth),
            "unexplained": ("unexplained", self._unexplained),
            "allow": ("allow", self._texts),
            "libraries": ("libraries", self._texts),
            "real_folders": ("real_folders", self._texts),
            "down": ("down", self._down),
            "sometimes": ("sometimes", self._texts),
            "clients": ("clients", lambda each, path: self._number(each, path, 1, CLIENTS_MAX)),
            "for": ("for_ns", self._duration),
            "heal": ("heal_ns", self._duration),
            "replicas": ("replicas", self._replicas),
            "damage": ("damage", self._damage),
            "without": ("without", self._faults),
            "also": ("also", self._faults),
            "links": ("links", self._links),
            "steady": ("steady", self._names),
            "spare": ("spare", self._names),
            "away": ("away", self._names),
            "operators": ("operators", self._operators),
            "operators_every": ("operators_every_ns", self._duration),
            "sharding": ("sharding", self._sharding),
            "paths": ("paths", self._paths),
            "bounds": ("bounds", self._bounds),
            "ppm": ("ppm", lambda each, path: self._number(each, path, 1, PPM_MAX)),
            "settings": ("settings", self._settings),
        }
        entries = self._values.mapping(tree, "sim", readers, ("workload",))
        if "workload" not in entries:
            return None
        given = _read_fields(entries, "sim", readers)
        if self._report.count or not isinstance(given["workload"], str):
            return None
        trial = Trial(**given)
        self._check_workload(trial, tree)
        return trial

    def _check_workload(self, trial: Trial, tree: SourceTree) -> None:
        try:
            kind = registry.find(trial.workload, self._folder)
        except UserError as error:
            self._report.add(tree.place("workload"), "sim.workload", str(error))
            return
        if not issubclass(kind, Workload):
            text = f"{trial.workload} is not a workload; expected a subclass of zactor.judges.workload.Workload"
            self._report.add(tree.place("workload"), "sim.workload", text)
            return
        roles = describe(kind).links
        for role in trial.links.keys() - roles.keys():
            hint = did_you_mean(role, roles) or f" It has: {', '.join(roles)}."
            text = f"{trial.workload} has no link {word(role)}."
            self._report.add(tree.place("links", role, of_key=True), join("sim", "links", role), text, hint)
        check_settings(kind, trial.settings, tree, ("settings",), "sim", self._report)

    def _unexplained(self, tree: SourceTree, path: str) -> str:
        if tree.value not in ("report", "fail"):
            self._expected(tree.at, path, "report or fail", tree.value)
        return str(tree.value)

    def _settings(self, tree: SourceTree, path: str) -> Any:
        return floats(tree.plain()) if self._values.mapping(tree, path) else {}

    def _replicas(self, tree: SourceTree, path: str) -> dict[str, tuple[int, int]]:
        found = {}
        for name, entry in self._values.mapping(tree, path).items():
            node = self._nodes.get(name)
            where = join(path, name)
            first, dots, last = str(entry.value).partition("..")
            if node is None or node.replicas is None:
                known = [each.name for each in self._nodes.values() if each.replicas is not None]
                hint = did_you_mean(name, known) or f" The nodes with replicas are: {', '.join(known) or 'none'}."
                self._report.add(tree.keys[name], where, f"there is no node {word(name)} with replicas.", hint)
            elif dots and first.isdecimal() and last.isdecimal() and 1 <= int(first) <= int(last) <= REPLICA_COUNT_MAX:
                found[name] = (int(first), int(last))
            else:
                self._expected(entry.at, where, "a range such as 1..4", entry.value)
        return found

    def _sharding(self, tree: SourceTree, path: str) -> dict[str, dict[str, tuple[int, ...]]]:
        found: dict[str, dict[str, tuple[int, ...]]] = {}
        for name, entry in self._values.mapping(tree, path, self._nodes).items():
            node = self._nodes[name]
            if not node.sharding:
                self._report.add(tree.keys[name], join(path, name), f"{name} has neither keys nor copies")
                continue
            written = {"copies": node.sharding.copies, "shards": node.sharding.shards}
            for key, numbers in self._values.mapping(entry, join(path, name), written).items():
                found.setdefault(name, {})[key] = self._choices(numbers, join(path, name, key), 1, written[key])
        return found

    def _bounds(self, tree: SourceTree, path: str) -> dict[str, tuple[int, ...]]:
        if tree.value == "real":  # replaces the table of an included file
            return {}
        bounds: dict[str, tuple[int, ...]] = {}
        for name, entry in self._values.mapping(tree, path).items():
            if name not in bound_tables():
                bounds[name] = self._choices(entry, join(path, name), 0, BOUND_MAX)
            elif entry.value == "tiny":
                bounds |= {bound: tuple(values) for bound, values in bound_tables()[name].items()}
            else:
                self._expected(entry.at, join(path, name), "tiny", entry.value)
        return bounds

    def _choices(self, tree: SourceTree, path: str, first: int, last: int) -> tuple[int, ...]:
        """Read a number, or a list of numbers from which a seed draws one."""
        items = tree.value if isinstance(tree.value, list) and tree.value else [tree]
        return tuple(self._number(each, path, first, last) for each in items)

    def _paths(self, tree: SourceTree, path: str) -> tuple[SteadyPath, ...]:
        if not isinstance(tree.value, list):
            form = 'a list such as [{between: [store/2, "*"], delay: 75ms, bandwidth: 2Mbit/s}]'
            self._expected(tree.at, path, form, tree.value)
            return ()
        readers: dict[str, tuple[str, Reader]] = {
            "delay": ("delay_ns", self._duration),
            "bandwidth": ("bits_per_s", self._bandwidth),
        }
        found = []
        for index, each in enumerate(tree.value):
            where = join(path, index)
            entries = self._values.mapping(each, where, ["between", *readers], ["between"])
            if "between" not in entries:
                continue
            if entries.keys().isdisjoint(readers):
                self._report.add(each.at, where, "expected a delay, a bandwidth or both, found neither")
            nodes, others = self._aim(entries["between"], join(where, "between"), two=True)
            found.append(SteadyPath(nodes=nodes, others=others, **_read_fields(entries, where, readers)))
        return tuple(found)

    def _links(self, tree: SourceTree, path: str) -> dict[str, tuple[str, ...]]:
        entries = self._values.mapping(tree, path)
        return {role: self._names(entry, join(path, role)) for role, entry in entries.items()}

    def _damage(self, tree: SourceTree, path: str) -> int | dict[str, int] | None:
        if tree.value == "unbounded":
            return None
        if not isinstance(tree.value, dict):
            return self._number(tree, path, 0, REPLICA_COUNT_MAX)
        entries = self._values.mapping(tree, path, self._nodes)
        return {name: self._number(entry, join(path, name), 0, REPLICA_COUNT_MAX) for name, entry in entries.items()}

    def _down(self, tree: SourceTree, path: str) -> dict[str, DownLimit]:
        def count(each: SourceTree, where: str) -> int:
            return self._number(each, where, 0, REPLICA_COUNT_MAX)

        readers: dict[str, tuple[str, Reader]] = {
            "at_most": ("at_most", count),
            "recovering": ("recovering", self._text),
        }
        found = {}
        for name, entry in self._values.mapping(tree, path, self._nodes).items():
            where = join(path, name)
            if not isinstance(entry.value, dict):
                found[name] = DownLimit(count(entry, where))
            elif "at_most" in (entries := self._values.mapping(entry, where, readers, ["at_most"])):
                found[name] = DownLimit(**_read_fields(entries, where, readers))
        return found

    def _operators(self, tree: SourceTree, path: str) -> dict[str, tuple[str, ...]]:
        entries = self._values.mapping(tree, path, self._nodes)
        return {name: self._faults(entry, join(path, name), OPERATIONS) for name, entry in entries.items()}

    def _faults(self, tree: SourceTree, path: str, known: Mapping[str, FaultType] = FAULTS) -> tuple[str, ...]:
        found = self._texts(tree, path)
        for index, name in enumerate(found):
            if name not in known:
                hint = did_you_mean(name, known) or f" There are: {', '.join(known)}."
                self._report.add(tree.place(index), join(path, index), f"there is no fault {word(name)}.", hint)
        return found

    # --- nemesis
    def nemesis(self, tree: SourceTree) -> tuple[Fault, ...]:
        """Read the schedule of `nemesis`, sorted by time."""
        if not isinstance(tree.value, list):
            self._report.add(tree.at, "nemesis", f"expected a list of faults, found {word(tree.value)}")
            return ()
        if len(tree.value) > FAULTS_MAX:
            self._report.add(tree.at, "nemesis", f"expected at most {FAULTS_MAX} faults, found {len(tree.value)}")
            return ()
        found = [self._fault(entry, join("nemesis", index)) for index, entry in enumerate(tree.value)]
        return tuple(sorted((fault for fault in found if fault is not None), key=lambda fault: fault.at_ns))

    def _fault(self, tree: SourceTree, path: str) -> Fault | None:
        if not isinstance(tree.value, dict):
            self._expected(tree.at, path, "a fault such as {at: 5s, do: kill, node: store/0}", tree.value)
            return None
        do = tree.get("do")
        kinds = FAULTS | OPERATIONS
        kind = kinds.get(str(do.value)) if do is not None else None
        if do is None or kind is None:
            found = "nothing" if do is None else word(do.value)
            hint = did_you_mean(str(do.value), kinds) if do is not None else ""
            text = f"there is no fault {found}."
            self._report.add(
                tree.at if do is None else do.at, join(path, "do"), text, hint or f" There are: {', '.join(kinds)}."
            )
            return None
        readers: dict[str, tuple[str, Reader]] = {
            "for": ("for_ns", self._duration),
            "by": ("by_ns", self._duration if do.value == "far" else self._signed_duration),
            "bandwidth": ("bits_per_s", self._bandwidth),
            "rate": ("rate", self._percent),
            "times": ("times", lambda each, where: self._number(each, where, 1, TIMES_MAX)),
            "ppm": ("ppm", lambda each, where: self._number(each, where, -PPM_MAX, PPM_MAX)),
            "to": ("to", lambda each, where: self._number(each, where, 1, REPLICA_COUNT_MAX)),
            "one_way": ("one_way", self._truth),
            "writing": ("writing", self._truth),
            "messages": ("messages", self._texts),
        }
        places = PLACES if do.value in FAULTS else ()
        aim = next((word for word in places if tree.get(word) is not None), kind.aim)
        known = ["at", "do", aim, *kind.needs, *kind.takes]
        entries = self._values.mapping(tree, path, known, ["at", aim, *kind.needs])
        if not {"at", aim, *kind.needs} <= entries.keys():
            return None
        given = _read_fields(entries, path, readers)
        at_ns = self._duration(entries["at"], join(path, "at"))
        if aim in PLACES:
            nodes = self._place(aim, entries[aim], join(path, aim))
            others: tuple[str, ...] = ("*",) if kind.aim == "between" else ()
        else:
            nodes, others = self._aim(entries[aim], join(path, aim), two=aim == "between")
        return Fault(at_ns=at_ns, do=str(do.value), nodes=nodes, others=others, **given)

    def _aim(self, tree: SourceTree, path: str, *, two: bool) -> tuple[tuple[str, ...], tuple[str, ...]]:
        if not two:
            return self._names(tree, path), ()
        if not isinstance(tree.value, list) or len(tree.value) != 2:
            self._report.add(tree.at, path, f'expected two sides such as [store/0, "*"], found {word(tree.value)}')
            return (), ()
        first, second = tree.value
        return self._side(first, join(path, 0)), self._side(second, join(path, 1))

    def _side(self, tree: SourceTree, path: str) -> tuple[str, ...]:
        """Read one side of a network fault: names, or a place such as `host: b`."""
        if not isinstance(tree.value, dict):
            return self._names(tree, path)
        entries = self._values.mapping(tree, path, PLACES)
        return tuple(name for what, entry in entries.items() for name in self._place(what, entry, join(path, what)))

    def _place(self, what: str, tree: SourceTree, path: str) -> tuple[str, ...]:
        """Read a host or a zone. Return its name for a `Fault`, such as `host:b`."""
        name = self._text(tree, path)
        known = self._places[what]
        if name and name not in known:
            listed = f" There are: {', '.join(known)}." if known else " Write hosts: into the topology."
            self._report.add(tree.at, path, f"there is no {what} {word(name)}.", did_you_mean(name, known) or listed)
        return (f"{what}:{name}",)

    def _names(self, tree: SourceTree, path: str) -> tuple[str, ...]:
        """Read one name or a list of names."""
        names = []
        for each in tree.items():
            name = str(each.value)
            wrong = None if name == "*" or name[:1] == "@" else complaint(name, self._nodes, self._written)
            if wrong is not None:
                self._report.add(each.at, path, *wrong)
            names.append(name)
        return tuple(names)

    # --- words
    def _expected(self, at: Position, path: str, form: str, found: object) -> None:
        self._report.add(at, path, f"expected {form}, found {word(found)}")

    def _text(self, tree: SourceTree, path: str) -> str:
        if not isinstance(tree.value, str) or not tree.value:
            self._expected(tree.at, path, "a name", tree.value)
            return ""
        return tree.value

    def _texts(self, tree: SourceTree, path: str) -> tuple[str, ...]:
        if not isinstance(tree.value, list):
            self._expected(tree.at, path, "a list of names", tree.value)
            return ()
        return tuple(self._text(each, join(path, index)) for index, each in enumerate(tree.value))

    def _number(self, tree: SourceTree, path: str, first: int, last: int) -> int:
        number: Any = tree.value
        if type(number) is not int or not first <= number <= last:
            self._expected(tree.at, path, f"a number from {first} to {last}", number)
            return first
        return number

    def _percent(self, tree: SourceTree, path: str) -> int:
        text = str(tree.value)
        number = text.removesuffix("%")
        if text == number or not number.isdecimal() or not 0 < int(number) <= 100:
            self._expected(tree.at, path, "a rate such as 10%", tree.value)
            return 1
        return int(number)

    def _truth(self, tree: SourceTree, path: str) -> bool:
        if not isinstance(tree.value, bool):
            self._expected(tree.at, path, "true or false", tree.value)
        return tree.value is True

    def _duration(self, tree: SourceTree, path: str) -> int:
        try:
            return parse_duration(tree.value)
        except UserError as error:
            self._report.add(tree.at, path, str(error))
            return 1

    def _bandwidth(self, tree: SourceTree, path: str) -> int:
        try:
            return parse_bandwidth(tree.value)
        except UserError as error:
            self._report.add(tree.at, path, str(error))
            return 1

    def _signed_duration(self, tree: SourceTree, path: str) -> int:
        text = tree.value
        if isinstance(text, str) and text.startswith("-"):
            return -self._duration(msgspec.structs.replace(tree, value=text[1:]), path)
        return self._duration(tree, path)


def _read_fields(
    entries: Mapping[str, SourceTree], path: str, readers: Mapping[str, tuple[str, Reader]]
) -> dict[str, Any]:
    """Read the entries that have a reader. `readers` gives each key the name of its field, and its reader."""
    fields = {}
    for key, entry in entries.items():
        if key in readers:
            field, read = readers[key]
            fields[field] = read(entry, join(path, key))
    return fields


@functools.cache
def bound_tables() -> dict[str, dict[str, list[int]]]:
    """Return the tables of tiny bounds that a trial can name, such as `kv`."""
    file = Path(__file__).with_name("tiny_bounds.yaml")
    text = file.read_text()
    tree = parse(text, Diagnostics(str(file), text))
    assert tree is not None
    tables: dict[str, dict[str, list[int]]] = tree.plain()
    return tables
