"""The public API: each name of it is there and has a docstring, and nothing that users copy imports another one."""

from __future__ import annotations

import ast
import importlib
import inspect
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

PUBLIC = [
    "zactor",
    *(f"zactor.{name}" for name in ("cli", "judges", "replication", "sansio", "testing")),
    *(f"nodes.{name}" for name in ("balancer", "files", "hello", "kv", "paxos", "raft")),
]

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

    pages = [ROOT / "README.md", *ROOT.glob("zactor/docs/*.md"), *ROOT.glob("nodes/**/README.md")]
    texts = {str(path.relative_to(ROOT)): path.read_text() for path in [*pages, *ROOT.glob("configs/**/*.py")]}
    templates = [each.value for each in ast.walk(ast.parse(inspect.getsource(new))) if isinstance(each, ast.Constant)]
    texts["zactor new"] = "\n".join(each for each in templates if isinstance(each, str))

    assert {name: found for name, text in texts.items() if (found := private_imports(text))} == {}


@pytest.mark.parametrize("name", PUBLIC)
def test_each_public_name_is_there_for_programs_and_for_type_checkers(name):
    module = importlib.import_module(name)
    imports = [each for each in ast.walk(ast.parse(inspect.getsource(module))) if isinstance(each, ast.ImportFrom)]

    assert [each for each in module.__all__ if not hasattr(module, each)] == []
    assert set(module.__all__) <= {alias.name for each in imports for alias in each.names}


@pytest.mark.parametrize("name", PUBLIC)
def test_each_public_class_function_and_method_has_a_docstring_that_is_a_sentence(name):
    module = importlib.import_module(name)
    things = {each: getattr(module, each) for each in module.__all__}
    for each, owner in list(things.items()):
        if inspect.isclass(owner):
            things |= {f"{each}.{key}": getattr(owner, key) for key in vars(owner) if key[0] != "_"}

    def is_ours(thing):
        thing = getattr(thing, "fget", thing)
        is_code = inspect.isclass(thing) or inspect.isfunction(thing) or inspect.ismethod(thing)
        return is_code and thing.__module__.startswith(("zactor", "nodes")) and thing.__name__ != "<lambda>"

    assert [each for each, it in things.items() if is_ours(it) and len((inspect.getdoc(it) or "").split()) < 2] == []
