"""No catch in the code that runs actors hides a user's exception from the witness: see `report_raised`."""

from __future__ import annotations

import ast
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

PACKAGES = (
    *("actor.py", "context.py", "classes", "kernel", "live", "replication", "sansio"),
    *("servers", "sim", "stateful", "storage", "telemetry", "testing"),
)
"""The parts of `zactor` that call the code of actors. All of `nodes` does, too."""

BROAD = {"Exception", "BaseException", "FAILURES", "BUGS"}

WAYS_TO_THE_DOOR = {"report_raised", "failed", "handler_raised", "_on_stop_failed", "_failed"}
"""These call `report_raised`, or `Life.failed`. `account/test_planted.py` plants bugs behind each of them."""

LISTED = tomllib.loads(Path(__file__).with_name("catches.toml").read_text())


def is_broad(node):
    return node is None or any(isinstance(each, ast.Name) and each.id in BROAD for each in ast.walk(node))


def reaches_the_door(handler):
    for call in (each for each in ast.walk(handler) if isinstance(each, ast.Call)):
        name = ast.unparse(call.func).rpartition(".")[2]
        given = [ast.unparse(each) for each in call.args] if name in WAYS_TO_THE_DOOR else []
        given += [ast.unparse(each.value) for each in call.keywords if name == "log" and each.arg == "raised"]
        if handler.name in given:
            return True
    return False


def bypasses(node):
    if isinstance(node, ast.ExceptHandler):
        return is_broad(node.type) and not isinstance(node.body[-1], ast.Raise) and not reaches_the_door(node)
    return isinstance(node, ast.Call) and ast.unparse(node.func).endswith("suppress") and is_broad(node)


def bypassing_functions(node, function=""):
    """Yield the function of each catch that may keep any exception from the witness."""
    if bypasses(node):
        yield function
    for child in ast.iter_child_nodes(node):
        yield from bypassing_functions(
            child, node.name if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) else function
        )


def sources():
    places = [ROOT / "nodes", *(ROOT / "zactor" / each for each in PACKAGES)]
    files = (file for place in places for file in ([place] if place.is_file() else sorted(place.rglob("*.py"))))
    return {str(file.relative_to(ROOT)): file.read_text() for file in files}


def test_each_catch_goes_through_the_door_or_has_a_reason():
    texts = {file: text for file, text in sources().items() if any(name in text for name in (*BROAD, "except:"))}
    found = [f"{file}:{each}" for file, text in texts.items() for each in bypassing_functions(ast.parse(text))]
    listed = [each for places in LISTED.values() for each in places if (ROOT / each.partition(":")[0]).exists()]

    assert sorted(found) == sorted(listed)


def test_only_the_door_tells_a_witness_of_an_exception():
    assert [file for file, text in sources().items() if "witness.raised(" in text] == ["zactor/kernel/hooks.py"]


@pytest.mark.parametrize(
    ("catch", "is_bypass"),
    [
        ("except Exception: pass", True),
        ("except: log('failed')", True),
        ("except (KeyError, *FAILURES) as error: life.failed(cell, mail, Other(), 'handler')", True),
        ("except FAILURES as error: life.failed(cell, mail, error, 'handler')", False),
        ("except Exception as error: raise Refused from error", False),
        ("except KeyError: pass", False),
        ("finally:\n  with contextlib.suppress(Exception): hook()", True),
    ],
)
def test_a_catch_that_bypasses_the_door_is_found(catch, is_bypass):
    tree = ast.parse(f"def call():\n try: hook()\n {catch}")

    assert list(bypassing_functions(tree)) == (["call"] if is_bypass else [])
