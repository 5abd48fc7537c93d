"""`self.step` of durable actors and entities."""

from __future__ import annotations

import pytest

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import Declined, calls, charge
from zactor import Actor, ActorFailed, Message, on
from zactor.stateful.durable.messages import GiveBack, ListAside


class Pay(Message[str]):
    cents: int = 5
    how: str = ""


class Charged(Message[None]):
    order: int = 0
    result: str = ""
    error: str = ""


class OnlyResult(Message[None]):
    result: str


class Receipt(Message[None]):
    receipt: str


class Seen(Message[list[str]]):
    pass


class Forget(Message[None]):
    pass


def socket_of(cents):
    return object()


def number_of(cents):
    return cents


class Till(Actor, durable=True):
    def on_start(self):
        self.seen = []

    @on
    def pay(self, message: Pay) -> str:
        function = {"object": socket_of, "number": number_of, "lambda": lambda cents: cents}.get(message.how, charge)
        then = {"only": OnlyResult, "receipt": Receipt, "unknown": kinds.Go}.get(message.how, Charged(order=17))
        key = self.step(function, message.cents, then=then, retries=2, timeout_s=1e-9 if message.how == "slow" else 9)
        if message.how == "fail":
            raise KeyError
        return key

    @on
    def charged(self, message: Charged | OnlyResult | Receipt) -> None:
        self.seen.append(repr(message))

    @on
    def show(self, message: Seen) -> list[str]:
        return self.seen


class Tills(Till, keyed=True):
    @on
    def forget(self, message: Forget) -> None:
        self.erase()


@pytest.fixture(params=["till", "till:1"])
def till(request, virtual, shards):
    virtual.add("till", Till) if request.param == "till" else virtual.add("till", Tills, shards=1, active=2)
    return request.param


def seen(stage, till, after=20):
    stage.run(after)
    return stage.ask(till, Seen())


def test_one_result_comes_as_a_message_and_all_attempts_have_one_key(virtual, till):
    virtual.allow_failures(OSError, "till")
    kinds.failures[:] = [OSError("down")] * 2
    key = virtual.ask(till, Pay())
    assert seen(virtual, till, 2.9) == []
    assert seen(virtual, till) == ["Charged(order=17, result='receipt-5', error='')"]
    assert calls == [("charge", 5, key)] * 3
    assert virtual.ask(till, Pay()) != key


@pytest.mark.parametrize(
    ("how", "failures", "error", "count"),
    [
        ("", [OSError("down")] * 3, "OSError: down", 3),
        ("", [Declined("no")], "Declined: no", 1),
        ("object", [], "NotStorable: the result of the step socket_of cannot be stored", 0),
        ("number", [], "NotStorable: the result of the step number_of cannot be stored: Charged.result", 0),
        ("slow", [], "TimeoutError: the step charge has not ended in 1e-09 s", 3),
    ],
)
def test_a_step_that_fails_says_why(virtual, till, how, failures, error, count):
    virtual.allow_failures(OSError, "till")
    virtual.allow_failures("NotStorable", "till")
    kinds.failures[:] = failures
    virtual.ask(till, Pay(how=how))
    (message,) = seen(virtual, till)
    assert error in message
    assert len(calls) == count


@pytest.mark.parametrize(
    ("how", "text"),
    [
        ("fail", "KeyError"),
        ("lambda", "must be importable"),
        ("receipt", "Receipt.receipt is a required field, but nothing sets it: call it `result`"),
        ("unknown", "has no handler for Go"),
    ],
)
def test_a_handler_that_fails_makes_no_step(virtual, till, how, text):
    with pytest.raises(ActorFailed, match=text):
        virtual.ask(till, Pay(how=how))
    assert (seen(virtual, till), calls) == ([], [])


def test_without_a_field_for_its_error_a_failed_step_is_parked(virtual, till):
    kinds.failures[:] = [Declined("no")]
    key = virtual.ask(till, Pay(how="only"))
    assert seen(virtual, till) == []
    where = till.replace(":1", "#0")
    (parked,) = virtual.ask(where, ListAside())
    assert parked.because == "the step charge has failed: Declined: no"
    virtual.ask(where, GiveBack(number=int(parked.id[len("till:") :])))
    assert (seen(virtual, till), calls[-1][2]) == (["OnlyResult(result='receipt-5')"], key)


def test_a_step_begins_after_the_commit_and_again_after_a_crash(virtual, shards):
    virtual.add("till", Tills, shards=1, active=2)
    virtual.ask("till:1", Seen())
    store = shards.placement.stores["till", 0]
    store.is_held = True
    virtual.tell("till:1", Pay())
    virtual.run(0.5)
    assert calls == []
    store.is_held = False
    store.commit()
    virtual.until(lambda: calls)
    shards.crash("till")
    assert len(seen(virtual, "till:1")) == 1
    assert calls == [calls[0]] * 2


def test_the_result_of_an_erased_entity_does_not_reach_its_successor(virtual, shards):
    virtual.add("till", Tills, shards=1, active=2)
    for message in (Pay(cents=1), Forget(), Pay(cents=2)):
        virtual.tell("till:1", message)
    assert seen(virtual, "till:1") == ["Charged(order=17, result='receipt-2', error='')"]


def test_a_durable_actor_gets_one_result_for_each_step_under_kills(simulated):
    simulated.add("till", Till)
    keys = []
    for cents in range(8):
        keys.append(simulated.ask("till", Pay(cents=cents), 30))
        simulated.run(simulated.rng.random() * 0.004)
        simulated.power("till")
        simulated.run(60)
    assert sorted(seen(simulated, "till")) == [f"Charged(order=17, result='receipt-{n}', error='')" for n in range(8)]
    assert set(calls) == {("charge", cents, key) for cents, key in enumerate(keys)}


def test_the_name_step_yields_to_a_setting_an_attribute_and_a_handler(virtual):
    class Setting(Actor, durable=True):
        step: int

        @on
        def pay(self, message: Pay) -> str:
            return str(self.step)

    class Attribute(Actor, durable=True):
        def on_start(self):
            self.step = 2

        pay = Setting.pay

    class Handler(Actor):
        @on
        def step(self, message: Pay) -> str:
            return "3"

    refs = virtual.add("a", Setting, step=1), virtual.add("b", Attribute), virtual.add("c", Handler)
    assert [virtual.ask(each, Pay()) for each in refs] == ["1", "2", "3"]


def test_call_and_in_thread_stay_refused_and_name_step():
    with pytest.raises(TypeError, match=r"uses self\.in_thread, .* use self\.step"):

        class Caller(Actor, durable=True):
            @on
            def pay(self, message: Forget) -> None:
                self.in_thread(charge)


def test_a_late_result_does_not_bring_back_an_erased_entity(virtual, shards):
    virtual.add("till", Tills, shards=1)
    for message in (Pay(), Forget()):
        virtual.tell("till:1", message)
    virtual.run(20)
    assert (len(calls), virtual.keys("till")) == (1, [])


class Customers(Actor, durable=True, keyed=True):
    def on_start(self):
        self.seen = []

    @on
    def pay(self, message: Pay) -> str:
        key = self.step(charge, message.cents, then=Charged, retries=2)
        if message.how == "erase":
            self.erase()
        return key

    @on
    def forget(self, message: Forget) -> None:
        self.erase()

    charged, show = Till.charged, Till.show


@pytest.mark.parametrize("crashes", [False, True])
def test_the_step_of_the_handler_that_erases_gets_its_attempts_and_reaches_no_successor(virtual, shards, crashes):
    virtual.allow_failures(OSError, "till")
    virtual.add("till", Customers, shards=1)
    kinds.failures[:] = [OSError()] * 2
    key = virtual.ask("till:1", Pay(how="erase"))
    for _ in range(2):
        virtual.run(0.4)
        assert virtual.keys("till") == []
        if crashes:
            shards.crash("till")
    assert len(calls) == 1
    virtual.ask("till:1", Pay(cents=7))
    assert seen(virtual, "till:1") == ["Charged(order=0, result='receipt-7', error='')"]
    assert [each for each in calls if each[1] == 5] == [("charge", 5, key)] * 2
    assert not [row for row in shards.placement.rows["till", 0] if row[:2] == b"sZ"]


def test_such_a_step_is_parked_when_it_fails_and_its_retry_stores_no_entity(virtual, shards):
    virtual.allow_failures(OSError, "till")
    virtual.add("till", Customers, shards=1)
    kinds.failures[:] = [OSError("down")] * 3
    key = virtual.ask("till:1", Pay(how="erase"))
    virtual.run(20)
    (parked,) = virtual.ask("till#0", ListAside())
    assert parked.because == "the step charge has failed after the erasure: OSError: down"
    virtual.ask("till#0", GiveBack(number=int(parked.id[len("till#") :])))
    virtual.run(20)
    assert (calls, virtual.keys("till"), virtual.ask("till#0", ListAside())) == ([("charge", 5, key)] * 4, [], ())


def test_an_erasure_cancels_the_steps_of_earlier_handlers_with_a_warning(virtual, shards):
    virtual.allow_failures(OSError, "till")
    virtual.add("till", Customers, shards=1)
    kinds.failures[:] = [OSError()]
    virtual.ask("till:1", Pay())
    virtual.run(0.5)
    virtual.ask("till:1", Forget())
    virtual.run(20)
    assert (len(calls), virtual.logged("steps_cancelled")[0]["count"]) == (1, 1)


def test_a_refusal_parks_the_step_of_an_erased_entity_at_once_and_for_good(virtual, shards):
    virtual.add("till", Customers, shards=1)
    kinds.failures[:] = [Declined("no")]
    virtual.ask("till:1", Pay(how="erase"))
    virtual.run(20)
    shards.crash("till")
    virtual.run(20)
    assert (len(calls), len(virtual.ask("till#0", ListAside()))) == (1, 1)


def test_the_step_of_an_erased_entity_keeps_its_pauses_and_its_count_through_new_terms(virtual, shards):
    virtual.allow_failures(OSError, "till")
    virtual.add("till", Customers, shards=1)
    kinds.failures[:] = [OSError()] * 9
    virtual.ask("till:1", Pay(how="erase"))
    counts = []
    for _ in range(12):
        virtual.run(0.4)
        shards.crash("till")
        counts.append(len(calls))
    assert counts[:2] + counts[-1:] == [1, 1, 3]
    assert "has failed after the erasure" in virtual.ask("till#0", ListAside())[0].because
