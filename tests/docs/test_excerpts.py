"""Files and parts of files that no session of their page uses: the code that reads such a file accepts each one."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator

import pytest
from ruamel.yaml import YAML

from nodes.files.s3.access import keys_of
from tests.cli.transcript import Place
from tests.docs.pages import ROOT, block_of, examples, page_of
from tests.docs.reader import edit
from zactor.version import VERSION

pytestmark = [pytest.mark.extra, pytest.mark.platform]

ACTORS = """\
from zactor import Actor, Message, Topic, on

class Reading(Message[None]):
    key: str

class Sensor(Actor):
    readings: Topic[Reading]

class Display(Actor):
    @on
    def show(self, message: Reading) -> None: ...

class Page(Actor, durable=True, keyed=True): ...

class Shop(Actor): ...

def setup(): ...
"""
HOSTS = "hosts: {a: {address: 10.0.0.1}, b: {address: 10.0.0.2}, c: {address: 10.0.0.3}}\n"
SENSORS = "nodes:\n  sensor: {kind: ./actors.py:Sensor}\n  meter: {kind: ./actors.py:Sensor, replicas: 2}\n"

EXCERPTS = {
    "copies": (page_of("copies"), "pages:", f"name: t\n{HOSTS}", "5 nodes in 5 processes on 3 hosts"),
    "hosts": (page_of("hosts"), "# cloud.yaml", "", "3 nodes in 3 processes on 3 hosts"),
    "paxos": (ROOT / "nodes/paxos/README.md", "kind: paxos.peer", "name: t\n", "3 nodes"),
    "protocols": (ROOT / "tests/protocols/README.md", "include:", "", "3 nodes"),
    "ptp": (ROOT / "nodes/ptp/README.md", "# office.yaml", "", "2 nodes in 1 process"),
    "topics": (page_of("topics"), "subscribe: sensor}", f"name: t\n{SENSORS}", "6 nodes"),
    "tracing": (page_of("tracing"), "OTEL_EXPORTER_OTLP_ENDPOINT", f"name: t\n{SENSORS}", "3 nodes"),
    "zeromq": (page_of("zeromq"), "kind: gateway.zeromq", "name: t\n", "2 nodes"),
}
"""For each excerpt of a topology: its page, words that only it has, the text before it, and what `check` counts."""


@pytest.fixture
def place() -> Iterator[Place]:
    place = Place(has_own_code=True)
    yield place
    place.close()


def write_files(page: str, place: Place) -> None:
    for example in examples(page_of(page)):
        edit(example, place.folder)


@pytest.mark.parametrize("name", EXCERPTS)
def test_an_excerpt_is_valid_in_a_whole_topology(name, place):
    page, words, before, counted = EXCERPTS[name]
    for module in ("actors", "shop", "telemetry", "visits"):
        (place.folder / f"{module}.py").write_text(ACTORS)
    for folder in ("configs", "tests/protocols"):
        shutil.copytree(ROOT / folder, place.folder / folder, ignore=shutil.ignore_patterns(".zactor"))
    write_files("hosts", place)
    excerpt = re.sub(r"^(\w+: \{)\.\.\.", r"  \1kind: ./actors.py:Display", block_of(page, words), flags=re.MULTILINE)
    (place.folder / "excerpt.yaml").write_text(before + excerpt)

    checked = place.run("zactor check excerpt.yaml")

    assert (checked.code, f"ok, {counted}" in checked.out) == (0, True), checked


def test_the_excerpt_of_paxos_is_from_the_file_that_its_page_names():
    excerpt = YAML(typ="safe").load(block_of(ROOT / "nodes/paxos/README.md", "kind: paxos.peer"))
    whole = YAML(typ="safe").load(ROOT / "configs/paxos-kv.yaml")

    assert excerpt["nodes"]["kv"].items() <= whole["nodes"]["kv"].items()


def test_the_keys_for_s3_have_the_rights_that_the_page_explains():
    keys = keys_of(block_of(page_of("s3"), "admin: {secret"), "keys.yaml")

    assert {name: set(key.may) for name, key in keys.items()} == {
        "admin": {"read", "write", "list"},
        "report": {"read", "list"},
    }


@pytest.mark.parametrize(("initial", "code"), [(1, 0), (0, 3)])
def test_the_history_in_json_is_a_swap_of_one_for_two(place, initial, code):
    (place.folder / "history.json").write_text(block_of(page_of("judges"), '"type": "invoke"'))

    judged = place.run(f"zactor judge history.json --initial {initial}")

    assert judged.code == code, judged


def test_the_image_is_built_from_a_file_of_the_checkout_under_the_name_that_an_export_uses():
    """`tests/kubernetes/images.py` builds that file."""
    words = shlex.split(block_of(page_of("deployment"), "podman build"))

    assert (ROOT / words[words.index("-f") + 1]).is_file()
    assert words[words.index("-t") + 1] == f"localhost/zactor:{VERSION}"


def test_the_tests_that_a_contributor_runs_are_there():
    """`bin/test` itself would run this suite inside itself."""
    paths = re.findall(r"^bin/test (tests/\S+)", block_of(page_of("contributing"), "while you work"), re.MULTILINE)

    subprocess.run([sys.executable, "-m", "pytest", "--collect-only", "-q", paths[0]], cwd=ROOT, check=True)


CART_TEST = """\
import pytest
from cart_rules import no_cart_is_overfull
from carts import Add, Cart, Sales

def test_the_rule(virtual):
    virtual.add("carts", Cart, sales=virtual.add("sales", Sales, shards=1), shards=1)
    virtual.add_invariant(no_cart_is_overfull)
    for _ in range(100):
        virtual.ask("carts:ada", Add(item="tea"))

    with pytest.raises(AssertionError, match="carts:ada has 101 items"):
        virtual.ask("carts:ada", Add(item="tea"))
"""


@pytest.mark.parametrize(("page", "test"), [("feeds", ""), ("entities", CART_TEST)], ids=["feeds", "entities"])
def test_the_files_of_a_page_pass_a_test(page, test, pytester):
    """The page on feeds has a test of its own."""
    for example in examples(page_of(page)):
        edit(example, pytester.path)
    (pytester.path / "test_page.py").write_text(test)

    pytester.runpytest_subprocess().assert_outcomes(passed=1)
