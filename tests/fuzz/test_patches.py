"""Each mutant still fits the source. Whoever rewords a line that a mutant patches adapts the patch."""

from __future__ import annotations

import functools
import importlib
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from nodes.paxos.quorums import Quorums, flexible
from tests.support.mutants import ROOT, Mutant, mistaken

pytestmark = pytest.mark.costly

FILES = sorted(path for path in ROOT.glob("tests/*/**/*mutants.py") if path.parent.name != "support")
FILES = [path for path in FILES if not path.name.startswith("test_")]

ATTRIBUTE = re.compile(r"\.([A-Za-z_]\w*)")


def mutants_of(path: Path) -> list[Mutant]:
    module = importlib.import_module(".".join(path.relative_to(ROOT).with_suffix("").parts))
    return list(dict.fromkeys(_within([value for name, value in vars(module).items() if name.isupper()])))


def _within(value: object) -> Iterator[Mutant]:
    if isinstance(value, Mutant):
        yield value
    elif isinstance(value, tuple | list | dict):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _within(each)


@functools.cache
def shipping_source() -> str:
    return "".join(path.read_text() for top in ("zactor", "nodes") for path in (ROOT / top).rglob("*.py"))


def unknown_attributes(mutant: Mutant) -> list[str]:
    """Return the attributes that only the patch uses. Such a mutant would only show an AttributeError."""
    text = (ROOT / mutant.file).read_text()
    added = [name for name in ATTRIBUTE.findall(mutant.after) if not re.search(rf"\b{name}\b", text)]
    own = [name for name in added if re.search(rf"\.{name} = ", mutant.after)]
    return [name for name in added if name not in own and not re.search(rf"{name}\b", shipping_source())]


@pytest.mark.parametrize("path", FILES, ids=lambda path: str(path.relative_to(ROOT / "tests")))
@pytest.mark.platform
def test_each_patch_applies_and_compiles(path: Path) -> None:
    problems = []
    for mutant in mutants_of(path):
        try:
            with mutant.applied():
                assert not unknown_attributes(mutant), f"the source has no {unknown_attributes(mutant)}"
        except (AssertionError, ImportError, SyntaxError) as problem:
            problems.append(f"{mutant.name}: {problem}")

    assert not problems, "\n".join(problems)


def test_a_patch_acts_only_while_it_is_applied() -> None:
    quorums = flexible(["a", "b", "c"], 2, 2)

    with mistaken(Quorums, "has_phase1", ">= self.phase1", ">= self.phase1 - 1"):
        assert quorums.has_phase1({"a"})

    assert not quorums.has_phase1({"a"})


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        ("no such line", "", "stands 0 times"),
        ("from __future__ import annotations\n", "from __future__ import annotations\nX = 1\n", "changes no function"),
    ],
)
def test_a_patch_that_would_do_nothing_is_refused(before: str, after: str, said: str) -> None:
    with pytest.raises(AssertionError, match=said), Mutant("idle", "nodes/paxos/quorums.py", before, after).applied():
        pass
