"""Traces show the causes and effects of a message, from the recordings and logs of a run in virtual time."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from zactor.actor import Actor, on
from zactor.debug.request.reading import read_request
from zactor.debug.request.tree import RequestTree
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.trace import Traces
from zactor.debug.runs.verdicts import BAD_FATES
from zactor.message import Message, Opaque, Ref, Refs
from zactor.recording.file import Mapped
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual


class Say(Message[int]):
    word: str


class Whisper(Message[None]):
    word: str


class Later(Message[None]):
    word: str


class Talker(Actor):
    """Asks all that it knows, tells them, and says it again a second later."""

    others: Refs[Say | Whisper]

    @on
    async def say(self, message: Say) -> int:
        total = 0
        for other in self.others:
            total += await self.ask(other, Say(word=message.word + "!"))
        for other in self.others:
            for number in range(20):
                self.tell(other, Whisper(word=f"{message.word}{number}"))
        if self.others:
            self.after(1.0, Later(word=message.word))
        return total + 1

    @on
    def again(self, message: Later) -> None:
        self.tell(self.others[0], Whisper(word=f"{message.word} later"))

    @on
    def whisper(self, message: Whisper) -> None:
        if message.word == "die":
            raise ValueError("no")


class Passes(Actor):
    """Passes on what it does not know."""

    behind: Ref[Opaque]

    @on
    async def passed(self, message: Opaque) -> Opaque:
        return await self.ask(self.behind, message)


class Clock(Actor):
    """Whispers each second."""

    others: Refs[Whisper]

    @on
    def again(self, message: Later) -> None:
        for other in self.others:
            self.tell(other, Whisper(word=message.word))
        self.after(1.0, message)


class Recorded:
    """Processes in virtual time, each recorded, whose logs are kept as live ones are."""

    def __init__(self, folder: Path, *names: str) -> None:
        self.folder = folder
        self.virtual = Virtual(3)
        self._recorders = []
        for name in names:
            kernel = self.virtual.add(name)
            about = {"run": "r", "instances": [{"name": name, "kind": "", "folder": ""}]}
            self._recorders.append(Recorder(kernel, Mapped(folder / f"{name}.1.rec", 0), partial(dict, about)))

    def add(self, process: str, kind: type[Actor], **links: Any) -> None:
        self.virtual.processes[process].kernel.life.add(process, kind, links=links)

    def begin(self) -> Any:
        self.virtual.start()
        self.virtual.run(seconds=0.01)
        return self.virtual.outside(next(iter(self.virtual.processes)))

    def end(self) -> Traces:
        for recorder in self._recorders:
            recorder.close()
        with (self.folder / "log.jsonl").open("wb") as file:
            for level, node, event, fields in self.virtual.logs:
                file.write(msgspec.json.encode({"level": level, "node": node, "event": event} | fields) + b"\n")
        return Traces(list(self.folder.glob("*.rec")))


def drawn(traces: Traces, name: str) -> list[str]:
    """The tree of the last message of a type: depth, type, who handled it, and how it ended."""
    number = traces.last_of(name)
    assert number is not None
    root = traces.root_of(number)
    assert root is not None
    lines = []
    for message in read_request(traces, root, root).messages:
        ending = f" {message.failure or message.note}" if message.fate in (*BAD_FATES, "refused") else ""
        lines.append(f"{'  ' * message.depth}{message.name} {message.target}{ending}")
    return lines


def flat(traces: Traces, name: str) -> list[RunMessage]:
    number = traces.last_of(name)
    assert number is not None
    root = traces.root_of(number)
    assert root is not None
    return sorted(read_request(traces, root, root).messages, key=lambda each: each.id)


@pytest.mark.parametrize("processes", [("a", "b"), ("a",)])
def test_causes_and_effects_make_a_tree_within_a_process_and_across(tmp_path: Path, processes: tuple[str, ...]) -> None:
    run = Recorded(tmp_path, *processes)
    run.virtual.processes[processes[-1]].kernel.life.add("b", Talker)
    run.add("a", Talker, others=("b",))
    outside = run.begin()
    outside.say("a", Say(word="hi"))
    outside.say("b", Whisper(word="not of it"))
    run.virtual.run(seconds=3.0)
    traces = run.end()

    expected = ["Say a", "  Say b", *["  Whisper b"] * 20, "  Later a", "    Whisper b"]
    assert drawn(traces, "Say") == expected
    assert drawn(traces, "Later") == expected
    messages = flat(traces, "Later")
    assert all(each.handled_ns is not None for each in messages)
    assert [each.process for each in messages if each.target == "b"] == [processes[-1]] * 22
    (inner,) = [each for each in messages if each.wire.endswith("Say") and each.target == "b"]
    assert inner.answered_ns is not None
    assert inner.handled_ns is not None
    assert inner.answered_ns >= inner.handled_ns


def test_times_have_no_effect_before_its_cause(tmp_path: Path) -> None:
    run = Recorded(tmp_path, "a", "b", "c")
    run.add("a", Talker, others=("b", "c"))
    run.add("b", Talker, others=("c",))
    run.add("c", Talker)
    run.begin().say("a", Say(word="hi"))
    run.virtual.run(seconds=3.0)

    messages = {each.id: each for each in flat(run.end(), "Say")}
    assert len(messages) == 1 + 2 + 1 + 40 + 20 + 2 * 2
    for each in messages.values():
        assert each.handled_ns is not None
        if each.sent_ns is not None:
            assert each.sent_ns <= each.handled_ns
        if each.cause in messages:
            cause_ns = messages[each.cause].handled_ns
            assert cause_ns is not None
            assert cause_ns <= each.handled_ns


def test_a_branch_that_was_lost_says_so(tmp_path: Path) -> None:
    run = Recorded(tmp_path, "a", "b", "c")
    run.add("a", Talker, others=("b", "c"))
    run.add("b", Talker)
    run.add("c", Talker)
    outside = run.begin()
    run.virtual.processes["c"].kernel.life.stop("c", "enough")
    outside.say("a", Say(word="hi"))
    run.virtual.run(seconds=3.0)

    lines = drawn(run.end(), "Say")
    assert lines[0].startswith("Say a a: ActorStopped: ")
    assert lines[1] == "  Say b"
    assert lines[2] == "  Say c there is no actor c"


def test_what_left_for_a_process_that_died_did_not_arrive(tmp_path: Path) -> None:
    run = Recorded(tmp_path, "a", "b")
    run.add("a", Talker, others=("b",))
    run.add("b", Talker)
    outside = run.begin()
    outside.say("a", Say(word="first"))  # so that the connection is open
    run.virtual.run(seconds=0.1)
    run.virtual.pause("b")
    outside.say("a", Say(word="hi"))
    run.virtual.run(seconds=3.0)

    lines = drawn(run.end(), "Say")
    assert lines[:2] == ["Say a", "  Say b it was not seen to arrive"]


def test_a_message_that_is_passed_on_undecoded_is_followed(tmp_path: Path) -> None:
    run = Recorded(tmp_path, "a", "front", "b")
    run.add("a", Talker, others=("front",))
    run.add("front", Passes, behind="b")
    run.add("b", Talker)
    run.begin().say("a", Say(word="hi"))
    run.virtual.run(seconds=3.0)

    assert drawn(run.end(), "Say")[:3] == ["Say a", "  Say front", "    Say b"]


def test_what_is_in_no_recording_is_not_found(tmp_path: Path) -> None:
    run = Recorded(tmp_path, "a")
    run.add("a", Talker)
    run.begin()
    traces = run.end()

    assert traces.last_of("Say") is None
    assert traces.root_of(5 << 54 | 1) is None
    assert traces.root_of(5) is None


def test_a_recording_that_cannot_be_read_is_said_and_the_others_are_shown(tmp_path: Path) -> None:
    run = Recorded(tmp_path, "a")
    run.add("a", Talker)
    run.begin().say("a", Say(word="hi"))
    run.virtual.run(seconds=1.0)
    (tmp_path / "x.1.rec").write_text("no recording")
    traces = run.end()

    assert drawn(traces, "Say") == ["Say a"]
    assert len(traces.problems) == 1
    assert "x.1.rec is not a recording" in traces.problems[0]


def test_a_handler_that_failed_is_marked_though_nobody_asked(tmp_path: Path) -> None:
    run = Recorded(tmp_path, "a")
    run.add("a", Talker)
    run.begin().say("a", Whisper(word="die"))
    run.virtual.run(seconds=1.0)

    assert drawn(run.end(), "Whisper") == ["Whisper a a: ValueError: no"]


def test_of_more_messages_than_anybody_reads_those_are_there_that_are_about_the_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A timer that sets itself again has one root for ever, and what one looks for is the last of it."""
    monkeypatch.setattr("zactor.debug.request.tree.MESSAGES_MAX", 50)
    monkeypatch.setattr("zactor.debug.request.tree.CAUSES_MAX", 10)
    recorded = Recorded(tmp_path, "clock", "heard")
    recorded.add("clock", Clock, others=("heard",))
    recorded.add("heard", Talker, others=())
    outside = recorded.begin()
    outside.say("clock", Later(word="first"))
    recorded.virtual.run(seconds=99.5)
    traces = recorded.end()
    number = traces.last_of("Whisper")
    assert number is not None
    root = traces.root_of(number)
    assert root is not None

    tree = RequestTree(traces, root, number)

    assert tree.asked.id == number
    assert len(tree.causes) < 10
    assert tree.left_out.total() == 199 - len(tree.causes)
    cause = tree.causes[tree.asked]
    assert (cause.name, cause.is_timer, tree.causes[cause].id) == ("Later", True, cause.cause)
    assert len(read_request(traces, root, root).messages) == 50
