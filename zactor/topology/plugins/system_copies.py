"""The files of `zactor new NAME --copy raft`: a shipped system as a plugin of the user, with a trial and a test."""

from __future__ import annotations

import ast
import importlib
import re
from collections.abc import Mapping
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

from zactor.topology.plugins import registry
from zactor.version import VERSION


class System(NamedTuple):
    """A system that can be copied: its name in prose, and the class of its peers in `actor.py`."""

    title: str
    peer: str


SYSTEMS = {"raft": System("Raft", "RaftPeer"), "paxos": System("Paxos", "PaxosPeer")}

_TABLES = {
    "COMMANDS": registry.COMMANDS_GROUP,
    "INVARIANTS": registry.INVARIANTS_GROUP,
    "JUDGES": registry.JUDGES_GROUP,
}
"""The tables of a shipped package, with the groups of entry points that stand for them in an installed one."""


def copy_of(system: str, words: Mapping[str, str]) -> dict[str, str]:
    """Return the text of each file of a copy, by its path. `words` has the values for the capitals in `FILES`."""
    module = words["MODULE"]
    package = importlib.import_module(f"{registry.SHIPPED}.{system}")
    folder = Path(package.__path__[0])
    sources = {
        path.relative_to(folder).as_posix(): _renamed(path.read_text("utf-8"), system, module, package)
        for path in sorted(folder.rglob("*.py"))
    }
    values = {
        **words,
        "TITLE": SYSTEMS[system].title,
        "PEER": SYSTEMS[system].peer,
        "SYSTEM": system,
        "RELEASE": VERSION,
        "ENTRY_POINTS": _renamed(_entry_points(package), system, module, package),
        "INVARIANT": package.INVARIANTS[f"{system}.is_safe"].rpartition(":")[2],
        "ROWS": "\n".join(f"| `{name}` | {_subject(text)} |" for name, text in sources.items()),
    }
    files = {path.replace("MODULE", module): fill(text, values) for path, text in FILES.items()}
    first, _, rest = sources["__init__.py"].partition("\nfrom .")  # the check comes before each private import
    sources["__init__.py"] = f"{first}\nfrom . import pinned as pinned\nfrom .{rest}"
    return files | {f"{module}/{name}": text for name, text in sources.items()}


def fill(text: str, words: Mapping[str, str]) -> str:
    """Replace the words in capitals in the text of a new project's file."""
    return re.sub("|".join(words), lambda found: words[found[0]], text)


def _renamed(text: str, system: str, module: str, package: ModuleType) -> str:
    """Give the modules, the command, the kinds and the checks of a system the name of the copy.

    `paxos.learner` may also be an attribute of a variable. So such a name counts only after a quote.
    """
    names = [name for table in ("KINDS", *_TABLES) for name in getattr(package, table, {})]
    quoted = rf"(?<=[\"'`])({'|'.join(map(re.escape, names))})(?=[\"'`])"
    text = re.sub(quoted, lambda found: module + found[0].removeprefix(system), text)
    writer = f'(?<=writer = "){SYSTEMS[system].title}'  # advice for operators takes the command's name from there
    return re.sub(rf"\b{package.__name__}\b|(?<=\bzactor ){system}\b|{writer}", module, text)


def _entry_points(package: ModuleType) -> str:
    parts = []
    for table, group in _TABLES.items():
        if rows := [f'"{name}" = "{where}"' for name, where in getattr(package, table, {}).items()]:
            parts.append("\n".join([f'[project.entry-points."{group}"]', *rows]))
    return "\n\n".join(parts)


def _subject(source: str) -> str:
    """Return the first paragraph of a module's docstring, which names its part of the paper."""
    return " ".join((ast.get_docstring(ast.parse(source)) or "").partition("\n\n")[0].split())


FILES = {
    "README.md": """\
# NAME

This is a copy of zactor's TITLE, for you to change. Its group runs a key-value store.

    ZACTOR sim trial.yaml              # search for faults that break it; run this after each change
    INSTALL pytest -e .
    PYTHON -m pytest
    ZACTOR up -d
    ZACTOR kv put greeting hello
    ZACTOR MODULE status
    ZACTOR down

The installation adds the command `zactor MODULE`, and names such as the kind `MODULE.peer` and the invariant
`MODULE.is_safe`. With these, another topology can run the copy, also beside the original. The topologies here name
files instead, and so need no installation. A node whose `kind` you change keeps its state only by `up --adopt-state`.

For a lesson that breaks a copy on purpose, run `ZACTOR new examples --examples`, and read `LESSONS.md` there.

**The copy works only with zactor RELEASE.** It imports private names of zactor, which any release may change. To move
to another release, make a new copy with that release, and carry your changes over.

## The files of `MODULE/`

`ZACTOR help SYSTEM` is the manual of the original.

| file | its part |
| --- | --- |
ROWS
""",
    "MODULE/pinned.py": '''"""Refuses another release of zactor, since any release may change private names."""

from zactor.version import VERSION

WRITTEN_BY = "RELEASE"

if VERSION != WRITTEN_BY:
    raise ImportError(
        f"this copy of TITLE uses private names of zactor {WRITTEN_BY}, but {VERSION} is installed. Make a "
        "new copy and carry your changes over, or change WRITTEN_BY at your own risk"
    )
''',
    "topology.yaml": """\
# A key-value store on three peers of this copy.
name: NAME
nodes:
  kv:
    kind: ./MODULE/actor.py:PEER
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store}
try: [zactor kv put greeting hello, zactor kv get greeting, zactor MODULE status]
""",
    "trial.yaml": """\
# The same peers in the simulator, which searches for faults that break them.
name: NAME
nodes:
  kv:
    kind: ./MODULE/actor.py:PEER
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store, heartbeat: 100ms, election_timeout: 300ms, lease: 5s}
    restart: {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
peer_timeout: 1s
sim:
  workload: kv.workload
  clients: 2
  settings: {groups: 1, rest_ms: 300}
  judges: [linearizable, ./MODULE/invariants.py:INVARIANT]  # what the clients see, and the paper's safety properties
  settles: [./MODULE/invariants.py:agree]  # after the faults, all peers come to the same state
""",
    "tests/test_MODULE.py": '''from __future__ import annotations

from pathlib import Path
from typing import Any

from nodes.kv import KvClient
from zactor import Actor, Refs, method
from zactor.testing import Simulated

from MODULE.invariants import INVARIANT

TOPOLOGY = Path(__file__).parents[1] / "topology.yaml"


class User(Actor):
    """A client of the store."""

    store: Refs[Any]

    def on_start(self) -> None:
        self.client = KvClient(self, self.store, give_up_s=30)

    @method
    async def put(self, key: bytes) -> None:
        await self.client.put(key, b"there")

    @method
    async def has(self, key: bytes) -> bool:
        return await self.client.get(key) is not None


def test_writes_outlast_a_loss_of_power_at_each_peer(simulated: Simulated) -> None:
    """Run it under many seeds with --zactor-seeds 20."""
    peers = ["kv/0", "kv/1", "kv/2"]
    simulated.add_topology(TOPOLOGY)
    simulated.add("user", User, store=peers)
    simulated.add_invariant(INVARIANT)

    for peer in peers:
        simulated.ask("user", User.put(peer.encode()), 60)
        simulated.power(peer)

    assert all(simulated.ask("user", User.has(peer.encode()), 60) for peer in peers)
''',
    "pyproject.toml": """\
[build-system]
requires = ["setuptools>=77"]
build-backend = "setuptools.build_meta"

[project]
name = "NAME"
version = "0.1.0"
requires-python = ">=3.11"
# This copy needs zactor==RELEASE, since it imports private names. MODULE/pinned.py checks that. A dependency would not
# do: zactor is on no package index, so pip could fetch a stranger's package of that name.
dependencies = []

[project.entry-points."zactor.nodes"]
MODULE = "MODULE:KINDS"

ENTRY_POINTS

[tool.setuptools.packages.find]
include = ["MODULE*"]

[tool.pytest.ini_options]
pythonpath = ["."]
testpaths = ["tests"]
""",
    ".gitignore": ".zactor/\n__pycache__/\n*.egg-info/\n",
}
"""The files beside the copied source. Each word in capitals stands for a value of `copy_of`."""
