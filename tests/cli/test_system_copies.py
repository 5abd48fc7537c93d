"""`zactor new NAME --copy`: a copy of Raft or Paxos is the user's code, and is operated as the original is."""

from __future__ import annotations

import json
import tomllib

import pytest

from tests.cli.transcript import Place, forking
from zactor.topology.plugins.system_copies import SYSTEMS, copy_of
from zactor.version import VERSION

WORDS = {"NAME": "my-own", "MODULE": "my_own", "ZACTOR": "zactor", "PYTHON": "python", "INSTALL": "pip install"}

BOTH = """\
name: both
nodes:
  kv: {{kind: {system}.peer, replicas: 3, links: {{peers: kv}}, settings: {{machine: kv.store}}}}
  own: {{kind: {kind}, replicas: 3, links: {{peers: own}}, settings: {{machine: kv.store}}}}
"""


@pytest.fixture
def place():
    made = Place(has_own_code=True)
    yield made
    made.close()


def said(place, line, code=0):
    outcome = place.shell(line)
    assert outcome.code == code, (line, outcome)
    return outcome.out + outcome.err


def install(place, project):
    """Leave what `pip install -e` would, without a package index."""
    groups = tomllib.loads((project / "pyproject.toml").read_text())["project"]["entry-points"]
    facts = project / "mine-0.1.0.dist-info"
    facts.mkdir()
    (facts / "METADATA").write_text("Metadata-Version: 2.1\nName: mine\nVersion: 0.1.0\n")
    lines = (line for group, rows in groups.items() for line in (f"[{group}]", *map("=".join, rows.items())))
    (facts / "entry_points.txt").write_text("\n".join(lines))
    place.environment["PYTHONPATH"] = str(project)


@pytest.mark.parametrize("system", SYSTEMS)
def test_a_copy_has_its_own_names_and_nothing_leads_back_to_the_original(system):
    files = copy_of(system, WORDS)
    project = tomllib.loads(files["pyproject.toml"])["project"]

    assert list(project["entry-points"]["zactor.commands"].items()) == [("my_own", "my_own.cli:app")]
    assert 'writer = "my_own"' in files["my_own/storage.py"]
    assert "my_own.is_safe" in project["entry-points"]["zactor.invariants"]
    for path, text in files.items():
        assert not any(each in text for each in (f"nodes.{system}", f'"{system}.', f"zactor {system} ")), path
        assert f'writer = "{system.title()}"' not in text, path
        if path.startswith("my_own/") and path != "my_own/pinned.py":
            assert f"| `{path.removeprefix('my_own/')}` | " in files["README.md"]


@pytest.mark.costly
@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("raft --copy raft", "the name of another plugin"),
        ("trace --copy raft", "the name of a module of Python"),
        ("replay --copy raft", "`zactor replay` is a command already"),
        ("mine --copy Raft", "Did you mean 'raft'?"),
        ("mine --copy raft --examples", "goes with neither"),
        ("--copy raft", "expected a NAME"),
    ],
)
def test_a_bad_request_is_refused_with_its_reason_and_writes_nothing(place, words, error):
    before = sorted(place.folder.iterdir())

    assert error in said(place, forking(f"zactor new {words}"), 2)
    assert sorted(place.folder.iterdir()) == before


@pytest.mark.costly
def test_a_copy_is_not_overwritten_and_refuses_another_release(place):
    said(place, forking("zactor new mine --copy raft"))
    pin = place.folder / "mine/mine/pinned.py"
    pin.write_text(pin.read_text().replace(VERSION, "0.0.1"))

    assert "exists already" in said(place, forking("zactor new mine --copy paxos"), 2)
    assert "uses private names of zactor 0.0.1" in said(place, forking("zactor check mine/topology.yaml"), 2)


@pytest.mark.live
@pytest.mark.costly
@pytest.mark.parametrize(
    ("system", "kind"),
    [
        ("raft", "./mine/mine/actor.py:RaftPeer"),
        pytest.param("raft", "mine.peer", marks=pytest.mark.extra),
        pytest.param("paxos", "./mine/mine/actor.py:PaxosPeer", marks=pytest.mark.extra),
        pytest.param("paxos", "mine.peer", marks=pytest.mark.extra),
    ],
)
def test_a_copy_runs_beside_the_original_and_is_saved_held_and_traced(place, system, kind):
    def peers(command):
        return [json.loads(line)["node"] for line in said(place, f"zactor {command} status --json").splitlines()]

    said(place, f"zactor new mine --copy {system}")
    install(place, place.folder / "mine")
    topology = place.folder / "both.yaml"
    topology.write_text(BOTH.format(system=system, kind=kind))

    said(place, "zactor up -d both.yaml && zactor kv put -n own colour blue && zactor save saved")
    assert (peers("mine"), peers(system)) == tuple([f"{node}/{n}" for n in range(3)] for node in ("own", "kv"))
    assert "Put(key=b'colour'" in said(place, "zactor mine log")
    said(place, "zactor down")
    inner = "AppendEntries" if system == "raft" else "AcceptSlots"
    trace = said(place, "COLUMNS=300 zactor trace Submit -t both.yaml")
    assert "Submit(commands=[Put(key=b'colour'" in trace
    # The leader may take the request in one batch with a late answer. What it then sends is not in the request's trace.
    sent_at = trace.partition("TOOK")[2].split()[0]
    diagram = said(place, f"zactor diagram -n own --since {sent_at} --all -t both.yaml")
    assert f"{inner}(commands=[Put(key=b'colour'" in diagram

    said(place, "zactor restore saved -t both.yaml --yes && zactor up -d --hold both.yaml")
    assert said(place, "zactor kv get -n own colour") == "blue\n"
    said(place, "zactor down")

    topology.write_text(topology.read_text().replace(f"{system}.peer", kind))
    assert f"belongs to the kind {system}.peer, not to" in said(place, "zactor up -d both.yaml", 2)
