"""`new`: writes a starter project, which runs and passes its tests unchanged."""

from __future__ import annotations

import importlib.util
import keyword
import os
import re
import shlex
import shutil
import sys
from pathlib import Path
from typing import Annotated

import typer

from zactor.cli.common import DEFAULT_FILE, LOAD_S_MAX, HttpOption, say, write_file
from zactor.cli.examples import example_files
from zactor.cli.main import stand_ins
from zactor.errors import UserError
from zactor.live.home.folders import command_name
from zactor.live.interpreter.time_limit import time_limit
from zactor.topology.model import file_and_class
from zactor.topology.plugins import registry
from zactor.topology.plugins.apart import apart
from zactor.topology.plugins.libraries import LIBRARIES, installer, lack_of
from zactor.topology.plugins.system_copies import SYSTEMS, copy_of, fill
from zactor.values.texts.text import did_you_mean, shown

app = typer.Typer()

_NAME = re.compile(r"[a-z]([a-z0-9_-]{0,30}[a-z0-9])?")

FOR_TESTS = {name: name for name in ("pytest", "fastapi", "httpx")}
"""The packages that the tests of a new project need, by their modules."""
FOR_TESTS |= {each.module: each.requirement for each in LIBRARIES if "http" in each.extras}


@app.command()
def new(
    name: Annotated[str, typer.Argument(metavar="NAME", help="The name of the plugin and of its folder.")] = "",
    examples: Annotated[
        bool, typer.Option("--examples", help="Copy the example topologies into the folder instead.")
    ] = False,
    source: Annotated[
        Path | None,
        typer.Option("--from", metavar="FILE", help="Only write a topology file for the actors of this Python file."),
    ] = None,
    http: HttpOption = None,
    system: Annotated[
        str | None,
        typer.Option("--copy", metavar="SYSTEM", help="Make the plugin a copy of raft or paxos, for you to change."),
    ] = None,
) -> None:
    """Create a project in a new folder: a plugin, a topology, and tests in virtual time and under faults.

    `new --from counter.py` only writes a topology file, with the nodes that `up counter.py` would run. The file is
    placed beside `counter.py`, and is called `topology.yaml` unless you give a NAME. The nodes keep their state when
    you switch to the new file.

    `new my_raft --copy raft` writes the source of zactor's Raft under your name, with a topology, a trial and a test.
    The copy works only with this release of zactor.
    """
    if system is not None and (examples or source is not None):
        raise UserError("--copy writes a plugin, and so goes with neither --examples nor --from")
    if system is not None and system not in SYSTEMS:
        raise UserError(f"--copy takes {' or '.join(SYSTEMS)}, not {system!r}.{did_you_mean(system, SYSTEMS)}")
    if source is not None and examples:
        raise UserError("--from writes a topology, and --examples copies the example topologies; give only one of them")
    if source is not None:
        _write_topology(source, name or DEFAULT_FILE.name, http)
        return
    if not name or http is not None:
        raise UserError(
            "expected a NAME such as word-count for a new plugin, or --from FILE to write a topology file; --http "
            "works only with --from"
        )
    folder = Path(name)
    if folder.exists():
        raise UserError(f"{folder} exists already: choose another name, or remove it")
    if examples:
        _copy_examples(folder)
        return
    module = name.replace("-", "_")  # Python can import no name with a dash
    _check(name, module)
    if system is not None and module in stand_ins():
        raise UserError(f"`zactor {module}` is a command already, and a copy has a command of its name: choose another")
    command = command_name()
    words = {  # the README is read inside the new folder
        "NAME": name,
        "MODULE": module,
        "PACKAGES": shlex.join(FOR_TESTS.values()),
        "PYTHON": "python" if _python() == "python" else shlex.quote(sys.executable),
        "ZACTOR": shlex.quote(os.path.abspath(command)) if os.sep in command else command,
    }
    words["INSTALL"] = installer(words["PYTHON"])
    files = (
        {file.replace("MODULE", module): fill(text, words) for file, text in FILES.items()}
        if system is None
        else copy_of(system, words)
    )
    _write_project(folder, files)
    python = shlex.quote(_python())
    for file in dict.fromkeys(f"{module}/" if each.startswith(f"{module}/") else each for each in files):
        typer.echo(f"{folder}/{file}")
    typer.echo("try:")
    if system is not None:
        typer.echo(f"  {command} sim {folder}/trial.yaml\n  {installer(python)} -e ./{folder}")
        typer.echo(f"  {command} up -d {folder}/topology.yaml\n  {command} {module} status")
        return
    too_old = {each.module for each in LIBRARIES if lack_of(each)}
    if missing := [each for each in FOR_TESTS if each in too_old or importlib.util.find_spec(each) is None]:
        typer.echo(f"  {installer(python)} {shlex.join(FOR_TESTS[each] for each in missing)}")
    typer.echo(f"  {python} -m pytest {folder}\n  {command} up {folder}/topology.yaml")


def _write_project(folder: Path, files: dict[str, str]) -> None:
    """Write texts by their paths into a new folder, or else leave nothing."""
    try:
        folder.mkdir()
    except OSError as problem:
        raise UserError(f"{folder}: cannot be made: {problem.strerror}") from None
    try:
        for file, text in files.items():
            (folder / file).parent.mkdir(parents=True, exist_ok=True)
            (folder / file).write_text(text, "utf-8")
    except BaseException as problem:
        shutil.rmtree(folder, ignore_errors=True)
        if isinstance(problem, OSError):
            raise UserError(f"{problem.filename or folder}: cannot be written: {problem.strerror}") from None
        raise


def _write_topology(source: Path, name: str, http_port: int | None) -> None:
    """Write the topology of a Python file into the same folder, since the state is kept beside a topology's file."""
    file, chosen = file_and_class(source)
    if file.suffix != ".py":
        raise UserError(f"--from takes a Python file with actor classes, such as counter.py; found {source}")
    written = Path(name if name.endswith((".yaml", ".yml")) else f"{name}.yaml")
    if written.parent != Path() and written.parent.resolve() != file.parent.resolve():
        raise UserError(
            f"{name}: the topology file must be in the same folder as {file}, so give a file name without a folder. "
            "zactor stores state next to the file that you run. From another folder, the actors would not find their "
            "existing state"
        )
    path = file.with_name(written.name)
    if path.exists():
        raise UserError(
            f"{path} exists already: remove it, or name another file: zactor new other.yaml --from {source}"
        )
    with time_limit(LOAD_S_MAX, f"the import of {file} does not finish; move its work under `if __name__ == ...`"):
        text, open_links = apart(_topology_of, file, chosen, http_port)
    write_file(path, [text.encode()], mode=0o666)
    typer.echo(path)
    for link in open_links:
        say(f"{path}: {link}; edit that file to choose the link's target")
    typer.echo(f"try:\n  {command_name()} up {shlex.quote(str(path))}")


def _topology_of(file: Path, chosen: str, http_port: int | None) -> tuple[str, list[str]]:
    """Return the text of a Python file's topology, and a sentence for each link that several nodes fit."""
    from zactor.topology.python_file import PythonTopology  # reading YAML takes a while to import

    found = PythonTopology(file, chosen, http_port)
    links = found.open_links().items()
    return found.text(), [f"{' and '.join(targets)} fit the link {role} of {node}" for (node, role), targets in links]


def _copy_examples(folder: Path) -> None:
    """Copy `configs`, which a wheel has inside the package, and a checkout beside it."""
    package = Path(__file__).parents[2]
    source = package / "configs" if (package / "configs").is_dir() else package.with_name("configs")
    quickstart = shlex.quote(str(folder / "quickstart.yaml"))
    folder.mkdir(parents=True)
    for path in example_files(source):
        copy = folder / path.relative_to(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        # The examples suggest uploading the checkout's README, which the copy lacks.
        copy.write_bytes(path.read_bytes().replace(b"fs put README.md", b"fs put " + os.fsencode(quickstart)))
        typer.echo(copy)
    typer.echo(f"try:\n  {command_name()} up -d {quickstart}")


def _python() -> str:
    """Return the shortest command for this Python. Folders are compared, since a venv's Python is only a link."""
    found = shutil.which("python")
    own = Path(sys.executable)
    return "python" if found is not None and Path(found).parent.samefile(own.parent) else shown(own)


def _check(name: str, module: str) -> None:
    if _NAME.fullmatch(name) is None or keyword.iskeyword(name):
        expected = (
            "at most 32 characters from a-z, 0-9, - and _, beginning with a letter, not ending in - or _, and not a "
            "Python keyword"
        )
        raise UserError(f"expected a name such as word-count: {expected}; found {name!r}")
    taken = {kind.partition(".")[0] for kind in apart(registry.names)}
    if module in taken or module in sys.stdlib_module_names or importlib.util.find_spec(module) is not None:
        owner = "another plugin" if module in taken else "a module of Python or of an installed package"
        raise UserError(f"{name!r} is the name of {owner}: choose another one")


FILES = {
    "MODULE.py": '''"""Two kinds: a counter, and a front that has several of them count."""

from __future__ import annotations

from zactor import Actor, Refs, method


class Counter(Actor):
    """Counts. It begins with `first`."""

    first: int = 0

    def on_start(self) -> None:
        self.total = self.first

    @method
    def add(self, amount: int = 1) -> int:
        """Add to the sum, and return it."""
        self.total += amount
        self.log.info("added", amount=amount, count=self.total)
        return self.total


class Front(Actor):
    """Has all of its counters count."""

    counters: Refs[Counter]

    @method
    async def add_to_all(self, amount: int = 1) -> int:
        """Add to each counter, and return the sum over all counters."""
        total = 0
        for counter in self.counters:
            total += await self.ask(counter, Counter.add(amount=amount))
        return total


KINDS: dict[str, type[Actor]] = {"MODULE.counter": Counter, "MODULE.front": Front}
''',
    "topology.yaml": """\
# A front and two counters, each in a process of its own.
name: NAME
nodes:
  front:
    kind: ./MODULE.py:Front
    links: {counters: counter}
  counter:
    kind: ./MODULE.py:Counter
    replicas: 2
    settings: {first: 10}
try: [zactor ask front add_to_all amount=5, zactor logs, zactor why front]
""",
    "tests/test_MODULE.py": '''from __future__ import annotations

from pathlib import Path

import pytest
from zactor import AskTimeout, ConnectionLost
from zactor.testing import Simulated, Stage

from MODULE import Counter, Front

TOPOLOGY = Path(__file__).parents[1] / "topology.yaml"


def test_a_counter_counts(virtual: Stage) -> None:
    counter = virtual.add("counter", Counter, first=40)

    assert virtual.ask(counter, Counter.add()) == 41
    assert virtual.ask(counter, Counter.add(amount=2)) == 43
    assert [event["count"] for event in virtual.logged("added", counter)] == [41, 43]


def test_the_front_has_all_of_them_count(virtual: Stage) -> None:
    virtual.add_topology(TOPOLOGY)

    assert virtual.ask("front", Front.add_to_all(amount=5)) == 30


def test_a_route_reaches_the_actors(virtual: Stage) -> None:
    pytest.importorskip("fastapi", reason="README.md names the packages for the app")
    virtual.add_topology(TOPOLOGY.with_name("web.yaml"))
    web = virtual.asgi("web")

    assert web.post("/add", params={"amount": 5}).json() == {"total": 30}
    assert web.post("/add", params={"amount": "five"}).status_code == 422


def test_nothing_is_counted_twice_whatever_happens(simulated: Simulated) -> None:
    """Run it under many seeds with --zactor-seeds 100."""
    simulated.add_topology(TOPOLOGY)
    simulated.settle()

    simulated.allow_failures((AskTimeout, ConnectionLost), "front")  # any other exception fails the test
    simulated.trouble(10.0, "kill", "partition")
    for _ in range(5):
        simulated.tell("front", Front.add_to_all())
        simulated.run(2.0)
    simulated.heal()
    simulated.run(10.0)

    for name in ("counter/0", "counter/1"):
        assert 10 <= simulated.actor(name).total <= 15
''',
    "MODULE_trial.py": '''"""The clients of `zactor sim trial.yaml`."""

from zactor import Failure, Refs, Workload

from MODULE import Counter


class Adder(Workload):
    """Adds to any counter, and checks the answer."""

    counters: Refs[Counter]

    async def run(self) -> None:
        while True:
            operation = self.invoke("add", 1)
            try:
                total = await self.ask(self.rng.choice(self.counters), Counter.add())
            except Failure as failure:
                self.unknown(operation, failure)
            else:
                self.answered(operation, total)
                if total <= 10:
                    self.bad_answer(f"a counter began with 10, and has {total} after an addition")
            await self.sleep(0.1)
''',
    "trial.yaml": """\
# The same nodes in the simulator, which searches for faults that break them.
include: topology.yaml
sim:
  workload: ./MODULE_trial.py:Adder
""",
    "MODULE_web.py": '''"""An app of FastAPI in front of the actors."""

from fastapi import FastAPI

from MODULE import Front

app = FastAPI()


@app.post("/add")
async def add(amount: int = 1) -> dict[str, int]:
    return {"total": await app.state.zactor.ask("front", Front.add_to_all(amount=amount))}
''',
    "web.yaml": """\
# The same nodes, with the app at http://localhost:8000.
include: topology.yaml
nodes:
  web:
    kind: gateway.asgi
    links: {nodes: front}
    settings: {app: "./MODULE_web.py:app"}
try: [curl -X POST localhost:8000/add]
""",
    "pyproject.toml": """\
[build-system]
requires = ["setuptools>=77"]
build-backend = "setuptools.build_meta"

[project]
name = "NAME"
version = "0.1.0"
requires-python = ">=3.11"
dependencies = [] # zactor is on no package index: install it first, and this project beside it

[project.entry-points."zactor.nodes"]
MODULE = "MODULE:KINDS" # once it is installed, its kinds are MODULE.counter and MODULE.front everywhere

[tool.setuptools]
py-modules = ["MODULE"]

[tool.pytest.ini_options]
pythonpath = ["."]
testpaths = ["tests"]
addopts = ["-ra"]
zactor_logging = true # processors, capture_logs and caplog see self.log

[tool.mypy]
strict = true
files = ["."]
""",
    "README.md": """\
# NAME

A front and two counters, to begin with: `MODULE.py` has the actors, `topology.yaml` wires them.

    INSTALL mypy PACKAGES
    PYTHON -m pytest                       # in virtual time, in one process
    PYTHON -m pytest --zactor-seeds 100    # under faults that 100 seeds draw
    PYTHON -m mypy
    ZACTOR sim trial.yaml --seeds 1..10    # with clients, and a search for the faults that do harm
    ZACTOR up --watch                      # in processes that load each save; then, in a second terminal:
    ZACTOR ask front add_to_all amount=5

`ZACTOR up --watch web.yaml` also serves the routes of `MODULE_web.py`.
`INSTALL -e .` makes the kinds known by name: `ZACTOR kinds MODULE.counter`.
`ZACTOR help plugins` goes on from here.
""",
    ".gitignore": ".zactor/\n__pycache__/\n",
}
"""The files of a new project, with `NAME` and `MODULE` for names, and `PYTHON`, `ZACTOR`, `INSTALL` for commands."""
