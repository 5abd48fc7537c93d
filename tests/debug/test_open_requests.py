"""The list and the trace agree on a request that got no answer in a simulation."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.sim import stage
from zactor import Actor, Message, Ref, Workload, on
from zactor.cli.commands.trace import traces_of
from zactor.debug.request.listing import requests_in
from zactor.debug.request.reading import read_request
from zactor.topology.read import read
from zactor.trials.recorded_sim import run_recorded

pytestmark = pytest.mark.costly


class Nap(Message[None]):
    seconds: float


class Sleeper(Actor):
    @on(interleave=True)
    async def nap(self, message: Nap) -> None:
        await self.sleep(message.seconds)


class Waker(Workload):
    sleeper: Ref[Nap]
    seconds: float

    async def run(self) -> None:
        self.ask(self.sleeper, Nap(seconds=self.seconds), 60)
        await self.sleep(0.9)
        self.bad_answer("this takes too long")


@pytest.mark.parametrize(
    ("seconds", "fault", "outcome", "fate"),
    [
        (0.5, "do: partition, between: ['*', sleeper]", "ok", "answered"),
        (5, "do: pause, node: sleeper", "unanswered", "running"),
    ],
)
def test_a_request_in_flight_at_the_end_is_listed_as_it_is_traced(tmp_path, seconds, fault, outcome, fate):
    text = f"""
name: open
nodes: {{sleeper: {{kind: "{__name__}:Sleeper"}}}}
sim: {{workload: "{__name__}:Waker", clients: 1, for: 1s, settings: {{seconds: {seconds}}}}}
nemesis: [{{at: 400ms, {fault}, for: 9s}}]
"""
    topology = read(text, Path(__file__).with_name("open.yaml"))
    run_recorded(topology, stage.plan(topology), tmp_path / "run")
    traces = traces_of(None, tmp_path / "run")

    listed = requests_in(traces)[0]
    request = read_request(traces, traces.root_of(listed.id), listed.id)

    assert (listed.outcome, request.subject.fate) == (outcome, fate)
    assert listed.span_ns == request.end_ns - request.start_ns > 0
