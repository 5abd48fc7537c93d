"""A stage checks invariants after each turn, and names the message that has broken one."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, Message, Ref, method, on
from zactor.errors import UserError
from zactor.judges import Operation, Verdict
from zactor.testing import BrokenInvariant, Simulated, Stage
from zactor.testing.invariants import CHANGES_EACH
from zactor.testing.stage import in_virtual_time


class Pour(Message[None]):
    litres: int


class Tank(Actor):
    def on_start(self) -> None:
        self.level = 0
        self.label = ""

    @method
    def fill(self, litres: int) -> None:
        self.level += litres
        self.log.info("filled", litres=litres)

    @method
    def fill_later(self, litres: int) -> None:
        self.after(1.0, Tank.fill(litres=litres))
        self.after(1.0, Tank.fill(litres=-litres))

    @method(interleave=True)
    async def fill_slowly(self, litres: int) -> None:
        await self.sleep(1.0)
        self.level += litres

    @method(shield=False)
    async def fill_if_cancelled(self, litres: int) -> None:
        try:
            await self.sleep(100.0)
        finally:
            self.level += litres

    @method
    async def name_it(self, label: str) -> None:
        self.label = label
        await self.disk.replace("label", label.encode())


class PooledTank(Tank):
    @on(batch=2)
    def pour(self, messages: list[Pour]) -> None:
        self.level += sum(each.litres for each in messages)


class DrainedTank(Tank):
    def on_turn_end(self) -> None:
        self.level = 0 if self.level < 100 else self.level


class DurableTank(Actor, durable=HAS_PLATFORM):
    level: int = 0

    @method
    def fill(self, litres: int) -> None:
        self.level += litres


def never_overflows(actors: Mapping[str, Tank]) -> str | None:
    return next((f"{name} has {tank.level} litres" for name, tank in actors.items() if tank.level > 10), None)


class NeverSinks:
    is_local = True

    def __init__(self) -> None:
        self.levels: dict[str, int] = {}
        self.counts: set[int] = set()

    def __call__(self, actors: Mapping[str, Tank]) -> str | None:
        self.counts.add(len(actors))
        before = self.levels
        self.levels = before | {name: tank.level for name, tank in actors.items()}
        return next((f"{name} has sunk" for name in before if self.levels[name] < before[name]), None)


@pytest.fixture(params=["virtual", "simulated"])
def stage(request: Any) -> Iterator[Stage]:
    with in_virtual_time() if request.param == "virtual" else Simulated(1) as made:
        yield made


def lines_of_failure(stage: Stage, seconds: float = 5.0) -> list[str]:
    with pytest.raises(BrokenInvariant) as caught:
        stage.run(seconds)
    return str(caught.value).splitlines()


@pytest.mark.parametrize("kind", [Tank, PooledTank])
@pytest.mark.parametrize("more", [[], [-7, 1]])
def test_the_test_fails_at_the_message_that_breaks_the_invariant(stage: Stage, kind: Any, more: list[int]) -> None:
    tank = stage.add("tank", kind)
    stage.probe()
    stage.add_invariant(never_overflows)
    for litres in [1, 4, 7, *more]:  # in one turn
        stage.tell(tank, Tank.fill(litres=litres))

    first, second, third, *changes = lines_of_failure(stage)

    assert first == "the invariant never_overflows is broken: tank has 12 litres"
    assert second == f"at {stage.now_ns / 1e9:.6f} s in tank, after fill(litres=7) from @test"
    assert third == "the last changes (4 of 4):"
    assert [line.split("  tank  ")[1] for line in changes[1:]] == [
        "fill(litres=1) from @test  level: 0 -> 1",
        "fill(litres=4) from @test  level: 1 -> 5",
        "fill(litres=7) from @test  level: 5 -> 12",
    ]
    assert "its start" in changes[0]
    assert stage.actor(tank).level == 12


@pytest.mark.parametrize(
    ("messages", "words"),
    [
        ([Tank.fill_later(litres=11)], "the timer fill(litres=11)"),
        (
            [Tank.fill_slowly(litres=11), Tank.fill_slowly(litres=-11)],
            "an await in the handler of fill_slowly(litres=11) from @test",
        ),
        (
            [Tank.fill_if_cancelled(litres=11), Tank.fill(litres=-11)],
            "the cancellation of fill_if_cancelled(litres=11) from @test",
        ),
    ],
)
def test_other_inputs_are_named_although_the_same_turn_repairs_the_harm(
    virtual: Stage, messages: list[Any], words: str
) -> None:
    tank = virtual.add("tank", Tank)
    virtual.add_invariant(never_overflows)
    for message in messages:
        virtual.start_ask(tank, message, timeout_s=2.0 if "cancelled" in repr(message) else 4.0)

    assert lines_of_failure(virtual)[1].endswith(f"in tank, after {words}")


def test_an_actor_with_work_at_the_end_of_its_turn_is_checked_only_there(virtual: Stage) -> None:
    tank = virtual.add("tank", DrainedTank)
    virtual.add_invariant(never_overflows)
    for litres in (20, 30):
        virtual.tell(tank, Tank.fill(litres=litres))
    virtual.settle()

    for litres in (60, 70):
        virtual.tell(tank, Tank.fill(litres=litres))

    assert lines_of_failure(virtual)[1].endswith("after the turn that ended with fill(litres=70) from @test")


@pytest.mark.platform
def test_a_durable_actor_is_checked(stage: Stage) -> None:
    tank = stage.add("tank", DurableTank)
    stage.add_invariant(never_overflows)
    stage.ask(tank, DurableTank.fill(litres=10))

    with pytest.raises(BrokenInvariant, match=r"fill\(litres=2\) from @test  level: 10 -> 12"):
        stage.ask(tank, DurableTank.fill(litres=2))


def test_a_rare_change_is_shown_beside_frequent_ones(virtual: Stage) -> None:
    tank = virtual.add("tank", Tank)
    virtual.settle()
    virtual.add_invariant(never_overflows)
    virtual.ask(tank, Tank.name_it(label="water"))
    for _ in range(11):
        virtual.tell(tank, Tank.fill(litres=1))

    _, _, heading, rare, *frequent = lines_of_failure(virtual)

    assert (heading, len(frequent)) == ("the last changes (4 of 12):", CHANGES_EACH)
    assert rare.endswith("label: '' -> 'water'")


def test_a_class_remembers_earlier_moments_also_across_a_restart(simulated: Simulated) -> None:
    tank = simulated.add("tank", Tank)
    simulated.add("other", Tank)
    invariant = NeverSinks()
    simulated.add_invariant(invariant)
    simulated.add_invariant(NeverSinks)
    simulated.ask(tank, Tank.fill(litres=3))
    simulated.kill(tank)

    first, second, *_, last = lines_of_failure(simulated)

    assert first == "the invariant NeverSinks is broken: tank has sunk"
    assert second.endswith("in tank, after its start")
    assert last.endswith("its start  level: 3 -> 0")
    assert max(invariant.counts) == 1


def test_an_invariant_hears_the_log_and_sees_files(stage: Stage) -> None:
    class Reads:
        def __init__(self) -> None:
            self.events: list[str] = []

        def hear(self, log: Any) -> None:
            self.events.append(log[3])

        def see_files(self, file_of: Any) -> None:
            self.file_of = file_of

        def see_folders(self, folder_of: Any) -> None:
            self.folder_of = folder_of

        def __call__(self, actors: Mapping[str, Actor]) -> str | None:
            if "filled" not in self.events:
                return None
            return f"{self.file_of(actors['tank'], 'label')!r} in {self.folder_of(actors['tank'])['label']!r}"

    tank = stage.add("tank", Tank)
    stage.add_invariant(Reads)
    stage.ask(tank, Tank.name_it(label="oil"))
    stage.ask(stage.add("other", Tank), Tank.name_it(label="tea"))

    with pytest.raises(BrokenInvariant) as caught:
        stage.ask(tank, Tank.fill(litres=1))

    assert caught.value.because == "b'oil' in b'oil'"


def test_an_invariant_that_is_broken_already_fails_at_once_and_then_at_each_call(virtual: Stage) -> None:
    virtual.ask(virtual.add("tank", Tank), Tank.fill(litres=11))

    with pytest.raises(BrokenInvariant, match="when it was added"):
        virtual.add_invariant(never_overflows)
    now_ns = virtual.now_ns

    assert lines_of_failure(virtual)[0].endswith("tank has 11 litres")
    assert virtual.now_ns == now_ns


@pytest.mark.parametrize("go_on", [lambda stage: stage.resume("tank"), Simulated.heal])
def test_the_call_that_ends_a_pause_fails(simulated: Simulated, go_on: Any) -> None:
    tank = simulated.add("tank", Tank)
    simulated.add_invariant(never_overflows)
    simulated.ask(tank, Tank.fill_later(litres=11))
    simulated.pause(tank)
    simulated.run(1.5)

    with pytest.raises(BrokenInvariant):
        go_on(simulated)


def test_a_process_with_damaged_files_promises_nothing(simulated: Simulated) -> None:
    tank = simulated.add("tank", Tank)
    simulated.add_invariant(never_overflows)
    simulated.ask(tank, Tank.name_it(label="oil"))

    simulated.do("rot", tank)

    simulated.settle()
    simulated.ask(tank, Tank.fill(litres=11))


def test_an_invariant_does_not_change_the_run() -> None:
    class Pump(Actor):
        tank: Ref[Tank]

        def on_start(self) -> None:
            self.every(0.01, Pour(litres=0))

        @on
        def pour(self, message: Pour) -> None:
            for _ in range(20):
                self.tell(self.tank, Tank.fill(litres=message.litres))

    traces = []
    for invariants in ([], [lambda actors: None]):
        with Simulated(3) as stage:
            stage.add("pump", Pump, tank=stage.add("tank", Tank))
            for invariant in invariants:
                stage.add_invariant(invariant)
            stage.run(0.2)
            traces.append(stage.trace)

    assert traces[0] == traces[1]


def test_an_invariant_is_found_by_its_name(virtual: Stage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "tank_rules.py").write_text("def alone(actors):\n    return 'two' if len(actors) > 1 else None\n")
    monkeypatch.chdir(tmp_path)
    virtual.add("a", Tank)
    virtual.add("b", Tank)
    virtual.add_invariant("./tank_rules.py:alone")

    assert lines_of_failure(virtual)[0] == "the invariant ./tank_rules.py:alone is broken: two"


@pytest.mark.costly
def test_the_invariant_of_raft_holds_on_a_stage(simulated: Simulated) -> None:
    peers = ["kv/0", "kv/1", "kv/2"]
    for name in peers:
        simulated.add(name, "raft.peer", peers=peers, machine="kv.store")
    simulated.add_invariant("raft.is_safe")

    simulated.until(lambda: bool(simulated.logged("became_leader")))


def test_a_bug_in_an_invariant_is_no_violation(virtual: Stage) -> None:
    virtual.add("tank", Tank)
    virtual.add_invariant(lambda actors: actors["tonk"])

    with pytest.raises(UserError, match=r"the invariant <lambda> failed: .*KeyError") as caught:
        virtual.settle()

    assert "in tank, after its start" in caught.value.__notes__[0]


def test_a_bug_in_hear_fails_the_test_and_not_the_actor(virtual: Stage) -> None:
    class Deaf(NeverSinks):
        def hear(self, log: Any) -> None:
            assert log[3] != "filled"

    virtual.add_invariant(Deaf)

    with pytest.raises(UserError, match="the invariant Deaf failed"):
        virtual.ask(virtual.add("tank", Tank), Tank.fill(litres=1))
    assert not virtual.logged("handler_failed")


def judge(operations: Sequence[Operation]) -> Verdict:
    return Verdict("ok", f"{len(operations)} operations")


async def waits(actors: Mapping[str, Actor]) -> None: ...


@pytest.mark.parametrize(
    ("given", "words"),
    [
        (judge, "is a judge of operations"),
        (waits, "is async"),
        (7, "is not an invariant"),
        ("raft.is_save", "Did you mean"),
    ],
)
def test_code_that_is_no_invariant_is_refused(virtual: Stage, given: Any, words: str) -> None:
    with pytest.raises(UserError, match=words):
        virtual.add_invariant(given)
