"""An actor is executed again, alone, from a file: from its start or a checkpoint, to the first output that differs."""

from __future__ import annotations

import datetime as dt
import functools
import random
from contextvars import ContextVar
from pathlib import Path
from typing import Any, ClassVar

import pytest
import structlog

from tests.support.core_alone import HAS_PLATFORM
from zactor.actor import Actor, on
from zactor.debug.replays.replay import Replay, ReplayOutcome
from zactor.errors import DiskFailed, DiskFull, UserError
from zactor.message import Bulk, Message, Ref, encode
from zactor.recording.extract import ActorExtract
from zactor.recording.file import TIMELINE, Mapped, Recording, read
from zactor.recording.recorder import Recorder
from zactor.recording.values import PIECE_BYTES
from zactor.sim.virtual import Outside, Virtual

pytestmark = pytest.mark.costly

SEGMENT = 1 << 14


class Add(Message[int]):
    amount: int


class Heard(Message[None]):
    text: str


class Picture(Message[int]):
    pixels: Bulk


class Ears(Actor):
    @on
    def heard(self, message: Heard) -> None: ...


class Adder(Actor):
    """Sums, tells somebody, and draws lots."""

    ears: Ref[Heard]

    def on_start(self) -> None:
        self._sum = 0
        self._seen: dict[int, tuple[int, ...]] = {}

    @on
    def add(self, message: Add) -> int:
        self._sum += message.amount + self.rng.randrange(10)
        self._seen[message.amount % 7] = (message.amount, self._sum)
        self.tell(self.ears, Heard(text=f"{self._sum}"))
        self.log.debug("added", sum=self._sum)
        return self._sum

    @on
    def picture(self, message: Picture) -> int:
        self.disk.append("pictures", message.pixels)
        return sum(message.pixels[:3])


class Forgetful(Adder):
    """Says something else."""

    @on
    def add(self, message: Add) -> int:
        self._sum += message.amount + self.rng.randrange(10)
        self.tell(self.ears, Heard(text=f"the sum is {self._sum}"))
        return self._sum


class Mute(Adder):
    """Says nothing."""

    @on
    def add(self, message: Add) -> int:
        self._sum += message.amount + self.rng.randrange(10)
        return self._sum


class Loud(Adder):
    """Says more."""

    @on
    def add(self, message: Add) -> int:
        self.tell(self.ears, Heard(text="first"))
        return super().add(message)


class Closed(Adder):
    """An adder whose state cannot be written down."""

    def on_start(self) -> None:
        super().on_start()
        self._closed = lambda: None


class Recorded:
    """A run of an adder in one process and its ears beside it or in another, recorded into a file."""

    def __init__(self, path: Path, kind: type[Actor] = Adder, ears: str = "p", budget_bytes: int = 0) -> None:
        self.path = path
        self.virtual = virtual = Virtual(7)
        for process in ("p", "q"):
            virtual.add(process)
        kernel = virtual.processes["p"].kernel
        kernel.life.add("adder", kind, links={"ears": "ears"})
        virtual.processes[ears].kernel.life.add("ears", Ears)
        self.sink = Mapped(path, budget_bytes, SEGMENT if budget_bytes else 0)
        self.recorder = Recorder(kernel, self.sink)
        virtual.start()
        virtual.run(seconds=0.01)
        self.outside: Outside = virtual.outside("q")

    def add(self, count: int) -> Recorded:
        for number in range(count):
            self.virtual.result(self.outside.ask(self.outside.to("adder"), Add(amount=number)))
        self.virtual.run(seconds=0.01)
        return self

    def read(self) -> Recording:
        return read(self.path)


def replay(recording: Recording, kind: type[Actor] | None = None, **options: Any) -> ReplayOutcome:
    return Replay(recording, "adder", kind, **options).run()


@pytest.mark.parametrize("ears", ["p", "q"])
def test_all_that_an_actor_did_is_the_same(tmp_path: Path, ears: str) -> None:
    outcome = replay(Recorded(tmp_path / "p.rec", ears=ears).add(50).read())

    assert outcome.difference is None
    assert outcome.outputs == 100
    assert outcome.unknown == 0


@pytest.mark.parametrize("ears", ["p", "q"])
@pytest.mark.parametrize("kind", [Forgetful, Mute, Loud])
def test_a_changed_handler_is_named_with_its_message_and_line(tmp_path: Path, ears: str, kind: type[Actor]) -> None:
    outcome = replay(Recorded(tmp_path / "p.rec", ears=ears).add(5).read(), kind)

    difference = outcome.difference
    assert difference is not None
    assert difference.output.startswith("debug.Heard 1.1.1 to ears")
    assert difference.handling.startswith("Add 2.1.1 from outside-")
    assert outcome.outputs <= 1  # the answer of who says nothing
    if kind is Mute:
        assert difference.replayed == "the actor does not send this message"
    assert f"{__file__}:" in difference.where


class LateMute(Adder):
    """Says nothing of the amount 40."""

    def tell(self, *values: Any) -> Any:
        return None if self._seen.get(40 % 7, (0,))[0] == 40 else super().tell(*values)


@pytest.mark.parametrize("part_bytes", [0, 300, 2000])
@pytest.mark.parametrize("ears", ["p", "q"])
@pytest.mark.parametrize("kind", [Adder, Forgetful, LateMute, Loud])
def test_a_replay_in_parts_has_the_outcome_of_a_replay_in_one_piece(
    tmp_path: Path, kind: type[Actor], ears: str, part_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    recording = Recorded(tmp_path / "p.rec", ears=ears).add(80).read()
    whole = Replay(recording, "adder", kind)
    expected = whole.fed(), whole.find("Add"), whole.run()
    monkeypatch.setattr("zactor.recording.extract.PART_BYTES", part_bytes)

    in_parts = Replay(recording, "adder", kind)

    assert len(ActorExtract(recording, "adder").turns) < 40
    assert (in_parts.fed(), in_parts.find("Add"), in_parts.run()) == expected
    assert (expected[-1].difference is None) == (kind is Adder)


def test_a_flipped_byte_of_an_answer_is_named(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path / "p.rec", ears="q").add(5)
    content = bytearray(recorded.path.read_bytes())
    sent = ActorExtract(recorded.read(), "adder").sent.values()
    text = next(known.body for known in sent if len(known.body) == len(encode(Heard(text="17"))))
    content[content.index(text) + 2] ^= 1
    recorded.path.write_bytes(content)

    recording = recorded.read()
    outcome = replay(recording)

    assert outcome.difference is not None
    assert outcome.difference.recorded != outcome.difference.replayed
    assert repr(text[2:].decode()) in outcome.difference.replayed
    assert "does not match its checksum" in recording.damage[0]


@pytest.mark.parametrize("ears", ["p", "q"])
def test_a_flipped_byte_anywhere_is_told_with_the_first_output_that_may_be_due_to_it(tmp_path: Path, ears: str) -> None:
    recorded = Recorded(tmp_path / "p.rec", ears=ears).add(12)
    recorded.recorder.close()
    content = recorded.path.read_bytes()
    records = dict(sorted(recorded.read().records, key=lambda each: each[1][0] not in TIMELINE))
    lot = random.Random(ears)
    for at in lot.sample(range(len(content)), 240):
        damaged = bytearray(content)
        damaged[at] ^= lot.randrange(1, 256)
        recorded.path.write_bytes(damaged)

        recording = recorded.read()
        outcome = replay(recording, Adder)

        assert recording.damage, at
        begins = max((offset for offset in records if offset <= at), default=None)
        if begins is None or records[begins][0] in TIMELINE or records[begins][1] == "ears":
            continue  # what a segment begins with is no record, and this one is not about the adder
        assert outcome.difference is not None, at
        assert outcome.difference.output, at
        assert outcome.unkept == "", at


@pytest.mark.parametrize("size", [0, 1, 200, 1 << 30])
def test_a_damaged_size_costs_one_record_in_a_ring_of_many_laps_too(tmp_path: Path, size: int) -> None:
    recorded = Recorded(tmp_path / "p.rec", budget_bytes=4 * SEGMENT).add(1500)
    content = bytearray(recorded.path.read_bytes())
    whole = recorded.read()
    offset = whole.records[-9][0]
    content[offset + 4 : offset + 8] = size.to_bytes(4, "little")
    recorded.path.write_bytes(content)

    recording = recorded.read()

    assert [record for _, record in recording.records] == [record for at, record in whole.records if at != offset]
    assert len(recording.damage) == 1
    assert recording.damage[0].startswith(f"offset {offset}: ")
    outcome = replay(recording)
    assert outcome.difference is not None
    assert outcome.unkept == ""


def test_after_its_start_was_overwritten_a_replay_begins_at_a_checkpoint(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path / "p.rec", budget_bytes=4 * SEGMENT).add(1500)
    recording = recorded.read()

    outcome = replay(recording)

    assert not recording.from_start
    assert outcome.difference is None
    assert 100 < outcome.inputs < 1500
    assert outcome.outputs == 2 * outcome.inputs


tenant = ContextVar("tenant_of_the_adder", default="nobody")


class Binding(Actor):
    ears: Ref[Heard]

    def on_start(self) -> None:
        tenant.set("ada")
        structlog.contextvars.bind_contextvars(shop=1)

    @on
    def add(self, message: Add) -> int:
        self.tell(self.ears, Heard(text=f"{tenant.get()} {structlog.contextvars.get_contextvars()}"))
        tenant.set(str(message.amount))
        return len(tenant.get())


class DurableBinding(Binding, durable=HAS_PLATFORM):
    pass


@pytest.mark.parametrize("kind", [Binding, DurableBinding])
@pytest.mark.parametrize("count", [3, 600])
def test_a_replay_has_the_context_variables_of_on_start(tmp_path: Path, kind: type[Actor], count: int) -> None:
    recording = Recorded(tmp_path / "p.rec", kind, budget_bytes=4 * SEGMENT).add(count).read()

    outcome = replay(recording)

    assert (outcome.difference, recording.from_start) == (None, count == 3)
    assert outcome.outputs > 3


def test_a_kind_without_a_checkpoint_says_what_to_do(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path / "p.rec", Closed, budget_bytes=4 * SEGMENT).add(1500)

    with pytest.raises(UserError, match="cannot replay adder: the start of its recording was overwritten, and there"):
        replay(recorded.read())


def test_a_checkpoint_of_ones_own_may_leave_out_what_can_be_made_again(tmp_path: Path) -> None:
    class Reopened(Closed):
        def checkpoint(self) -> Any:
            return {name: value for name, value in super().checkpoint().items() if name != "_closed"}

        def from_checkpoint(self, state: Any) -> None:
            super().from_checkpoint(state)
            self._closed = lambda: None

    recorded = Recorded(tmp_path / "p.rec", Reopened, budget_bytes=4 * SEGMENT).add(1500)

    assert replay(recorded.read(), Reopened).difference is None


def test_bulk_that_a_ring_leaves_out_is_said_when_a_difference_may_be_due_to_it(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path / "p.rec", budget_bytes=64 * SEGMENT).add(1)
    adder = recorded.outside.to("adder")
    small = recorded.outside.ask(adder, Picture(pixels=b"\1\2\3"))
    assert recorded.virtual.result(small) == 6
    assert replay(recorded.read()).difference is None
    large = Picture(pixels=bytes(PIECE_BYTES) + b"\1")
    assert recorded.virtual.result(recorded.outside.ask(adder, large)) == 0
    recorded.virtual.run(seconds=0.01)
    assert replay(recorded.read()).difference is None  # nobody has looked into it: what was written is known by its sum

    looked_into = Picture(pixels=b"\1" * (PIECE_BYTES + 1))
    assert recorded.virtual.result(recorded.outside.ask(adder, looked_into)) == 3

    outcome = replay(recorded.read())
    assert outcome.difference is not None
    assert outcome.unkept.startswith("debug.Picture 2.1.")
    assert "bytes of bulk data, but only their length and checksum were recorded" in outcome.unkept


def test_a_full_recording_keeps_bulk(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path / "p.rec")
    picture = Picture(pixels=b"\1" * (PIECE_BYTES + 1))
    assert recorded.virtual.result(recorded.outside.ask(recorded.outside.to("adder"), picture)) == 3

    assert replay(recorded.read()).difference is None


def test_it_logs_what_was_not_logged(tmp_path: Path) -> None:
    events: list[tuple[str, str, Any]] = []
    recorded = Recorded(tmp_path / "p.rec").add(3)

    replay(recorded.read(), on_log=lambda level, _node, event, fields: events.append((level, event, fields["sum"])))

    assert [event[:2] for event in events] == [("debug", "added")] * 3
    assert [entry for entry in recorded.virtual.logs if entry[0] == "debug"] == []


def test_it_stops_before_a_message_and_shows_the_state(tmp_path: Path) -> None:
    recording = Recorded(tmp_path / "p.rec").add(3).read()

    outcome = replay(recording, stop_at=2 << 54 | 1 << 42 | 3)

    assert "_sum = " in outcome.stopped_at
    assert outcome.outputs == 4


def test_an_actor_that_was_stopped_and_started_again_in_its_process_is_the_same_again(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path / "p.rec").add(3)
    kernel = recorded.virtual.processes["p"].kernel
    kernel.life.stop("adder")
    recorded.virtual.run(seconds=0.01)
    kernel.life.add("adder", Adder, links={"ears": "ears"})
    kernel.life.start()
    recorded.add(4)

    outcome = replay(recorded.read())

    assert outcome.difference is None
    assert outcome.outputs == 2 * 7


def test_an_actor_that_was_not_recorded_is_refused(tmp_path: Path) -> None:
    recording = Recorded(tmp_path / "p.rec").add(1).read()

    with pytest.raises(UserError, match="has no data about nobody"):
        Replay(recording, "nobody")


def test_a_disk_that_becomes_full_ends_the_recording_with_a_word(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    recorded = Recorded(tmp_path / "p.rec")

    def refuse(*_values: Any) -> None:
        raise DiskFull("0 MiB are left on the disk")

    monkeypatch.setattr(recorded.recorder, "_keep", lambda _entries: False)
    monkeypatch.setattr(recorded.sink, "append", refuse)
    recorded.add(2)

    stopped = [fields for _, _, event, fields in recorded.virtual.logs if event == "recording_stopped"]
    assert stopped == [{"because": "0 MiB are left on the disk"}]


class Word(Message[str]):
    text: str


class Echo(Actor):
    @on
    def word(self, message: Word) -> str:
        return f"{message.text} again"


class Doubter(Actor):
    """Looks into the recording for each thing that it is fed, as soon as it is."""

    to: Ref[Word]
    path: str

    def on_start(self) -> None:
        self._found: list[bool] = []

    def _look(self, text: str) -> None:
        self._found.append(text.encode() in Path(self.path).read_bytes())

    @on
    def heard(self, message: Heard) -> None:
        self._look(message.text)

    @on
    async def word(self, message: Word) -> str:
        self._look(message.text)
        self._look(await self.ask(self.to, Word(text=f"{message.text} asked")))
        self.after(0.01, Heard(text=f"{message.text} later"))
        await self.sleep(0.02)
        return " ".join(map(str, self._found))


@pytest.mark.parametrize("told", [0, 1, 20])
def test_an_input_is_in_the_file_before_its_handler_runs(tmp_path: Path, told: int) -> None:
    virtual = Virtual(1)
    kernel, path = virtual.add("p"), tmp_path / "p.rec"
    kernel.life.add("echo", Echo)
    doubter = kernel.life.add("doubter", Doubter, given={"path": str(path)}, links={"to": "echo"})
    Recorder(kernel, Mapped(path, 0))
    virtual.start()
    outside = virtual.outside("p")

    for number in range(told):
        outside.say("doubter", Heard(text=f"told {number}"))

    assert virtual.result(outside.ask(doubter, Word(text="a word"))) == " ".join(["True"] * (told + 2))
    assert virtual.result(outside.ask(doubter, Word(text="another"))) == " ".join(["True"] * (told + 5))


class Held(Actor):
    """Takes one message at a time: most of a turn's offer waits for the next."""

    on_hold: ClassVar[float] = 0.001

    @on
    async def add(self, message: Add) -> int:
        await self.sleep(self.on_hold)
        return message.amount


@pytest.mark.parametrize("process", ["p", "q"])
def test_mail_that_a_turn_was_offered_and_did_not_take_is_written_once(tmp_path: Path, process: str) -> None:
    virtual = Virtual(1)
    kernel = virtual.add("p")
    virtual.add("q")
    kernel.life.add("adder", Held)
    sink = Mapped(tmp_path / "p.rec", 0)
    Recorder(kernel, sink)
    virtual.start()
    virtual.run(seconds=0.01)
    outside = virtual.outside(process)
    waits = [outside.ask(outside.to("adder"), Add(amount=number)) for number in range(100)]
    assert [virtual.result(wait) for wait in waits] == list(range(100))

    recording = read(tmp_path / "p.rec")

    assert replay(recording).difference is None
    rows = [record[4] for _, record in recording.records if record[0] == 3 and record[1] == "adder" and record[4]]
    assert sum(sum(each.values()) if isinstance(each, dict) else len(each) for each in rows) == 100


class Caller(Actor):
    """Calls a function whose result no recording can hold, and starts a child that is like it."""

    is_child: bool = False

    def on_start(self) -> None:
        if not self.is_child:
            self.spawn(Caller, "child", is_child=True)

    @on
    async def add(self, message: Add) -> int:
        made = await self.in_thread(list if self.is_child else object)
        return message.amount if made or self.is_child else 0


def test_a_child_is_replayed_by_itself_and_what_could_not_be_kept_is_said(tmp_path: Path) -> None:
    virtual = Virtual(1)
    kernel = virtual.add("p")
    kernel.life.add("caller", Caller)
    Recorder(kernel, Mapped(tmp_path / "p.rec", 0))
    virtual.start()
    virtual.run(seconds=0.01)
    outside = virtual.outside("p")
    for name in ("caller", "caller/child"):
        assert virtual.result(outside.ask(outside.to(name), Add(amount=3))) == 3

    child = Replay(read(tmp_path / "p.rec"), "caller/child").run()
    caller = Replay(read(tmp_path / "p.rec"), "caller").run()

    assert (child.difference, child.outputs) == (None, 2)
    assert caller.difference is not None
    assert caller.unkept == "a handler uses a value that could not be recorded: a object"


class Poster(Actor):
    """Tells a lot at once, some of it large, some of it nothing that travels."""

    ears: Ref[Any]

    @on
    def add(self, message: Add) -> int:
        for number in range(50):
            self.tell(self.ears, Heard(text=str(number) * message.amount))
            self.log.info("posted", number=number)
        self.tell(self.ears, Heard(text=object()))  # type: ignore[arg-type]
        return message.amount


@pytest.mark.parametrize("amount", [1, 100, 2_000])
def test_what_does_not_fit_into_a_record_or_cannot_travel_costs_nothing_else(tmp_path: Path, amount: int) -> None:
    recorded = Recorded(tmp_path / "p.rec", Poster, budget_bytes=8 * SEGMENT)
    adder = recorded.outside.to("adder")
    assert recorded.virtual.result(recorded.outside.ask(adder, Add(amount=amount))) == amount
    recorded.virtual.run(seconds=0.01)

    poster, ears = Replay(recorded.read(), "adder").run(), Replay(recorded.read(), "ears").run()

    assert poster.difference is None
    assert poster.outputs >= 51
    assert poster.unknown <= 51
    assert "the content of a message could not be recorded (" in ears.unkept


def test_a_turn_with_very_many_outputs_is_written_in_pieces(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path / "p.rec", Poster, budget_bytes=64 * SEGMENT)
    waits = [recorded.outside.ask(recorded.outside.to("adder"), Add(amount=0)) for _ in range(60)]
    assert [recorded.virtual.result(wait) for wait in waits] == [0] * 60

    outcome = Replay(recorded.read(), "adder").run()

    assert outcome.difference is None
    assert outcome.outputs >= 3_000


class Odd(Actor):
    """Does what no recording can hold, by `amount`: answers, operations and calls."""

    ears: Ref[Any]

    @on
    async def add(self, message: Add) -> int:
        match message.amount:
            case 0:
                return await self.ask(self.spawn(Counter, "child"), Count()) >> 60
            case 1:
                with pytest.raises((TypeError, DiskFailed)):
                    await self.disk.append("file", "text")  # type: ignore[arg-type]
            case 2:
                return await self.in_thread(functools.partial(int, "1000", base=2))
        return 1


class Count(Message[int]):
    pass


class Counter(Actor):
    @on
    def count(self, message: Count) -> int:
        return 1 << 70


@pytest.mark.parametrize(("amount", "answer"), [(0, 1 << 10), (1, 1), (2, 8)])
def test_what_cannot_be_written_down_fails_neither_the_actor_nor_its_process(
    tmp_path: Path, amount: int, answer: int
) -> None:
    recorded = Recorded(tmp_path / "p.rec", Odd)
    asked = recorded.outside.ask(recorded.outside.to("adder"), Add(amount=amount))

    assert recorded.virtual.result(asked) == answer

    recorded.virtual.run(seconds=0.01)
    outcome = replay(recorded.read())
    assert outcome.unkept or outcome.difference is None


KOLKATA = dt.timezone(dt.timedelta(hours=5, minutes=30))
NIGHT = dt.datetime(2026, 3, 2, 1, 15, tzinfo=KOLKATA)
"""In Greenwich it is the day before."""


class Train(Message[dt.datetime]):
    leaves: dt.datetime


class Board(Message[tuple[dt.datetime, ...]]):
    pass


class Platform(Actor):
    """Says which day it is by the clock on its wall."""

    ears: Ref[Heard]

    @on
    def train(self, message: Train) -> dt.datetime:
        self.tell(self.ears, Heard(text=f"a train on {message.leaves:%A}"))
        return message.leaves

    @on
    def board(self, message: Board) -> tuple[dt.datetime, ...]:
        return (NIGHT,)


class Station(Platform):
    """Sends trains to itself, at once and later, and to a platform in its process."""

    @on
    async def add(self, message: Add) -> int:
        platform = self.spawn(Platform, "platform", ears=self.ears)
        for _ in range(message.amount):
            self.tell(self.ref, Train(leaves=NIGHT))
        self.after(0.001, Train(leaves=NIGHT))
        one, (other,) = await self.ask(platform, Train(leaves=NIGHT)), await self.ask(platform, Board())
        return one.day * 10 + other.day


@pytest.mark.parametrize("amount", [1, 2, 40])
def test_a_time_is_replayed_where_it_was(tmp_path: Path, amount: int) -> None:
    recorded = Recorded(tmp_path / "p.rec", Station)
    assert recorded.virtual.result(recorded.outside.ask(recorded.outside.to("adder"), Add(amount=amount))) == 22
    recorded.virtual.run(seconds=0.01)

    for name in ("adder", "adder/platform"):
        outcome = Replay(recorded.read(), name).run()
        assert outcome.difference is None
        assert outcome.unkept == ""
        assert outcome.outputs > 1


class Receipt(Message[None]):
    number: int
    total: int


class TurnedReceipt(Message[None]):
    total: int
    number: int


class ShortReceipt(Message[None]):
    total: str


class Pay(Message[Receipt], wire="Pay"):
    pass


class PayTurned(Message[TurnedReceipt], wire="Pay"):
    pass


class PayShort(Message[ShortReceipt], wire="Pay"):
    pass


class Bank(Actor):
    @on
    def pay(self, message: Pay) -> Receipt:
        return Receipt(number=1, total=2)


class Payer(Actor):
    """Asks for a receipt, and answers with the total of it."""

    ears: Ref[Any]
    pay: ClassVar[type[Message[Any]]] = Pay

    @on
    async def add(self, message: Add) -> int:
        return int((await self.ask(self.ears, self.pay())).total)


class TurnedPayer(Payer):
    pay = PayTurned


class ShortPayer(Payer):
    pay = PayShort


def test_an_answer_of_another_version_is_named_and_not_misread(tmp_path: Path) -> None:
    virtual = Virtual(7)
    for process in ("p", "q"):
        virtual.add(process)
    kernel = virtual.processes["p"].kernel
    kernel.life.add("adder", Payer, links={"ears": "bank"})
    virtual.processes["q"].kernel.life.add("bank", Bank)
    Recorder(kernel, Mapped(tmp_path / "p.rec", 0))
    virtual.start()
    outside = virtual.outside("q")
    assert virtual.result(outside.ask(outside.to("adder"), Add(amount=1))) == 2
    virtual.run(seconds=0.01)
    recording = read(tmp_path / "p.rec")

    assert replay(recording).difference is None
    for kind, fields in ((TurnedPayer, "TurnedReceipt(total, number)"), (ShortPayer, "ShortReceipt(total)")):
        difference = replay(recording, kind).difference
        assert difference is not None
        assert difference.output.startswith("the answer to ")
        assert f"uses a different version of {fields}" in difference.replayed
