"""Code outside of the kernel uses only what `zactor.kernel.interface` declares, and that interface stays small."""

from __future__ import annotations

import ast
import functools
from collections.abc import Iterator
from pathlib import Path

import pytest

from zactor.kernel import interface
from zactor.kernel.interface import OwnedKernel, RuntimeKernel
from zactor.sim.virtual import Virtual

pytestmark = pytest.mark.costly

ROOT = Path(__file__).parents[2]

OWNERS = ("zactor/live/", "zactor/sim/", "zactor/recording/", "zactor/clients/", "zactor/servers/")
"""These packages have `OwnedKernel`, and all others `RuntimeKernel`."""

INSIDE = (
    "zactor/kernel/",
    *(f"zactor/{stem}.py" for stem in ("actor", "context", "declarations", "classes/handlers")),
    *(f"zactor/debug/replays/{stem}.py" for stem in ("replay", "alone", "surroundings", "whatif")),
    "zactor/recording/timeline.py",
    "zactor/sim/holding.py",
    "zactor/sim/light/links.py",
    "zactor/sim/light/waits.py",
    "zactor/stateful/entities/replay.py",
    "zactor/stateful/entities/routing/",
)

FOR_TRIALS = ("nodes/balancer/invariants.py", "nodes/balancer/workload.py")
"""The balancer's trial is a test of the kernel, too, and looks into it."""

METHODS_MAX = 45


def members(role: type) -> set[str]:
    names = {name for base in role.__mro__ for name in (*vars(base), *vars(base).get("__annotations__", ()))}
    return {name for name in names if not name.startswith("_")}


def declared(role: type) -> set[str]:
    """Return the members of a role, and those of its parts, such as `waits.sleep`."""
    names = members(role)
    for name in members(role):
        if isinstance(part := getattr(role, name, None), property):
            names |= {f"{name}.{each}" for each in members(getattr(interface, part.fget.__annotations__["return"]))}
    return names


PARTS = {name.partition(".")[0] for name in declared(OwnedKernel) if "." in name}


def is_kernel(node: ast.expr) -> bool:
    return getattr(node, "id", None) == "kernel" or getattr(node, "attr", None) in ("kernel", "_kernel")


def used_members(source: str) -> Iterator[str]:
    """Yield the attributes that a source takes from anything with the name `kernel` or `_kernel`, or from a part."""
    nodes = list(ast.walk(ast.parse(source)))
    variables = {
        ast.unparse(node.targets[0]): node.value.attr
        for node in nodes
        if isinstance(node, ast.Assign) and isinstance(node.value, ast.Attribute) and is_kernel(node.value.value)
    }
    for node in nodes:
        match node:
            case ast.Attribute(value=holder) if is_kernel(holder):
                yield node.attr
            case ast.Attribute(value=ast.Attribute(value=holder, attr=part)) if is_kernel(holder) and part in PARTS:
                yield f"{part}.{node.attr}"
            case ast.Attribute(value=ast.Name(id=name)) if variables.get(name) in PARTS:
                yield f"{variables[name]}.{node.attr}"


@functools.cache
def uses() -> set[tuple[str, str]]:
    found = set()
    for path in (*ROOT.glob("zactor/**/*.py"), *ROOT.glob("nodes/**/*.py")):
        file = str(path.relative_to(ROOT))
        source = path.read_text()
        if "kernel." in source and not file.startswith(INSIDE + FOR_TRIALS):
            found |= {(file, member) for member in used_members(source)}
    return found


def test_uses_are_found_however_the_kernel_is_held():
    source = "kernel.serving\nself._kernel.waits.heap\nours = cell.kernel.peers\nours.due\nother.cycles"

    assert set(used_members(source)) == {"serving", "waits", "waits.heap", "peers", "peers.due"}


def test_each_file_uses_only_the_members_of_its_role():
    for_owners = declared(OwnedKernel)
    for_others = declared(RuntimeKernel)
    beyond = [
        f"{file}: kernel.{member} is not declared for this package in zactor/kernel/interface.py"
        for file, member in sorted(uses())
        if member not in (for_owners if file.startswith(OWNERS) else for_others)
    ]

    assert beyond == [], "\n".join(beyond)


@pytest.mark.platform
def test_each_declared_member_is_needed():
    assert declared(OwnedKernel) - {member for _, member in uses()} == set()
    assert members(RuntimeKernel) - {member for file, member in uses() if not file.startswith(OWNERS)} == set()


def test_the_interface_is_small_and_does_not_grow_behind_its_parts():
    assert len(members(RuntimeKernel)) <= 30
    assert len(members(OwnedKernel)) <= 39
    assert len(declared(OwnedKernel)) <= 112


def is_behaviour(node: ast.stmt) -> bool:
    return isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name != "assert_invariants"


def test_no_part_of_the_kernel_has_too_many_methods():
    kernel = Virtual().add("a")
    classes = [
        node
        for path in ROOT.glob("zactor/kernel/**/*.py")
        for node in ast.parse(path.read_text()).body
        if isinstance(node, ast.ClassDef)
    ]
    counts = {node.name: len([*filter(is_behaviour, node.body)]) for node in classes}
    counts["Kernel"] = len([each for each in vars(type(kernel)).values() if callable(each)])  # with the assigned ones

    assert {name: count for name, count in counts.items() if count > METHODS_MAX} == {}
