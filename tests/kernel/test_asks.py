"""Asks: answers, deadlines, errors as data, cancellation; the same within a process and between two."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

import pytest

from tests.kernel.balance import assert_all_balanced
from tests.kernel.basics import Add, Greet, Slow, Unknown, actor_in, front_and_back, one_process
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.errors import (
    ActorFailed,
    ActorStopped,
    AskCycle,
    AskTimeout,
    Cancelled,
    ConnectionLost,
    Failure,
    NeverAnswered,
    Refused,
    TooLarge,
    Unhandled,
)
from zactor.kernel.formats.wire import CHAIN_LENGTH_MAX
from zactor.kernel.scheduler import Kernel
from zactor.message import MESSAGE_SIZE_MAX, Envelope, Message, Ref, format_id
from zactor.sim.virtual import Outside, Virtual
from zactor.values.wire.bulk import BULK_BYTES_MAX

MILLISECOND_NS = 1_000_000


class Fail(Message[None]):
    text: str


class Refuse(Message[None]):
    text: str


class Left(Message[int | None]):
    pass


class Pass(Message[str]):
    seconds: float
    timeout_s: float = 5.0


class Postpone(Message[str]):
    pass


class Settle(Message[None]):
    how: str


class Fill(Message[bytes]):
    size: int


class Wrong(Message[int]):
    pass


class Dive(Message[int]):
    depth: int


class Stop(Message[None]):
    pass


class Surrogate(Message[str]):
    pass


class NotToday(Refused):
    """A refusal of this file's own."""


class Server(Actor):
    """Answers in every way there is."""

    def on_start(self) -> None:
        self._laters: list[Later[str]] = []
        self.cancelled: list[str] = []

    @on
    def greet(self, message: Greet) -> str:
        return f"Hello, {message.name}!"

    @on
    def fail(self, message: Fail) -> None:
        raise KeyError(message.text)

    @on
    def refuse(self, message: Refuse) -> None:
        raise NotToday(message.text, "why")

    @on(interleave=True)
    async def slow(self, message: Slow) -> str:
        try:
            await self.sleep(message.seconds)
        except Cancelled:
            self.cancelled.append("slow")
            raise
        return "late"

    @on
    def left(self, message: Left, envelope: Envelope) -> int | None:
        return envelope.left_ns

    @on
    def postpone(self, message: Postpone) -> Later[str]:
        later = self.later()
        self._laters.append(later)
        return later

    @on
    def settle(self, message: Settle) -> None:
        if message.how == "reply":
            self._laters.pop().reply("at last")
        elif message.how == "fail":
            self._laters.pop().fail(NotToday("later"))
        elif message.how == "fail oddly":
            self._laters.pop().fail(ValueError("odd"))  # type: ignore[arg-type]
        else:
            self._laters.clear()

    @on
    def fill(self, message: Fill) -> bytes:
        return bytes(message.size)

    @on
    def wrong(self, message: Wrong) -> int:
        return "no int"  # type: ignore[return-value]

    @on
    def surrogate(self, message: Surrogate) -> str:
        return "\ud800"

    @on
    def stopping(self, message: Stop) -> None:
        self.stop()


class Middle(Actor):
    """Passes an ask on, with more patience than its own asker has."""

    server: Ref[Any]

    def on_start(self) -> None:
        self.heard: list[str] = []
        self.cancelled = 0

    @on(shield=False)
    async def forward(self, message: Pass) -> str:
        try:
            return await self.ask(self.server, Slow(seconds=message.seconds), timeout_s=message.timeout_s)
        except AskTimeout as error:
            self.heard.append(str(error))
            raise
        except Cancelled:
            self.cancelled += 1
            raise

    @on(shield=False)
    async def left(self, message: Left) -> int | None:
        return await self.ask(self.server, Left(), timeout_s=60.0)


class Diver(Actor):
    """Asks the next one until it is deep enough; calls itself by two names, so that no ring closes."""

    other: Ref[Dive]

    @on(interleave=True)
    async def dive(self, message: Dive) -> int:
        if message.depth == 0:
            return 0
        return 1 + await self.ask(self.other, Dive(depth=message.depth - 1))


class Total(Message[int]):
    numbers: tuple[int, ...]


class Adder(Actor):
    """Remembers what it was asked."""

    def on_start(self) -> None:
        self.asked: list[tuple[int, ...]] = []

    @on
    def total(self, message: Total) -> int:
        self.asked.append(message.numbers)
        return sum(message.numbers)


class Gatherer(Actor):
    """Asks once for all that a turn wants added."""

    adder: Ref[Total]

    def on_start(self) -> None:
        self._numbers: list[int] = []
        self._asked: Awaitable[int] | None = None
        self.fails = False

    @on(interleave=True)
    async def add(self, message: Add) -> int:
        self._numbers.append(message.number)
        if self._asked is None:
            self._asked = self.ask_soon(self._make)
        return await self._asked

    def _make(self) -> tuple[Ref[Total], Total] | None:
        if self.fails:
            raise ValueError("nothing to ask")
        numbers, self._numbers, self._asked = tuple(self._numbers), [], None
        return (self.adder, Total(numbers=numbers)) if sum(numbers) else None


def two(placement: str) -> tuple[Virtual, Kernel, Kernel, Outside]:
    """One process with everything (`local`), or the server in a process of its own (`remote`)."""
    virtual, front, back = front_and_back(placement)
    back.life.add("server", Server)
    front.life.add("middle", Middle, links={"server": "server"})
    virtual.start()
    virtual.run()
    return virtual, front, back, virtual.outside("front")


def server_of(back: Kernel) -> Server:
    return actor_in(back, "server", Server)


both = pytest.mark.parametrize("placement", ["local", "remote"])


@both
def test_an_ask_is_answered(placement: str) -> None:
    virtual, _, _, outside = two(placement)

    assert virtual.result(outside.ask(outside.to("server"), Greet(name="world"))) == "Hello, world!"
    assert_all_balanced(virtual)


def test_a_process_that_never_sent_anything_can_answer() -> None:
    virtual, _, back = front_and_back()
    back.life.add("server", Server)
    virtual.start()

    outside = virtual.outside("front")

    assert virtual.result(outside.ask(outside.to("server"), Greet(name="you"))) == "Hello, you!"


@both
@pytest.mark.parametrize(
    ("message", "kind", "text"),
    [
        (Fail(text="torn"), ActorFailed, "server: KeyError: 'torn'"),
        (Refuse(text="no"), NotToday, "no"),
        (Unknown(), Unhandled, "server handles"),
    ],
)
def test_an_error_has_the_same_type_and_text_wherever_the_other_lives(
    placement: str, message: Message[None], kind: type[Failure], text: str
) -> None:
    virtual, _, _, outside = two(placement)

    with pytest.raises(kind, match=text) as caught:
        virtual.result(outside.ask(outside.to("server"), message))

    assert type(caught.value) is kind
    assert ("raise KeyError(message.text)" in caught.value.detail) == (kind is ActorFailed)
    assert_all_balanced(virtual)


@both
def test_a_refusal_is_an_answer_and_no_failure_of_the_actor(placement: str) -> None:
    virtual, _, back, outside = two(placement)
    before = server_of(back)

    with pytest.raises(NotToday) as caught:
        virtual.result(outside.ask(outside.to("server"), Refuse(text="no")))

    assert caught.value.detail == "why"
    assert server_of(back) is before
    assert back.cells["server"].last_error is None


@both
def test_an_ask_of_nobody_fails_at_once(placement: str) -> None:
    virtual, front, back, outside = two(placement)
    started_ns = virtual.now_ns
    unknown = "nobody" if placement == "local" else "server/nobody"

    with pytest.raises(ActorStopped, match="there is no actor"):
        virtual.result(outside.ask(outside.to(unknown), Greet(name="x")))

    assert virtual.now_ns - started_ns < 10 * MILLISECOND_NS
    assert front.dead["unknown"] + back.dead["unknown"] >= 1
    assert_all_balanced(virtual)


@both
def test_a_timeout_names_message_id_and_target(placement: str) -> None:
    virtual, front, _, outside = two(placement)

    wait = outside.ask(outside.to("server"), Slow(seconds=9.0), timeout_s=0.05)
    number = format_id(front.sequence)
    with pytest.raises(AskTimeout, match=rf"Slow {number} to server"):
        virtual.result(wait)

    assert_all_balanced(virtual)


@both
def test_a_nested_ask_times_out_with_the_outer_one(placement: str) -> None:
    virtual, front, back, outside = two(placement)
    started_ns = virtual.now_ns

    with pytest.raises(AskTimeout):
        virtual.result(outside.ask(outside.to("middle"), Pass(seconds=9.0, timeout_s=60.0), timeout_s=0.05))
    virtual.run(seconds=0.01)

    assert virtual.now_ns - started_ns < 65 * MILLISECOND_NS
    assert server_of(back).cancelled == ["slow"]
    assert [wait for wait in front.pending.values() if wait.target is not None] == []
    assert front.serving == back.serving == {}
    assert_all_balanced(virtual)


@both
def test_a_deadline_is_inherited_and_crosses_processes_as_time_left(placement: str) -> None:
    virtual, _, _, outside = two(placement)

    left_ns = virtual.result(outside.ask(outside.to("middle"), Left(), timeout_s=0.2))

    assert 190 * MILLISECOND_NS < left_ns <= 200 * MILLISECOND_NS


@both
def test_a_tell_has_no_deadline(placement: str) -> None:
    virtual, _, back = front_and_back(placement)
    seen: list[int | None] = []

    class Noting(Server):
        @on
        def left(self, message: Left, envelope: Envelope) -> int | None:
            seen.append(envelope.left_ns)
            return None

    back.life.add("server", Noting)
    virtual.start()
    virtual.outside("front").say("server", Left())
    virtual.run()

    assert seen == [None]


@pytest.mark.parametrize(("placement", "is_killed"), [("local", False), ("remote", False), ("remote", True)])
def test_a_handler_is_cancelled_when_its_asker_stops(placement, is_killed) -> None:
    virtual, front, back, outside = two(placement)
    outside.ask(outside.to("middle"), Pass(seconds=9.0))
    virtual.run(seconds=0.01)

    if is_killed:
        virtual.kill("front")
    else:
        front.life.stop("middle")
    virtual.run(seconds=0.01)

    assert server_of(back).cancelled == ["slow"]
    assert back.serving == {}
    assert is_killed or front.serving == {}
    assert_all_balanced(virtual)


def test_cancellation_goes_down_the_whole_chain() -> None:
    virtual = Virtual()
    for process in ("front", "middle", "back"):
        virtual.add(process)
    kernels = {name: world.kernel for name, world in virtual.processes.items()}
    kernels["back"].life.add("server", Server)
    kernels["middle"].life.add("middle", Middle, links={"server": "server"})
    virtual.start()
    virtual.run()
    outside = virtual.outside("front")
    outside.ask(outside.to("middle"), Pass(seconds=9.0))
    virtual.run(seconds=0.01)

    virtual.kill("front")
    virtual.run(seconds=0.01)

    assert server_of(kernels["back"]).cancelled == ["slow"]
    assert actor_in(kernels["middle"], "middle", Middle).cancelled == 1


class Stubborn(Actor):
    """Cleans up, with awaits, when it is cancelled."""

    def on_start(self) -> None:
        self.steps: list[str] = []

    @on(shield=False)
    async def slow(self, message: Slow) -> str:
        try:
            await self.sleep(message.seconds)
        except Cancelled:
            self.steps.append("cancelled")
            await self.sleep(0.05)
            self.steps.append("cleaned up")
            await self.disk.append("log", b"x")
            self.steps.append("written")
        return ""


def test_a_handler_is_cancelled_once_and_may_clean_up_with_awaits() -> None:
    virtual, kernel, outside = one_process(stubborn=(Stubborn,))
    with pytest.raises(AskTimeout):
        virtual.result(outside.ask(outside.to("stubborn"), Slow(seconds=9.0), timeout_s=0.01))

    virtual.run(seconds=1.0)

    assert actor_in(kernel, "stubborn", Stubborn).steps == ["cancelled", "cleaned up", "written"]


@both
def test_a_later_is_answered_in_a_later_turn(placement: str) -> None:
    virtual, _, _, outside = two(placement)
    wait = outside.ask(outside.to("server"), Postpone())
    virtual.run(seconds=0.01)

    outside.say("server", Settle(how="reply"))

    assert virtual.result(wait) == "at last"
    assert_all_balanced(virtual)


@both
@pytest.mark.parametrize(("how", "kind"), [("fail", NotToday), ("fail oddly", ActorFailed), ("drop", NeverAnswered)])
def test_a_later_can_fail_and_one_that_is_dropped_was_never_answered(
    placement: str, how: str, kind: type[Failure]
) -> None:
    virtual, _, _, outside = two(placement)
    wait = outside.ask(outside.to("server"), Postpone())
    virtual.run(seconds=0.01)

    outside.say("server", Settle(how=how))

    with pytest.raises(kind) as caught:
        virtual.result(wait)
    assert type(caught.value) is kind
    assert_all_balanced(virtual)


@both
def test_an_actor_that_stops_with_laters_open_fails_their_askers_at_once(placement: str) -> None:
    virtual, _, back, outside = two(placement)
    waits = [outside.ask(outside.to("server"), Postpone()) for _ in range(3)]
    virtual.run(seconds=0.01)

    outside.say("server", Stop())
    started_ns = virtual.now_ns

    for wait in waits:
        with pytest.raises(ActorStopped, match="server: stopped by itself"):
            virtual.result(wait)
    assert virtual.now_ns - started_ns < 10 * MILLISECOND_NS
    assert back.cells.get("server") is None
    assert_all_balanced(virtual)


def test_a_refusal_that_its_asker_keeps_holds_nothing_of_the_actor_that_refused() -> None:
    virtual, _, _, outside = two("local")
    refused = outside.ask(outside.to("server"), Refuse(text="no"))
    postponed = outside.ask(outside.to("server"), Postpone())
    with pytest.raises(NotToday) as kept:
        virtual.result(refused)

    outside.say("server", Settle(how="drop"))

    with pytest.raises(NeverAnswered):
        virtual.result(postponed)
    assert kept.value.detail == "why"


def test_a_later_of_a_tell_answers_nobody() -> None:
    virtual, _, _, outside = two("local")

    outside.say("server", Postpone())
    outside.say("server", Settle(how="reply"))
    virtual.run()

    assert_all_balanced(virtual)


def test_when_the_process_of_the_target_dies_its_asks_fail_at_once() -> None:
    virtual, front, _, outside = two("remote")
    wait = outside.ask(outside.to("server"), Slow(seconds=9.0))
    virtual.run(seconds=0.01)

    virtual.kill("back")

    with pytest.raises(ConnectionLost, match="server: back has ended"):
        virtual.result(wait)
    assert [wait for wait in front.pending.values() if wait.target is not None] == []


def test_an_answer_that_is_too_large_to_travel_fails_its_asker() -> None:
    virtual, _, back, outside = two("remote")
    before = server_of(back)

    with pytest.raises(TooLarge, match=f"its answer cannot be sent: .* at most {BULK_BYTES_MAX:,}"):
        virtual.result(outside.ask(outside.to("server"), Fill(size=BULK_BYTES_MAX + 1)))

    assert len(virtual.result(outside.ask(outside.to("server"), Fill(size=MESSAGE_SIZE_MAX // 2)))) > 4_000_000
    assert server_of(back) is before


@pytest.mark.parametrize(
    ("message", "kind", "text"),
    [
        (Surrogate(), ActorFailed, "its answer cannot be sent"),
        (Wrong(), Unhandled, "the answer of server: Expected `int`, got `str`"),
    ],
)
def test_an_answer_that_cannot_be_encoded_or_decoded_fails_its_asker_and_not_its_actor(message, kind, text) -> None:
    virtual, _, back, outside = two("remote")
    before = server_of(back)

    with pytest.raises(kind, match=text):
        virtual.result(outside.ask(outside.to("server"), message))

    assert server_of(back) is before


@pytest.mark.parametrize("name", ["x" * (MESSAGE_SIZE_MAX + 1), "\ud800"])
def test_a_message_that_cannot_travel_is_refused_where_it_is_sent(name: str) -> None:
    virtual, front, _, outside = two("remote")

    for give in (outside.ask, outside.tell, outside.send):
        with pytest.raises((TooLarge, UnicodeEncodeError)):
            give(outside.to("server"), Greet(name=name))

    assert front.pending == {}
    assert front.unsent == 3
    assert_all_balanced(virtual)


@both
def test_asks_nested_too_deep_are_refused_and_those_below_it_are_not(placement: str) -> None:
    virtual, front, back = front_and_back(placement)
    front.life.add("one", Diver, links={"other": "two"})
    back.life.add("two", Diver, links={"other": "one"})
    virtual.start()
    virtual.run()
    outside = virtual.outside("front")

    deepest = virtual.result(outside.ask(outside.to("one"), Dive(depth=CHAIN_LENGTH_MAX - 1)))
    assert deepest == CHAIN_LENGTH_MAX - 1
    with pytest.raises(ActorFailed) as caught:
        virtual.result(outside.ask(outside.to("one"), Dive(depth=CHAIN_LENGTH_MAX)))

    assert f"{AskCycle.__name__}: asks nested {CHAIN_LENGTH_MAX + 1} deep" in str(caught.value)
    assert_all_balanced(virtual)


def test_an_ask_that_expires_in_a_mailbox_is_a_dead_letter() -> None:
    virtual, kernel, outside = one_process(stubborn=(Stubborn,))
    first = outside.ask(outside.to("stubborn"), Slow(seconds=0.2))
    second = outside.ask(outside.to("stubborn"), Slow(seconds=0.2), timeout_s=0.1)

    with pytest.raises(AskTimeout):
        virtual.result(second)
    assert virtual.result(first) == ""
    virtual.run(seconds=1.0)

    assert kernel.dead["expired"] == 1
    assert_all_balanced(virtual)


def test_an_ask_that_is_awaited_after_its_answer_came_gives_it() -> None:
    heard: list[str] = []

    class Patient(Actor):
        server: Ref[Greet]

        async def on_start(self) -> None:
            wait = self.ask(self.server, Greet(name="a"))
            await self.sleep(0.5)
            heard.append(await wait)

    virtual, _, _ = one_process(server=(Server,), patient=(Patient, {}, {"server": "server"}))
    virtual.run()

    assert heard == ["Hello, a!"]


class Foreign:
    """An awaitable of a library that knows nothing of actors."""

    def __init__(self, told: str | None) -> None:
        self.told = told

    def __await__(self) -> Any:
        yield self.told  # None: what `asyncio.sleep(0)` gives its loop


class Reaching(Actor):
    told: str | None
    is_first: bool

    @on
    async def greet(self, message: Greet) -> str:
        if not self.is_first:
            await self.sleep(0.01)
        return str(await Foreign(self.told))


@pytest.mark.parametrize("told", ["what only its own loop understands", None])
@pytest.mark.parametrize("is_first", [True, False])
def test_awaiting_something_of_asyncio_says_how_it_is_done(told: str | None, is_first: bool) -> None:
    virtual, _, outside = one_process(reaching=(Reaching, {"told": told, "is_first": is_first}))

    with pytest.raises(ActorFailed, match=r"In test_asks\.py:\d+ write: await self\.call\("):
        virtual.result(outside.ask(outside.to("reaching"), Greet(name="")))


# --- asked when the turn has ended
def gathering(placement: str) -> tuple[Virtual, Kernel, Adder, Outside]:
    virtual, front, back = front_and_back(placement)
    back.life.add("adder", Adder)
    front.life.add("gatherer", Gatherer, links={"adder": "adder"})
    virtual.start()
    virtual.run()
    return virtual, front, actor_in(back, "adder", Adder), virtual.outside("front")


@both
def test_what_a_turn_wants_is_asked_once_and_all_of_its_handlers_are_answered(placement: str) -> None:
    virtual, _, adder, outside = gathering(placement)

    asked = [outside.ask(outside.to("gatherer"), Add(number=number)) for number in (1, 2, 3)]

    assert [virtual.result(each) for each in asked] == [6, 6, 6]
    assert adder.asked == [(1, 2, 3)]
    assert virtual.result(outside.ask(outside.to("gatherer"), Add(number=4))) == 4
    assert_all_balanced(virtual)


def test_a_handler_that_is_cancelled_leaves_the_others_that_wait_for_the_same() -> None:
    virtual, front, adder, outside = gathering("remote")
    virtual.pause("back")
    first = outside.ask(outside.to("gatherer"), Add(number=1))
    second = outside.ask(outside.to("gatherer"), Add(number=2), timeout_s=0.05)
    third = outside.ask(outside.to("gatherer"), Add(number=3))

    with pytest.raises(AskTimeout):
        virtual.result(second)
    virtual.resume("back")

    assert (virtual.result(first), virtual.result(third)) == (6, 6)
    assert adder.asked == [(1, 2, 3)]
    assert front.serving == {}
    assert_all_balanced(virtual)


def test_nothing_is_asked_when_nobody_wants_it_any_more() -> None:
    virtual, front, adder, outside = gathering("local")

    asked = outside.ask(outside.to("gatherer"), Add(number=0), timeout_s=0.05)
    with pytest.raises(AskTimeout):
        virtual.result(asked)

    assert adder.asked == []
    assert front.pending == {}


def test_an_actor_that_cannot_say_what_it_asks_has_failed() -> None:
    virtual, front, _, outside = gathering("local")
    gatherer = actor_in(front, "gatherer", Gatherer)
    gatherer.fails = True

    with pytest.raises(ActorFailed, match="nothing to ask"):
        virtual.result(outside.ask(outside.to("gatherer"), Add(number=1)))

    assert front.cells["gatherer"].actor is not gatherer


class Copy(Message[int]):
    data: bytes


class Grow(Message[int]):
    size: int


class Fall(Message[None]):
    pass


class Copier(Actor):
    def on_start(self) -> None:
        self.copied = 0

    @on
    def copy(self, message: Copy) -> int:
        self.copied += 1
        return len(message.data)


class Grower(Actor):
    """Asks at the end of its turns for copies of any size."""

    copier: Ref[Copy]

    def on_start(self) -> None:
        self.answers: list[int | None] = []

    @on
    async def grow(self, message: Grow) -> int:
        return await self.ask_soon(lambda: (self.copier, Copy(data=bytes(message.size))))

    @on
    def fall(self, message: Fall) -> None:
        copier, answers = self.copier, self.answers
        self.then(self.ask_soon(lambda: (copier, Copy(data=b""))), lambda size, _error: answers.append(size))
        raise ValueError("it fell")


def growing() -> tuple[Virtual, Grower, Copier, Outside]:
    virtual, front, back = front_and_back()
    back.life.add("copier", Copier)
    front.life.add("grower", Grower, links={"copier": "copier"})
    virtual.start()
    virtual.run()
    return virtual, actor_in(front, "grower", Grower), actor_in(back, "copier", Copier), virtual.outside("front")


def test_what_is_too_large_to_be_asked_soon_fails_its_handler_and_not_the_process() -> None:
    virtual, _, _, outside = growing()

    with pytest.raises(ActorFailed, match="TooLarge"):
        virtual.result(outside.ask(outside.to("grower"), Grow(size=MESSAGE_SIZE_MAX)))

    assert virtual.result(outside.ask(outside.to("grower"), Grow(size=3))) == 3
    assert_all_balanced(virtual)


def test_an_actor_that_fails_asks_nothing_at_the_end_of_its_turn() -> None:
    virtual, grower, copier, outside = growing()

    outside.tell(outside.to("grower"), Fall())
    virtual.run()

    assert (copier.copied, grower.answers) == (0, [])


@pytest.mark.parametrize("call", ["ask", "send", "tell"])
@pytest.mark.parametrize("target", ["copier", None], ids=["a name", "None"])
def test_a_target_that_is_no_ref_fails_the_call_and_leaves_nothing_behind(call, target):
    virtual, grower, _, _ = growing()
    kernel = grower._cell.kernel
    pending = dict(kernel.pending)

    with pytest.raises((AttributeError, TypeError)):
        getattr(grower, call)(target, Fall())

    assert kernel.pending == pending
    virtual.run()
    assert_all_balanced(virtual)
