"""What operators do to a file system: they take servers away, lose folders, and fill disks. In virtual time."""

from __future__ import annotations

import asyncio
from io import StringIO
from pathlib import Path
from random import Random
from typing import Any

import pytest

from nodes.files import cli_output
from nodes.files.clients import fsck
from nodes.files.clients.metadata import RENEW_S
from nodes.files.clients.source import SourceReader
from nodes.files.messages import LeaseExpired, NoRoom
from nodes.files.metaserver.actor import LEASE_LEAST_NS, Metadata
from nodes.files.metaserver.namespace import Namespace
from nodes.files.operations import Allocate, Begin, Configure, Create, Lead, Pin, Remove, Report, Stat, decode_outcomes
from tests.docs.pages import ROOT
from tests.nodes.files.conftest import System
from tests.nodes.files.machine import Machine
from zactor.errors import UserError
from zactor.kernel.queries.inspection import early_warnings
from zactor.kernel.queries.inspection import status as own_status
from zactor.message import encode
from zactor.replication.members.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.replication.messages import Unavailable
from zactor.replication.statemachine import Entry
from zactor.storage.setbacks import Setback, marking
from zactor.topology.costs import without_effect
from zactor.topology.read import read

pytestmark = pytest.mark.costly

SIZES = (1, 5_000, 60_000, 70_000, 300_000)


def content_of(size: int) -> bytes:
    return Random(size).randbytes(size)


def filled(**how: Any) -> System:
    system = System(**how)
    for size in SIZES:
        system.put(f"/{size}", content_of(size))
    return system


def check_files(system: System, copies: int = 2) -> None:
    for size in SIZES:
        assert system.get(f"/{size}") == content_of(size)
        system.check_copies(f"/{size}", copies)


def warnings(system: System, name: str = "metadata") -> set[str]:
    return set(early_warnings(system.virtual.processes[name].kernel.cells[name]))


def status(system: System, name: str) -> str:
    return str(own_status(system.virtual.processes[name].kernel.cells[name]))


def until_decided(system: System, message: Any) -> ResizeVerdict:
    for _ in range(200):
        verdict: ResizeVerdict = system.ask(message, "metadata")
        if verdict.word in ("yes", "no"):
            break
        system.run(0.1)
    return verdict


def link(system: System, *servers: str) -> None:
    system.virtual.processes["metadata"].kernel.following.change("metadata", "servers", servers)
    system.run(0.1)


def folder_of(system: System, name: str) -> dict[tuple[str, str], bytes]:
    return {key: bytes(file) for key, file in system.disk.files.items() if key[0] == name}


def put_back(system: System, name: str, folder: dict[tuple[str, str], bytes], *, is_known: bool = True) -> None:
    """Start a server with another folder. `is_known`: the launcher has noticed that."""
    system.kill(name)
    for key in folder_of(system, name):
        del system.disk.files[key]
    system.disk.files.update({key: bytearray(file) for key, file in folder.items()})
    for operation in marking(name, Setback("older" if folder else "lost", 1)) if is_known else ():
        system.disk.perform(operation)
    system.restart(name)


# --- servers go and come
@pytest.mark.parametrize("is_dead", [False, True])
def test_servers_are_drained_before_they_go_and_take_files_when_they_are_back(is_dead: bool) -> None:
    system, going = filled(servers=4), ("store/3",) if is_dead else ("store/2", "store/3")
    if is_dead:
        system.kill("store/3")

    assert (
        until_decided(system, MayGo(going=going)) == until_decided(system, LetGo(going=going)) == ResizeVerdict("yes")
    )
    link(system, *(name for name in system.servers if name not in going))
    for name in going[is_dead:]:
        system.kill(name)
    check_files(system)
    assert warnings(system) == set()

    for name in going:
        system.restart(name)
    link(system, *system.servers)
    system.run(3.0)
    assert [each.server for each in system.space().servers if each.room] == list(system.servers)
    assert until_decided(system, Welcome(coming=going)) == ResizeVerdict("yes")


@pytest.mark.parametrize(
    ("how", "says"), [({"servers": 2}, "lower `copies`"), ({"capacity": 400_000}, "too little for 2 copies")]
)
def test_a_server_stays_when_its_copies_have_no_place(how: dict[str, int], says: str) -> None:
    system = System(**how)
    for index in range(7):
        system.put(f"/{index}", content_of(66_000))

    verdict = until_decided(system, MayGo(going=("store/1",)))

    assert (verdict.word, says in verdict.text) == ("no", True)
    assert until_decided(system, MayGo(going=("store/1",), coming=("other",))).word == "yes"
    assert not any(each.is_leaving for each in system.space().servers)


def test_a_dead_server_with_a_last_copy_stays() -> None:
    system = filled(servers=2, copies=1)
    (holder,) = system.content("/1").chunks[0].servers
    system.kill(holder)
    system.run(35.0)

    for message in (MayGo(going=(holder,)), LetGo(going=(holder,))):
        assert "last copies" in until_decided(system, message).text
    assert "data_out_of_reach" in warnings(system)
    assert "out of reach" in status(system, "metadata")


def test_the_last_server_of_a_zone_goes_with_a_warning() -> None:
    system = System()
    for name, zone in zip(system.servers, "aab", strict=True):
        system.actors()[name].zone = zone
    system.run(3.0)
    system.put("/a", content_of(300_000))

    assert "same zone" in until_decided(system, MayGo(going=("store/2",))).text
    assert until_decided(system, LetGo(going=("store/2",))).word == "yes"
    system.check_copies("/a")


# --- folders that are lost or older
@pytest.mark.parametrize("state", ["state_outdated", "state_lost"])
def test_a_folder_that_is_behind_is_filled_again_and_is_degraded_until_then(state: str) -> None:
    system = System(servers=2)
    system.put("/gone", content_of(70_001))
    before = {} if state == "state_lost" else folder_of(system, "store/0")
    system.change(Remove("/gone"))
    for size in SIZES:
        system.put(f"/{size}", content_of(size))

    put_back(system, "store/0", before)
    system.run(0.5)
    assert (warnings(system), warnings(system, "store/0")) == ({"servers_unchecked"}, {state})
    system.run(30.0)

    assert warnings(system) == warnings(system, "store/0") == set()
    check_files(system)


def test_data_without_another_copy_is_out_of_reach_until_the_right_folder_is_back() -> None:
    system = filled(servers=1, copies=1)
    right = folder_of(system, "store/0")

    put_back(system, "store/0", {})
    system.run(40.0)
    leader = system.actors()["metadata"]
    assert isinstance(leader, Metadata)
    lines = cli_output.space_lines(system.space(), leader._leadership.health())
    assert ("incomplete" in lines[1], "6 chunks have no copy" in lines[-1]) == (True, True)
    assert "6 missing" in status(system, "store/0")
    assert warnings(system, "store/0") == {"state_lost"}

    put_back(system, "store/0", right)
    system.run(10.0)
    check_files(system, copies=1)
    assert warnings(system) == warnings(system, "store/0") == set()


def test_a_server_with_an_older_folder_is_degraded_until_the_lost_files_are_removed() -> None:
    system = filled(servers=1, copies=1)
    before = folder_of(system, "store/0")
    system.put("/later", b"x")

    put_back(system, "store/0", before, is_known=False)
    system.run(10.0)
    assert warnings(system, "store/0") == {"state_outdated"}

    system.change(Remove("/later"))
    system.run(5.0)
    assert warnings(system) == warnings(system, "store/0") == set()


@pytest.mark.parametrize("is_of_the_same_leader", [False, True])
def test_file_servers_delete_nothing_for_a_metadata_server_with_an_older_folder(is_of_the_same_leader: bool) -> None:
    system = System(servers=2)
    before = folder_of(system, "metadata")
    if not is_of_the_same_leader:  # then the next leader has the same fence as the last one
        put_back(system, "metadata", before, is_known=False)
    for size in SIZES:
        system.put(f"/{size}", content_of(size))
    system.run(3.0)
    right = folder_of(system, "metadata")

    put_back(system, "metadata", before, is_known=False)
    system.run(3.0)
    for name in system.servers:
        system.lose_power(name)
        system.restart(name)
    system.run(10.0)
    assert "state_outdated" in warnings(system)

    put_back(system, "metadata", right, is_known=False)
    system.run(5.0)
    check_files(system)
    assert warnings(system) == set()


def test_the_servers_of_another_file_system_are_degraded() -> None:
    system = filled(servers=2)
    right = folder_of(system, "metadata")

    put_back(system, "metadata", {}, is_known=False)
    system.run(3.0)
    assert warnings(system, "store/0") == {"state_lost"}

    put_back(system, "metadata", right, is_known=False)
    system.run(3.0)
    assert warnings(system, "store/0") == set()


def test_fewer_copies_are_not_kept_on_a_server_that_has_lost_them() -> None:
    system = filled(servers=2)
    system.kill("metadata")
    put_back(system, "store/0", {})
    system.settings |= {"copies": 1, "repair_after": 10**8}
    system.restart("metadata")
    system.run(60.0)

    check_files(system, copies=1)


def test_a_check_ends_when_the_metadata_is_out_of_reach() -> None:
    class Leaderless:
        async def content(self, path: str) -> None:
            raise Unavailable("nobody leads")

    with pytest.raises(Unavailable):
        asyncio.run(fsck._check_file(Leaderless(), "/a", 1, None, False, {}))


def test_an_index_of_the_wall_clock_leaves_room_for_inodes() -> None:
    namespace, index = Namespace(), 4_000_000_000_000_000  # microseconds, in the year 2096
    changes = [(Lead(),), (Create("/a"),)]
    _, made = namespace.apply(
        [Entry(index=index + at, session=at, time_ns=1, body=encode(each)) for at, each in enumerate(changes)]
    )

    assert decode_outcomes(made)[0].inode > 1 << 40


def test_a_put_ends_when_time_goes_back() -> None:
    machine = Machine()
    machine.do(Report("a", 1, "", 1 << 30, 0, 1 << 30), 0)
    machine.do(Configure(1, 1 << 20), 0)
    (inode,) = machine.do(Begin((None,))).inodes

    machine.namespace.rewound(1 << 50)

    with pytest.raises(LeaseExpired):
        machine.do(Allocate(inode, 1, 1))


def test_a_pin_ends_when_time_goes_back() -> None:
    """Seed 221 of the operators' trial: its `Unpin` was lost, and a file without content stayed for ever."""
    machine = Machine()
    inode = machine.do(Create("/a")).inode
    machine.do(Pin("/a"))
    machine.do(Remove("/a"))

    machine.namespace.rewound(1 << 50)

    assert inode not in machine.namespace.tables.leaves


def test_the_last_copy_is_kept_where_a_lost_log_has_moved_it() -> None:
    system = filled(servers=2, copies=1)
    holder, other = system.servers if system.content("/1").chunks[0].servers == ("store/0",) else system.servers[::-1]
    system.kill("metadata")
    before = folder_of(system, "metadata")
    system.restart("metadata")
    assert until_decided(system, LetGo(going=(holder,))).word == "yes"
    system.run(1.0)

    for name in system.servers:  # else they would refuse the older log
        system.kill(name)
    put_back(system, "metadata", before, is_known=False)
    for name in system.servers:
        system.restart(name)
    system.run(60.0)

    check_files(system, copies=1)
    assert system.content("/1").chunks[0].servers == (other,)


# --- room
def test_the_room_of_deleted_small_files_comes_back_and_capacity_is_a_bound() -> None:
    capacity, content = 8 << 20, content_of(60_000)
    system, sizes = System(servers=1, copies=1, capacity=capacity), []

    def fill(prefix: str) -> int:
        for count in range(1000):
            try:
                system.put(f"/{prefix}{count}", content)
            except NoRoom:
                break
            sizes.append(sum(len(file) for key, file in system.disk.files.items() if key[0] == "store/0"))
        return count

    gone = [Remove(f"/old{index}") for index in range(fill("old")) if index % 5 < 2]
    assert warnings(system, "store/0") == {"capacity_nearly_used"}
    system.change(*gone)
    system.run(12.0)

    assert warnings(system, "store/0") == set()
    assert fill("new") >= 0.9 * len(gone)
    assert max(sizes) < capacity * 1.04


def test_a_segment_with_one_tiny_file_is_not_written_again_and_again() -> None:
    system = System(servers=1, copies=1)
    system.put("/a", b"x")
    system.kill("store/0")
    system.restart("store/0")
    system.run(3.0)

    assert (system.events("segments_merged"), system.get("/a")) == ([], b"x")


def test_a_put_is_refused_at_once_when_too_few_servers_are_linked() -> None:
    system = System(servers=1)
    before_ns = system.virtual.now_ns

    with pytest.raises(NoRoom, match="lower `copies`"):
        system.put("/a", b"x")
    assert system.virtual.now_ns - before_ns < 10**9


# --- what users give
@pytest.mark.parametrize("source", [b"abc", bytearray(b"abc"), memoryview(b"abc")])
def test_bytes_are_a_source(source: Any) -> None:
    assert asyncio.run(SourceReader(source, None).read(9)) == b"abc"


@pytest.mark.parametrize("source", ["abc", Path("abc"), StringIO("abc"), ["abc"]])
def test_a_text_is_refused_as_a_source(source: Any) -> None:
    with pytest.raises(TypeError, match="bytes"):
        asyncio.run(SourceReader(source, None).read(9))


@pytest.mark.parametrize(
    ("node", "setting"),
    [
        *(
            ("metadata", each)
            for each in ("copies: 9", "chunk_size: 100KiB", "lease: 1ms", "repairs: 0", "heartbeat: 1s")
        ),
        ("store", "segment_size: 1KiB"),
    ],
)
def test_a_setting_beyond_its_limit_is_refused_with_its_line(node: str, setting: str) -> None:
    with pytest.raises(UserError, match=r"t\.yaml:2:.*expected"):
        read(f"include: s3.yaml\nnodes: {{{node}: {{settings: {{{setting}}}}}}}", ROOT / "configs" / "t.yaml")


@pytest.mark.parametrize(
    ("node", "setting", "words"),
    [
        ("metadata", "copies: 8", "no file can be stored"),
        ("metadata", "copies: 3, balance_rate: 1MiB", "`balance_rate` has no effect"),
        ("metadata", "lease: 1s", "at which clients renew"),
        ("metadata", "survey_every: 1ms", "keeps the servers busy"),
        ("store", "capacity: 10", "write it with a unit"),
        ("store", "capacity: 64MiB, segment_size: 32MiB", "at most 1MiB"),
        ("store", "scrub_every: 1ms", "without a pause"),
    ],
)
def test_a_setting_without_effect_is_named(node: str, setting: str, words: str) -> None:
    nodes = {"metadata": "files.metadata, links: {servers: store}", "store": "files.server, replicas: 3"}
    nodes[node] += f", settings: {{{setting}}}"
    text = "".join(f"  {name}: {{kind: {rest}}}\n" for name, rest in nodes.items())

    (line,) = without_effect(read(f"name: t\nnodes:\n{text}", ROOT / "configs" / "t.yaml"))

    assert line.startswith(f"warning: {node}: ")
    assert words in line
    assert LEASE_LEAST_NS == RENEW_S * 1e9


def test_du_asks_for_many_folders_at_once_and_has_no_limit_of_depth() -> None:
    class Folders:
        """A chain of 1,500 folders, of which the first has 300 more. Each has a file of one byte."""

        open = most = 0

        async def stat(self, path: str, follow: bool) -> Stat:
            return Stat("", 1, "folder", 0, 0, 0)

        async def list(self, path: str) -> Any:
            self.open += 1
            await asyncio.sleep(0)
            self.most, self.open = max(self.most, self.open), self.open - 1
            inner = map(str, range(300)) if path == "/" else ["0"] * (path.startswith("/0") and len(path) < 3000)
            for each in (Stat("f", 2, "file", 1, 0, 0), *(Stat(name, 2, "folder", 0, 0, 0) for name in inner)):
                yield each

    async def all_of(files: Any) -> list[tuple[str, int]]:
        return [each async for each in cli_output.sizes(files, "/")]

    found = asyncio.run(all_of(files := Folders()))

    assert (found[1499:1501], found[-1], files.most) == (
        [("/0", 1500), ("/1", 1)],
        ("/", 1800),
        cli_output.LISTED_AT_ONCE,
    )


def test_a_name_that_is_no_utf_8_has_its_bytes_in_json() -> None:
    assert cli_output.with_bytes({"name": "\udcff", "path": "é"}) == {
        "name": "\udcff",
        "path": "é",
        "name_base64": "/w==",
    }
