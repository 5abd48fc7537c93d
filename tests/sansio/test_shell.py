"""The shell around a core: effects are carried out in their order, and what was saved outlives a crash."""

from __future__ import annotations

import pytest

from zactor.actor import Actor, on
from zactor.message import Message, Ref
from zactor.sansio.effects import CancelTimer, Effect, Note, Save, Send, SetTimer
from zactor.sansio.shell import Due, Shell
from zactor.sim.virtual import Virtual
from zactor.testing.faults import Simulated
from zactor.testing.stage import Stage

SECOND_NS = 10**9


class Told(Message[None]):
    """What a scribe tells."""

    text: str


class Do(Message[None]):
    """Lets a scribe carry out one of `LISTS`."""

    name: str


class Count(Message[None]):
    """Lets a scribe save one more than before, and tell it."""


class Saved(Message[int | None]):
    """What a scribe found when it started."""


class Synced(Message[None]):
    """Lets a scribe tell its shell of a sync."""

    write_id: int


READER = "reader"
LISTS: dict[str, list[Effect]] = {
    "save": [Send(READER, Told(text="before")), Save(7), Send(READER, Told(text="behind"))],
    "tell": [Send(READER, Told(text="later"))],
    "wait": [SetTimer("bell", SECOND_NS), SetTimer("gong", 2 * SECOND_NS)],
    "wait again": [SetTimer("bell", 3 * SECOND_NS)],
    "forget": [CancelTimer("bell"), CancelTimer("a timer that nobody has set")],
    "at once": [SetTimer("bell", 0), CancelTimer("bell"), SetTimer("gong", 0)],
    "note": [Note("written_down", {"because": "it was to be"})],
}


class Scribe(Actor):
    """Does what it is told."""

    reader: Ref[Told]

    async def on_start(self) -> None:
        self._shell = Shell(self, [self.reader], lambda message: ("said", {"what": str(message)}))
        self._found = await self._shell.recover(int)
        self._count = self._found or 0

    @on
    def do(self, message: Do) -> None:
        self._shell.do(LISTS[message.name])

    @on
    def count(self, message: Count) -> None:
        self._count += 1
        self._shell.do([Save(self._count), Send(READER, Told(text=str(self._count)))])

    @on
    def saved(self, message: Saved) -> int | None:
        return self._found

    @on
    def due(self, message: Due) -> None:
        if self._shell.is_due(message):
            self.tell(self.reader, Told(text=message.name))

    def on_synced(self, write_id: int) -> None:
        self._shell.on_synced(write_id)


def test_what_stands_behind_a_save_waits_until_it_is_durable_also_in_a_later_list(simulated: Simulated) -> None:
    reader = simulated.probe(READER)
    scribe = simulated.add("scribe", Scribe, reader=reader)
    simulated.settle()
    simulated.do("slow_disk", scribe, for_s=5.0, times=1_000)

    simulated.tell(scribe, Do(name="save"))
    simulated.tell(scribe, Do(name="tell"))

    assert reader.expect(Told).text == "before"
    is_saved = len(simulated.logged("said", scribe)) == 1
    assert is_saved, "the rest waits"
    assert [reader.expect(Told, within=30.0).text for _ in range(2)] == ["behind", "later"]


def test_a_timer_that_is_set_anew_or_cancelled_is_not_heard_of(virtual: Stage) -> None:
    reader = virtual.probe(READER)
    scribe = virtual.add("scribe", Scribe, reader=reader)
    for name in ("wait", "wait again"):
        virtual.tell(scribe, Do(name=name))
    assert reader.expect(Told, within=2.1).text == "gong"
    assert reader.expect(Told, within=1.1).text == "bell"

    for name in ("wait", "forget"):
        virtual.tell(scribe, Do(name=name))
    assert reader.expect(Told, within=2.1).text == "gong"
    reader.expect_nothing(within=5.0)


def test_a_timer_that_is_cancelled_on_its_way_is_not_heard_of(virtual: Stage) -> None:
    reader = virtual.probe(READER)
    scribe = virtual.add("scribe", Scribe, reader=reader)

    virtual.tell(scribe, Do(name="at once"))

    assert reader.expect(Told).text == "gong"
    reader.expect_nothing()


def test_notes_are_logged_and_messages_are_explained(virtual: Stage) -> None:
    scribe = virtual.add("scribe", Scribe, reader=virtual.probe(READER))
    for name in ("note", "tell"):
        virtual.tell(scribe, Do(name=name))
    virtual.settle()

    assert virtual.logged("written_down", scribe)[0]["because"] == "it was to be"
    assert virtual.logged("said", scribe)[0]["to"] == READER


def test_a_full_disk_takes_back_what_was_not_saved(simulated: Simulated) -> None:
    reader = simulated.probe(READER)
    scribe = simulated.add("scribe", Scribe, reader=reader)
    simulated.tell(scribe, Count())
    assert reader.expect(Told).text == "1"

    simulated.do("full_disk", scribe, for_s=1.0)
    simulated.tell(scribe, Count())
    reader.expect_nothing(within=5.0)

    assert simulated.ask(scribe, Saved()) == 1
    simulated.tell(scribe, Count())
    assert reader.expect(Told).text == "2"


def test_who_has_saved_nothing_finds_nothing(virtual: Stage) -> None:
    scribe = virtual.add("scribe", Scribe, reader=virtual.probe(READER))

    assert virtual.ask(scribe, Saved()) is None


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(1, 21))
def test_what_was_told_is_remembered_whenever_the_power_fails(seed: int) -> None:
    with Simulated(seed) as stage:
        reader = stage.probe(READER)
        scribe = stage.add("scribe", Scribe, reader=reader)
        stage.settle()
        stage.tell(scribe, Count())
        stage.settle()
        for _ in range(4):
            for _ in range(1 + stage.rng.randrange(5)):
                stage.tell(scribe, Count())
                stage.run(stage.rng.randrange(3_000) / 1e6)
            stage.do("power", scribe, writing=bool(stage.rng.getrandbits(1)))
            stage.tell(scribe, Count())  # in the midst of whose writing it may fail
            stage.run(3.0)
            told = max(int(fields["what"].split("'")[1]) for fields in stage.logged("said", scribe))
            assert (stage.ask(scribe, Saved()) or 0) >= told > 0


class ByHand(Scribe):
    """Gives its shell neither syncs nor timers: the test does."""

    async def on_start(self) -> None:
        await super().on_start()
        self.reported: list[int] = []
        self.dues: list[Due] = []
        self.shell = self._shell

    def on_synced(self, write_id: int) -> None:
        self.reported.append(write_id)

    @on
    def due(self, message: Due) -> None:
        self.dues.append(message)

    @on
    def synced(self, message: Synced) -> None:
        self.shell.on_synced(message.write_id)


def test_a_sync_releases_only_what_stands_before_the_next_save(virtual: Stage) -> None:
    scribe = virtual.add("scribe", ByHand, reader=virtual.probe(READER))
    for _ in range(3):
        virtual.tell(scribe, Count())
    virtual.settle()
    assert (virtual.actor(scribe).reported[-1], virtual.actor(scribe).shell.saved) == (3, None)

    for write_id, said in ((1, 1), (2, 2), (3, 6)):
        virtual.tell(scribe, Do(name="tell"))
        virtual.ask(scribe, Synced(write_id=write_id))
        assert (virtual.actor(scribe).shell.saved, len(virtual.logged("said", scribe))) == (write_id, said)

    virtual.ask(scribe, Do(name="tell"))
    assert len(virtual.logged("said", scribe)) == 7


def test_a_timer_that_fired_before_it_was_set_anew_is_not_due_and_the_new_one_is_due_once(virtual: Stage) -> None:
    scribe = virtual.add("scribe", ByHand, reader=virtual.probe(READER))
    for _ in range(2):
        virtual.tell(scribe, Do(name="wait again"))
        virtual.run(4)
    actor = virtual.actor(scribe)
    old, new = actor.dues

    assert [actor.shell.is_due(each) for each in (old, new, new)] == [False, True, False]


def test_a_state_outlives_more_than_ten_starts_and_leaves_one_journal() -> None:
    world = Virtual()
    for start in range(12):
        kernel = world.restart("p") if start else world.add("p")
        kernel.life.add("scribe", Scribe, links={"reader": READER})
        world.start()
        outside = world.outside("p")

        assert world.result(outside.ask(Ref("scribe"), Saved())) == ((start + 2) // 3 or None)
        assert [file for _, file in world.disk.files] == [f"saved.{start + 1}"]

        if start % 3 == 0:
            outside.say("scribe", Count())
        world.run(1)
        world.kill("p")
