"""The class of a machine is read like that of an actor, and what a machine cannot have is refused at once."""

import re
import time
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any, ClassVar, Literal

import numpy as np
import pydantic
import pytest

from tests.machines.stores import Driven, StoreV1, StoreV2, encode_call
from zactor import (
    Actor,
    Bulk,
    Duration,
    Entry,
    Machine,
    Message,
    Ref,
    Refused,
    Secret,
    Table,
    UserError,
    method,
    on,
    query,
)
from zactor.actor import describe
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.formats.machine_calls import decode_result, failure_in
from zactor.replication.guards.machine_guard import MachineBug, MachineGuard
from zactor.replication.messages import MachineFailed, Unavailable
from zactor.topology.plugins.machines import new_machine, wrong_machine
from zactor.values.types.comparing import same
from zactor.values.wire.codec import encoded, packed


class Ping(Message[None]):
    pass


NAMES = {each.__name__: each for each in (Machine, Ping, Ref, StoreV1, method, on, query)}


@pytest.mark.parametrize(
    ("line", "body", "error"),
    [
        ("Machine", "@method\n async def add(self) -> None: ...", "is async"),
        ("Machine", "@on\n def ping(self, message: Ping) -> None: ...", "has @on"),
        ("Machine", "@query\n def read(self): ...", "has no return type"),
        ("Machine", "@query(level='fresh')\n def read(self) -> int: ...", "the levels are linearizable"),
        ("Machine", "add: int = 0\n @method\n def add(self) -> None: ...", "a setting or a link has that name"),
        ("Machine", "@method\n def upgrade(self) -> None: ...", "has `upgrade`, which would never run"),
        ("Machine", "@method\n def end_session(self) -> None: ...", "zactor already uses that name"),
        ("Machine", "other: Ref[Ping]", "a machine sends nothing"),
        ("Machine", "__slots__ = ('total',)", "whose values no snapshot would have"),
        ("Machine", "entry = 0", "declares `entry`"),
        ("Machine", "version = 2\n def upgrade(self, version): ...", "write version=2 in its `class` line"),
        ("Machine", "async def end_session(self, session): ...", "would never run"),
        ("Machine, durable=True", "pass", "durable"),
        ("StoreV1, version=1", "pass", "at least 2"),
        ("StoreV1, version='2'", "pass", "expected a whole number"),
        ("StoreV1", "@method\n def append(self, key: int) -> None: ...", "needs the same signature"),
    ],
)
def test_a_wrong_class_is_refused_when_it_is_defined(line, body, error):
    with pytest.raises(TypeError, match=re.escape(error)):
        exec(f"class Mine({line}):\n {body}", dict(NAMES))


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ({"pattern": re.compile("a")}, "Mine.pattern is a part of the state"),
        ({"content": bytes(5 << 20)}, "Mine begins with over 4 MiB of state"),
        ({"rows": Table()}, "Mine.rows is a part of the state"),
        ({"__init__": lambda self: setattr(self, "at", time.perf_counter_ns())}, "Mine.at begins with another value"),
        ({"__init__": lambda self: 1 / 0}, "Mine.__init__ raised ZeroDivisionError"),
    ],
)
def test_a_state_that_peers_cannot_share_is_refused_before_the_start(body, error):
    with pytest.raises(UserError, match=error):
        new_machine(type("Mine", (StoreV1,), body), {})


@pytest.mark.parametrize(
    ("machine", "settings", "error"),
    [
        ("StoreV1", {"size_mux": 1}, "size_mux: StoreV1 has no setting 'size_mux'. Did you mean 'size_max'?"),
        ("StoreV1", {"size_max": "many"}, "size_max: expected int, found 'many'"),
        ("kv.store", {"size_max": 1}, "only a subclass of Machine has settings"),
    ],
)
def test_the_check_of_a_topology_names_a_wrong_setting(machine, settings, error):
    name = machine if "." in machine else f"{__file__.rpartition('/')[0]}/stores.py:{machine}"

    [(setting, text)] = wrong_machine({"machine": name, "machine_settings": settings})

    assert setting == "machine_settings"
    assert error in text


def test_a_setting_that_would_leak_or_be_ignored_is_refused():
    @dataclass
    class Vault(StoreV1):
        password: Secret | None = None
        limit: int = 1

    with pytest.raises(UserError, match="would be written into the log"):
        new_machine(Vault, {"password": "hunter2"})
    with pytest.raises(UserError, match="it replaces the setting `limit`"):
        new_machine(Vault, {"limit": 2})


class Leases(Machine):
    length: Duration
    PATTERN: ClassVar = re.compile("[a-z]+")

    def __init__(self):
        self.holders: dict[str, tuple[int, int]] = {}

    @method
    def take(self, name: str) -> int:
        self.holders[name] = self.entry.session, self.entry.time_ns + self.length
        return self.entry.index

    @method
    def nonsense(self) -> int:
        self.holders["changed"] = 0, 0
        return lambda: None

    def end_session(self, session: int) -> None:
        self.holders = {name: each for name, each in self.holders.items() if each[0] != session}


def test_a_command_has_its_entry_and_settings_are_written_as_in_a_topology():
    peer = Driven(Leases, length="2us")

    assert peer.ask(Leases.take("door")) == peer.index
    assert vars(peer.machine) == {"length": 2_000, "holders": {"door": (7, 7_000)}}
    assert Driven(Leases, peer.snapshot(), length="2us").machine.entry == peer.machine.entry

    peer.adapter.end_session(7)
    assert peer.machine.holders == {}


def test_an_answer_that_cannot_be_sent_fails_only_its_caller():
    peer = Driven(Leases, length="1s")

    with pytest.raises(MachineFailed, match="nonsense has run, but its answer is lost"):
        peer.ask(Leases.nonsense())
    assert "changed" in peer.machine.holders


@dataclass
class Price:
    amount: Decimal
    day: date


class Echo(Machine):
    @method
    def echo(self, prices: dict[int, Price], content: Bulk, array: np.ndarray, *, wide: int) -> tuple[Any, ...]:
        return prices, content, array, wide


def test_a_call_and_its_answer_hold_what_a_message_holds():
    given = {1: Price(Decimal("1.10"), date(2020, 1, 2))}, b"x" * 100_000, np.arange(30_000), 2**80

    assert same(Driven(Echo).ask(Echo.echo(*given[:3], wide=given[3])), given)


def test_a_test_can_call_the_methods_of_machines_that_share_nothing():
    one, other = StoreV1(), StoreV1()

    one.append("a", "1")

    assert (one.get("a"), other.get("a"), StoreV1.values) == ("1", None, {})
    assert StoreV1(size_max=2).size_max == 2
    with pytest.raises(TypeError, match="has no setting 'size'"):
        StoreV1(size=2)


def test_none_removes_a_command_of_the_base():
    class Closed(StoreV2, version=3):
        drop = None

    peer = Driven(Closed)

    assert "drop" not in vars(peer.machine)
    with pytest.raises(Refused, match="has no command 'drop'"):
        peer.ask(StoreV2.drop("a"))


@pytest.mark.parametrize(
    ("body", "error"),
    [
        (b"", "call it through a MachineClient"),
        (b"5", "call it through a MachineClient"),
        (encode_call(StoreV1.append("a", "b")).replace(b"\xa1b", b"\x05"), "cannot take these arguments"),
        (encode_call(StoreV2.append("a", "b", 2)), "cannot take these arguments"),
        (encode_call(StoreV1.get("a")), "has no command 'get'"),
        (b"\x93\xa6append\xc4\x01\xc1\x90", "cannot take these arguments"),
        (b"\x93\xa0\xc4\x00\x01", "cannot take these arguments"),
    ],
)
def test_a_command_that_cannot_be_read_stays_out_of_the_log_and_halts_nobody(body, error):
    peer = Driven(StoreV1)

    logged = peer.adapter._screen_for_log(body)

    assert logged != body
    assert error in str(failure_in(decode_result(peer.apply(logged))))
    assert peer.machine.values == {}


def test_a_command_is_screened_before_the_first_definition_and_by_a_version_that_is_about_to_come():
    class Narrow(StoreV1, version=2):
        @method
        def append(self, key: str, value: Literal["x"]) -> None: ...

    fresh, waiting = Driven(StoreV1, []), Driven(Narrow, Driven(StoreV1).snapshot())
    fitting, other = (encode_call(StoreV1.append("a", value)) for value in "xy")

    assert [fresh.adapter._screen_for_log(body) == body for body in (other, b"rubbish")] == [True, False]
    assert [waiting.adapter._screen_for_log(body) == body for body in (fitting, other)] == [True, False]


class Spec(pydantic.BaseModel):
    count: int


class Till(Machine):
    @method
    def pay(self, price: Price) -> None: ...

    @method
    def order(self, specs: list[Spec]) -> None: ...


@dataclass
class Offer(Price):
    pass


def test_a_logged_command_whose_class_is_gone_halts_and_is_never_skipped():
    body = encode_call(Till.pay(Offer(Decimal(1), date(2020, 1, 2))))

    with pytest.raises(UserError, match="cannot read a command of the log"):
        Driven(Till).apply(body.replace(b"Offer", b"Other"))


def test_a_model_with_a_field_of_the_wrong_type_is_refused_by_the_client_and_by_the_leader():
    spec = Spec(count=1)
    spec.count = "2"
    call = Till.order([spec])
    body = encoded(("order", layout_of(Till.order).text, packed(call, Till.order)))

    with pytest.raises(TypeError, match="order got a Spec with a field of the wrong type"):
        encode_call(call)
    assert b"wrong type" in Driven(Till).adapter._screen_for_log(body)


def test_the_text_of_a_bug_has_no_secret(monkeypatch):
    monkeypatch.setattr(
        Secret, "masked", staticmethod(lambda text: text.replace("hunter-two-22", "***"))
    )  # as in a run

    class Safe(Machine):
        @method
        def open(self, pin: Secret) -> int:
            return int(pin.reveal())

    pin = Secret("hunter-two-22")
    body = encode_call(Safe.open(pin))

    with pytest.raises(MachineBug) as bug:
        MachineGuard(Driven(Safe).adapter).apply([Entry(2, 0, 1, body)])

    assert "ValueError" in str(bug.value)
    assert "hunter" not in str(bug.value) + bug.value.trace


def test_a_query_that_cannot_be_read_is_refused():
    refusal = failure_in(decode_result(Driven(StoreV1).adapter.query(b"rubbish")))

    assert "call it through a MachineClient" in str(refusal)


def test_a_query_cannot_run_a_command():
    peer = Driven(StoreV1)

    refusal = failure_in(decode_result(peer.adapter.query(encode_call(StoreV1.append("a", "b")))))

    assert "has no query 'append'" in str(refusal)
    assert peer.machine.values == {}


def test_a_query_before_the_first_definition_is_repeated_by_its_client():
    with pytest.raises(Unavailable):
        new_machine(StoreV1, {}).query(encode_call(StoreV1.get("a")))


def test_a_link_to_a_machine_names_the_right_type():
    class Shop(Actor):
        store: Ref[StoreV1]

    with pytest.raises(TypeError, match="declare its link as `Replicated`"):
        describe(Shop)
