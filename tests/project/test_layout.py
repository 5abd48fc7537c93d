"""The layout shows its plan: few loose modules, no circle of imports, and classes with names of their own."""

from __future__ import annotations

import graphlib
import re
from collections import Counter
from pathlib import Path

import grimp
import pytest

ROOT = Path(__file__).parents[2]

ON_FIRST_USE = {"zactor.stateful.durable.kinds": "zactor.stateful.entities.runtime"}
"""Imports that lead upwards, and are made when a node has keys or copies."""


@pytest.mark.parametrize(("folder", "most"), [("zactor", 15), ("zactor/kernel", 16), ("nodes/files", 10)])
def test_modules_are_in_packages_by_subject(folder, most):
    assert len([each for each in (ROOT / folder).glob("*.py") if not each.stem.startswith("__")]) <= most


def test_the_tree_names_every_package_and_module():
    page = (ROOT / "zactor/README.md").read_text()
    packages = [f"{each.parent.name}/" for each in ROOT.glob("zactor/*/__init__.py")]
    modules = [each.name for each in ROOT.glob("zactor/[a-z]*.py")]

    assert [each for each in (*packages, *modules) if f" {each}" not in page] == []


def test_no_import_at_run_time_leads_back_to_its_module():
    graph = grimp.build_graph("zactor", "nodes", exclude_type_checking_imports=True, cache_dir=None)
    for importer, imported in ON_FIRST_USE.items():
        lines = graph.get_import_details(importer=importer, imported=imported)
        source = (ROOT / f"{importer.replace('.', '/')}.py").read_text().splitlines()
        assert lines
        assert all(source[each["line_number"] - 1].startswith(" " * 8) for each in lines)  # within a method
        graph.remove_import(importer=importer, imported=imported)
    imports = {each: graph.find_modules_directly_imported_by(each) for each in graph.modules}

    assert len(list(graphlib.TopologicalSorter(imports).static_order())) == len(imports)  # raises for a circle


def test_few_classes_share_their_name():
    """Messages and operations keep the names that the papers and the wire give them."""
    sources = [each.read_text() for top in ("zactor", "nodes") for each in (ROOT / top).rglob("*.py")]
    counts = Counter(name for source in sources for name in re.findall(r"^class ([A-Za-z]\w*)", source, re.MULTILINE))
    shared = {name: count for name, count in counts.items() if count > 1}

    assert sum(shared.values()) <= 0.08 * counts.total(), shared
