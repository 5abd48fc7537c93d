"""The public API: each name of it is there, and nothing that users copy imports another one."""

from __future__ import annotations

import ast
import importlib
import inspect
import re
from pathlib import Path

import pytest

from tests.docs.pages import PAGES
from tests.support.own_classes import storable_classes
from zactor.cli.api import PUBLIC_MODULES as PUBLIC
from zactor.cli.examples import example_files

ROOT = Path(__file__).parents[2]

IMPORT = re.compile(
    r"^[ >]*(?:from ((?:zactor|nodes)[\w.]*) import (\([^)]*\)|[^#\n]+)|import ((?:zactor|nodes)[\w.]*))", re.M
)


def private_imports(text):
    """The names that a text imports and that are not public."""
    found = []
    for module, names, whole in IMPORT.findall(text):
        public = importlib.import_module(module).__all__ if module in PUBLIC else ()
        found += [f"{module}.{name}" for name in re.findall(r"(\w+)(?: as \w+)?", names) if name not in public]
        found += [whole] if whole and whole not in PUBLIC else []
    return found


def test_a_private_import_is_found():
    text = (
        "from zactor import Actor, kernel\n  from zactor.actor import (\n on as at)\nimport zactor.live\nimport zactor"
    )

    assert private_imports(text) == ["zactor.kernel", "zactor.actor.on", "zactor.live"]


def test_pages_examples_and_new_projects_import_only_public_names():
    from zactor.cli.commands import new

    pages = [ROOT / "README.md", *PAGES, *ROOT.glob("nodes/**/README.md")]
    texts = {str(path.relative_to(ROOT)): path.read_text() for path in [*pages, *ROOT.glob("configs/**/*.py")]}
    templates = [each.value for each in ast.walk(ast.parse(inspect.getsource(new))) if isinstance(each, ast.Constant)]
    texts["zactor new"] = "\n".join(each for each in templates if isinstance(each, str))

    assert {name: found for name, text in texts.items() if (found := private_imports(text))} == {}


def private_uses(file):
    """The dotted names of zactor in an example that are not public, and the private members that it reaches."""
    text = file.read_text()
    dotted = re.findall(r"(?<![\w./-])((?:zactor|nodes)(?:\.[a-z_]+)*)[.:]([A-Za-z_]\w*)", text)
    found = [
        f"{module}.{name}"
        for module, name in dotted
        if f"{module}.{name}" not in PUBLIC and "." in module
        if not (module in PUBLIC and name in importlib.import_module(module).__all__)
    ]
    if file.suffix == ".py":
        members = [each for each in ast.walk(ast.parse(text)) if isinstance(each, ast.Attribute)]
        own = {each.attr for each in members if isinstance(each.ctx, ast.Store)} | set(re.findall(r"def (\w+)", text))
        own |= set(re.findall(r"^ +(_\w+) ?[:=]", text, re.M))
        found += [each.attr for each in members if re.match("_[a-z]", each.attr) and each.attr not in own]
    return found


def test_a_private_use_is_found(tmp_path):
    file = tmp_path / "example.py"
    file.write_text("# zactor.storage.journal.READ_SIZE, nodes.kv.Lock\nself._own = self._cell.kernel\nself._own\n")

    assert private_uses(file) == ["zactor.storage.journal.READ_SIZE", "_cell"]


def test_the_examples_that_zactor_hands_out_use_no_private_name():
    files = example_files(ROOT / "configs")

    assert {file.name: found for file in files if (found := private_uses(file))} == {}


def test_each_error_that_the_manual_names_is_public():
    pages = [ROOT / "README.md", *PAGES, *ROOT.glob("nodes/**/README.md"), *ROOT.glob("zactor/docs/api/*.md")]
    named = {name for page in pages for name in re.findall(r"`(\w+)[`:(]", page.read_text())}
    public = {name for module in PUBLIC for name in importlib.import_module(module).__all__}
    errors = {kind.__name__ for kind in storable_classes() if issubclass(kind, Exception)}

    assert "NoLease" in errors & named
    assert (errors & named) - public == set()


@pytest.mark.parametrize("name", PUBLIC)
def test_each_public_name_is_there_for_programs_and_for_type_checkers(name):
    module = importlib.import_module(name)
    imports = [each for each in ast.walk(ast.parse(inspect.getsource(module))) if isinstance(each, ast.ImportFrom)]

    assert [each for each in module.__all__ if not hasattr(module, each)] == []
    assert set(module.__all__) <= {alias.name for each in imports for alias in each.names}
