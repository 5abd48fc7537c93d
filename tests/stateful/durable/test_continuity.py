"""A durable actor whose state is lost or older than a durable peer knows it to be is degraded, and says why."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.stateful.durable.harness import Doer, Ground
from tests.stateful.durable.shapes import JOURNAL, ONE_COPY, Shape, only_in
from zactor import Actor, Message, Ref, on
from zactor.kernel.queries.inspection import inspect
from zactor.sim.disk import Files
from zactor.stateful.durable.messages import AdoptState
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly


class Note(Message[None]):
    number: int


class Pass(Message[None]):
    numbers: list[int]


class Till(Actor, durable=True):
    book: Ref[Note]

    @on
    def pass_on(self, message: Pass) -> None:
        for number in message.numbers:
            self.tell(self.book, Note(number=number))


class PlainNotebook(Actor):
    def on_start(self) -> None:
        self.seen: list[int] = []

    @on
    def note(self, message: Note) -> None:
        self.seen.append(message.number)


class Notebook(PlainNotebook, durable=True):
    pass


@pytest.fixture
def stage(shape: Shape) -> Iterator[Simulated]:
    with Simulated(1) as stage:
        stage.add("till", Till, book=stage.add("book", Notebook, **shape.keys), **shape.keys)
        yield stage


with_one_folder = only_in(JOURNAL, ONE_COPY)
"""Three copies replace a folder that went back from the other two: see `tests/nodes/entities`."""


def process_of(node: str) -> str:
    return Ground.shape.instances(node)[0]


def tell(stage: Simulated, *numbers: int) -> None:
    stage.ask("till", Pass(numbers=list(numbers)))
    stage.run(1.5)


def restart(stage: Simulated, node: str, files: Files | None = None, kind: type[Actor] | None = None) -> None:
    name = process_of(node)
    stage.launcher.stop(name)
    stage.run(0.1)
    if files is not None:
        stage.sim.machines[name].put_back(files)
    if kind is not None:
        stage._kinds[name] = (kind, *stage._kinds[name][1:])
    stage.start(name)
    stage.until(stage.launcher.all_ready)
    stage.run(0.5)


def shown(stage: Simulated, node: str) -> tuple[str, dict[str, str]]:
    name = process_of(node)
    about: dict[str, Any] = next(each for each in inspect(stage.kernel(name))["actors"] if each["name"] == name)
    return about["state"], about.get("warnings", {})


def go_back(stage: Simulated, name: str, *, is_lost: bool) -> None:
    tell(stage, 1)
    copy = stage.sim.machines[process_of(name)].copy()
    tell(stage, 2, 3, 4)
    restart(stage, name, {} if is_lost else copy)


@pytest.mark.parametrize("name", ["till", "book"])
@pytest.mark.parametrize("is_lost", [False, True], ids=["older", "lost"])
@with_one_folder
def test_the_actor_that_went_back_is_degraded_until_its_state_is_adopted(
    stage: Simulated, name: str, is_lost: bool
) -> None:
    go_back(stage, name, is_lost=is_lost)
    tell(stage, 5, 6)
    restart(stage, name)

    state, warnings = shown(stage, name)
    other = "book" if name == "till" else "till"
    assert (state, [*warnings]) == ("degraded", ["state_lost" if is_lost else "state_outdated"])
    assert all(other in text and text.endswith(f"zactor state adopt {name}") for text in warnings.values())
    assert shown(stage, other) == ("ready", {})

    stage.ask(name, AdoptState())
    tell(stage, 7)
    assert shown(stage, name) == ("ready", {})
    assert stage.actor("book").seen[-3:] == [5, 6, 7]


@pytest.mark.parametrize("count", [1, 3, 200])
@with_one_folder
def test_new_messages_of_an_older_sender_are_not_taken_for_repeated_ones(stage: Simulated, count: int) -> None:
    go_back(stage, "till", is_lost=False)

    tell(stage, *range(5, 5 + count))
    tell(stage, 1000)

    assert sorted(stage.actor("book").seen) == [*range(1, 5 + count), 1000]


@pytest.mark.parametrize("name", ["till", "book"])
@pytest.mark.parametrize("is_lost", [False, True], ids=["older", "lost"])
@with_one_folder
def test_a_state_that_was_adopted_beforehand_is_ready_and_its_next_loss_is_noticed(
    stage: Simulated, name: str, is_lost: bool
) -> None:
    go_back(stage, name, is_lost=is_lost)
    stage.ask(name, AdoptState())
    tell(stage, 5)
    assert shown(stage, name) == ("ready", {})

    go_back(stage, name, is_lost=False)
    tell(stage, 6)

    assert shown(stage, name)[0] == "degraded"


@with_one_folder
def test_an_older_receiver_is_noticed_by_a_sender_that_has_started_again(stage: Simulated) -> None:
    go_back(stage, "book", is_lost=False)
    tell(stage)
    stage.ask("till", AdoptState())  # any record has the acknowledgements with it
    restart(stage, "till")

    tell(stage, 5)

    assert "lacks messages 2 to 4 of till" in shown(stage, "book")[1]["state_outdated"]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("before", [PlainNotebook, Doer])
def test_messages_that_a_receiver_never_kept_are_no_loss(before: type[Actor], restarts: bool) -> None:
    with Simulated(1) as stage:
        stage.allow_failures("Note", "book")
        stage.add("till", Till, book=stage.add("book", before))
        tell(stage, 1, 2)
        restart(stage, "book", {}, Notebook)
        if restarts:
            restart(stage, "till")

        tell(stage, 3)

        assert (stage.actor("book").seen, shown(stage, "book")) == ([3], ("ready", {}))


@pytest.mark.extra(but_every=5)
@pytest.mark.parametrize("seed", [1])
def test_crashes_and_partitions_degrade_nobody(seed: int) -> None:
    with Simulated(seed) as stage:
        stage.add("till", Till, book=stage.add("book", Notebook))
        stage.trouble(6.0, "power", "kill", "partition", "cut", "lose", "double", "reorder", "pause")
        for number in range(0, 300, 3):
            stage.start_ask("till", Pass(numbers=[number, number + 1, number + 2]), 30.0)
            stage.run(0.06)
        stage.heal()
        stage.run(35.0)

        assert sorted(stage.actor("book").seen) == [*range(300)]
        assert [shown(stage, name) for name in ("till", "book")] == [("ready", {})] * 2
