"""A workflow whose code a test gives, and agents whose models follow a script."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from nodes.entities.limit.actor import StepLimiter
from zactor import Limit, Message, Reset, Workflow
from zactor.stateful.checks.waiting_runs import runs_in_rows
from zactor.stateful.entities.rows import ENTITY
from zactor.stateful.workflows.checking import RunCheck
from zactor.workflows import agents
from zactor.workflows.agents import Approval, ApprovalNeeded, ExternalEvent, TextDelta, TextRejected

WORD_S = 0.1

program: list[Any] = []


class Begin(Message[Any]):
    pass


class Finish(Message[None]):
    pass


class Talk(Workflow):
    """Waits after its program, so that a test can have the result made again by a replay."""

    llm: Limit
    signals = (Approval, ExternalEvent)

    async def run(self, _: Begin) -> Any:
        result = await program[0](self)
        await self.receive(Finish)
        return result


def scripted_model(replies, requests):
    """A reply is a text, an exception, or a dict of tools with their arguments. `{}` stands for the last results."""
    from pydantic_ai.models.function import DeltaToolCall, FunctionModel

    async def stream(messages, _info):
        requests.append(messages)
        reply = replies[sum(each.kind == "response" for each in messages) % len(replies)]
        if isinstance(reply, Exception):
            raise reply
        if isinstance(reply, dict):
            for index, (tool, arguments) in enumerate(reply.items()):
                yield {index: DeltaToolCall(tool, json.dumps(arguments), tool_call_id=f"call_{index}")}
            return
        text = reply.format(", ".join(str(part.content) for part in messages[-1].parts))
        for index, word in enumerate(text.split(" ")):
            await asyncio.sleep(WORD_S)
            yield f" {word}" if index else word

    return FunctionModel(stream_function=stream)


def with_resets_applied(pairs):
    shown = {}
    for offset, item in pairs:
        if isinstance(item, Reset):
            shown = {at: each for at, each in shown.items() if not item.takes_back(at)}
        else:
            shown[offset] = item
    return list(shown.values())


def text_of(items):
    shown = []
    for item in items:
        if isinstance(item, TextDelta):
            shown.append(item)
        elif isinstance(item, TextRejected):
            shown = [each for each in shown if each.response != item.response]
    return "".join(each.text for each in shown)


class Talks:
    def __init__(self, stage, shards):
        self.stage = stage
        self.shards = shards
        self.requests = []
        stage.add("llm", StepLimiter, at_once=1)
        stage.add("runs", Talk, llm="llm", shards=1)

    def agent(self, *replies, name="clerk", capabilities=(), durability=None, **options):
        from pydantic_ai import Agent

        capabilities = [*capabilities, durability or agents.ZactorDurability()]
        return Agent(scripted_model(replies, self.requests), name=name, capabilities=capabilities, **options)

    def deploy(self, subject, prompt="Hello", **options):
        """Take a coroutine function, or an agent with the arguments of its `run`."""

        async def ask(_workflow):
            return (await subject.run(prompt, **options)).output

        program[:] = [subject if callable(subject) else ask]

    def begin(self, subject, prompt="Hello", **options):
        self.deploy(subject, prompt, **options)
        self.stage.start("runs:1", Begin())

    def answer(self, subject, **options):
        self.begin(subject, **options)
        return self.until_answered()

    def finish(self, subject, **options):
        self.begin(subject, **options)
        return self.replayed_result()

    def approve_after_crash(self, needed):
        self.shards.crash()
        self.stage.ask("runs:1", Approval(token=needed.token, is_approved=True))

    def until_answered(self):
        for _ in range(200):
            status = self.stage.status("runs:1")
            if status.status != "running" or status.waits_for == "receive Finish":
                return status
            self.stage.run(0.5)
        raise AssertionError(status)

    def replayed_result(self):
        assert not self.until_answered().error
        requests = len(self.requests)
        self.shards.crash()
        self.stage.tell("runs:1", Finish())
        result = self.stage.result("runs:1")
        assert len(self.requests) == requests
        return result

    def items(self):
        return with_resets_applied(self.stage.follow("runs:1"))

    def approvals(self):
        return (item for _, item in self.stage.follow("runs:1") if isinstance(item, ApprovalNeeded))

    def stored_run(self):
        rows = self.shards.placement.rows["runs", 0].items()
        return next(runs_in_rows(sorted(rows, key=lambda row: row[0].startswith(ENTITY))))

    def objection(self):
        """Return why `up` would refuse the deployed program."""
        entity = Talk.__new__(Talk)
        entity._cell = None
        check = RunCheck("runs", entity)
        check.add(self.stored_run())
        return check.objection()
