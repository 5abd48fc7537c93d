"""Where a node runs does not change what it does: the same programs in four placements."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

import zactor
from tests.live.running import eventually
from tests.live.running import zactor as command
from zactor.errors import ActorStopped, ConnectionLost, Failure, UserError
from zactor.testing import Simulated
from zactor.topology.plugins import registry

pytestmark = pytest.mark.extra

LIVE = [pytest.param(each, marks=pytest.mark.live) for each in ("apart", "shared", "inline")]
PLACEMENTS = [*LIVE, "simulated apart", "simulated shared"]

MESSAGES = """\
from zactor import Message

class Tax(Message[int]):
    pass

class End(Message[None]):
    fails: bool = False
"""

TILL = """\
from till_messages import End, Tax
from zactor import Actor, Supervision, on

class Till(Actor):
    supervision = Supervision(directives=((KeyError, "stop"),))

    @on
    def tax(self, message: Tax) -> int:
        {imports}
        return rates.PERCENT

    @on
    def end(self, message: End) -> None:
        if message.fails:
            raise KeyError("the end")
        self.stop()
"""

NODES = """\
name: tills
nodes:
  north: {kind: ./north/north_till.py:Till}
  south: {kind: ./south/south_till.py:Till}
  done: {kind: ./north/north_till.py:Till}
  broken: {kind: ./north/north_till.py:Till}
  again: {kind: ./north/north_till.py:Till, restart: {when: always, backoff: 10ms..20ms}}
"""


class Placed(NamedTuple):
    """A topology that runs."""

    ask: Callable[..., Any]
    kill: Callable[[str], object]
    until: Callable[[Callable[[], bool]], object]


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setattr(sys, "path", [*sys.path])
    yield tmp_path
    for name in list(sys.modules):
        if name.partition(".")[0] in ("north", "south", "rates", "north_till", "south_till", "till_messages"):
            del sys.modules[name]


def write(project: Path, placement: str, imports: str) -> Path:
    (project / "till_messages.py").write_text(MESSAGES)
    for folder, percent in (("north", 25), ("south", 7)):
        (project / folder).mkdir()
        (project / folder / "rates.py").write_text(f"PERCENT = {percent}\n")
        (project / folder / f"{folder}_till.py").write_text(TILL.format(imports=imports.format(folder=folder)))
    file = project / "tills.yaml"
    file.write_text(NODES + ("processes: {all: {nodes: ['*']}}\n" if placement.endswith("shared") else ""))
    return file


@contextlib.contextmanager
def placed(file: Path, placement: str, simulated: Simulated) -> Iterator[Placed]:
    if placement.startswith("simulated"):
        simulated.add_topology(file)
        simulated.begin()

        def until(condition: Callable[[], bool]) -> None:
            simulated.run(5.0)
            assert condition()

        yield Placed(simulated.ask, simulated.kill, until)
        return
    with zactor.launch(file, inline=placement == "inline") as client:
        yield Placed(client.ask, lambda node: command("kill", node, folder=file.parent), eventually)


def message(project: Path, name: str, **fields: object) -> Any:
    return registry.load(f"./till_messages.py:{name}", project)(**fields)


@pytest.mark.parametrize("placement", PLACEMENTS)
def test_imports_and_the_ends_of_nodes_are_the_same_everywhere(
    project: Path, placement: str, simulated: Simulated
) -> None:
    def tax(node: str) -> int | type[Failure]:
        try:
            return int(run.ask(node, message(project, "Tax")))
        except Failure as failure:
            return type(failure)

    with placed(write(project, placement, "from {folder} import rates"), placement, simulated) as run:
        assert (tax("north"), tax("south")) == (25, 7)
        run.ask("done", message(project, "End"))
        run.ask("again", message(project, "End"))
        with pytest.raises(Failure, match="the end"):
            run.ask("broken", message(project, "End", fails=True))
        run.until(lambda: tax("again") == 25)

        run.kill("north")
        run.until(lambda: (tax("north"), tax("again")) == (25, 25))

        # A node that was alone has taken its process with it.
        ended = ConnectionLost if placement == "apart" else ActorStopped
        assert (tax("done"), tax("broken")) == (ended, ended)
        if not placement.startswith("simulated"):
            assert "it does not run" in command("kill", "done", folder=project, code=1).stderr
            command("start", "done", folder=project)
            run.until(lambda: tax("done") == 25)


@pytest.mark.parametrize("placement", PLACEMENTS)
def test_a_node_gets_the_module_beside_its_file_or_is_refused(
    project: Path, placement: str, simulated: Simulated
) -> None:
    file = write(project, placement, "import rates")

    if placement == "apart":
        with placed(file, placement, simulated) as run:
            assert [run.ask(node, message(project, "Tax")) for node in ("north", "south")] == [25, 7]
        return
    simulated.allow_failures("south")  # a simulated process imports its code only when it starts
    said = r"_till.py:9 imports rates, and would get \S+/rates.py in the place of \S+/rates.py"
    with pytest.raises(UserError, match=said), placed(file, placement, simulated):
        pass
