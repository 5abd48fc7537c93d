"""A Python file is a topology: its actor classes are nodes, and a link leads to the one node that fits."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from nodes.gateway.exposure import Exposure
from tests.support.scripts import own_modules
from zactor import UserError
from zactor.cli.commands.lifecycle import warn_of_new_classes
from zactor.cli.main import run
from zactor.sim import runner
from zactor.topology import read
from zactor.topology.loading import GivenTopology
from zactor.topology.model import Topology, file_and_class
from zactor.topology.python_file import snake_case

FILE = Path("till.py")

TILL = """\
from zactor import *
from nodes.hello import Greeter

class Add(Message[int]):
    pass

class Counter(Actor):
    first: int = 0

    @on
    def add(self, message: Add) -> int:
        return self.first
"""

FRONT = "class Front(Actor):\n    counter: Ref[Add]\n"
TWO_COUNTERS = "class Left(Counter): pass\nclass Right(Counter): pass\n"
CART = "class Cart(Actor, durable=True, keyed=True):\n    @on\n    def add(self, message: Add) -> int: ...\n"


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.chdir(tmp_path)
    with own_modules(tmp_path):
        yield tmp_path


def load(more: str = "", name: str = "till.py", *overrides: str, http_port: int | None = None) -> Topology:
    FILE.write_text(TILL + more)
    return GivenTopology.of(Path(name), overrides, http_port).load_to_run()


def refusal(more: str = "", name: str = "till.py", *overrides: str) -> str:
    with pytest.raises(UserError) as raised:
        load(more, name, *overrides)
    return str(raised.value)


@pytest.mark.parametrize(
    ("name", "node"), [("Counter", "counter"), ("HTTPCache", "http_cache"), ("S3Store", "s3_store"), ("ToDB", "to_db")]
)
def test_a_node_is_named_after_its_class(name: str, node: str) -> None:
    assert snake_case(name) == node


def test_bases_aliases_private_and_imported_classes_are_no_nodes() -> None:
    found = load("class Null(Counter): pass\nclass _Child(Null): pass\nOld = Null\n")

    assert found.name == "till"
    assert {name: node.kind for name, node in found.nodes.items()} == {"null": "./till.py:Null"}


def test_one_class_can_be_chosen_also_a_base() -> None:
    found = load(TWO_COUNTERS, "till.py:Counter", "counter.first=3")

    assert (found.name, found.file) == ("till", "till.py")
    assert {name: node.settings for name, node in found.nodes.items()} == {"counter": {"first": 3}}


def test_a_link_leads_to_the_one_node_that_fits_and_not_to_its_own() -> None:
    proxy = "class Front(Actor):\n    next: Ref[Add]\n    nobody: Ref[Opaque | Up] | None = None\n"
    found = load(proxy + "    @on\n    def add(self, message: Add) -> int: ...\n")

    assert found.nodes["front"].links == {"next": ("counter",)}


def test_a_link_to_a_class_leads_to_the_node_of_that_class() -> None:
    found = load(TWO_COUNTERS + "class Front(Actor):\n    one: Ref[Left]\n    other: Ref[Right]\n")

    assert found.nodes["front"].links == {"one": ("left",), "other": ("right",)}


@pytest.mark.platform
def test_keys_decide_between_two_nodes_and_an_entity_may_link_to_its_own_node() -> None:
    found = load(FRONT + CART + "    others: Keyed[Add]\n")

    assert found.nodes["front"].links == {"counter": ("counter",)}
    assert found.nodes["cart"].links == {"others": ("cart",)}


@pytest.mark.platform
def test_a_link_to_a_class_that_has_become_keyed_says_what_to_write() -> None:
    assert "cart is keyed, but this link is not declared as Keyed; write `counter: Keyed[Add]`" in refusal(
        FRONT + CART + "del Counter\n"
    )


def test_a_link_that_two_nodes_fit_names_both_at_its_line() -> None:
    error, source, _caret = refusal(FRONT + TWO_COUNTERS).splitlines()

    assert error == (
        "till.py:14:5: nodes.front.links.counter: left and right fit this link, "
        "so you must choose the target in a topology file; "
        "write that file with `zactor new --from till.py`, and give front there `links: {counter: left}`"
    )
    assert source == "    counter: Ref[Add]"


@pytest.mark.parametrize(
    ("more", "name", "expected"),
    [
        (FRONT, "till.py:Front", "till.py:14:5: nodes.front.links.counter: missing: ./till.py:Front needs this link"),
        ("class Shop(Actor):\n    city: str\n", "till.py", "give it a default, or add: --set shop.city=VALUE"),
        ("class ToDB(Actor): pass\nclass ToDb(Actor): pass\n", "till.py", "till.py:14:1: nodes.to_db: ToDB and ToDb"),
        ("class Zähler(Actor): pass\n", "till.py", "till.py:13:1: nodes"),
        ("del Counter\n", "till.py", "till.py defines no actor class (imported classes do not count)"),
        ("", "till.py:Countr", "till.py defines no actor class 'Countr'. Did you mean 'Counter'?"),
        ("", "til.py", "there is no file"),
        ("1 / 0\n", "till.py", "till.py:13: ZeroDivisionError"),
        ("launch(__file__)\n", "till.py", "till.py:13: UserError: zactor.launch is called whenever this file is"),
    ],
)
def test_a_mistake_is_named_in_terms_of_the_python_file(more: str, name: str, expected: str) -> None:
    assert expected in refusal(more, name)


def test_a_wrong_override_is_shown_as_it_was_typed() -> None:
    assert refusal("", "till.py", "counter.first=x").startswith("--set:1:15: nodes.counter.settings.first:")


def test_the_name_is_known_without_an_import() -> None:
    Path("Till_2.py").write_text("1 / 0")

    assert GivenTopology.of(Path("Till_2.py:Counter")).named().name == "till_2"


def test_a_gateway_serves_the_public_messages_of_all_nodes_on_loopback() -> None:
    gateway = load("class Http(Actor): pass\n", http_port=8123).nodes["http-gateway"]

    assert gateway.links == {"nodes": ("counter", "http")}
    assert gateway.settings == {"listen": "127.0.0.1:8123", "expose": ["counter.[!_]*", "http.[!_]*"]}
    exposure = Exposure(gateway.settings["expose"])
    assert [name for name in ("Add", "x", "_reset", "_Counter__wipe") if exposure.covers("counter", name)] == [
        "Add",
        "x",
    ]
    with pytest.raises(UserError, match="--http works only with a Python file"):
        GivenTopology.of(Path("till.yaml"), (), 8123)


def test_a_restart_names_the_classes_that_it_does_not_start(capsys: pytest.CaptureFixture[str]) -> None:
    whole = load(FRONT, http_port=8123)
    warn_of_new_classes(whole)
    assert capsys.readouterr().err == ""

    warn_of_new_classes(load(FRONT, "till.py:Counter"))
    assert "till.py now also defines front, but a restart starts no new node" in capsys.readouterr().err


def test_a_workload_is_no_node_and_is_judged() -> None:
    found = load("class User(Workload):\n    counter: Ref[Add]\n")

    assert list(found.nodes) == ["counter"]
    assert (runner.trial_of(found).workload, runner.trial_of(found).judges) == ("./till.py:User", ("linearizable",))


def test_a_simulation_without_a_workload_says_what_to_add() -> None:
    with pytest.raises(UserError, match=r"Define exactly one subclass of zactor\.Workload"):
        runner.check(load())


def test_new_writes_the_same_topology_and_replaces_no_file(capsys: pytest.CaptureFixture[str]) -> None:
    direct = load(FRONT, http_port=8123)

    assert run(["new", "--from", "till.py", "--http", "8123"]) == 0
    written = read.load(Path("topology.yaml"))
    assert (written.name, written.folder, written.processes) == (direct.name, direct.folder, direct.processes)

    assert run(["new", "--from", "till.py"]) == 2
    assert run(["new", "elsewhere/till.yaml", "--from", "till.py"]) == 2
    errors = capsys.readouterr().err
    assert "topology.yaml exists already" in errors
    assert "must be in the same folder as till.py" in errors


def test_new_leaves_a_link_that_two_nodes_fit_to_the_user(capsys: pytest.CaptureFixture[str]) -> None:
    FILE.write_text(TILL + FRONT + TWO_COUNTERS)

    assert run(["new", "till", "--from", "till.py"]) == 0

    assert "# Choose a target: `links: {counter: left}`, or right" in Path("till.yaml").read_text()
    assert "left and right fit the link counter of front" in capsys.readouterr().err


def test_a_link_to_a_file_finds_the_neighbours_of_that_file() -> None:
    Path("source").mkdir()
    Path("source/till_rates.py").write_text("RATE = 2\n")
    Path("source/real.py").write_text(f"import till_rates\n{TILL}")
    FILE.symlink_to("source/real.py")

    assert list(GivenTopology.of(FILE).load_to_run().nodes) == ["counter"]


@pytest.mark.parametrize(
    ("written", "file", "name"),
    [("a/b.py:C", "a/b.py", "C"), ("b.py:", "b.py", ""), ("b.py:x.yaml", "b.py:x.yaml", ""), ("shop", "shop", "")],
)
def test_only_a_name_behind_a_python_file_is_a_class(written: str, file: str, name: str) -> None:
    assert file_and_class(Path(written)) == (Path(file), name)


PROXY = "class Proxy(Actor):\n    @on\n    def any(self, message: Opaque) -> Opaque: ...\n"
BOTH = """\
class Reset(Message[None]): pass
class Both(Actor):
    @on
    def add(self, message: Add) -> int: ...
    @on
    def reset(self, message: Reset) -> None: ...
"""


@pytest.mark.parametrize(
    ("more", "target"),
    [
        (PROXY + FRONT, "counter"),
        (PROXY + FRONT + "del Counter\n", "proxy"),
        (BOTH + FRONT.replace("Add", "Add | Reset"), "both"),
    ],
    ids=range(3),
)
def test_a_link_prefers_the_node_that_handles_all_its_messages_to_one_that_takes_any(more: str, target: str) -> None:
    assert load(more).nodes["front"].links == {"counter": (target,)}


def test_neither_of_two_workloads_is_chosen() -> None:
    assert load("class One(Workload): pass\nclass Two(Workload): pass\n").sim is None


def test_an_error_does_not_quote_the_line_of_a_setting() -> None:
    error = refusal("class Shop(Actor):\n    city: str  # hunter2\n")

    assert error.startswith("till.py:14:5")
    assert "hunter2" not in error
