"""Random deploys by the real commands, each followed by `up --back`, a save, and a restore on an empty disk.

Each state counts its messages. The model gives a state an identity, and notes for each release which actor had it.
After a return and after the restore, each actor must have that state, and the settings and classes of its release.
"""

from __future__ import annotations

import copy
import json
import random
import re
import shutil
from collections import Counter
from dataclasses import dataclass, field, replace

import pytest

from tests.deploys.project import Project, project_with
from tests.docs.pages import ROOT

pytestmark = [pytest.mark.live, pytest.mark.extra]

CODE = """
import os
from dataclasses import dataclass, fields
from zactor import Actor, Message, on

@dataclass
class Purse:
    count: int
{fields}

class Add(Message[list[str]]):
    pass

def answer(count, label):
    return [str(count), label, os.environ.get("REGION", ""), *(each.name for each in fields(Purse)[1:])]

class Filer(Actor):
    label: str = ""

    @on
    async def add(self, _: Add) -> list[str]:
        await self.disk.append("count", b"x")
        await self.disk.synced()
        return answer(await self.disk.size("count"), self.label)

class Ledger(Actor, durable=True):
    label: str = ""

    def on_start(self) -> None:
        self.purse = Purse(0)

    @on
    def add(self, _: Add) -> list[str]:
        self.purse = Purse(self.purse.count + 1)
        return answer(self.purse.count, self.label)

class Box(Ledger, keyed=True):
    pass
"""

NAMES = {"Filer": ("fa", "fb", "fc"), "Ledger": ("la", "lb", "lc"), "Box": ("boxes",)}
"""The names of each kind. They are few, so that a name is used again."""

TWO_STATES = "discard one of the two"
NEW_FIELD = "to discard these values"
LEFT_BEHIND = "would leave its state behind"
NEW_REPLICAS = "would start without the state"
IN_THE_MANUAL = {
    TWO_STATES: ("durable-applications/reference/deploy-rules.md", "has a state of its own"),
    NEW_FIELD: ("durable-applications/guides/new-code.md", "a new field of a stored class"),
    NEW_REPLICAS: ("framework/guides/state.md", "and otherwise `up` refuses"),
}
"""The only refusals that count as right, each with the place in the manual that names it."""

MARKS = {
    "a rename is undone": "takes over the state of",
    "a field is dropped": "these values are dropped",
    "a variable is named": "cannot put them back",
    "two states meet": TWO_STATES,
}
"""What a return must say in some seeds."""

Slot = tuple[str, int]
"""The name of a node, and the number of a replica."""


@dataclass
class Node:
    kind: str
    replicas: int | None = None
    label: str = "first"
    was: str = field(default="", compare=False)


@dataclass
class Version:
    """The user's files. `states` has the identity of each actor's state, once these files have run.

    Without a `region` there is no `env_file`, which costs a new Python at each start.
    """

    nodes: dict[str, Node]
    fields: list[str]
    region: str
    states: dict[Slot, int] = field(default_factory=dict, compare=False)

    def files(self) -> dict[str, str]:
        nodes = {}
        for name, node in self.nodes.items():
            keys = {"replicas": node.replicas, "was": node.was, "shards": node.kind == "Box" and 1}
            nodes[name] = {"kind": f"./shop.py:{node.kind}", "record": "off", "settings": {"label": node.label}}
            nodes[name] |= {key: value for key, value in keys.items() if value}
        env = {"env_file": "shop.env"} if self.region else {}
        return {
            "shop.py": CODE.format(fields="".join(f"    {name}: int = 7\n" for name in self.fields)),
            "topology.yaml": json.dumps({"name": "shop", "nodes": nodes} | env),
            "shop.env": f"REGION={self.region}\n",
        }

    def addresses(self) -> dict[Slot, str]:
        found = {}
        for name, node in self.nodes.items():
            if node.kind == "Box":
                found[name, 0] = f"{name}:busy"
            elif node.replicas is None:
                found[name, 0] = name
            else:
                found |= {(name, index): f"{name}/{index}" for index in range(node.replicas)}
        return found

    def change(self, dice: random.Random, ran: Version, mark: str) -> None:
        name = dice.choice(sorted(self.nodes))
        node = self.nodes[name]
        kind = dice.choice(list(NAMES))
        unused = {kind: [each for each in NAMES[kind] if each not in self.nodes | ran.nodes] for kind in NAMES}
        ways = ["add", "remove", "rename", "rename", "replicas", "setting", "field", "field"]
        former = [(each.was, each.kind) for each in ran.nodes.values() if each.was in unused[each.kind]]
        match dice.choice(ways + ["variable"] * 4 * bool(self.region) + ["add a former name"] * 3 * len(former)):
            case "add a former name":
                self.nodes[former[0][0]] = Node(former[0][1])
            case "add" if unused[kind]:
                self.nodes[dice.choice(unused[kind])] = Node(kind)
            case "remove" if len(self.nodes) > 1:
                del self.nodes[name]
            case "rename" if name in ran.nodes and unused[node.kind]:
                node.was = name
                self.nodes[dice.choice(unused[node.kind])] = self.nodes.pop(name)
            case "replicas":
                node.replicas = dice.choice((None, 1, 2))
            case "setting":
                node.label = mark
            case "field" if mark not in self.fields:
                self.fields.append(mark)
            case "variable":
                self.region = mark


class Operator:
    """Calls the commands, does what their refusals advise, and compares each actor with the model."""

    def __init__(self, project: Project, dice: random.Random) -> None:
        self.project = project
        self.dice = dice
        self.region = ""
        self.marks = dict.fromkeys(MARKS, 0)
        self.counts: Counter[int] = Counter()
        self.stored: dict[Slot, int] = {}  # where each state is, also outside of the topology
        self.idle: list[str] = []  # entities that are written once, and read only after the restore

    def write(self, version: Version) -> None:
        self.project.write(version.files())
        self.region = version.region

    def deploy(self, version: Version, earlier: list[Version]) -> None:
        """Deploy files that have not run before."""
        for slot in version.addresses():
            former = (self.former_name(slot[0], version, earlier), slot[1])
            version.states[slot] = self.stored.get(former) or self.stored.get(slot) or len(self.counts) + 1
            self.counts[version.states[slot]] += 0
        self.write(version)
        self.up(version, "--code", [TWO_STATES, NEW_REPLICAS, LEFT_BEHIND])
        if "boxes" in version.nodes:
            self.idle.append(f"boxes:idle{len(self.idle)}")
            self.ask(self.idle[-1])

    def former_name(self, name: str, version: Version, earlier: list[Version]) -> str:
        """Return the `was` of a node. A name that comes back also takes its state from a node that goes."""
        had = next((each.states[name, 0] for each in reversed(earlier) if name in each.nodes), None)
        taken = {*version.nodes, *(node.was for node in version.nodes.values())}
        going = [slot[0] for slot, state in earlier[-1].states.items() if state == had] if earlier else []
        return version.nodes[name].was or next((each for each in going if each not in taken), "")

    def up(self, version: Version, flag: str, allowed: list[str]) -> str:
        """Have a version run, at times from a topology that is down. Return all that the commands have said."""
        if self.project.home.running() is not None and self.dice.random() < 0.3:
            self.quickly("down")
        said = ""
        words = f"up -d {flag}"
        while (done := self.project.zactor(words, None)).code:
            said += done.err
            cause = next((each for each in allowed if each in done.err), None)
            assert cause is not None, "a refusal that the manual does not name"
            assert "nothing was changed" in done.err
            more = self.advised(cause, done.err, version, flag)
            assert more not in words
            words += more
        self.stored = {slot: state for slot, state in self.stored.items() if state not in version.states.values()}
        self.stored |= version.states
        for slot, address in version.addresses().items():
            self.counts[version.states[slot]] += 1
            count = str(self.counts[version.states[slot]])
            assert self.ask(address) == [count, version.nodes[slot[0]].label, self.region, *version.fields], address
        return said + done.out + done.err

    def advised(self, cause: str, refusal: str, version: Version, flag: str) -> str:
        """Return the flags that a refusal offers, and with which each actor gets the state that it should have."""
        if cause == NEW_FIELD:
            return "".join(dict.fromkeys(re.findall(r" --drop-field \S+", refusal)))
        if cause == NEW_REPLICAS:
            return re.findall(r" --adopt-state [\w/]+", refusal)[0]
        if cause == LEFT_BEHIND:
            return re.findall(r"meant to start empty, run: .*( --discard-state \w+)", refusal)[0]
        new, old = re.findall(r"(\S+) would take over the state of ([\w/]+)", refusal)[0]
        own = next(iter(re.findall(r"and also that of ([\w/]+)", refusal)), new)
        unwanted = own if self.stored[slot_of(old)] == version.states[slot_of(new)] else old
        assert flag != "--back" or "--back --discard-state" in refusal
        del self.stored[slot_of(unwanted)]
        return f" --discard-state {unwanted}"

    def has_states_of(self, version: Version) -> bool:
        return set(version.states.values()) <= set(self.stored.values())

    def go_back(self, later: Version, earlier: Version) -> None:
        said = self.up(earlier, "--back", [TWO_STATES, NEW_FIELD])
        durable = {state for (name, _), state in earlier.states.items() if earlier.nodes[name].kind != "Filer"}
        if later.fields != earlier.fields and not durable.isdisjoint(later.states.values()):
            assert NEW_FIELD in said, "a field was dropped without a word"
        if later.region != earlier.region:
            assert "has changed env.REGION" in said
        for mark, words in MARKS.items():
            self.marks[mark] += words in said

    def restore_on_an_empty_disk(self, version: Version) -> None:
        save = self.dice.choice(("../save", f"file://{self.project.folder.parent}/save.tar"))
        self.project.zactor(f"save {save}")
        self.quickly("down")
        shutil.rmtree(self.project.folder)
        self.write(version)
        self.project.zactor(f"restore {save}")
        self.up(version, "", [TWO_STATES])
        for address in self.idle if "boxes" in version.nodes else ():
            assert self.ask(address)[0] == "2", address

    def ask(self, address: str) -> list[str]:
        return json.loads(self.quickly(f"ask {address} Add --json --timeout 50s"))

    def quickly(self, words: str) -> str:
        """Run a command that imports none of the project's code in this process."""
        done = self.project.place.command(f"zactor {words}")
        print(f"$ zactor {words}\n{done.out}{done.err}", end="")
        assert done.code == 0
        return done.out


def slot_of(name: str) -> Slot:
    node, _, index = name.partition("/")
    return node, int(index or 0)


def drawn_versions(dice: random.Random) -> list[Version]:
    """Return the first files, and those of one to three deploys."""
    kinds = dice.sample(list(NAMES), 2)
    nodes = {NAMES[kind][0]: Node(kind, dice.choice((None, None, None, 2))) for kind in kinds}
    versions = [Version(nodes, [], "first" if dice.random() < 0.15 else "")]
    for number in range(dice.choice((1, 1, 2, 2, 3))):
        ran = versions[-1]
        version = copy.deepcopy(ran)
        for node in version.nodes.values():
            node.was = dice.choice(("", node.was))
        count = dice.randint(1, 3)
        while count > 0 or version == ran:
            version.change(dice, ran, f"v{number}")
            count -= 1
        renamed = {node.was for name, node in version.nodes.items() if name not in ran.nodes}
        for name, node in version.nodes.items():
            if node.was in version.nodes or (name in ran.nodes and node.was in renamed):
                node.was = ""
        versions.append(version)
    return versions


def operate(seed: int) -> dict[str, int]:
    dice = random.Random(seed)
    versions = drawn_versions(dice)
    with project_with("shop", {}) as project:
        operator = Operator(project, dice)
        for index, version in enumerate(versions):
            operator.deploy(version, versions[:index])
        target = dice.choice((0, dice.randrange(len(versions) - 1)))
        for index in reversed(range(target, len(versions) - 1)):
            if not operator.has_states_of(versions[index]):  # only a backup brings a discarded state back
                target = index + 1
                break
            operator.go_back(versions[index + 1], versions[index])
        last = replace(versions[-1], region=versions[target].region)
        # Forward again. The last files know only the last rename.
        if dice.random() < 0.25 and last != versions[target] and operator.has_states_of(last):
            operator.up(versions[-1], "--code", [TWO_STATES, NEW_REPLICAS, LEFT_BEHIND])
            operator.go_back(last, versions[target])
        operator.restore_on_an_empty_disk(versions[target])
    return operator.marks


def test_each_node_has_what_it_had_after_a_return_and_a_restore() -> None:
    marks = operate(40)

    assert (marks["a rename is undone"], marks["a field is dropped"]) == (1, 1)


@pytest.mark.parametrize("refusal", IN_THE_MANUAL)
def test_the_manual_names_each_refusal_that_counts_as_right(refusal: str) -> None:
    page, words = IN_THE_MANUAL[refusal]

    assert words in (ROOT / "zactor/docs" / page).read_text()
