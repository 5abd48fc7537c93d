"""A member that returns with a log keeps out of elections, and keeps the mark of an older folder, until it is sure."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from types import SimpleNamespace, coroutine
from typing import Any

import pytest

from tests.nodes.raft.disks import Done, StepDisk, run
from zactor.errors import AskTimeout, DiskFull, Refused
from zactor.replication.members import bootstrap
from zactor.replication.members.bootstrap import DOUBT_TIMEOUTS, Founding, Inquire, Seek
from zactor.replication.members.doubts import TORN_PATIENCE_NS
from zactor.replication.members.identity import PeerIdentity, PeerMemory
from zactor.replication.members.identity_file import IdentityFile, recall, write_down
from zactor.replication.messages import Unavailable
from zactor.storage.length import EndDoubt
from zactor.storage.setbacks import Setback

S = 10**9
GENESIS = {"a": 1, "b": 2, "c": 3}
OWN = (2, 5)
AHEAD = (2, 9)


def ignore(*_values: object, **_fields: object) -> None:
    pass


def peer(progress: tuple[int, ...] = OWN, **fields: Any) -> PeerIdentity:
    return PeerIdentity(2, GENESIS, progress=progress, **fields)


class Member:
    """The member `a` of three, with a log. `heard` has the answers of its peers, and `on_wait` runs in each wait."""

    has_group = True
    is_outdated = False
    applied = 0
    own_name = "a"
    election_timeout = S
    ref = SimpleNamespace(name="a")
    log = SimpleNamespace(info=ignore, warning=ignore, error=ignore)
    regrouping = SimpleNamespace(voters="abc", members={*"abc"})
    service = SimpleNamespace(sessions=SimpleNamespace(guard=SimpleNamespace(halt=None, distrust="")))

    def __init__(self) -> None:
        self.disk = StepDisk()
        self.rng = Random(1)
        self.core = SimpleNamespace(leadership=None)
        self.progress = OWN
        self.time_ns = 0
        self.setback: Setback | None = None
        self.doubt = EndDoubt.NONE  # that of its journal
        self.heard: dict[str, PeerIdentity] = {}
        self.on_wait: Callable[[], None] = ignore
        self.timers: list[object] = []
        self.guard = SimpleNamespace(enter=ignore, leave=lambda: Done(None, None), forget_log=ignore)
        self._member_parts = SimpleNamespace(
            identity_file=IdentityFile(self),
            roster=SimpleNamespace(others=[SimpleNamespace(name=name) for name in "bc"]),
            core_timer=SimpleNamespace(hears_leader=False),
            machine_health=SimpleNamespace(recall=ignore),
            finish_anyway=ignore,
        )
        run(write_down(self.disk, PeerMemory(1, "a", GENESIS)))

    def start(self) -> Founding[Any, Any]:
        founding: Any = Founding(self)
        founding.use_log(self, self.guard, self.service)
        founding.hello = None
        founding.take_part = ignore
        run(founding.start("the log"))
        return founding

    def stored(self) -> PeerMemory:
        return run(recall(self.disk, self.rng, has_log=True))

    def end_doubt(self) -> None:
        self.doubt = EndDoubt.NONE

    def now_ns(self) -> int:
        return self.time_ns

    wall_ns = now_ns

    def after(self, _seconds: float, message: object) -> None:
        self.timers.append(message)

    async def sleep(self, _seconds: float) -> None:
        self.time_ns += S
        assert self.time_ns < 200 * S, "it waits for ever"
        self.on_wait()

    def ask(self, target: Any, _message: object, timeout_s: float) -> Done:
        return Done(self.heard.get(target.name), None if target.name in self.heard else AskTimeout())

    def can_commit_without(self, nodes: set[str]) -> bool:
        return len(nodes) < 2

    def may_accept(self, node: str) -> bool:
        return node in GENESIS


@pytest.fixture
def member(monkeypatch: pytest.MonkeyPatch) -> Member:
    monkeypatch.setattr(bootstrap, "read_setback", lambda actor: Done(actor.setback, None))
    monkeypatch.setattr(bootstrap, "clear_setback", lambda actor: Done(setattr(actor, "setback", None), None))
    return Member()


def helped(founding: Founding[Any, Any]) -> str:
    """Return those who may get a vote. `p` is a proposer that accepts nothing."""
    return "".join(filter(founding.may_help, "bcp"))


def test_a_member_that_is_behind_helps_nobody_then_the_best_and_after_a_while_all(member: Member) -> None:
    member.heard = {"b": peer(AHEAD), "c": peer()}
    founding = member.start()
    founding.suspect()
    assert (helped(founding), member.timers) == ("", [Inquire()])
    meanwhile = set()
    member.on_wait = lambda: meanwhile.add(helped(founding))

    run(founding.inquire())

    assert (meanwhile, helped(founding), member.time_ns) == ({"b"}, "bcp", (DOUBT_TIMEOUTS + 1) * S)
    founding.suspect()
    assert member.timers == [Inquire()] * 2


@pytest.mark.parametrize("flaw", ["older folder", "lost end"])
def test_a_member_that_lacks_what_it_acknowledged_doubts_until_it_has_caught_up(member: Member, flaw: str) -> None:
    if flaw == "older folder":
        member.setback = Setback("older", 1)
    else:
        member.doubt = EndDoubt.LOST
    marks = member.setback, member.doubt
    member.heard = {"c": peer()}
    founding = member.start()
    meanwhile = []

    def go_on() -> None:
        assert (founding.here.is_older, member.setback, member.doubt) == (True, *marks)
        meanwhile.append(helped(founding))
        if member.time_ns == 2 * TORN_PATIENCE_NS:
            member.heard["b"] = peer(AHEAD)
        elif member.time_ns == 3 * TORN_PATIENCE_NS:
            member.progress = AHEAD

    member.on_wait = go_on
    run(founding.inquire())

    assert (list(dict.fromkeys(meanwhile)), member.time_ns) == (["", "bp"], 3 * TORN_PATIENCE_NS)
    assert (founding.doubt, founding.here.is_older, member.setback, member.doubt) == (None, False, None, EndDoubt.NONE)


def test_the_mark_of_an_older_folder_stays_if_what_was_caught_up_is_not_durable(member: Member, monkeypatch) -> None:
    member.setback = Setback("older", 1)
    member.doubt = EndDoubt.LOST
    member.heard = {"b": peer(leads=True)}
    founding = member.start()
    monkeypatch.setattr(StepDisk, "synced", lambda _disk: Done(None, DiskFull("no room")))

    with pytest.raises(DiskFull):
        run(founding.inquire())

    assert (member.setback, member.doubt) == (Setback("older", 1), EndDoubt.LOST)


def test_a_restore_begins_one_lineage_although_a_crash_has_left_its_mark(member: Member) -> None:
    lineages = []
    for wall_ns in (S, S, 2 * S):
        member.setback = Setback("restored", wall_ns)
        member.start()
        assert member.setback is None
        lineages.append(member.stored().lineage)

    assert () < lineages[0] == lineages[1] < lineages[2]


def test_what_could_not_be_written_is_not_known_and_blocks_no_later_write(member: Member, monkeypatch) -> None:
    founding = member.start()
    with monkeypatch.context() as full:
        full.setattr(StepDisk, "synced", lambda _disk: Done(None, DiskFull("no room")))
        full.setattr(StepDisk, "_begin", lambda *_values: Done(None, DiskFull("no room")))
        with pytest.raises(DiskFull):
            run(founding.remember_followed(("a",)))
    assert founding.known.followed == ()

    run(founding.remember_followed(("a", "b")))

    assert founding.known.followed == member.stored().followed == ("a", "b")


def test_a_log_is_set_aside_although_the_disk_is_full_when_the_mark_is_removed(member: Member, monkeypatch) -> None:
    member.heard = {"b": peer(leads=True)}
    founding = member.start()
    run(founding.inquire())
    errors = [None, DiskFull("no room")]
    monkeypatch.setattr(bootstrap, "clear_setback", lambda _actor: Done(None, errors.pop()))

    run(founding.start_over("it differs"))
    run(founding.remember_followed(("b",)))

    assert (errors, member.timers[-1], member.stored().followed) == ([], Seek(), ("b",))


@pytest.mark.parametrize(
    "case", ["nobody leads", "another lineage leads", "it leads, too", "it inquires", "a peer leads"]
)
def test_a_log_is_set_aside_on_request_only_if_another_peer_leads_its_group(member: Member, case: str) -> None:
    member.heard = {"b": peer(leads=True)}
    founding = member.start()
    if case != "it inquires":
        run(founding.inquire())
    lineage = (7,) if case == "another lineage leads" else ()
    member.heard = {"b": peer(leads=case != "nobody leads", lineage=lineage)}
    member.core.leadership = object() if case == "it leads, too" else None

    if case == "a peer leads":
        run(founding.start_over("it differs"))
        assert (founding.known.identity, founding.known.token != 1, member.timers[-1]) == ("", True, Seek())
    else:
        with pytest.raises(Unavailable):
            run(founding.start_over("it differs"))
        assert member.stored().identity == "a"


@pytest.mark.parametrize("other", [None, peer((0, 0)), PeerIdentity(9, {})], ids=["away", "empty log", "newcomer"])
def test_a_recovery_stores_its_lineage_first_and_votes_for_nobody_until_it_is_done(member: Member, other) -> None:
    founding = member.start()
    run(founding.inquire())
    member.heard = {"b": peer((1, 1))}

    async def stand_alone() -> None:
        assert (len(member.stored().lineage), helped(founding)) == (1, "")
        await founding.remember_followed(("a", "b", "c"))
        with pytest.raises(Refused, match="is being recovered"):
            await founding.recover(stand_alone)
        with pytest.raises(Unavailable, match="is checking with its peers"):
            await founding.start_over("it differs")

    with pytest.raises(Refused, match="To recover without that copy, stop b"):
        run(founding.recover(stand_alone))
    member.heard = {"b": other} if other else {}
    run(founding.recover(stand_alone))

    assert (member.stored().followed, founding.doubt) == (("a",), None)


def test_no_recovery_begins_while_the_log_is_being_set_aside(member: Member) -> None:
    member.heard = {"b": peer(leads=True)}
    founding = member.start()
    run(founding.inquire())

    async def leave() -> None:
        member.guard.leave = lambda: Done(None, None)
        member.heard = {}
        with pytest.raises(Refused, match="is giving up its log"):
            await founding.recover(lambda: Done(None, None))

    member.guard.leave = leave
    run(founding.start_over("it differs"))

    assert (founding.known.identity, founding.known.lineage) == ("", ())


def test_no_log_is_set_aside_if_a_recovery_began_while_the_peers_were_asked(member: Member, monkeypatch) -> None:
    member.heard = {"b": peer(leads=True)}
    founding = member.start()
    run(founding.inquire())
    pause = coroutine(lambda: (yield))
    guard = member.guard
    with monkeypatch.context() as slow:
        slow.setattr(
            member, "ask", lambda target, *_, **__: pause() if target.name == "c" else Done(peer(leads=True), None)
        )
        repair = founding.start_over("it differs")
        repair.send(None)
    member.heard = {}
    with monkeypatch.context() as slow:
        slow.setattr(guard, "leave", pause)
        recovery = founding.recover(lambda: Done(None, None))
        recovery.send(None)

    with pytest.raises(Unavailable, match="is not ready"):
        run(repair)
    run(recovery)

    assert (member.stored().identity, len(member.stored().lineage)) == ("a", 1)
