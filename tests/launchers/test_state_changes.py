"""Random changes of a topology with state, running and down: the state is there afterwards, or `up` has refused."""

from __future__ import annotations

import copy
import random
import shutil
from collections import Counter

import pytest

from tests.launchers.keeping import Operator, story
from zactor.errors import UserError
from zactor.launchers.state.custodian import StateCustodian
from zactor.launchers.state.plan import StateRefused

pytestmark = [pytest.mark.platform, pytest.mark.costly]

STEPS = 12


class File:
    """A topology as its author sees it. A node has an identity that stays when it is renamed."""

    def __init__(self) -> None:
        self.nodes = {
            identity: {"name": f"n{identity}", "kind": kind, "keys": {}, "host": "a", "is_out": False}
            for identity, kind in enumerate(("Counter", "Counter", "Filer"))
        }
        self.hosts: dict[str, str] = {}
        self.shared = False

    def change(self, rng: random.Random, number: int, ran: File) -> None:
        identity = rng.choice(list(self.nodes))
        node = self.nodes[identity]
        match rng.choice(("rename", "replicas", "replicas", "host", "host", "hosts", "folder", "process", "out")):
            case "rename" if not node["is_out"]:
                node["keys"]["was"], node["name"] = ran.nodes[identity]["name"], f"r{number}x{identity}"
            case "replicas":
                node["keys"]["replicas"] = rng.choice((None, 1, 2))
            case "host":
                node["host"] = rng.choice("ab")
            case "hosts":
                self.hosts = {} if self.hosts else {"a": "a", "b": "b"}
            case "folder" if self.hosts:
                host = rng.choice("ab")
                self.hosts[host] = f"{host}{number}"
            case "process":
                self.shared = not self.shared
            case "out" if identity and node["name"] == ran.nodes[identity]["name"]:
                node["is_out"] = not node["is_out"]

    def arguments(self) -> dict:
        nodes, crews = {}, {}
        for node in self.nodes.values():
            if not node["is_out"]:
                keys = {key: value for key, value in node["keys"].items() if value}
                nodes[node["name"]] = node["kind"], keys | ({"host": node["host"]} if self.hosts else {})
                crews.setdefault(node["host"], {"nodes": []})["nodes"].append(node["name"])
        return {"nodes": nodes, "hosts": self.hosts} | ({"processes": crews} if self.shared else {})

    def actors(self) -> dict[str, tuple[int, int]]:
        """Return each actor with the state that it should have: its node's identity, and its number."""
        found = {}
        for identity, node in self.nodes.items():
            count = node["keys"].get("replicas")
            for index in range(0 if node["is_out"] else count or 1):
                found[f"{node['name']}/{index}" if count else node["name"]] = identity, index
        return found


async def operate(operator: Operator, seed: int) -> None:
    rng, ran, totals = random.Random(seed), File(), Counter()
    names: dict[tuple[int, int], str] = {}  # under which each state was last seen
    for number in range(STEPS):
        wanted = copy.deepcopy(ran)
        for _ in range(rng.randint(1, 3) if number else 0):
            wanted.change(rng, number, ran)
        if rng.random() < 0.4 or bool(wanted.hosts) != bool(ran.hosts):
            await operator.down()
        adopt = [name for name in wanted.actors() if name.endswith("/0") and rng.random() < 0.7]
        try:
            assert await operator.up(**wanted.arguments(), adopt=adopt) == {}
            ran = wanted
        except StateRefused as problem:
            assert "would start without the state" in str(problem)  # noqa: PT017
            assert await operator.up(**ran.arguments()) == {}
        for name, state in ran.actors().items():
            # A replica that was out of the file during a rename stays behind under its old name.
            former, node = names.get(state, name).partition("/")[0], ran.nodes[state[0]]
            if former not in (node["name"], node["keys"].get("was")):
                totals[state] = 0
            totals[state] += 1
            names[state] = name
            assert await operator.add(name) == totals[state], (seed, number, name, operator.said)
    await operator.down()
    for state in (operator.home.state, *operator.folder.glob("*/t/state")):
        shutil.rmtree(state, ignore_errors=True)
    with pytest.raises(UserError, match="is missing"):
        await operator.up(**ran.arguments())


@pytest.mark.parametrize("how", [0])  # the seed: `bin/fuzz launchers` takes fresh ones
@story
async def test_the_state_is_there_after_any_change_or_up_has_refused(operator: Operator, how: int) -> None:
    await operate(operator, how)


@pytest.mark.extra
@pytest.mark.parametrize("how", ["_move", "_rename"])
@story
async def test_it_finds_an_up_that_skips_a_step(operator: Operator, how: str) -> None:
    async def skip(*_values: object) -> None:
        pass

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StateCustodian, how, skip)
        patch.setattr(StateCustodian, "expected", lambda *_values: {})
        with pytest.raises((AssertionError, UserError, KeyError)):
            await operate(operator, 0)
