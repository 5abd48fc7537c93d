"""Every recorded message is found, by its id and by its fields, and durable actors are shown as plain ones are."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, ClassVar

import msgspec
import pytest

from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, Message, Ref, on
from zactor.debug.replays.replay import Replay
from zactor.debug.replays.whatif import WhatIf
from zactor.debug.request.tree import RequestTree
from zactor.debug.runs.requests import RequestMessages
from zactor.debug.runs.run import RunFolder
from zactor.debug.runs.trace import MISSES_MAX, Traces
from zactor.deploys.recorded_code import Project
from zactor.errors import UserError
from zactor.logs.reading.where import WhereCondition
from zactor.message import Opaque, format_id
from zactor.recording.file import FORMAT, HEAD, Mapped, Recording, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.topology.model import Instance


class Begin(Message[None]):
    count: int


class Part(msgspec.Struct, frozen=True, array_like=True):
    sku: str


class Job(Message[None]):
    number: int
    parts: tuple[Part, ...] = ()


class Done(Message[None]):
    number: int


class Boss(Actor):
    worker: Ref[Job]

    @on
    def begin(self, message: Begin) -> None:
        self.log.info("begun")
        for number in range(message.count):
            self.tell(self.worker, Job(number=number, parts=(Part(f"p{number}"),)))

    @on
    def done(self, message: Done) -> None:
        self.log.info("done", number=message.number)


class Worker(Actor):
    turn_messages: ClassVar[int] = 1000

    @on
    def job(self, message: Job) -> None:
        if message.number < 3:
            self.tell(Ref("boss"), Done(number=message.number))


class Passes(Actor):
    @on
    def passed(self, message: Opaque) -> Opaque:
        self.tell(Ref("worker"), message)
        return message


class Clumsy(Actor):
    """Fails at its first message, while the others wait."""

    def on_start(self) -> None:
        self.log = self.log.bind(kind="clumsy")

    @on
    def job(self, message: Job) -> None:
        self.log.info("tried")
        if message.number == 0:
            raise ValueError("no")


class DoneAgain(Message[None]):
    left: int


class Starter(Actor):
    worker: Ref[Done]

    @on
    def begin(self, message: Begin) -> None:
        self.tell(self.worker, Done(number=7))
        self.after(0.001, DoneAgain(left=message.count))

    @on
    def again(self, message: DoneAgain) -> None:
        if message.left:
            self.after(0.001, DoneAgain(left=message.left - 1))


class Sink(Actor):
    @on
    def done(self, message: Done) -> None: ...


class Expire(Message[None]):
    order: int


class Settle(Message[None]):
    sold: bool


class Order(Actor, durable=HAS_PLATFORM):
    ORDER, IS_SOLD = 17, True
    worker: Ref[Settle]

    @on
    def begin(self, _message: Begin) -> None:
        self.after(0.1, Expire(order=self.ORDER))

    @on
    def expire(self, message: Expire) -> None:
        self.tell(self.worker, Settle(sold=self.IS_SOLD and message.order == 17))


class Stock(Actor, durable=HAS_PLATFORM):
    @on
    def settle(self, message: Settle) -> None: ...


def recorded(folder: Path, count: int, *processes: dict[str, type[Actor]], size: int = 0) -> Traces:
    """Run the first actor's `Begin` in rings, with a log beside them. It links to the second."""
    virtual, recorders = Virtual(3), []
    first, second, *_ = [name for kinds in processes for name in kinds]
    for number, kinds in enumerate(processes):
        kernel = virtual.add(f"p{number}")
        for name, kind in kinds.items():
            kernel.life.add(name, kind, links={"worker": second} if name == first else {})
        about = {"instances": [Instance(name, name, "", "", {}, {}, None) for name in kinds]}
        sink = Mapped(folder / f"p{number}.1.rec", 4 * (size or 1 << 20), size or 1 << 20)
        recorders.append(Recorder(kernel, sink, about.copy))
    virtual.start()
    virtual.run(seconds=0.01)
    virtual.outside("p0").say(first, Begin(count=count))
    virtual.run(seconds=3.0)
    for recorder in recorders:
        recorder.close()
    events = [{"level": level, "node": node, "event": event} | fields for level, node, event, fields in virtual.logs]
    (folder / "log.jsonl").write_bytes(b"".join(msgspec.json.encode(event) + b"\n" for event in events))
    return Traces(list(folder.glob("*.rec")))


def last(traces: Traces, name: str, *conditions: str) -> Any:
    return traces.last_of(name, [WhereCondition(each) for each in conditions])


def test_a_message_is_found_behind_any_number_of_messages_with_a_longer_name(tmp_path):
    traces = recorded(tmp_path, 2 * MISSES_MAX, {"starter": Starter, "sink": Sink})
    assert traces.text_of(last(traces, "Done")) == "Done(number=7)"
    assert last(traces, "DoneAg") is None


@pytest.mark.extra
@pytest.mark.parametrize(
    "processes",
    [
        [{"boss": Boss, "worker": Worker}],
        [{"boss": Boss}, {"worker": Worker}],
        [{"boss": Boss}, {"between": Passes, "worker": Worker}],
    ],
    ids=["within a process", "in frames", "passed on unread"],
)
def test_each_message_of_a_burst_is_found_by_its_fields_and_by_its_id(tmp_path: Path, processes: list[Any]) -> None:
    traces = recorded(tmp_path, 700, *processes)

    for number in (0, 1, 127, 300, 699):
        found = last(traces, "Job", f"number={number}")
        assert found == last(traces, "Job", f"parts.sku=p{number}", f"number={number}")
        assert traces.root_of(found) == last(traces, "Begin")
        job = RequestTree(traces, last(traces, "Begin"), found).asked
        assert (job.target, job.dead_letter) == ("worker", "")
        assert traces.contents.values(job.kind, job.body) == {
            "number": number,
            "parts": [{"sku": f"p{number}"}],
        }
    assert last(traces, "Job", "number=700") is None
    assert traces.root_of(last(traces, "Job") + 5000) is None
    for wrong in ("numbr=1", "parts.skew=p1"):
        with pytest.raises(UserError, match=r"Job has no field .* Did you mean"):
            last(traces, "Job", wrong)


def test_a_message_that_waited_while_its_actor_restarted_is_found(tmp_path: Path) -> None:
    traces = recorded(tmp_path, 200, {"boss": Boss, "worker": Clumsy})

    assert traces.root_of(last(traces, "Job", "number=150")) == last(traces, "Begin")


def test_the_events_of_a_part_of_a_request_are_found_over_messages_that_logged_nothing(tmp_path: Path) -> None:
    traces = recorded(tmp_path, 3, {"boss": Boss}, {"between": Passes}, {"worker": Worker})
    events = [msgspec.json.decode(line) for line in (tmp_path / "log.jsonl").read_bytes().splitlines()]
    begin = last(traces, "Begin")

    def shown(number: int) -> list[Any]:
        request = RequestMessages(tmp_path, number)
        return [event.get("number", event["event"]) for event in events if request.has(event)]

    assert shown(begin) == ["begun", 0, 1, 2]
    assert shown(RequestTree(traces, begin, begin).top.effects[1].id) == ["begun", 1]
    for path in tmp_path.glob("*.rec"):
        path.unlink()
    assert shown(begin) == ["begun", 0, 1, 2]
    with pytest.raises(UserError, match="there is no such message"):
        shown(begin + 1000)


def test_a_replay_names_the_exceptions_of_handlers(tmp_path: Path) -> None:
    traces = recorded(tmp_path, 2, {"boss": Boss, "worker": Clumsy})
    recording, job = read(tmp_path / "p0.1.rec"), format_id(last(traces, "Job", "number=0"))

    class Worse(Clumsy):
        def on_start(self) -> None:
            raise OSError("no database")

    assert Replay(recording, "worker").run().failures == (f"Job {job}: worker: ValueError: no",)
    difference = Replay(recording, "worker", Worse).run().difference
    assert difference is not None
    assert difference.replayed == "handler_failed: worker: OSError: no database"
    assert difference.where.endswith(" on_start")


class Ticks(Actor):
    def on_start(self) -> None:
        self.log = self.log.bind(kind="clock")
        self.after(0.001, Done(number=0))

    @on
    def tick(self, message: Done) -> None:
        self.log.info("ticked")
        self.after(0.001, message)


def test_an_actor_with_a_bound_log_is_replayed_from_a_checkpoint(tmp_path: Path) -> None:
    recorded(tmp_path, 0, {"boss": Boss, "worker": Ticks}, size=1 << 14)
    recording, heard = read(tmp_path / "p0.1.rec"), []

    outcome = Replay(recording, "worker", on_log=lambda *event: heard.append(event[3]["kind"])).run()

    assert (recording.from_start, outcome.difference, heard[0]) == (False, None, "clock")


@pytest.fixture(params=["one process", "two"])
def orders(tmp_path: Path, request: pytest.FixtureRequest) -> Traces:
    processes: list[Any] = [{"order": Order}, {"stock": Stock}]
    return recorded(tmp_path, 0, *(processes if request.param == "two" else [processes[0] | processes[1]]))


def test_timers_and_messages_of_durable_actors_have_their_types_and_fields(orders: Traces, tmp_path: Path) -> None:
    begin = last(orders, "Begin")
    (timer,) = RequestTree(orders, begin, begin).top.effects

    assert (timer.id, timer.is_timer) == (last(orders, "Expire", "order=17"), True)
    assert [each.id for each in timer.effects] == [last(orders, "Settle", "sold=true")]
    messages = RunFolder(tmp_path).messages
    texts = ["Begin(count=0)", "Expire(order=17)", "Settle(sold=true)"]
    assert [messages.text(row) for row in range(len(messages))] == texts


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("IS_SOLD", False, ("Settle(sold=True)", "Settle(sold=False)")),
        ("ORDER", 5, ("Expire(order=17)", "Expire(order=5)")),
    ],
)
@pytest.mark.usefixtures("orders")
@pytest.mark.platform
def test_a_replay_shows_them_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, value: Any, expected: tuple[str, str]
) -> None:
    recording = read(tmp_path / "p0.1.rec")
    assert Replay(recording, "order").run().difference is None
    monkeypatch.setattr(Order, name, value)

    difference = Replay(recording, "order").run().difference

    assert difference is not None
    assert (difference.recorded, difference.replayed) == expected
    assert difference.handling.startswith("Expire ")
    assert difference.where.endswith("Order.expire")


@pytest.mark.usefixtures("orders")
def test_a_replay_goes_on_with_other_values_in_a_durable_timer(tmp_path: Path) -> None:
    trial = WhatIf("Expire", lambda _message: Expire(order=1), read(tmp_path / "p0.1.rec"), "order")

    trial.run()

    assert [(deed.does, deed.recorded) for deed in trial.deeds] == [
        ("sends Settle(sold=False) to stock", "Settle(sold=True)")
    ]


def test_a_message_to_a_node_that_has_said_goodbye_is_a_dead_letter_and_no_warning() -> None:
    virtual = Virtual(1)
    near, far = virtual.add("near"), virtual.add("far")
    far.life.add("worker", Worker)
    virtual.start()
    outside = virtual.outside("near")
    outside.say("worker", Job(number=5))
    virtual.run(seconds=1)
    assert near.ledger.level("peer lost", "worker") == "warning"

    far.peers.leave()
    virtual.run(seconds=1)
    outside.say("worker", Job(number=6))
    outside.say("nobody", Job(number=7))

    levels = {fields["target"]: level for level, _, event, fields in virtual.logs if event == "dead_letter"}
    assert levels == {"worker": "info", "nobody": "warning"}


def test_the_code_of_a_renamed_package_is_imported_under_the_name_that_it_had(tmp_path: Path) -> None:
    folder = tmp_path / "renamed"
    folder.mkdir()
    (folder / "__init__.py").write_text("")
    (folder / "words.py").write_text("from zactor import Message\nclass Hi(Message[None]): ...")
    handler = "class App(Actor):\n    @on\n    def hi(self, message: Hi) -> None: ..."
    (folder / "app.py").write_text(f"from zactor import Actor, on\nfrom .words import Hi\n{handler}")
    node = Instance("app", "app", "./app.py:App", "/gone/as_it_ran", {}, {}, None)
    recording = Recording("p", [(0, [HEAD, FORMAT, "p", 1, {"instances": [msgspec.to_builtins(node)]}])], True)

    with Project(str(folder / "topology.yaml"), tmp_path, print) as project:
        kind, _ = project.kind_of(recording, "app")
        asyncio.get_running_loop()  # as clients of libraries do in an `on_start`

    assert kind is not None
    assert [message.wire for message in kind._handlers] == ["as_it_ran.Hi"]
