"""Traces and replays say what they know: about refusals, innocent messages, overwritten rings and log fields."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.debug.test_trace import Recorded
from zactor import Actor, Message, Ref, Refused, on
from zactor.debug.replays.log_fields import FieldDifference, FieldReport, LogFieldComparison
from zactor.debug.replays.replay import Replay
from zactor.debug.request.reading import read_request
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.trace import Traces
from zactor.live.output.logs import as_logged
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder


class Job(Message[None]):
    word: str


class Submit(Message[None]):
    words: list[str]
    is_asked: bool = False


class Desk(Actor):
    worker: Ref[Job]

    @on
    def submit(self, message: Submit) -> None:
        for word in message.words:
            (self.ask if message.is_asked else self.tell)(self.worker, Job(word=word))


class Worker(Actor):
    sign = 1

    def on_start(self) -> None:
        self.words: list[str] = []

    @on
    async def job(self, message: Job) -> None:
        self.words = [*self.words[-1:], message.word[:10]]
        if message.word == "refuse":
            raise Refused("not today")
        if message.word == "wait":
            await self.sleep(300)
        if message.word == "borrow":
            self.log.error("handler_failed", error="mine")
            self.log.info("refused", error="mine")
        if message.word == "log":
            self.log.info("done", total=5 * type(self).sign, tags={"a", "b"}, thing=object())

    def on_turn_end(self) -> None:
        if "poison" in self.words:
            raise ValueError("no")


class Batcher(Actor):
    @on(batch=10)
    def jobs(self, messages: list[Job]) -> None:
        raise ValueError("no")


def submitted(folder: Path, *words: str, worker: type[Actor] = Worker, is_asked: bool = False) -> Recorded:
    run = Recorded(folder, "desk", "worker")
    run.add("worker", worker)
    run.add("desk", Desk, worker="worker")
    run.begin().say("desk", Submit(words=list(words), is_asked=is_asked))
    run.virtual.run(seconds=1)
    return run


def jobs_in(traces: Traces) -> list[RunMessage]:
    root = traces.last_of("Submit")
    assert root is not None
    return [each for each in read_request(traces, root, root).messages if each.depth == 1]


def test_a_refused_tell_is_marked(tmp_path: Path) -> None:
    jobs = jobs_in(submitted(tmp_path, "fine", "refuse").end())

    assert [(job.fate, job.note) for job in jobs] == [("handled", ""), ("refused", "not today")]


def test_the_last_message_before_a_failed_hook_has_not_failed(tmp_path: Path) -> None:
    _, last = jobs_in(submitted(tmp_path, "poison", "fine").end())

    assert (last.fate, last.note) == ("handled", "then on_turn_end failed: worker: ValueError: no")


def test_events_of_users_mark_no_message(tmp_path: Path) -> None:
    (job,) = jobs_in(submitted(tmp_path, "borrow").end())

    assert (job.fate, job.note) == ("handled", "")


@pytest.mark.parametrize("is_running", [True, False])
def test_a_message_in_a_mailbox_is_lost_only_when_the_run_is_over(tmp_path: Path, is_running: bool) -> None:
    run = submitted(tmp_path, "wait", "fine")
    if not is_running:
        run.end()

    _, waiting = jobs_in(Traces(list(tmp_path.glob("*.rec")), is_running=is_running))

    assert waiting.fate == ("waiting" if is_running else "lost")


def test_a_message_that_a_ring_has_overwritten_is_not_called_lost(tmp_path: Path) -> None:
    run = Recorded(tmp_path, "desk")
    about = {"run": "r", "instances": [{"name": "worker", "kind": "", "folder": ""}]}
    ring = Recorder(
        run.virtual.add("worker"), Mapped(tmp_path / "worker.1.rec", 1 << 17, 1 << 16), partial(dict, about)
    )
    run.add("worker", Worker)
    run.add("desk", Desk, worker="worker")
    outside = run.begin()
    outside.say("desk", Submit(words=["fine"]))
    run.virtual.run(seconds=1)
    for _ in range(60):
        outside.say("worker", Job(word="x" * 4000))
        run.virtual.run(seconds=0.1)
    ring.close()

    (job,) = jobs_in(run.end())

    assert (job.fate, job.note) == ("unknown", "not known: worker has no recording of that time any more")


def replayed_fields(folder: Path) -> FieldReport:
    fields = LogFieldComparison(folder, "worker", as_logged, is_entity=False)

    def on_log(level: str, _node: str, event: str, values: dict[str, Any]) -> None:
        fields.hear(level, event, values)

    assert Replay(read(folder / "worker.1.rec"), "worker", Worker, None, on_log).run().difference is None
    return fields.take_report()


def test_a_replay_compares_log_fields_where_the_log_has_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = submitted(tmp_path, "log", "log")
    for *_, fields in run.virtual.logs:
        if "thing" in fields:
            fields.update(thing=repr(fields["thing"]), tags=list(fields["tags"])[::-1])
    run.end()
    assert replayed_fields(tmp_path) == FieldReport(compared=2)

    *_, last = (tmp_path / "log.jsonl").read_bytes().splitlines(keepends=True)
    (tmp_path / "log.jsonl").write_bytes(last)
    monkeypatch.setattr(Worker, "sign", -1)

    difference = FieldDifference("done", msgspec.json.decode(last)["message_id"], "total", "5", "-5")
    assert replayed_fields(tmp_path) == FieldReport(compared=1, differing=1, not_in_log=1, differences=[difference])


def test_the_refusal_of_an_ask_that_nobody_awaits_is_logged(tmp_path: Path) -> None:
    run = submitted(tmp_path, "fine", "refuse", is_asked=True)

    refusals = [
        (node, fields["by"], fields["error"]) for _, node, name, fields in run.virtual.logs if name == "refused"
    ]

    assert refusals == [("desk", "worker", "not today")]


@pytest.mark.parametrize("process", ["desk", "worker"])
def test_a_message_is_handled_in_the_turn_that_takes_it_and_not_at_its_first_offer(
    tmp_path: Path, process: str
) -> None:
    run = Recorded(tmp_path, "desk", "worker")
    run.virtual.processes[process].kernel.life.add("worker", Worker)
    run.add("desk", Desk, worker="worker")
    run.begin().say("desk", Submit(words=["fine", "wait", "fine", "wait", "fine"]))
    run.virtual.run(seconds=400)

    *handled, last = jobs_in(run.end())

    times_ns = [job.handled_ns or 0 for job in handled]
    assert [round((each - times_ns[0]) / 1e9) for each in times_ns] == [0, 0, 300, 300]
    assert (last.handled_ns, last.note) == (None, "it was still waiting when the recording ended")


def test_the_failure_of_a_batch_is_that_of_all_its_messages(tmp_path: Path) -> None:
    jobs = jobs_in(submitted(tmp_path, "a", "b", "c", worker=Batcher).end())

    assert [job.note for job in jobs] == ["its batch of 3: worker: ValueError: no"] * 3
