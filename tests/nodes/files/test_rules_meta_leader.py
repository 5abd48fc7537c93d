"""The metadata server as an actor, beside file servers whose delays and refusals the test writes."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, ClassVar

import pytest

from nodes.files import operations as op
from nodes.files.messages import (
    CopyChunk,
    DropChunks,
    HeldPage,
    Inventory,
    JoinChunks,
    ListBucket,
    NoRoom,
    SetAside,
    Superseded,
    Survey,
    WrongVolume,
    chunk_id,
)
from nodes.files.metaserver import leadership, sweeps, upgrading
from nodes.files.metaserver.actor import Metadata
from nodes.files.metaserver.health import ASK_HEALTH, decode_health
from nodes.files.metaserver.leadership import CLOCK_JUMP_NS, UNLINKED, Act, Work
from nodes.files.metaserver.superblock import Sharing
from nodes.files.metaserver.upgrading import ASK_FORMAT, ASK_IDS
from nodes.raft.messages import Transfer
from tests.nodes.files.test_repair_planner import Store
from zactor.actor import Actor, on
from zactor.errors import DiskFull, Failure, Refused
from zactor.message import Message, encode
from zactor.replication.messages import NotLeader, OpenSession, Query, Submit, Unavailable
from zactor.replication.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.sim import virtual as virtual_world
from zactor.sim.virtual import Virtual

pytestmark = pytest.mark.costly

A, B, C = SERVERS = ("store/0", "store/1", "store/2")
SECOND = 10**9
CRC = 5
FULL = DiskFull("the log has no room")


class ScriptedServer(Actor):
    """A file server whose chunks are a `Store` of the group."""

    group: ClassVar[Group]

    async def _store(self, message: Message[Any]) -> Store:
        """Note a request, and delay or refuse it as the test has written."""
        key = (self.ref.name, type(message))
        self.group.asked.append((self.ref.name, message))
        if key in self.group.delays:
            await self.sleep(self.group.delays[key])
        if key in self.group.refusals:
            raise self.group.refusals[key]
        return self.group.stores[self.ref.name]

    @on(interleave=True)
    async def survey(self, message: Survey) -> Inventory:
        return (await self._store(message)).inventory()

    @on(interleave=True)
    async def list_bucket(self, message: ListBucket) -> HeldPage:
        return (await self._store(message)).page(message.bucket, message.after)

    @on(interleave=True)
    async def remove(self, message: DropChunks | SetAside) -> None:
        store = await self._store(message)
        for chunk in message.chunks:
            store.held.pop(chunk, None)

    @on(interleave=True)
    async def copy(self, message: CopyChunk) -> None:
        (await self._store(message)).held[message.chunk] = (message.size, message.crc)

    @on(interleave=True)
    async def join(self, message: JoinChunks) -> int:
        (await self._store(message)).held[message.chunk] = (sum(each.size for each in message.sources), CRC)
        return CRC


class Group:
    """Replicas of the metadata server, and three scripted file servers, of which `linked` are in the topology."""

    def __init__(self, replicas: int = 1, linked: tuple[str, ...] = SERVERS, seed: int = 1, **settings: Any) -> None:
        ScriptedServer.group = self
        self.virtual = Virtual(seed)
        self.replicas = tuple(f"metadata/{number}" for number in range(replicas))
        self.linked = linked
        self.settings = {"survey_every": SECOND, "lease": 1_000 * SECOND, **settings}
        self.stores = {name: Store(number + 1, name) for number, name in enumerate(SERVERS)}
        self.asked: list[tuple[str, Any]] = []
        self.delays: dict[tuple[str, type], float] = {}
        self.refusals: dict[tuple[str, type], Failure] = {}
        self.session = self.sequence = 0
        self.virtual.add("user")
        for name in (*SERVERS, *self.replicas):
            self.virtual.add(name)
            self._add_node(name)
        self.outside = self.virtual.outside("user")
        self.virtual.start()

    def _add_node(self, name: str) -> None:
        life = self.virtual.processes[name].kernel.life
        if name in SERVERS:
            life.add(name, ScriptedServer)
        else:
            peers = tuple(each for each in self.replicas if each != name)
            life.add(name, Metadata, dict(self.settings), {"servers": self.linked, "peers": peers})

    # --- what happens
    def run(self, seconds: float) -> Group:
        self.virtual.run(seconds=seconds)
        assert self.events("handler_failed") == []
        return self

    def elect(self) -> Group:
        """Run until a leader has begun, and has had the time for its first surveys."""
        count = len(self.events("namespace_opened"))
        self.virtual.run(seconds=5, until=lambda: len(self.events("namespace_opened")) > count)
        return self.run(0.02)

    def restart(self, name: str, after_s: float = 0.0) -> None:
        self.virtual.kill(name)
        self.run(after_s)
        self.virtual.restart(name)
        self._add_node(name)
        self.virtual.start()

    def relink(self, **links: tuple[str, ...]) -> None:
        self.virtual.links = dict.fromkeys(("metadata", *self.replicas), links)
        self.virtual.publish()
        self.run(0.02)

    # --- a client
    def begin(self, message: Message[Any], name: str = "") -> Any:
        wait = self.outside.ask(self.outside.to(name or self.leader.ref.name), message, 60.0)
        wait.notify = lambda _wait: None
        return wait

    def ask(self, message: Message[Any], name: str = "") -> Any:
        return self.virtual.result(self.begin(message, name))

    def submit(self, change: op.Change) -> Submit:
        self.session = self.session or self.ask(OpenSession())
        self.sequence += 1
        bodies = (encode((change,)),)
        return Submit(session=self.session, sequence=self.sequence, acknowledged_below=self.sequence, bodies=bodies)

    def do(self, change: op.Change) -> Any:
        (outcome,) = op.decode_outcomes(self.ask(self.submit(change))[0])
        assert not isinstance(outcome, op.Denied), outcome
        return outcome

    def put(self, path: str, ending: type[op.Commit] = op.Commit, size: int = 10) -> op.Chunk:
        begun = self.do(op.Begin((size,)))
        servers = begun.places[0].servers
        for name in servers:
            self.stores[name].held[chunk_id(begun.inodes[0], 0)] = (size, CRC)
        self.do(ending(begun.inodes[0], path, size, 0, (op.SealedChunk(size, CRC, 1, servers),)))
        return self.chunks(path)[-1]

    # --- what one sees
    def replica(self, name: str) -> Any:
        return self.virtual.processes[name].kernel.cells[name].actor

    @property
    def leader(self) -> Any:
        return self.replica([node for _, node, event, _ in self.virtual.logs if event == "namespace_opened"][-1])

    @property
    def followers(self) -> list[str]:
        return [name for name in self.replicas if name != self.leader.ref.name]

    def chunks(self, path: str) -> tuple[op.Chunk, ...]:
        return self.leader.namespace.inodes.content(path).chunks

    def states(self) -> dict[str, str]:
        return {each.server: each.state for each in decode_health(self.ask(Query(body=ASK_HEALTH))).servers}

    def requests(self, name: str, kind: type = Survey) -> list[Any]:
        return [message for server, message in self.asked if server == name and isinstance(message, kind)]

    def events(self, name: str) -> list[dict[str, Any]]:
        return [fields for _, _, event, fields in self.virtual.logs if event == name]

    def losses(self) -> list[tuple[str, str]]:
        return [(fields["server"], fields["because"]) for fields in self.events("server_lost")]

    def warnings(self) -> list[str]:
        return [event for level, _, event, _ in self.virtual.logs if level in ("warning", "error")]


def hold_back(monkeypatch: pytest.MonkeyPatch, kind: type, failure: Failure | None) -> list[Any]:
    """Let the leader's proposals of a kind fail, or with None stay in flight. Return the list in which they gather."""
    held = []
    propose = Metadata.propose

    def holding(actor: Metadata, body: bytes, tell: Any) -> None:
        changes = [each for each in op.decode_operations(body) if isinstance(each, kind)]
        held.extend(changes)
        if not changes:
            propose(actor, body, tell)
        elif failure is not None:
            tell(failure)

    monkeypatch.setattr(Metadata, "propose", holding)
    return held


@pytest.fixture
def group() -> Group:
    return Group().elect()


# --- surveys
def test_a_survey_tells_a_server_what_the_leader_knows_and_an_idle_leader_writes_nothing(group) -> None:
    superblock = group.leader.namespace.superblock
    applied, events = group.leader.applied, group.virtual.events

    group.run(3)

    assert group.virtual.events - events < 500

    first, *_, last = group.requests(B)
    assert (first.volume, first.fence, first.store, first.lacking) == (superblock.volume, superblock.fence, 0, None)
    assert (last.store, last.lacking, last.index, last.since_ns) == (2, 0, applied, first.since_ns)
    assert (group.leader.applied, group.warnings()) == (applied, [])
    assert (group.ask(Welcome(coming=(A,))).word, group.run(0.1).leader.applied) == ("yes", applied)
    group.put("/a")
    assert len(group.run(0.1).events("snapshot_taken")) == len(group.events("namespace_opened")) == 1
    assert superblock.volume != Group(seed=2).elect().leader.namespace.superblock.volume


def test_a_slow_server_has_one_survey_at_a_time_and_more_time_after_its_first(group) -> None:
    group.delays[A, Survey] = 2.5
    group.put("/a")
    group.stores[A].held[chunk_id(1_000, 0)] = (1, 1)

    group.run(4.5)

    assert (len(group.requests(A)), len(group.requests(B)), group.warnings()) == (3, 5, [])


def test_a_new_leader_judges_no_server_before_the_namespace_has_all_first_reports() -> None:
    group = Group().elect()
    silent, _ = group.put("/a").servers
    group.delays[silent, Survey] = 0.3
    group.restart("metadata/0")
    group.elect()
    assert group.leader.status() == "files: 1, puts in progress: 0, servers: 2 of 3"
    assert op.decode_answer(group.ask(Query(body=encode(op.GetStat("/"))))).kind == "folder"
    assert op.decode_answer(group.ask(Query(body=encode(op.GetProblems()), level="eventual"))).names == 1

    group.virtual.run(seconds=1, until=lambda: group.leader.may_go(MayGo(going=(C,))).word != "pass")

    assert [each.is_up for each in group.leader.namespace.servers.table] == [True] * 3


def test_a_leader_answers_about_its_servers_while_a_later_report_waits_for_its_commit() -> None:
    group = Group(2, survey_every=SECOND // 10, election_timeout=SECOND).elect().run(0.2)
    group.virtual.pause(*group.followers)
    group.stores[A].room -= 1

    group.run(0.2)

    assert group.leader.namespace.servers.record(A).room != group.stores[A].room
    assert (group.states(), group.ask(MayGo(going=(A,))).word) == (dict.fromkeys(SERVERS, "up"), "yes")


def test_a_leader_without_file_servers_waits_for_no_survey() -> None:
    group = Group(linked=()).elect()

    assert group.leader.is_serving
    assert group.do(op.MakeFolder("/a")) == op.Done()


def test_a_leader_serves_on_when_servers_fail_while_another_has_not_answered_yet() -> None:
    group = Group()
    group.delays[C, Survey] = 0.9
    group.elect()
    group.refusals[A, Survey] = WrongVolume("it is another")
    group.restart(A, 0.01)
    group.run(0.02)
    assert (group.events("server_refused") != [], group.leader.is_serving) == (True, True)

    group.relink(servers=(B, C))

    assert group.leader.is_serving


@pytest.mark.parametrize(
    ("refusal", "state", "event", "is_outdated"),
    [
        (Refused("it is busy"), "away", "server_lost", False),
        (WrongVolume("it is another"), "lost", "server_refused", False),
        (Superseded("it knows more"), "lost", "server_refused", True),
    ],
)
def test_a_server_that_refuses_is_out_of_service_until_it_answers(group, refusal, state, event, is_outdated) -> None:
    group.refusals[A, Survey] = refusal
    group.run(1)
    assert (group.states()[A], group.warnings(), group.leader.is_outdated) == (state, [event], is_outdated)
    assert ("state_outdated" in group.leader.early_warnings(frozenset())) == is_outdated

    group.refusals.clear()
    group.run(1)

    assert (group.states()[A], group.leader.early_warnings(frozenset())) == ("up", {})


def test_a_server_that_shows_the_folder_of_another_is_refused(group) -> None:
    group.stores[C].store = group.stores[A].store

    assert group.run(1).warnings() == ["store_replaced", "server_refused"]


def test_puts_wait_shortly_for_a_stopped_server_and_one_that_is_back_is_surveyed_at_once(group) -> None:
    group.virtual.processes[A].kernel.life.stop(A)
    group.virtual.kill(B)
    group.run(4.2)
    assert (group.states(), group.leader.ended) == ({A: "lost", B: "away", C: "up"}, {A})

    group.restart(B)
    group.run(0.1)

    assert group.states()[B] == "up"


def test_the_status_counts_servers_and_chunks_that_lack_copies(group) -> None:
    first, second = group.put("/a").servers
    lines = []
    for name in (first, second):
        group.virtual.kill(name)
        lines.append(group.run(0.02).leader.status())

    assert lines == [
        "files: 1, puts in progress: 0, servers: 2 of 3, 1 chunks lack copies",
        "1 chunks out of reach; files: 1, puts in progress: 0, servers: 1 of 3, too few for 2 copies",
    ]


# --- requests that fail
@pytest.mark.parametrize(
    ("kind", "warnings"),
    [
        (None, {"chunk_never_given"}),
        (ListBucket, set()),
        (DropChunks, {"chunk_never_given", "drop_failed"}),
        (SetAside, {"chunk_never_given", "set_aside_failed"}),
    ],
)
def test_garbage_goes_under_the_fence_of_the_leader_also_after_a_request_has_failed(group, kind, warnings) -> None:
    dead = group.do(op.Create("/empty")).inode
    group.stores[A].held = {chunk_id(dead, 0): (1, 1), chunk_id(dead + 64, 0): (1, 1)}
    group.refusals[A, kind] = Refused("it is busy")
    group.run(2.1)
    assert set(group.warnings()) == warnings

    group.refusals.clear()
    group.run(2)

    assert group.stores[A].held == {}
    fences = {each.fence for removal in (DropChunks, SetAside) for each in group.requests(A, removal)}
    assert fences == {group.leader.namespace.superblock.fence}


@pytest.mark.parametrize("fails", [False, True])
def test_a_scan_goes_on_between_surveys_and_only_a_confirmed_copy_is_entered(monkeypatch, fails) -> None:
    monkeypatch.setattr(sweeps, "SWEEP_NAMES", 1)
    group = Group(repair_after=SECOND // 2).elect()
    for name in "abcd":
        group.do(op.Create(f"/{name}"))
    first, second = group.put("/z").servers
    (spare,) = {A, B, C} - {first, second}
    if fails:
        group.refusals[spare, CopyChunk] = NoRoom("it is full")
    group.virtual.kill(first)

    group.run(1.1)

    assert [[each.name for each in copy.sources] for copy in group.requests(spare, CopyChunk)] == [[second]]
    assert group.chunks("/z")[0].servers == ((first, second) if fails else (second, spare))
    assert ("copy_failed" in group.warnings()) == fails


def test_a_copy_that_a_full_log_could_not_take_is_entered_later() -> None:
    group = Group(repair_after=SECOND // 2).elect()
    first, _ = group.put("/a").servers
    disk = group.virtual.disk
    disk.capacity_bytes = sum(map(len, disk.files.values()))
    for store in group.stores.values():
        store.zone *= 40_000  # so the next reports use up the room that the journal has left
    group.virtual.kill(first)
    group.delays = {(name, CopyChunk): 0.1 for name in SERVERS}
    group.run(1.5)
    assert first in group.chunks("/a")[0].servers

    disk.capacity_bytes = 1 << 40
    group.run(1)

    assert first not in group.chunks("/a")[0].servers


def test_a_copy_gets_the_time_that_its_bytes_need_on_a_slow_path(monkeypatch) -> None:
    monkeypatch.setattr(leadership, "COPY_TIMEOUT_S", 0.1)
    group = Group(repair_after=SECOND // 2).elect()
    first, _ = group.put("/a", size=1 << 16).servers
    group.delays = {(name, CopyChunk): 0.7 for name in SERVERS}
    group.virtual.kill(first)

    group.run(2)

    assert (first in group.chunks("/a")[0].servers, group.events("copy_failed")) == (False, [])


def test_a_leader_whose_claim_has_failed_decides_nothing_and_claims_again(monkeypatch) -> None:
    with monkeypatch.context() as full:
        claims = hold_back(full, op.Lead, FULL)
        group = Group().run(1.5)
    assert (len(claims), group.asked, group.replica("metadata/0").status()[:6]) == (2, [], "leader")
    assert group.ask(MayGo(going=(A,)), "metadata/0").word == "pass"
    with pytest.raises(Unavailable):
        group.ask(Query(body=ASK_HEALTH), "metadata/0")

    assert group.run(1).states() == dict.fromkeys(SERVERS, "up")


@pytest.mark.parametrize(("failure", "count"), [(None, 1), (FULL, 3)])
def test_a_step_of_a_snapshot_is_proposed_again_only_after_a_failure_and_a_survey(group, monkeypatch, failure, count):
    group.put("/a")
    steps = hold_back(monkeypatch, op.ContinueSnapshots, failure)
    group.do(op.TakeSnapshot("/", "s"))
    group.put("/b")

    group.run(2)

    assert len(steps) == count


# --- other file servers
def test_a_leader_follows_its_link_and_ignores_the_late_answer_of_a_removed_server() -> None:
    group = Group(linked=(A, B)).elect()
    group.put("/a")
    group.do(op.Drain(B))
    group.delays[A, Survey] = 0.5
    group.run(1.1)
    surveys = len(group.requests(B))

    group.relink(servers=(B, C))
    assert (group.states(), len(group.requests(B))) == ({A: "lost", B: "up", C: "up"}, surveys)
    group.run(0.6)

    assert (group.states()[A], group.warnings()) == ("lost", ["server_lost"])
    assert (group.losses(), group.leader.namespace.servers.record(B).is_leaving) == ([(A, UNLINKED)], True)


def test_a_new_leader_loses_the_servers_that_are_not_linked_and_waits_for_no_removed_one(group) -> None:
    group.linked = (A, B)
    group.delays[B, Survey] = 0.9
    group.restart("metadata/0")
    group.elect()
    assert (group.losses(), group.leader.is_serving) == ([(C, UNLINKED)], False)

    group.relink(servers=(A,))

    assert group.leader.is_serving


def test_up_gets_the_worse_verdict_and_a_welcome_asks_only_servers_that_are_not_up(group) -> None:
    first, second = group.put("/a").servers
    assert group.ask(MayGo(going=(first, second), coming=("metadata/1",))).word == "no"
    assert group.ask(MayGo(going=(first, second), coming=("store/3",))) == ResizeVerdict("yes")
    assert group.ask(MayGo(going=(first, second, "other"))).text.count("other") == 0
    assert group.ask(MayGo(going=(first, second, "metadata/0"))) == group.ask(MayGo(going=("metadata/0",)))
    assert group.ask(LetGo(going=(first, "other"))) == ResizeVerdict("wait", f"draining {first}")

    group.refusals[second, Survey] = Refused("it is busy")
    group.run(1)
    group.asked.clear()
    verdict = group.ask(Welcome(coming=(first, second, "other")))
    group.run(0.02)

    assert verdict.text == f"{first} takes no files yet, {second} takes no files yet (it is busy)"
    assert [name for name, message in group.asked if isinstance(message, Survey)] == [second]


def test_a_refusal_to_up_does_not_tell_of_the_progress_of_the_replicas() -> None:
    group = Group(3).elect()
    first, second = group.put("/a").servers
    group.refusals = {(name, Survey): WrongVolume("it is another") for name in (first, second)}
    group.run(1).do(op.Drain(first))

    verdict = group.ask(LetGo(going=(first, group.followers[0])))

    assert (verdict.word, verdict.text) == ("no", group.ask(LetGo(going=(first,))).text)


def test_a_new_leader_decides_about_other_nodes_before_it_knows_its_servers() -> None:
    group = Group()
    group.delays[C, Survey] = 0.9
    group.elect()

    assert [group.ask(kind(going=("other",))).word for kind in (MayGo, LetGo)] == ["yes", "yes"]
    assert [group.ask(Welcome(coming=(name,))).word for name in ("other", A)] == ["yes", "pass"]


# --- replicas
def test_a_follower_leaves_the_file_servers_alone_and_sends_questions_on() -> None:
    group = Group(3, survey_every=SECOND // 10).elect()
    name = group.followers[0]
    follower = group.replica(name)
    group.restart(A, 0.01)
    group.relink(servers=(A, B))
    for message in (Work(), Act(fence=1, number=1)):
        group.ask(message, name)
    applied = group.run(0.1).leader.applied
    group.run(0.2)

    assert (follower.is_outdated, follower.early_warnings(frozenset()), follower.applied) == (False, {}, applied)
    assert follower.status().startswith("follower of term 1")
    assert follower.status().endswith("; files: 0, puts in progress: 0")
    assert group.leader.status().startswith("leader of term 1")
    assert group.ask(MayGo(going=(A,)), name).text == f"{name} does not lead; {group.leader.ref.name} does"
    with pytest.raises(NotLeader):
        group.ask(Query(body=ASK_HEALTH), name)


def test_a_replaced_leader_asks_nothing_more_and_ignores_late_answers_and_old_jobs() -> None:
    group = Group(3, survey_every=SECOND // 10).elect()
    old = group.leader
    fence = old.namespace.superblock.fence
    group.delays[A, Survey] = 0.2
    group.stores[A].partials[chunk_id(group.do(op.Create("/empty")).inode, 0)] = None
    group.run(0.1)

    group.ask(Transfer())
    group.elect().asked.clear()
    group.ask(Act(fence=fence, number=1))
    group.run(0.3)

    assert group.leader is not old
    assert {message.fence for _, message in group.asked} == {group.leader.namespace.superblock.fence}
    assert "servers" not in old.status()
    assert {node for _, node, event, _ in group.virtual.logs if event == "chunks_dropped"} == {group.leader.ref.name}


def test_a_leader_that_has_applied_a_later_claim_sends_no_index_that_would_lock_its_successor_out(group) -> None:
    fence = group.leader.namespace.superblock.fence
    group.leader.propose(encode((op.Lead(),)), lambda _answer: None)

    survey = group.run(1).requests(A)[-1]

    assert (survey.fence, survey.index) == (fence, 0)


@pytest.mark.parametrize(("silence_s", "count"), [(0.1, 1), (0.8, 0)])
def test_a_leader_manages_no_server_before_its_one_claim_is_committed(silence_s, count) -> None:
    group = Group(2, survey_every=SECOND // 25).run(0.01)

    def claiming() -> str:
        for name in group.replicas:
            with suppress(NotLeader):
                return group.replica(name).leading() and name
        return ""

    group.virtual.run(seconds=2, until=claiming)
    (follower,) = set(group.replicas) - {claiming()}
    group.virtual.pause(follower)
    assert group.run(silence_s).asked == []
    group.virtual.resume(follower)

    assert len(group.run(0.005).events("namespace_opened")) == count


def test_a_replica_that_is_linked_later_becomes_a_member(group) -> None:
    leader = group.leader
    group.replicas += ("metadata/1",)
    group.virtual.add("metadata/1")
    group.restart("metadata/1")
    group.relink(peers=group.replicas)

    group.ask(Welcome(coming=("metadata/1",)))
    group.run(0.5)

    assert (group.ask(Welcome(coming=("metadata/1",))).word, group.leader) == ("yes", leader)


def test_the_end_of_the_leader_is_noticed_before_an_election_timeout() -> None:
    group = Group(3, election_timeout=SECOND).elect()
    old = group.leader

    group.virtual.kill(old.ref.name)
    group.run(0.5)

    assert group.leader is not old


# --- upgrades and the time of day
@pytest.mark.parametrize(
    ("unknown", "version", "allowed"),
    [
        (["ASK_SHARING", "ASK_IDS"], "0.4", (Sharing.UNKNOWN, False, 0)),
        (["ASK_IDS"], "0.5", (Sharing.ALLOWED, False, 0)),
        (["ASK_FORMAT"], "0.6", (Sharing.USED, True, 1)),
    ],
)
def test_a_leader_allows_once_what_all_replicas_know_and_the_rest_when_one_comes_back(
    monkeypatch, unknown, version, allowed
) -> None:
    with monkeypatch.context() as older:
        for name in unknown:
            older.setattr(upgrading, name, encode(("unknown",)))  # refused, as by an older version
        group = Group(2, survey_every=SECOND // 4).elect()
        leader = group.leader
        (follower,) = group.followers
        applied = leader.applied
        answers = [group.ask(Query(body=ASK_FORMAT)), group.run(0.5).ask(Query(body=ASK_FORMAT))]
        superblock = leader.namespace.superblock
        marks = len(group.events("snapshot_taken")) // 2

        assert ((superblock.sharing, superblock.era != 0, marks), leader.applied) == (allowed, applied)
        obstacle = f"{follower} runs a version before {version}, so upgrade it"
        assert answers == [encode(obstacle)] * 2
        assert group.ask(Query(body=ASK_IDS)) == encode("" if superblock.era else obstacle)
        with pytest.raises(NotLeader):
            group.ask(Query(body=ASK_FORMAT), follower)

    surveys = len(group.requests(A))
    group.virtual.run(seconds=1, until=lambda: len(group.requests(A)) > surveys)
    group.restart(follower, 0.01)
    group.run(0.15)
    assert group.ask(Query(body=ASK_FORMAT)) == encode("")


def test_the_first_shared_content_makes_each_replica_store_a_format_that_version_0_3_refuses(monkeypatch) -> None:
    monkeypatch.setattr(upgrading, "ASK_IDS", encode(("unknown",)))
    group = Group(2).elect()
    group.put("/a")
    assert group.events("snapshot_taken") == []

    group.do(op.CopyFile("/a", "/b"))

    assert len(group.run(0.2).events("snapshot_taken")) == 2


@pytest.mark.parametrize(
    ("failure", "count", "obstacle"),
    [(None, 1, "the metadata servers are being asked for their versions"), (FULL, 3, str(FULL))],
)
def test_an_upgrade_counts_only_after_its_commit_and_is_tried_again_after_a_failure(
    monkeypatch, failure, count, obstacle
) -> None:
    attempts = hold_back(monkeypatch, op.AllowFormat, failure)

    group = Group().elect().run(2)

    assert (len(attempts), group.ask(Query(body=ASK_FORMAT))) == (count, encode(obstacle))


@pytest.mark.parametrize("sign", [1, -1])
def test_the_clock_is_set_once_when_small_jumps_add_up_to_more_than_the_limit(group, monkeypatch, sign) -> None:
    group.run(1)
    settings = hold_back(monkeypatch, op.SetClock, None)
    counts = []
    for jump_ns in (CLOCK_JUMP_NS * 9 // 10, CLOCK_JUMP_NS // 5, CLOCK_JUMP_NS // 5):
        monkeypatch.setattr(virtual_world, "WALL_NS", virtual_world.WALL_NS + sign * jump_ns)
        group.run(1)
        counts.append(len(settings))

    assert counts == [0, 1, 1]


def test_beside_an_older_replica_the_time_of_day_stays_out_of_the_log(monkeypatch) -> None:
    monkeypatch.setattr(upgrading, "ASK_IDS", encode(("unknown",)))
    group = Group(2, survey_every=SECOND // 10).elect()

    monkeypatch.setattr(virtual_world, "WALL_NS", virtual_world.WALL_NS + SECOND)

    assert group.run(0.2).leader.namespace.superblock.lag_ends_ns == 0


@pytest.mark.parametrize("how", ["the computer sleeps", "no leader runs"])
def test_the_times_of_files_follow_the_time_of_day(group, monkeypatch, how) -> None:
    if how == "no leader runs":
        group.restart("metadata/0", 3_600)
        group.elect()
    else:
        group.run(1)
        monkeypatch.setattr(virtual_world, "WALL_NS", virtual_world.WALL_NS + 3_600 * SECOND)
        group.run(1)

    made = group.do(op.Create("/a"))

    assert made.mtime_ns == pytest.approx(virtual_world.WALL_NS + group.virtual.now_ns, rel=0, abs=SECOND // 10)


# --- joins
def about_to_join(group: Group) -> Group:
    """Append to a file, and run until the leader has begun the put of its join."""
    for _ in range(4):
        group.put("/log", op.Append)
    group.virtual.run(seconds=2, until=lambda: group.leader.namespace.writes.puts)
    return group


@pytest.mark.parametrize("refusal", [None, NoRoom("it is full")])
def test_a_join_of_a_file_that_is_removed_meanwhile_is_neither_a_success_nor_a_warning(group, refusal) -> None:
    for name in SERVERS:
        group.delays[name, JoinChunks] = 0.1
        if refusal:
            group.refusals[name, JoinChunks] = refusal
    about_to_join(group).do(op.Remove("/log"))

    group.run(0.5)

    assert (group.events("parts_merged"), group.warnings()) == ([], [])
    assert [store.held for store in group.stores.values()] == [{}] * 3


def test_a_join_reaches_servers_that_leave_the_link_while_its_beginning_waits_for_the_commit() -> None:
    group = Group(2, election_timeout=SECOND).elect()
    for _ in range(4):
        group.put("/log", op.Append)
    group.run(1.0)
    group.virtual.pause(*group.followers)
    group.run(0.4)
    group.relink(servers=())
    assert len(group.chunks("/log")) == 4

    group.virtual.resume(*group.followers)

    assert [each.size for each in group.run(0.1).chunks("/log")] == [40]


def test_a_join_without_room_is_warned_of_with_the_cause(group) -> None:
    for store in group.stores.values():
        store.room = 0

    about_to_join(group)

    (warning,) = group.events("parts_not_merged")
    assert (warning["parts"], warning["because"][:20]) == (4, "2 file servers with ")


@pytest.mark.parametrize("step", ["begin", "join", "commit"])
def test_a_leader_that_loses_its_majority_during_a_join_ends_it_quietly_and_the_next_one_joins(step) -> None:
    group = Group(2).elect()
    (follower,) = group.followers
    for name in SERVERS:
        group.delays[name, JoinChunks] = 0.6 if step == "join" else 0.0
    if step == "begin":
        for _ in range(4):
            group.put("/log", op.Append)
        group.run(1.2)
    else:
        about_to_join(group)
    group.refusals = {(name, JoinChunks): NoRoom("it is full") for name in SERVERS if step == "join"}
    group.virtual.pause(follower)
    group.run(0.8)
    group.refusals.clear()
    group.virtual.resume(follower)

    group.virtual.run(seconds=5, until=lambda: len(group.chunks("/log")) == 1)

    assert ([each.size for each in group.chunks("/log")], group.events("handler_failed")) == ([40], [])
    assert group.events("parts_not_merged") == [] or step != "join"
