"""The suite with which pydantic-ai tests its durable engines. `test_engine_suite.py` runs this file.

Its cases need real threads and files, and cut histories short. So this file drives an `Execution`, without a stage.
"""

import asyncio
import contextvars
import time

import pytest
from pydantic_ai.durable_exec.conformance import DurableEngineSuite, EngineRun

from tests.stateful.workflows.agents.talks import Begin
from zactor import Attempt, Workflow
from zactor.kernel import events
from zactor.stateful.durable.stored_errors import stored_error
from zactor.stateful.workflows.execution import Execution
from zactor.stateful.workflows.history import RAISED, RETURNED, SLEEP, STARTED, STEP, RunTurn, stored
from zactor.values.storing.stored import dumps
from zactor.workflows.agents import ExternalEvent, ZactorDurability


class Asking(Workflow):
    signals = (ExternalEvent,)

    async def run(self, _: Begin) -> str:
        return (await self.agent.run(self.prompt)).output

    def emit(self, item):
        dumps(item)


async def turn_after(promise, workflow):
    try:
        if promise.command.sort == SLEEP:
            result = await asyncio.sleep(promise.command.span_ns / 1e9)
        else:
            function, values, named = promise.step_call.for_attempt(workflow)
            result = await function(*values, **named, attempt=Attempt(1, promise.key))
    except Exception as error:
        return RunTurn(time.time_ns(), RAISED, promise.number, stored_error(error, []))
    return RunTurn(time.time_ns(), RETURNED, promise.number, dumps(result))


class Engine:
    name = "zactor"

    def __init__(self, *, emits):
        self._emits = emits

    def durability(self):
        return ZactorDurability(emits=self._emits)

    async def run(self, agent, prompt):
        self._given = {"agent": agent, "prompt": prompt, "_cell": None}
        self._turns = []
        return await self._execute(self._turns)

    async def recover(self, run, *, after=None):
        return await self._execute(self._turns[: None if after is None else after + 1])

    async def _execute(self, turns):
        workflow = Asking.__new__(Asking)
        vars(workflow).update(self._given)
        execution = Execution(workflow, "runs:1", "0" * 20)
        run = EngineRun("runs:1", "")

        def note(turn):
            if turn.event != STARTED and (command := execution.open[turn.number].command).sort == STEP:
                (run.units if turn.event == RETURNED else run.failed).append(command.name)

        def take(turn):
            note(turn)
            execution.turn(turn)
            turns.append(turn)

        with events.muted():
            for turn in turns:
                note(turn)
                execution.replay([stored(turn)], is_end=turn is self._turns[-1])
        if not turns:
            take(RunTurn(time.time_ns(), STARTED, 0, dumps(Begin())))
        tasks = {}
        while not execution.main.is_done:
            for number in sorted(execution.open.keys() - tasks.keys()):
                work = turn_after(execution.open[number], workflow)
                tasks[number] = asyncio.create_task(work, context=contextvars.Context())
            done, _ = await asyncio.wait(map(tasks.get, execution.open), return_when=asyncio.FIRST_COMPLETED)
            take(done.pop().result())
        for task in tasks.values():
            task.cancel()
        run.output = execution.main.error or execution.main.value
        execution.close()
        return run


class TestZactor(DurableEngineSuite):
    @pytest.fixture
    def anyio_backend(self):
        return "asyncio"

    @pytest.fixture
    def engine(self, request):
        return Engine(emits="concurrent_units" not in request.node.name)  # the model of that test cannot stream
