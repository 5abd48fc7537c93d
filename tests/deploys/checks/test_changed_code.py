"""Which processes run old code, and which restarts the checks refuse. By the reports of processes, without any."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from enum import Enum
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.launchers.virtual_runs import built, node
from zactor.cli.commands import lifecycle
from zactor.deploys.checks import code_check, new_code
from zactor.deploys.checks.code_check import compare_layouts
from zactor.deploys.checks.new_code import CodeSurvey, changed_paths, changed_processes
from zactor.deploys.code.loaded_code import checksum_of
from zactor.errors import Refused
from zactor.kernel.formats.layouts import layout_of
from zactor.topology.facts import KindInterface

NO_HOME: Any = None
PAIR = built(node("a"), node("b"))


def report(path: Path, text: str) -> dict[str, Any]:
    """Return the report of a process that has imported a file with this text."""
    path.write_text(text)
    return {"files": {str(path): checksum_of(str(path))}, "listed": {str(path.parent): [path.name]}}


def test_a_process_has_old_code_if_a_file_is_changed_gone_or_new(tmp_path: Path) -> None:
    file = tmp_path / "kind.py"
    survey = CodeSurvey({"a": report(file, "old = 1"), "b": report(file, "new = 2")}, {}, set())

    assert changed_processes(survey, PAIR) == {"a": ["kind.py"]}
    assert (changed_paths(survey, PAIR, ["a"]), changed_paths(survey, PAIR, ["b"])) == ([str(file)], [])
    file.rename(tmp_path / "other.py")
    assert changed_processes(survey, PAIR)["b"] == ["kind.py", "other.py"]
    assert changed_paths(survey, PAIR, ["b"]) == [str(tmp_path / "other.py")]


def test_the_files_of_a_host_are_compared_with_those_that_would_be_shipped(tmp_path: Path) -> None:
    (process,) = (topology := built(node("a", hosts=("a",)))).processes
    instances = (msgspec.structs.replace(process.instances[0], folder=str(tmp_path)),)
    topology = msgspec.structs.replace(topology, processes=(msgspec.structs.replace(process, instances=instances),))
    (checksum,) = report(tmp_path / "kind.py", "old = 1")["files"].values()
    files = {"/there/kind.py": checksum, "/there/only_there.py": 1}
    survey = CodeSurvey({"a": {"files": files, "folders": {"hello.greeter": "/there"}}}, {}, set())

    assert changed_processes(survey, topology) == {}
    (tmp_path / "kind.py").write_text("newer = 2")
    assert changed_processes(survey, topology) == {"a": ["kind.py"]}


def test_up_restarts_only_the_processes_of_workflows_for_new_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    topology = built(*map(node, ("flow", "mate", "plain", "same", "hung")), shared=["flow", "mate"])
    old, new = report(tmp_path / "kind.py", "old = 1"), report(tmp_path / "kind.py", "new = 2")
    survey = CodeSurvey({"shared": old, "plain": old, "same": new}, {"hung": "hung"}, set())
    monkeypatch.setattr(new_code, "workflows_in", lambda _topology: ["flow", "same"])

    restarts, note = new_code.new_code(survey, topology)

    assert [each.node for each in restarts] == ["flow", "mate"]
    assert ("plain: still running the old code" in note, "hung: no answer" in note) == (True, True)


def test_restart_changed_needs_an_answer_of_each_process_that_runs_and_starts_no_stopped_node(tmp_path: Path) -> None:
    topology = built(node("a"), node("stopped"), node("b"), shared=["a", "stopped"])
    reports = {"shared": report(tmp_path / "kind.py", "old = 1")}
    (tmp_path / "kind.py").write_text("new = 2")

    assert lifecycle.changed_nodes(topology, CodeSurvey(reports, {"b": "gone"}, {"stopped"})) == ["a"]
    assert lifecycle.changed_nodes(topology, CodeSurvey(reports, {"b": "hung"}, {"stopped", "b"})) == ["a"]
    for state in ("hung", "no answer"):
        with pytest.raises(Refused, match="b does not answer"):
            lifecycle.changed_nodes(topology, CodeSurvey(reports, {"b": state}, set()))


@pytest.mark.parametrize(("stopped", "reloaded"), [(set(), []), ({"b"}, ["a"])])
def test_only_a_node_that_gets_a_new_process_gets_new_code(stopped: set[str], reloaded: list[str]) -> None:
    topology = built(node("a"), node("b"), shared="ab")

    assert lifecycle.reloaded_among(topology, ["a"], CodeSurvey({"shared": {}}, {}, stopped)) == reloaded


class Order(msgspec.Struct):
    item: str


class LongOrder(msgspec.Struct):
    item: str
    count: int


async def reached(_process: str) -> str:
    return ""


@pytest.mark.parametrize(
    ("old", "new", "names", "misfits", "in_turns"),
    [
        (Order, Order, ["web"], 0, 0),
        (Order, LongOrder, ["web"], 2, 0),
        (LongOrder, Order, ["web"], 2, 0),
        (Order, LongOrder, ["web", "s/0", "s/1"], 0, 1),
        (LongOrder, Order, ["web", "s/0", "s/1"], 0, 0),
        (Enum("Action", "HOLD REFUND"), Enum("Action", "HOLD CHARGE"), ["web", "s/0", "s/1"], 1, 0),
    ],
)
def test_new_fields_must_fit_the_processes_that_go_on_and_those_that_wait_for_their_turn(
    monkeypatch: pytest.MonkeyPatch, old: Any, new: Any, names: list[str], misfits: int, in_turns: int
) -> None:
    async def layouts(_process: str, **_options: bool) -> dict[str, bytes]:
        return {"Order": layout_of(old).text}

    @contextlib.asynccontextmanager
    async def client(_home: Any) -> AsyncIterator[Any]:
        yield SimpleNamespace(layouts=layouts, reach_process=reached)

    imported = code_check.NewCode({"web": KindInterface(())}, {"Order": ("web", layout_of(new))})
    monkeypatch.setattr(code_check, "TopologyClient", client)
    topology = built(node("web", to="s"), node("s", 2, copies=1))

    survey = CodeSurvey({"web": {}, "s/0": {}, "s/1": {}}, {}, set())

    verdict = compare_layouts(NO_HOME, topology, names, survey, imported)

    assert (len(verdict.misfits), len(verdict.in_turns)) == (misfits, in_turns)


@pytest.mark.parametrize("written", [Order, LongOrder])
@pytest.mark.parametrize("restarted", "ab")
def test_fields_that_do_not_fit_are_found_from_either_side(monkeypatch, restarted: str, written: Any) -> None:
    fields = {"a": layout_of(written), "b": layout_of(LongOrder if written is Order else Order)}
    interfaces = {"a": KindInterface((), {"to": ("Order",)}), "b": KindInterface(("Order",))}
    other = "b" if restarted == "a" else "a"

    async def layouts(process: str, **_options: bool) -> dict[str, bytes]:
        return {"Order": fields[other].text} if process == other else {}

    imported = code_check.NewCode({restarted: interfaces[restarted]}, {"Order": (restarted, fields[restarted])})
    client = contextlib.nullcontext(SimpleNamespace(layouts=layouts, reach_process=reached))
    monkeypatch.setattr(code_check, "TopologyClient", lambda _home: client)
    reports = {name: {"interfaces": {"hello.greeter": msgspec.to_builtins(each)}} for name, each in interfaces.items()}
    topology = built(node("a", to="b"), node("b"))

    verdict = compare_layouts(NO_HOME, topology, [restarted], CodeSurvey(reports, {}, set()), imported)

    assert len(verdict.misfits) == 1


@pytest.mark.parametrize(
    ("name", "restarted", "count"),
    [("Put", "a", 1), ("Put", "b", 0), ("Put", "ab", 1), ("Put answer", "a", 0), ("Put answer", "b", 1)],
)
def test_a_wider_type_gives_a_warning_only_where_new_code_writes_it(monkeypatch, name, restarted, count) -> None:
    interfaces = {"a": KindInterface((), {"to": ("Put",)}), "b": KindInterface(("Put",))}

    async def layouts(_process: str, **_options: bool) -> dict[str, bytes]:
        return {name: layout_of(int).text}

    new = code_check.NewCode(
        {each: interfaces[each] for each in restarted}, {name: (restarted[0], layout_of(int | str))}
    )
    client = contextlib.nullcontext(SimpleNamespace(layouts=layouts, reach_process=reached))
    monkeypatch.setattr(code_check, "TopologyClient", lambda _home: client)
    reports = {node: {"interfaces": {"hello.greeter": msgspec.to_builtins(each)}} for node, each in interfaces.items()}

    verdict = compare_layouts(NO_HOME, PAIR, list(restarted), CodeSurvey(reports, {}, set()), new)

    assert (len(verdict.warnings), verdict.misfits, verdict.in_turns) == (count, [], [])
