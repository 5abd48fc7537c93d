"""Code outside of the kernel uses only the members that `zactor.kernel.interface` declares for its role."""

from __future__ import annotations

import ast
import functools
from collections.abc import Iterator
from pathlib import Path

from zactor.kernel.interface import ClientKernel, KernelCore, OwnedKernel, RuntimeKernel
from zactor.sim.virtual import Virtual

ROOT = Path(__file__).parents[2]

ROLES = {
    RuntimeKernel: ("zactor/durability/", "zactor/entities/", "zactor/workflows/", "zactor/replication/", "nodes/"),
    ClientKernel: ("zactor/clients/", "zactor/testing/"),
    OwnedKernel: ("zactor/live/", "zactor/sim/", "zactor/recording/"),
}
"""All other files have `KernelCore`."""

INSIDE = (
    "zactor/kernel/",
    *(f"zactor/{stem}.py" for stem in ("actor", "context", "declarations")),
    *(f"zactor/debug/{stem}.py" for stem in ("replay", "alone", "whatif")),
)

FOR_TRIALS = ("nodes/balancer/invariants.py", "nodes/balancer/workload.py")
"""The balancer's trial is a test of the kernel, too, and looks into it."""

METHODS_MAX = 45


def members(role: type) -> set[str]:
    names = {name for base in role.__mro__ for name in (*vars(base), *vars(base).get("__annotations__", ()))}
    return {name for name in names if not name.startswith("_")}


def used_members(source: str) -> Iterator[str]:
    """Yield the attributes that a source takes from anything with the name `kernel` or `_kernel`."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(value=ast.Name(id="kernel") | ast.Attribute(attr="kernel" | "_kernel")):
                yield node.attr


@functools.cache
def uses() -> set[tuple[str, str]]:
    found = set()
    for path in (*ROOT.glob("zactor/**/*.py"), *ROOT.glob("nodes/**/*.py")):
        file = str(path.relative_to(ROOT))
        source = path.read_text()
        if "kernel." in source and not file.startswith(INSIDE + FOR_TRIALS):
            found |= {(file, member) for member in used_members(source)}
    return found


def role_of(file: str) -> type:
    return next((role for role, folders in ROLES.items() if file.startswith(folders)), KernelCore)


def test_uses_are_found_however_the_kernel_is_held():
    source = "kernel.serving\nself._kernel.slow.add()\ncell.kernel.unsent += 1\nother.cycles"

    assert set(used_members(source)) == {"serving", "slow", "unsent"}


def test_each_file_uses_only_the_members_of_its_role():
    beyond = [
        f"{file}: kernel.{member} is not in {role_of(file).__name__} (zactor/kernel/interface.py)"
        for file, member in sorted(uses())
        if member not in members(role_of(file))
    ]

    assert beyond == [], "\n".join(beyond)


def test_each_declared_member_exists_and_is_needed():
    kernel = Virtual().add("a")
    for role in ROLES:
        needed = {member for file, member in uses() if role_of(file) is role}

        assert [member for member in members(role) if not hasattr(kernel, member)] == []
        assert members(role) - members(KernelCore) - needed == set()
    assert members(KernelCore) <= {member for _, member in uses()}


def test_no_part_of_the_kernel_has_too_many_methods():
    kernel = Virtual().add("a")
    classes = [
        node
        for path in ROOT.glob("zactor/kernel/**/*.py")
        for node in ast.parse(path.read_text()).body
        if isinstance(node, ast.ClassDef)
    ]
    counts = {
        node.name: len([each for each in node.body if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)])
        for node in classes
    }
    counts["Kernel"] = len([each for each in vars(type(kernel)).values() if callable(each)])  # with the assigned ones

    assert {name: count for name, count in counts.items() if count > METHODS_MAX} == {}
