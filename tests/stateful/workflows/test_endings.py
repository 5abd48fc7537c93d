"""What is left when the code of a run is over: steps that nobody awaits, groups of errors, and tasks."""

from __future__ import annotations

import asyncio

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import Declined, Note, calls, charge
from tests.stateful.workflows.test_bad_input import throw
from zactor import Cancelled, Topic, Workflow


def refuse(text: str) -> None:
    raise Declined(text)


def test_the_first_given_of_the_failed_steps_that_nobody_awaits_ends_the_run(runs):
    async def script(self, go):
        self.step(charge, 1, retries=1)
        self.step(refuse, "the second")
        asyncio.get_running_loop().call_later(0.5, self.step, charge, 2)  # no callback comes after the end
        return "done"

    runs.stage.allow_failures(OSError, "runs")
    runs.begin(script, failures=[OSError(), Declined("the first")])

    runs.expect_error(Declined, match="the first", within=20)
    assert [cents for _, cents, _ in calls] == [1, 1]


def test_a_group_with_a_bug_beside_a_refusal_parks_the_run(runs):
    async def script(self, go):
        async with asyncio.TaskGroup() as group:
            group.create_task(throw(Declined("no")))
            group.create_task(throw(KeyError("a bug")))

    runs.stage.allow_failures(ExceptionGroup, "runs")
    runs.begin(script)

    assert len(runs.parked()) == 1


def test_the_end_waits_for_no_loser_of_a_large_race(runs):
    runs.stage.allow_failures(ValueError, "runs")
    runs.finish(lambda self, go: self.first(self.sleep(0), *(self.step(int, "x", retries=9) for _ in range(8))))


def test_the_end_cancels_a_task_before_the_tasks_that_it_has_made(runs):
    async def script(self, go):
        async def work(cents):
            if cents == 1:
                tasks.append(asyncio.create_task(work(2)))
            try:
                await self.sleep(1000)
            finally:
                await self.sleep(3 - cents)
                await self.step(charge, cents)

        tasks = [asyncio.create_task(work(1))]
        await self.sleep(1)
        return "done"

    assert runs.finish(script, within=20) == "done"
    assert [cents for _, cents, _ in calls] == [1, 2]


def test_the_key_of_a_step_depends_on_its_function_its_arguments_and_its_run(runs):
    async def script(self, go):
        await asyncio.gather(self.step(charge, 1), self.step(charge, 1), self.step(charge, 2), self.step(kinds.fee, 1))

    for key in "12":
        runs.begin(script, key)

    marks = [key[-12:-4] for _, _, key in calls]
    assert (len({key for _, _, key in calls}), len(set(marks))) == (8, 6)


def test_a_start_during_a_compensation_is_logged_and_the_next_history_is_not_cancelled(virtual, runs):
    async def script(self, go):
        try:
            await self.sleep(99)
        except Cancelled:
            await self.sleep(1)
            self.continue_as_new(go)

    runs.begin(script)
    virtual.cancel("runs:1")
    virtual.start("runs:1", kinds.Go())
    assert not virtual.logged("start_ignored")  # its answer says so
    runs.tell(kinds.Go())
    virtual.run(2.5)
    assert [each["fix"] for each in virtual.logged("start_ignored")] == ["start again after its end"]
    assert (runs.status().status, runs.status().is_cancelled) == ("running", False)


class Diary(Workflow):
    notes: Topic[Note]
    pages: list[str]

    async def run(self, first: Note):
        self.pages.append(first.text)
        self.count("pages")
        self.observe("length", 1)
        self.publish(self.notes, first if first.text else kinds.Go())
        self.log.bind(kept=1, dropped=2).unbind("dropped").info("opened")
        return [*self.pages, (await self.receive(Note)).text]


def test_a_first_message_may_end_its_run_as_a_signal_and_a_replay_repeats_no_effect(virtual, shards):
    virtual.allow_failures(TypeError, "runs")
    virtual.add("runs", Diary, shards=1, pages=["title"])
    virtual.subscribe(reader := virtual.probe(), "runs.notes")
    shards.tell(Note(text="a"))
    assert reader.expect(Note).text == "a"
    shards.tell(Note(text="b"), after_crash=True)
    assert shards.result() == ["title", "a", "b"]
    measures = virtual.kernel("runs").measures["runs"].about()
    assert measures["counts"]["pages"] == measures["observed"]["length"]["sum"] == 1
    assert [each.keys() & {"kept", "dropped"} for each in virtual.logged("opened")] == [{"kept"}]
    assert "Diary has no topic 'notes' for Go" in virtual.start("runs:2", Note(text="")).error
