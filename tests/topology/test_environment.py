"""`env`, `env_file`, and the other keys that say how processes run: `transport`, `stop_timeout`, `was` and `files`."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest

from zactor.deploys.planning.environment import renewed
from zactor.deploys.releases.kept_topology import with_secrets, without_secrets
from zactor.errors import UserError
from zactor.topology import read
from zactor.topology.diagnostics import TopologyError
from zactor.topology.environment import Environments
from zactor.topology.model import Env, Topology
from zactor.topology.placement import with_replicas

GREETER = "kind: hello.greeter"


def load(text: str, *, inline: bool = False) -> Topology:
    Path("t.yaml").write_text(f"name: t\n{text}")
    return read.load(Path("t.yaml"), inline=inline)


def mistakes(text: str) -> list[str]:
    with pytest.raises(TopologyError) as raised:
        load(text)
    return [f"{each.line}: {each.path}: {each.message}{each.hint}" for each in raised.value.diagnostics]


def environments(topology: Topology) -> dict[str, dict[str, str]]:
    return {process.name: process.environment for process in topology.processes}


def test_the_node_wins_over_its_process_and_that_over_the_topology(folder: Path) -> None:
    (folder / "all.env").write_text("A=file\nB=file\nC=file\nD=file\n")
    (folder / "own.env").write_text("D=own file\n")
    topology = load(
        "env_file: all.env\nenv: {B: top, C: top}\n"
        f"nodes:\n  a: {{{GREETER}, env_file: [own.env]}}\n  b: {{{GREETER}}}\n"
        "processes: {p: {nodes: [a], env: {C: process, D: process}}}\n"
    )

    assert environments(topology) == {
        "p": {"A": "file", "B": "top", "C": "process", "D": "own file"},
        "b": {"A": "file", "B": "top", "C": "top", "D": "file"},
    }


@pytest.mark.usefixtures("folder")
def test_a_value_stays_as_it_was_written_also_in_the_text_of_the_whole() -> None:
    topology = load(
        "vars: {n: 4}\nenv: {A: 007, B: 1.10, C: True, D: no, E: '', F: '${n}'}\nnodes: {a: {kind: hello.greeter}}"
    )

    assert environments(topology)["a"] == {"A": "007", "B": "1.10", "C": "True", "D": "no", "E": "", "F": "4"}
    assert environments(read.read(topology.text, Path("t.yaml"))) == environments(topology)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_is_read_as_people_save_it(folder: Path, encoding: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OUTER", "out")
    lines = [
        'QUOTED="b ä r"', "# a comment", "", "export DOLLARS=pa$$w0rd$x#1  # another", "LITERAL='${OUTER}'",
        "FILLED=${OUTER}/${QUOTED}/${NOBODY_HAS_THIS:-usual}", 'PEM="one', 'two"', "EMPTY=",
    ]  # fmt: skip
    (folder / ".env").write_bytes("\r\n".join(lines).encode(encoding))

    topology = load(f"env_file: .env\nnodes: {{a: {{{GREETER}}}}}")

    assert environments(topology)["a"] == {
        "QUOTED": "b ä r", "DOLLARS": "pa$$w0rd$x#1", "LITERAL": "${OUTER}", "FILLED": "out/b ä r/usual",
        "PEM": "one\ntwo", "EMPTY": "",
    }  # fmt: skip
    assert topology.variables == ("OUTER",)


def test_any_file_gives_variables_that_a_process_can_have_or_one_message(folder: Path) -> None:
    rng, pieces = random.Random(1), ["A", "b", "=", "=", " ", "\n", "\n", "'", '"', "#", "${A}", "${", "\\", "\0", "é"]
    read_count = 0
    for _ in range(300):
        (folder / ".env").write_text("A=" + "".join(rng.choices(pieces, k=rng.randrange(9))))
        try:
            found = Environments(folder).environment([Env(files=(".env",))])
        except UserError:
            continue
        read_count += 1
        assert all(name and "=" not in name and "\0" not in name + value for name, value in found.items())
    assert 50 < read_count < 250


def test_each_mistake_has_its_place_and_shows_no_value(folder: Path) -> None:
    (folder / "open.env").write_text("A=1\n\n\nTOKEN='hunter2\n")
    found = mistakes(
        "env_file: [missing.env, open.env, .]\nenv: {A: , B=1: x}\n"
        f"nodes:\n  a: {{{GREETER}, env: [TOKEN=hunter2], stop_timeout: 10}}\n"
    )

    assert found == [
        (
            f"2: env_file[0]: there is no file {folder}/missing.env; "
            "create it, or correct its path, which is relative to the topology file"
        ),
        f"2: env_file[1]: {folder}/open.env:4: expected NAME=value, with each quote closed; a comment begins with #",
        f"2: env_file[2]: {folder}: cannot be read: Is a directory",
        '3: env.A: expected a text, found nothing; write "" for an empty one',
        "3: env.B=1: the name of a variable may not contain = or a space; write NAME: value",
        "5: nodes.a.env: expected a mapping such as {OMP_NUM_THREADS: 4}",
        "5: nodes.a.stop_timeout: expected a duration such as 100ms, 1.5s, 5s, 10m or 1h, found 10",
    ]


@pytest.mark.usefixtures("folder")
def test_only_a_node_that_is_alone_in_its_process_has_an_environment() -> None:
    nodes = f"nodes:\n  a: {{{GREETER}, replicas: 2, env: {{A: 1}}}}\n  b: {{{GREETER}}}\n"

    [found] = mistakes(nodes + "processes: {p: {nodes: [a/1, b]}}")
    together = load(nodes + "processes: {p: {nodes: [a]}}")

    assert found.startswith(
        "3: nodes.a.env: a cannot have its own environment variables, because it shares process 'p' with b; set"
    )
    assert environments(together) == {"p": {"A": "1"}, "b": {}}
    assert environments(with_replicas(together, {"a": 3}))["a/2"] == {"A": "1"}


@pytest.mark.usefixtures("folder")
def test_inline_nodes_must_agree_on_each_variable() -> None:
    nodes = f"nodes:\n  a: {{{GREETER}, env: {{A: 1}}}}\n  b: {{{GREETER}, env: {{%s: 2}}}}\n"

    assert environments(load(nodes % "B", inline=True)) == {"inline": {"A": "1", "B": "2"}}
    with pytest.raises(UserError, match="different values of A,"):
        load(nodes % "A", inline=True)


def test_a_file_is_imported_with_the_environment_of_its_node(folder: Path) -> None:
    (folder / "lib").mkdir()
    (folder / "lib/far_away.py").write_text("")
    (folder / "needy.py").write_text("import os, far_away, zactor\nos.environ['NEEDED']\nclass A(zactor.Actor): pass\n")

    load("nodes: {a: {kind: './needy.py:A', env: {NEEDED: 1, PYTHONPATH: lib}}}")

    assert "NEEDED" not in os.environ


def test_a_restart_reads_the_files_of_its_nodes_again(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OUTER", "out")
    (folder / ".env").write_text("A=1${OUTER}")
    topology = load(f"env_file: .env\nnodes: {{a: {{{GREETER}}}, b: {{{GREETER}}}}}")
    monkeypatch.delenv("OUTER")
    assert renewed(topology, ["a"]) == ()

    (folder / ".env").write_text("A=2${OUTER}")
    assert [(each.name, each.environment) for each in renewed(topology, ["a"])] == [("a", {"A": "2out"})]

    monkeypatch.setenv("OUTER", "new")
    rotated = topology.with_processes([*renewed(topology, ["a"]), topology.processes[1]])
    monkeypatch.delenv("OUTER")
    (folder / ".env").write_text("A=3${OUTER}")
    assert [each.environment for each in renewed(rotated, ["a", "b"])] == [{"A": "3new"}, {"A": "3out"}]
    assert "new" not in repr(without_secrets(rotated).processes)
    assert with_secrets(without_secrets(rotated), rotated).processes[0].environment == {"A": "3new"}

    (folder / ".env").unlink()
    with pytest.raises(UserError, match="nothing was done: there is no file"):
        renewed(topology, ["a"])


@pytest.mark.usefixtures("folder")
def test_the_transport_at_the_top_is_that_of_all_processes_that_name_none() -> None:
    text = (
        f"transport: tcp\nnodes: {{a: {{{GREETER}}}, b: {{{GREETER}}}, c: {{{GREETER}, replicas: 1}}}}\n"
        "processes: {p: {nodes: [a]}, q: {nodes: [b], transport: ipc}}"
    )

    found = {each.name: each.transport for each in with_replicas(load(text), {"c": 2}).processes}

    assert found == {"p": "tcp", "q": "ipc", "c/0": "tcp", "c/1": "tcp"}
    assert load(text, inline=True).processes[0].transport == "tcp"


@pytest.mark.usefixtures("folder")
def test_a_process_has_the_longest_stop_timeout_of_its_nodes() -> None:
    nodes = f"nodes: {{a: {{{GREETER}, stop_timeout: 1s}}, b: {{{GREETER}, stop_timeout: 1m}}, c: {{{GREETER}}}}}\n"

    topology = load(nodes + "processes: {p: {nodes: [a, b]}}")

    assert [each.stop_timeout_ns for each in topology.processes] == [60 * 10**9, 10 * 10**9]


@pytest.mark.usefixtures("folder")
def test_no_state_goes_to_two_nodes() -> None:
    found = mistakes(f"nodes:\n  a: {{{GREETER}, was: old}}\n  b: {{{GREETER}, was: old}}\n  c: {{{GREETER}, was: a}}")

    assert found == [
        "4: nodes.b.was: a gets the state of 'old' already",
        "5: nodes.c.was: 'a' is still a node, and keeps its state; name a node that this file no longer has",
    ]
