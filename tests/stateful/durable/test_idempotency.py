"""Asks with an idempotency key: one effect and one answer, whoever repeats them and whatever crashes."""

from __future__ import annotations

import uuid
from dataclasses import make_dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from tests.stateful.durable.harness import Do, Doer, Ground, crash_points, ref
from tests.stateful.durable.shapes import JOURNAL, Shape, slow_in_shards
from zactor import Actor, ActorFailed, Message, Ref, Refused, Secret, Session, UserError, field, on
from zactor.debug.replays.replay import Replay
from zactor.message import encode
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.stateful.durable import idempotent_answers
from zactor.stateful.durable.client_sessions import answer_size
from zactor.stateful.durable.entries import IDEMPOTENT
from zactor.stateful.durable.idempotency import IdempotencyKey, IdempotencyKeyReused
from zactor.stateful.durable.idempotent_answers import message_hash
from zactor.stateful.durable.messages import ListAside
from zactor.stateful.durable.session import calls_with_key
from zactor.values.secrets.secret import has_secret

pytestmark = pytest.mark.costly

DRAW = "x = self.rng.random(); self.table[x] = bytes(200); self.seen.append(x); x"


class Pay(Message[int]):
    note: Any = None
    id: uuid.UUID | None = None


class Till(Doer):
    @on
    def pay(self, message: Pay) -> int:
        self.seen.append(1)
        return len(self.seen)


class Request(Message[Any]):
    message: Any
    key: Any


class Gateway(Actor):
    """Asks `a` with the key of a request. It keeps nothing."""

    @on(interleave=True)
    async def request(self, message: Request) -> Any:
        return await Session(self).ask(ref("a"), message.message, idempotency_key=message.key)


def made(seed: int = 1) -> Ground:
    return Ground(seed, p={"a": Till}, g={"one": Gateway}, h={"other": Gateway})


@pytest.fixture
def ground(shape: Shape) -> Ground:
    return made()


def ask(ground: Ground, message: Any, key: Any = "k", by: str = "one") -> Any:
    return ground.ask(Request(message=Do(code=message) if isinstance(message, str) else message, key=key), by)


@pytest.mark.extra
@pytest.mark.parametrize("keeps_power", [True, False])
@slow_in_shards
def test_a_crash_before_any_operation_changes_no_answer_and_repeats_no_effect(keeps_power: bool, shape: Shape) -> None:
    for left in crash_points():
        ground = made(left)
        ground.disk.left, ground.keeps_power = left, keeps_power
        requests = [(DRAW, "a"), ("len(self.seen)", "a read"), (DRAW, "b"), (DRAW, "c")]
        first = [ask(ground, *each) for each in requests]
        ground.disk.left = -1
        ground.restart()  # at once: each answer has to be on the disk when it leaves

        assert [ask(ground, *each, by="other") for each in requests] == first
        assert (ground.ask("self.seen"), first[1]) == ([first[0], *first[2:]], 1)
        if not ground.deaths:
            break
    if shape == JOURNAL:  # it has taken a snapshot
        assert [file for _, file in ground.disk.files if file.startswith("journal")] not in ([], ["journal.1"])
    assert left > 20


def test_the_answer_of_a_read_is_on_the_disk_before_it_leaves(ground) -> None:
    ground.keeps_power = False
    assert ask(ground, "len(self.seen)") == 0
    ground.restart()
    ground.ask(DRAW)

    assert ask(ground, "len(self.seen)") == 0


@pytest.mark.invariants_of("IdempotentAnswers")
def test_requests_at_once_get_one_answer(ground) -> None:
    waits = [ground.outside.ask(Ref(by), Request(message=Do(code=DRAW), key="k")) for by in ("one", "other") * 3]
    ground.run()

    assert list(map(ground.virtual.result, waits)) == ground.ask("self.seen") * 6


def test_a_key_is_for_one_message_and_belongs_to_its_scope(ground) -> None:
    assert ask(ground, Pay(note={"a": 1, "b": {"x", "y"}})) == ask(ground, Pay(note={"b": {"y", "x"}, "a": 1})) == 1
    for other in (Pay(note={"a": 2}), Pay(), DRAW):
        with pytest.raises(IdempotencyKeyReused, match="use a new one"):
            ask(ground, other)

    keys = [IdempotencyKey("k"), IdempotencyKey("k", "app"), IdempotencyKey("ka", "pp"), IdempotencyKey("k", "app")]
    assert [ask(ground, Pay(note={"a": 1, "b": {"x", "y"}}), key) for key in keys] == [1, 2, 3, 2]


def test_a_fingerprint_stands_for_a_message_whose_defaults_differ(ground) -> None:
    one, other = (IdempotencyKey("k", fingerprint=body) for body in (b"{}", b"{ }"))

    assert [ask(ground, Pay(id=uuid.UUID(int=n)), key) for n, key in ((1, one), (2, one), (1, other))] == [1, 1, 1]
    with pytest.raises(IdempotencyKeyReused):
        ask(ground, Pay(id=uuid.UUID(int=2)), other)
    with pytest.raises(IdempotencyKeyReused):
        ask(ground, DRAW, one)


def test_the_hash_tells_values_apart_and_outlives_a_new_field() -> None:
    cat, dog = (make_dataclass(kind, [("name", str)])("") for kind in ("Cat", "Dog"))
    notes = ["1.0", Decimal("1.0"), 1, 1.0, True, [1], (1,), {1: 1}, {"1": 1}, cat, dog, *map(Secret, "ab")]
    newer = type(Pay)(
        "Pay", (Pay,), {"__annotations__": {"tags": list[str]}, "tags": field(was="", default_factory=list)}
    )

    assert len({message_hash(Pay(note=note)) for note in notes}) == len(notes)
    assert message_hash(newer(note=1)) == message_hash(Pay(note=1)) != message_hash(newer(note=1, tags=["a"]))
    assert has_secret(message_hash(Pay(note=Secret("a"))).encode())


@pytest.mark.parametrize(("error", "came"), [("Refused", Refused), ("KeyError", ActorFailed)])
def test_a_refusal_and_a_failure_are_repeated(ground, error: str, came: type[Exception]) -> None:
    for _ in range(2):
        with pytest.raises(came, match="no"):
            ask(ground, f"self.seen or throw({error}('no'))")
        ground.ask(DRAW)
        ground.restart()


def test_a_request_that_finds_an_outbox_full_leaves_its_key_free(shape, monkeypatch: pytest.MonkeyPatch) -> None:
    ground = Ground(g={"one": Gateway}, q={"b": Doer})
    ground.kill("q")
    ground.ask("self.tell(Ref('b'), see(1));")
    with monkeypatch.context() as patch:
        patch.setattr("zactor.stateful.durable.outbox.MESSAGES_MAX", 1)
        with pytest.raises(ActorFailed, match="outbox"):
            ask(ground, "self.tell(Ref('b'), see(2)); 5")

    assert ask(ground, "self.tell(Ref('b'), see(2)); 5") == 5


def test_a_request_that_kills_its_process_is_set_aside_once(ground) -> None:
    for _ in range(2):
        with pytest.raises(ActorFailed, match=r"parked as a(:1|#..):"):
            ask(ground, "throw(Death())")

    assert (ground.deaths, len(ground.ask(ListAside()))) == (2, 1)


@pytest.mark.parametrize(("limit", "most"), [("KEYS_MAX", 2), ("SIZE_MAX", 2 * answer_size(("", encode(0.5))))])
def test_a_full_actor_refuses_new_keys_until_old_ones_expire(ground, limit: str, most: int, monkeypatch: Any) -> None:
    monkeypatch.setattr(idempotent_answers, limit, most)
    monkeypatch.setattr(idempotent_answers, "LIFETIME_NS", 10 * 10**9)
    first = ask(ground, DRAW, "a")
    began_s = ground.virtual.now_ns / 1e9
    ground.run(5)
    second = ask(ground, DRAW, "b")
    ground.restart()
    ground.run_until(began_s + 9.5)
    with pytest.raises(ActorFailed, match=f"Overloaded.* {'keys' if most == 2 else 'answers'} .* expires in 1 s"):
        ask(ground, DRAW, "c")
    assert ask(ground, DRAW, "a") == first

    ground.run(1)

    assert ask(ground, DRAW, "a") != first
    ground.restart()
    assert (ask(ground, DRAW, "b"), len(dict(ground.shell().entries.of(IDEMPOTENT)))) == (second, 2)


def test_the_limits_are_those_of_the_manual() -> None:
    limits = idempotent_answers.LIFETIME_NS, idempotent_answers.KEYS_MAX, idempotent_answers.SIZE_MAX
    assert limits == (86_400 * 10**9, 100_000, 64 * 1024**2)
    assert calls_with_key("a", "é" * 127 + "a", Pay(), is_durable=True) is not None
    for key in ("", "é" * 128, uuid.UUID(int=1)):
        with pytest.raises(UserError, match="an idempotency key"):
            calls_with_key("a", key, Pay(), is_durable=True)


def test_a_plain_node_takes_a_key_only_for_an_idempotent_message() -> None:
    assert calls_with_key("a", "k", ListAside(), is_durable=False) is None
    with pytest.raises(UserError, match="a is not durable"):
        calls_with_key("a", "k", Pay(), is_durable=False)


def test_a_key_follows_its_actor_and_outlives_a_restored_state() -> None:
    ground = Ground(g={"one": Gateway}, q={})
    ground.ask("None")
    copy = ground.export()
    first = ask(ground, DRAW)
    ground.restore(copy)
    ground.processes["q"]["a"] = ground.processes["p"].pop("a")
    for process in "pqg":
        ground.restart(process)

    assert (ask(ground, DRAW), ground.ask("self.seen")) == (first, [])


def test_a_run_with_keys_and_secrets_replays_and_shows_neither(tmp_path: Path) -> None:
    ground = made()
    ground.kill("p")
    ground._fill(kernel := ground.virtual.restart("p"))
    Recorder(kernel, Mapped(tmp_path / "p.rec", 0, 0))
    ground.virtual.start()
    assert [ask(ground, Pay(note=Secret("pin")), "my-key") for _ in range(2)] == [1, 1]
    with pytest.raises(IdempotencyKeyReused):
        ask(ground, Pay(note=Secret("pan")), "my-key")
    ground.run()

    outcome = Replay(read(tmp_path / "p.rec"), "a", Till).run()

    assert (outcome.difference, outcome.unkept) == (None, "")
    assert b"my-key" not in (tmp_path / "p.rec").read_bytes()
