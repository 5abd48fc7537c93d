"""A stage keeps an account, whose troubles fail the test unless the test has seen them."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import pickle
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from zactor import Actor, ActorFailed, Failure, Message, NeverAnswered, Ref, method, on
from zactor.judges import about
from zactor.kernel.queries.inspection import status
from zactor.testing import Simulated
from zactor.testing.stage import in_virtual_time

worlds = pytest.mark.parametrize("world", [in_virtual_time, lambda: Simulated(1)], ids=["virtual", "simulated"])


class Burnt(Exception):
    pass


class Stray(Message[None]):
    pass


class Oven(Actor):
    @method
    def burn(self) -> None:
        raise Burnt("the cake")

    @method
    def forget(self) -> None:
        return self.later()

    @method
    def keep(self) -> None:
        self.kept = self.later()  # this drops the one before
        return self.kept

    @method
    def weigh(self) -> int:
        return "heavy"

    @method
    def serve(self) -> object:
        return lambda: None

    @method
    async def wait(self, seconds: float) -> None:
        await self.sleep(seconds)

    @method(concurrency=2)
    async def bake(self) -> None:
        while True:
            await self.sleep(1)

    @method(interleave=True)
    async def trays(self) -> AsyncIterator[int]:
        yield "done"

    def status(self) -> str:
        raise Burnt("the display")

    @method
    def leave(self) -> None:
        self.stop()

    @method
    def vanish(self) -> None:
        os._exit(0)

    @method
    def aside(self) -> None:
        self.in_thread(int, "cake")

    @on(batch=5)
    def strays(self, messages: list[Stray]) -> list[None]:
        return [Burnt("one of them") for _ in messages]


class Baker(Actor):
    oven: Ref[Oven]

    @method
    async def count(self) -> None:
        with contextlib.suppress(Failure):
            await anext(self.stream(self.oven, Oven.trays()))

    @method
    async def order(self, hides: bool) -> None:
        with contextlib.suppress(Failure if hides else KeyError):
            await self.ask(self.oven, Oven.burn())

    async def knead(self) -> None:
        await self.sleep(1)

    @method
    def hurry(self) -> None:
        self.knead()

    @method
    async def nap(self) -> None:
        self.sleep(1)

    @method
    def drop(self) -> None:
        type("Tin", (), {"__del__": lambda _: 1 / 0})()

    @method
    async def write(self, path: str) -> None:
        await self.sleep(10)
        Path(path).write_text("late")  # noqa: ASYNC240 - the mistake


def troubles_of(world, act):
    try:
        with world() as stage:
            stage.add("oven", Oven)
            stage.settle()
            act(stage)
            stage.run(0.5)
    except AssertionError as error:
        return str(error)
    return ""


@worlds
@pytest.mark.parametrize(
    ("message", "expected"),
    [
        (Oven.burn(), "oven raised Burnt"),
        (Oven.forget(), "oven made a Later, and neither kept nor answered it"),
        (Oven.weigh(), "oven gave an answer to weigh that cannot reach the asker"),
        (Oven.serve(), "oven gave an answer to serve that cannot reach the asker"),
        (Oven.aside(), "oven: ValueError"),
        (Stray(), "oven raised Burnt"),
    ],
    ids=lambda each: type(each).__name__,
)
def test_a_mistake_is_reported_although_nobody_awaits_its_ask(world, message, expected):
    assert expected in troubles_of(world, lambda stage: stage.start_ask("oven", message))


@worlds
def test_a_wrong_item_of_a_stream_is_reported_although_its_reader_catches_the_failure(world):
    def read(stage):
        stage.ask(stage.add("baker", Baker, oven="oven"), Baker.count())

    assert "oven gave an answer to trays that cannot reach the asker" in troubles_of(world, read)


@worlds
def test_an_exception_of_a_hook_that_only_shows_something_is_reported(world):
    assert "oven raised Burnt" in troubles_of(world, lambda stage: status(stage._cell("oven")))


@worlds
@pytest.mark.parametrize(("count", "is_reported"), [(2, False), (3, True)])
def test_handlers_that_keep_all_their_places_are_reported_if_a_message_waits(world, count, is_reported):
    def bake(stage):
        for _ in range(count):
            stage.tell("oven", Oven.bake())

    assert ("oven keeps messages waiting in Oven.bake()" in troubles_of(world, bake)) == is_reported


@worlds
def test_to_give_up_a_kept_later_is_no_mistake(world):
    def act(stage):
        first = stage.start_ask("oven", Oven.keep())
        stage.run(0.1)
        stage.start_ask("oven", Oven.keep())
        with pytest.raises(NeverAnswered):
            first.result()

    assert troubles_of(world, act) == ""


@worlds
@pytest.mark.parametrize(("node", "message"), [("oven", Oven.burn()), ("baker", Baker.order(hides=False))], ids=str)
def test_an_exception_that_has_reached_the_test_fails_nothing(world, node, message):
    def ask(stage):
        stage.add("baker", Baker, oven="oven")
        with pytest.raises(ActorFailed):
            stage.ask(node, message)

    assert troubles_of(world, ask) == ""


class ColdOven(Actor):
    def on_start(self) -> None:
        raise Burnt("the fuse")


def test_a_start_that_the_test_has_seen_fail_may_fail_again_while_the_stage_waits_for_it(simulated):
    simulated.add("oven", ColdOven)

    simulated.until(lambda: bool(simulated.logged("handler_failed")))

    assert "the fuse" in simulated.logged("handler_failed")[0]["error"]


class Waiter(Actor):
    kitchen: Ref[Waiter]

    @method
    def spill(self, text: str) -> None:
        raise Burnt(text)

    @method
    async def excuse(self, text: str) -> None:
        with contextlib.suppress(Failure):
            await self.ask(self.kitchen, Waiter.spill(text=text))
        self.log.info("excused", because=text)


@worlds
@pytest.mark.parametrize(("text", "is_seen"), [("the soup has boiled over, and is gone", True), ("soup", False)])
def test_the_text_of_an_exception_stands_for_it_if_it_is_too_long_for_chance(world, text, is_seen):
    def ask(stage):
        stage.add("cook", Waiter, kitchen="cook")
        stage.ask(stage.add("waiter", Waiter, kitchen="cook"), Waiter.excuse(text=text))
        assert stage.logged("excused")

    assert ("cook raised Burnt" in troubles_of(world, ask)) != is_seen


@worlds
def test_an_exception_that_an_actor_hides_counts_unless_it_is_allowed_or_fetched(world):
    def ask(stage):
        stage.ask(stage.add("baker", Baker, oven="oven"), Baker.order(hides=True))

    assert "call allow_failures(Burnt) of the stage" in troubles_of(world, ask)
    assert troubles_of(world, lambda stage: (ask(stage), stage.allow_failures(Burnt))) == ""
    assert troubles_of(world, lambda stage: (ask(stage), stage.logged("handler_failed"))) == ""
    assert troubles_of(world, lambda stage: (stage.logged("handler_failed"), ask(stage))) != ""
    assert troubles_of(world, lambda stage: (stage.allow_failures(Burnt, "baker"), ask(stage))) != ""
    assert troubles_of(world, lambda stage: (stage.allow_failures(KeyError), ask(stage))) != ""


@worlds
@pytest.mark.parametrize(
    ("message", "expected"),
    [
        (Baker.hurry(), "baker never awaited its call of Baker.knead()"),
        (Baker.nap(), "baker never awaited its call of self.sleep()"),
        (Baker.drop(), "baker raised ZeroDivisionError"),
    ],
    ids=lambda each: type(each).__name__,
)
def test_a_mistake_that_python_only_prints_is_a_trouble(world, message, expected):
    assert expected in troubles_of(world, lambda stage: stage.ask(stage.add("baker", Baker, oven="oven"), message))


def test_a_handler_that_goes_on_after_its_test_writes_no_file(tmp_path):
    def begin(stage):
        stage.tell(stage.add("baker", Baker, oven="oven"), Baker.write(path=str(tmp_path / "late")))

    assert (troubles_of(in_virtual_time, begin), list(tmp_path.iterdir())) == ("", [])


@worlds
@pytest.mark.parametrize(("seconds", "is_reported"), [(50, False), (70, True)])
def test_a_handler_has_a_minute_to_let_go_of_its_mailbox(world, seconds, is_reported):
    found = troubles_of(world, lambda stage: stage.tell("oven", Oven.wait(seconds=seconds)))

    assert ("oven keeps its mailbox shut in Oven.wait()" in found) == is_reported


@worlds
def test_an_expected_exception_also_explains_the_node_that_gives_up_for_it(world):
    def start(stage):
        stage.allow_failures(Burnt)
        stage.add("cold", ColdOven)
        stage.run(120)

    assert troubles_of(world, start) == ""


@worlds
def test_a_node_may_stop_by_itself_if_nobody_needs_it_afterwards(world):
    def leave(stage):
        stage.ask("oven", Oven.leave())
        stage.run(1.0)

    assert troubles_of(world, leave) == ""
    found = troubles_of(world, lambda stage: (leave(stage), stage.tell("oven", Oven.burn())))
    assert "oven has stopped by itself" in found


@pytest.mark.parametrize("fault", [lambda stage: stage.kill("oven", stay=True), lambda stage: stage.pause("oven")])
def test_a_node_that_the_test_keeps_away_is_no_straggler(fault):
    def act(stage):
        stage.tell("oven", Oven.wait(seconds=5))
        stage.run(1.0)
        fault(stage)

    assert troubles_of(lambda: Simulated(1), act) == ""


def test_os_exit_fails_the_actor_and_does_not_end_pytest():
    assert "SystemExit" in troubles_of(in_virtual_time, lambda stage: stage.tell("oven", Oven.vanish()))


@worlds
def test_an_os_exit_that_the_test_has_patched_stays_patched(world, monkeypatch):
    codes = []
    monkeypatch.setattr(os, "_exit", codes.append)

    assert troubles_of(world, lambda stage: stage.ask("oven", Oven.vanish())) == ""
    assert codes == [0]


def test_a_test_can_give_os_exit_to_another_process(virtual):
    assert pickle.loads(pickle.dumps(os._exit)) is os._exit


@dataclasses.dataclass(eq=False)
class Shelf:
    above: Any = None
    below: Any = dataclasses.field(init=False)


def two_shelves() -> Shelf:
    upper = Shelf()
    upper.below = Shelf(above=upper)
    upper.below.below = None
    return upper


class Catalogue(Mapping):
    """Stands for a remote store, which cannot be listed."""

    __getitem__ = __iter__ = __len__ = None


class Vault:
    def get_secret_value(self, name: str) -> str:
        return name


class Pantry(Actor):
    stock: Any = None

    @method
    def divide(self) -> None:
        self.spawn(Pantry, stock=self.stock)


@worlds
@pytest.mark.parametrize("make", [Shelf, two_shelves, Catalogue, Vault, lambda: mock.Mock(spec=Shelf)])
def test_the_search_for_secrets_takes_any_object_as_a_setting(world, make):
    with world() as stage:
        stage.ask(stage.add("pantry", Pantry, stock=make()), Pantry.divide())


class Registry(type):
    def __getattr__(cls, name: str) -> Any:
        raise KeyError(name)


@pytest.mark.parametrize("kind", [Registry("Odd", (Exception,), {}), type("Odd", (Exception,), {"__module__": None})])
def test_an_exception_of_an_unusual_class_reaches_its_asker(virtual, kind):
    class Failing(Actor):
        @method
        def fail(self) -> None:
            raise kind()

    virtual.allow_failures("Odd")

    with pytest.raises(ActorFailed, match="Odd"):
        virtual.ask(virtual.add("failing", Failing), Failing.fail())


def test_the_error_of_an_unawaited_thread_is_logged_under_that_name(virtual):
    virtual.tell(virtual.add("oven", Oven), Oven.aside())

    virtual.expect_failure(ValueError)

    assert [each["where"] for each in virtual.logged("handler_failed")] == ["in_thread"]


@pytest.mark.parametrize(
    "use", [lambda stage, name: stage.logged("baked", name), lambda stage, name: stage.subscribe(stage.probe(), name)]
)
def test_a_misspelt_node_is_reported(use):
    assert "'ovne', and there is no such actor. Did you mean 'oven'?" in troubles_of(
        in_virtual_time, lambda stage: use(stage, "ovne")
    )
    assert troubles_of(in_virtual_time, lambda stage: use(stage, "oven")) == ""


@pytest.mark.parametrize(("kind", "expected"), [(Oven, ""), (Baker, "has seen no Baker"), ("raft.peer", "no RaftPeer")])
def test_an_invariant_must_see_its_class(kind, expected):
    found = troubles_of(in_virtual_time, lambda stage: stage.add_invariant(about(kind)(lambda actors: None)))

    assert expected in found
    assert bool(found) == bool(expected)


def test_about_refuses_what_is_no_class_of_actors():
    with pytest.raises(TypeError, match="takes classes of actors"):
        about(lambda actors: None)


PROJECT = """
from zactor import Actor, method

class Oven(Actor):
    @method
    def burn(self) -> None:
        raise OverflowError("too hot")

    @method
    async def wait(self) -> None:
        await self.sleep(30)

def test_one(virtual):
    virtual.start_ask(virtual.add("oven", Oven), Oven.burn())
    virtual.settle()

def test_two(simulated):
    test_one(simulated)

def test_slow(virtual):
    virtual.tell(virtual.add("oven", Oven), Oven.wait())
    virtual.settle()

def test_lost(virtual):
    virtual.tell("nobody", Oven.burn())
    virtual.settle()
"""


@pytest.mark.costly
@pytest.mark.parametrize("more", [(), ("-W", "error")])
def test_by_default_each_trouble_fails_its_test(pytester, more):
    pytester.makepyfile(test_ovens=PROJECT)

    # Within this process, pytest would warn of plugins that are imported already.
    pytester.runpytest_subprocess(*more).assert_outcomes(passed=1, failed=3, warnings=0)


@pytest.mark.costly
def test_the_setting_report_spares_no_exception_and_lists_the_rest(pytester):
    pytester.makepyfile(test_ovens=PROJECT)

    result = pytester.runpytest("-o", "zactor_unexplained=report", "-o", "zactor_strict=false")

    result.assert_outcomes(passed=2, failed=2)
    result.stdout.fnmatch_lines(
        [
            "*zactor: unexplained*",
            "test_ovens.py::test_lost",
            "  unexplained: burn from @test to nobody became a dead letter*",
            "    if that is meant, call allow_failures('burn') of the stage",
            "1 unexplained; without `zactor_unexplained = report`, such a test fails",
        ]
    )


@pytest.mark.costly
def test_the_setting_ignore_hides_the_summary_and_other_words_are_refused(pytester):
    pytester.makepyfile(test_ovens=PROJECT)

    pytester.runpytest("-o", "zactor_unexplained=ignore").stdout.no_fnmatch_line("*OverflowError*")
    pytester.runpytest("-o", "zactor_unexplained=true").stderr.fnmatch_lines(["*must be report, fail or ignore*"])
