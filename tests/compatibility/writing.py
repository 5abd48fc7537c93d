"""Writes an archive of all that one release stores: `python -m tests.compatibility.writing 0.8.0 [0.9.0]`.

A second release opens the folder of the first, and adds to it. An archive in `releases/` never changes. It has the
application, its folder `.zactor` with state, logs and recordings, and a backup and an export if the release had them.
`test_releases.py` knows the content.
"""

from __future__ import annotations

import sys
import tarfile
import tempfile
import time
from pathlib import Path

from tests.cli.transcript import Place
from tests.support.older import unpacked
from zactor.version import major_and_minor

ARCHIVES = Path(__file__).with_name("releases")

NODES = {
    0: """
  raft: {kind: raft.peer, replicas: 3, links: {peers: raft}, settings: {machine: kv.store}}
  paxos: {kind: paxos.peer, replicas: 3, links: {peers: paxos}, settings: {machine: kv.store}}
  acceptor: {kind: paxos.acceptor, replicas: 1, links: {acceptors: acceptor, peers: roles}}
  roles: {kind: paxos.replica, replicas: 1, links: {acceptors: acceptor, peers: roles}, settings: {machine: kv.store}}
  metadata: {kind: files.metadata, links: {servers: store}, settings: {copies: 1}}
  store: {kind: files.server, settings: {capacity: 1GiB}}""",
    1: """
  ledger: {kind: ./kept.py:Ledger, links: {audit: audit}}
  audit: {kind: ./kept.py:Audit}""",
    2: """
  carts: {kind: ./kept.py:Cart, shards: 2, copies: 3, links: {audit: audit}}
  trips: {kind: ./kept.py:Trip, shards: 1, copies: 1}""",
    3: """
  crm: {kind: entities.limit, settings: {at_once: 2}}
  jobs: {kind: ./kept.py:Job, shards: 1, copies: 1, links: {crm: crm}}""",
    6: """
  catcher: {kind: ./kept.py:Catcher, shards: 1, links: {others: catcher}}""",
    7: """
  cases: {kind: ./kept.py:Cases}""",
}
"""The nodes that each release, by its minor number, has added."""

SOURCE = {
    1: """
import dataclasses, enum
from zactor import Actor, Message, Ref, Table, on

class Size(enum.Enum):
    SMALL = 1
    LARGE = 2

@dataclasses.dataclass(frozen=True)
class Item:
    name: str
    size: Size

class Add(Message[None]):
    name: str

class Remind(Message[None]):
    name: str

class Note(Message[None]):
    item: Item

class Show(Message[str]):
    pass

class Audit(Actor, durable=True):
    def on_start(self) -> None:
        self.notes = []

    @on
    def note(self, message: Note) -> None:
        self.notes = [*self.notes, message.item]

    @on
    def show(self, message: Show) -> str:
        return " ".join(sorted(f"{each.name}:{each.size.name}" for each in self.notes))

class Ledger(Actor, durable=True):
    audit: Ref[Note]

    def on_start(self) -> None:
        self.items = []
        self.rows = Table()

    @on
    def add(self, message: Add) -> None:
        self.items = [*self.items, Item(message.name, Size.LARGE)]
        self.rows[message.name] = Item(message.name.upper(), Size.SMALL)

    @on
    def remind(self, message: Remind) -> None:
        self.tell(self.audit, Note(item=Item(f"{message.name}-outbox", Size.SMALL)))
        self.after(20, Add(name=f"{message.name}-timer"))

    @on
    def show(self, message: Show) -> str:
        return " ".join(sorted(f"{each.name}:{each.size.name}:{self.rows[each.name].name}" for each in self.items))
""",
    2: """
from zactor import Workflow

class Cart(Ledger, durable=True, keyed=True):
    pass

class Go(Message[None]):
    pass

def pack(name: str) -> Item:
    with open("steps", "a") as steps:
        steps.write(f"{name}\\n")
    return Item(name, Size.LARGE)

class Begin(Message[str]):
    name: str

class Trip(Workflow):
    async def run(self, message: Begin) -> str:
        item = await self.step(pack, message.name)
        await self.receive(Go)
        return f"{item.name}:{item.size.name}"
""",
    3: """
from zactor import Limit

class Job(Workflow):
    crm: Limit

    async def run(self, message: Begin) -> str:
        first = await self.step(pack, message.name, limit=self.crm)
        self.emit("packed")
        await self.receive(Go)
        second = await self.step(pack, f"{message.name}-again", limit=self.crm)
        return f"{first.name} {second.name}"
""",
    6: """
import collections
import numpy
from zactor import Cron, Keyed, Secret

def note(text: str) -> str:
    return text

class Catcher(Workflow):
    "Gives the texts of zactor's errors to steps, so that its history depends on them."

    others: Keyed[Begin]

    async def run(self, message: Begin) -> str:
        class Local(Message[None]):
            pass

        caught = []
        for call in (
            lambda: self.others["k" * 5000],
            lambda: self.others[1.5],
            lambda: self.others["\\ud800"],
            lambda: self.tell(self.ref, 1),
            lambda: self.step(note, "", retries=-1),
            lambda: self.sleep("soon"),
            lambda: self.receive(int),
            lambda: self.continue_as_new(Go()),
            lambda: self.spawn(Actor),
            lambda: self.emit(self),
            lambda: self.emit("\\ud800"),
            lambda: self.emit(Local()),
            lambda: self.emit(collections.defaultdict(lambda: 1)),
            lambda: self.emit(numpy.array([None])),
            lambda: Cron(5),
            lambda: Cron("*/90 * * * *"),
            lambda: Secret(5),
        ):
            try:
                call()
            except Exception as error:
                caught.append(await self.step(note, str(error)))
        await self.step(pack, "caught")
        await self.receive(Go)
        return f"{len(caught)} errors"
""",
    7: """
from typing import Any, NamedTuple
from pydantic import BaseModel

class Transfer(NamedTuple):
    payer: str
    payee: str

class Case(BaseModel):
    size: Size
    transfer: Transfer
    comment: str = ""

class Put(Message[None]):
    case: Case
    loose: Any

class Cases(Actor, durable=True):
    def on_start(self) -> None:
        self.cases = []

    @on
    def add(self, message: Add) -> None:
        put = Put(case=Case(size=Size.LARGE, transfer=Transfer(message.name, "bob")), loose=Size.SMALL)
        self.put(put)
        self.after(20, put)

    @on
    def put(self, message: Put) -> None:
        self.cases = [*self.cases, (message.case, message.loose)]

    @on
    def show(self, message: Show) -> str:
        return " ".join(f"{each.transfer.payer}:{each.size.name}:{loose.name}" for each, loose in self.cases)
""",
}
"""The parts of `kept.py` that each release has added."""

FILES = {
    4: """
import sys
from nodes.files import Files
name = sys.argv[1]
files = Files("kept")
files.copy(f"/{name}/large", f"/{name}/log")
files.append(b"line\\n", f"/{name}/log")
files.snapshot(f"/{name}", name)
files.append(b"later\\n", f"/{name}/log")
""",
    5: """
open(f"{name}.id", "w").write(str(files.stat(f"/{name}/small").id))
""",
    6: """
from nodes.files.clients.splicing_user import TrialSplice
files.hard_link(f"/{name}/small", f"/{name}/linked")
files.set_xattrs(f"/{name}/small", {b"user.a": b"b"})
old = files.copy(f"/{name}/large", f"/{name}/spliced")
files.run(lambda client: TrialSplice(old.size, old.size, [(9, b"new")]).store(client, old))
assert files.content(f"/{name}/spliced").ranges
""",
}
"""The parts of a script for what only the Python client of the file system can do."""

LARGE = bytes(range(256)) * 1_000

STORES = ("raft", "paxos", "roles")


def minor_of(release: str) -> int:
    return major_and_minor(release)[1]


def up_to(minor: int, parts: dict[int, str]) -> str:
    return "".join(part for since, part in parts.items() if since <= minor)


def use(place: Place, code: Path, minor: int, name: str) -> None:
    """Start the topology with the zactor in `code`, store values called `name`, and stop it."""

    def python(line: str) -> None:
        done = place.shell(f"PYTHONPATH={code} {sys.executable} -P {line}")
        assert done.code == 0, f"{line}: {done.err}"

    def zactor(*lines: str, since: int = 0) -> None:
        for line in lines if since <= minor else ():
            python(f"-m zactor.cli.main {line}")

    zactor("up -d topology.yaml --timeout 60s")
    for store in STORES:
        zactor(f"kv put -n {store} {name}-early 1")
    zactor("raft snapshot raft/0", "raft snapshot raft/1")
    for store in STORES:
        zactor(f"kv put -n {store} {name}-late 2")
    if name == "first":
        zactor("raft remove raft/2", since=6)
    zactor(f"fs mkdir /{name}", f"fs put small large /{name}")
    zactor(f"ask ledger Add name={name}", since=1)
    zactor(f"ask carts:a Add name={name}", f"ask carts:erased-{name} Add name=Quokka", since=2)
    zactor(f"state erase carts:erased-{name} --yes", f"send trips:{name} Begin name=trip-{name}", since=2)
    zactor(f"send jobs:{name} Begin name=job-{name}", since=3)
    zactor(f"send catcher:{name} Begin name=none", since=6)
    time.sleep(2)
    zactor("workflow pause crm:paused", since=4)
    zactor(f"state save ledger {name}.export", "stop audit", f"ask ledger Remind name={name}", since=1)
    zactor(f"ask carts:a Remind name={name}-cart", since=2)
    zactor(f"ask cases Add name={name}", since=7)
    if script := up_to(minor, FILES):
        (place.folder / "fill.py").write_text(f"{script}files.close()\n")
        python(f"fill.py {name}")
    zactor("down")
    zactor(f"save {name}.backup -t topology.yaml", since=1)


def write(releases: list[str]) -> None:
    minor = minor_of(releases[0])
    place = Place(has_own_code=True)
    folder = place.folder
    known = set(folder.iterdir()) - {folder / "topology.yaml"}
    try:
        (folder / "topology.yaml").write_text(f"name: kept\nnodes:{up_to(minor, NODES)}\n")
        (folder / "kept.py").write_text(up_to(minor, SOURCE))
        (folder / "small").write_text("small\n")
        (folder / "large").write_bytes(LARGE)
        with tempfile.TemporaryDirectory() as codes:
            for release, name in zip(releases, ("first", "second"), strict=False):
                use(place, unpacked(release, Path(codes)), minor, name)
        with tarfile.open(ARCHIVES / f"{'+'.join(releases)}.tar.xz", "x:xz") as archive:
            for path in sorted(set(folder.iterdir()) - known - {folder / "fill.py", folder / "__pycache__"}):
                archive.add(path, path.name, filter=_if_kept)
    finally:
        place.close()


def _if_kept(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leave out sockets, links to them, and most recordings, which are large."""
    name = member.name.rpartition("/")[2]
    is_spare = name.endswith(".rec") and not name.startswith(("raft.0.", "ledger.", "trips."))
    return None if is_spare or not (member.isfile() or member.isdir()) else member


if __name__ == "__main__":
    write(sys.argv[1:])
