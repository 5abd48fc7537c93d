"""What the simulated users of trials record and report when calls fail, or the file system begins again."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from nodes.files.clients.client import FilesClient, IdClient
from nodes.files.clients.sharing_user import RECORD_HEAD, SharingUser
from nodes.files.clients.splicing_user import TEXTS, SplicingUser, TrialSplice
from nodes.files.invariants import chunks_of
from nodes.files.messages import BadCommit, NoRoom, NotFound, OtherVersion
from tests.nodes.files.conftest import System
from tests.nodes.files.test_trial_users import Dice, Scripted
from zactor.errors import OutcomeUnknown
from zactor.judges.workload import ANSWERED, BAD_ANSWER, FAILED, FINISHED, INVOKED, UNKNOWN

pytestmark = pytest.mark.costly

APPEND, READ, STORY = 9, 13, 14
LOWER, HIGHER = 1, 1 << 64  # the origins of a file system that begins again


class User(Scripted):
    """Runs the `script` of a test."""

    async def run(self) -> None:
        files = FilesClient(self, self.metadata)
        await files.create("/first")
        await self.script(files)

    def throw(self, bits: int, *values: int) -> None:
        self._dice = Dice(bits, *values)


@pytest.fixture
def trial(monkeypatch):
    def trial(script: Any) -> System:
        monkeypatch.setattr(User, "script", script, raising=False)
        system = System(servers=1, copies=1)
        system.virtual.add("trial")
        system.virtual.processes["trial"].kernel.life.add("trial", User, {}, {"metadata": system.metadata})
        system.virtual.start()
        for _ in range(20):
            system.run(0.5)
            if system.events(FINISHED):
                return system
        raise AssertionError("the script does not end")

    return trial


def tampered(method: Any, files: FilesClient, *faults: Any) -> Any:
    """Return a method that works, and then meets a new origin, an error, or a function that changes its result."""

    async def call(*arguments: Any, **options: Any) -> Any:
        result = await method(*arguments, **options)
        for fault in faults:
            if isinstance(fault, int):
                files.origin = fault
            elif isinstance(fault, type):
                raise fault("it has failed")
            else:
                result = fault(result)
        return result

    return call


def check_reports(system: System, words: str) -> None:
    assert [words in each["because"] for each in system.events(BAD_ANSWER)] == [True] * bool(words)


@pytest.mark.parametrize(
    ("verb", "faults", "words"),
    [
        ("append", [OutcomeUnknown], ""),
        ("append", [NoRoom], "{3} failed"),
        ("append", [lambda stat: replace(stat, size=1)], "3: 1} have succeeded"),
        ("append", [LOWER, lambda stat: replace(stat, size=1)], ""),
        ("append", [HIGHER, lambda stat: replace(stat, size=1)], ""),
        ("read", [lambda content: content + RECORD_HEAD.pack(7, 2, 0)[:-1]], "bytes that nobody appended"),
        ("read", [lambda content: content + RECORD_HEAD.pack(0, 2, 0)], ""),
        ("read", [lambda content: content + RECORD_HEAD.pack(7, 2, 0)], ""),
        ("read", [LOWER, lambda _content: b""], ""),
        ("read", [HIGHER, lambda _content: b""], ""),
        ("read", [NotFound], "and yet NotFound"),
        ("read", [LOWER, NotFound], ""),
        ("read", [HIGHER, NotFound], ""),
        ("snapshots", [lambda found: [replace(found[0], is_complete=False), replace(found[0], name="x")]], ""),
    ],
)
@pytest.mark.parametrize("first", [LOWER, HIGHER])
def test_a_sharing_user_reports_what_no_failure_and_no_restore_explains(trial, monkeypatch, first, verb, faults, words):
    monkeypatch.setattr(User, "number", 1)

    async def script(user: User, files: FilesClient) -> None:
        files.origin = first
        sharing = SharingUser(user, files, lambda: b"content")
        files.origin = 2  # an earlier restore ends no check
        user.throw(4, READ, APPEND)
        await sharing.do_one()
        await sharing.do_one()
        setattr(files, verb, tampered(getattr(files, verb), files, *faults))
        user.throw(4, APPEND, STORY if verb == "snapshots" else READ)
        await sharing.do_one()
        await sharing.do_one()

    system = trial(script)

    check_reports(system, words)
    assert [name for name, _ in system.listing()] == ["first", "log-1"]
    assert not system.events("snapshot_brought_back")


@pytest.mark.parametrize(
    ("original", "shown", "words"),
    [(0, 0, ""), (5, 4, ""), (5, 6, ""), (5, 5, "/.snapshots/story-0-1/a has the id of /story-0-1/a")],
)
def test_a_file_in_a_snapshot_must_not_have_the_id_of_its_original(trial, original, shown, words):
    async def script(user: User, files: FilesClient) -> None:
        files.put = tampered(files.put, files, lambda stat: replace(stat, id=original))
        files.stat = tampered(files.stat, files, lambda stat: replace(stat, id=shown))
        user.throw(4, STORY)
        await SharingUser(user, files, lambda: b"content").do_one()

    check_reports(trial(script), words)


def test_a_user_leaves_only_a_few_files_for_good(trial):
    async def script(user: User, files: FilesClient) -> None:
        sharing, splicing = (kind(user, files, lambda: b"content") for kind in (SharingUser, SplicingUser))
        user.throw(2)
        for _ in range(4):
            await sharing.keep_for_good()
            await splicing.do_one(is_judged=False)
        metadata = IdClient(files).metadata
        metadata.has_format = tampered(metadata.has_format, files, lambda _has: False)
        await SplicingUser(user, files, lambda: b"content").do_one(is_judged=True)

    system = trial(script)

    shared = ["shared-0-1", "shared-0-2", "shared-0-3"]
    spliced = [f"spliced-0-{count}{copy}" for count in (1, 2) for copy in ("", "-ranges", "-whole")]
    assert [name for name, _ in system.listing()] == ["first", *shared, *spliced]
    assert system.listing("/.snapshots/shared-0-3") == [("a", 7), ("b", 14), ("c", 14)]


def test_the_join_of_a_file_that_is_left_for_good_frees_no_chunk_that_a_recovery_could_need(trial, monkeypatch):
    async def script(user: User, files: FilesClient) -> None:
        splicing = SplicingUser(user, files, lambda: b"content" * 100)
        monkeypatch.setattr(splicing, "_draw", lambda size, _pieces: TrialSplice(size, size, [(1, b"x" * 600)]))
        await splicing.do_one(is_judged=False)

    def chunks() -> set[int]:
        return {each.chunk for each in chunks_of(system.actors()["metadata"].namespace)}

    system = trial(script)
    before = chunks()
    system.run(10)

    assert system.events("parts_merged")
    assert before < chunks()


@pytest.mark.parametrize(
    ("is_judged", "faults", "words"),
    [
        (True, [BadCommit], "and yet BadCommit"),
        (True, [LOWER, BadCommit], ""),
        (True, [HIGHER, BadCommit], ""),
        (False, [BadCommit], ""),
        (True, [NoRoom], ""),
        (True, [lambda stat: replace(stat, size=-1)], "has made it"),
        (True, [lambda stat: replace(stat, size=stat.size + 1)], "has made it"),
        (True, [lambda stat: replace(stat, origin=-1)], "has made it"),
        (True, [lambda stat: replace(stat, origin=-2)], ""),
    ],
)
def test_a_splicing_user_reports_what_no_failure_and_no_restore_explains(trial, monkeypatch, is_judged, faults, words):
    async def script(user: User, files: FilesClient) -> None:
        monkeypatch.setattr(IdClient, "store", tampered(IdClient.store, files, *faults))
        files.put = tampered(files.put, files, lambda stat: replace(stat, origin=-1))
        if is_judged:
            files.copy = tampered(files.copy, files, NoRoom)  # ends the story after its first splice
        user.throw(3, 0)
        await SplicingUser(user, files, lambda: b"content").do_one(is_judged=is_judged)

    check_reports(trial(script), words)


@pytest.mark.parametrize(
    ("size", "dice", "verb", "fault", "history"),
    [
        (None, 1, "put", lambda stat: replace(stat, id=5), ["get", None, "put", 5]),
        (201, 1, "put", lambda stat: replace(stat, id=0), ["get", 5, "put", None]),
        (200, 0, "put", OutcomeUnknown, ["get", 5, "put", UNKNOWN]),
        (200, 1, "store", OtherVersion, ["get", 5, "splice", False]),
        (200, 1, "store", NoRoom, ["get", 5, "splice", FAILED]),
        (201, 1, "get", lambda stat: replace(stat, id=0), ["get", None, "put", 5]),
        (200, 1, "get", NoRoom, ["get", FAILED]),
    ],
)
def test_each_change_of_a_text_is_recorded_with_its_outcome(trial, monkeypatch, size, dice, verb, fault, history):
    async def script(user: User, files: FilesClient) -> None:
        for name in TEXTS if size else ():
            await files.put(b"x" * size, f"/{name}")
        owner = IdClient if verb == "store" else files
        monkeypatch.setattr(owner, verb, tampered(getattr(owner, verb), files, fault))
        user.throw(4, dice)
        await SplicingUser(user, files, lambda: b"content").do_one(is_judged=True)

    found = []
    for _, _, event, fields in trial(script).virtual.logs:
        if event == ANSWERED:
            answer = fields["result"][1] if isinstance(fields["result"], tuple | list) else fields["result"]
            found.append(answer and 5)  # 5 stands for any id
        elif event in (INVOKED, FAILED, UNKNOWN):
            found.append(fields.get("function", event))
    assert repr(found) == repr(history)
