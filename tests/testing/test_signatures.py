"""Stages take all calls and arguments that the clients take."""

from __future__ import annotations

import inspect

import pytest

from zactor import AsyncClient, Client
from zactor.testing import Probe, Simulated, Stage

# A stage ends with its test.
CALLS = [name for name, _ in inspect.getmembers(Client, inspect.isfunction) if name[0] != "_" and name != "close"]

PAIRS = [
    *((stage, name, name) for stage in (Stage, Simulated) for name in CALLS),
    (Stage, "start_ask", "ask"),
    (Probe, "start_ask", "ask"),
    (Probe, "ask", "ask"),
    (Probe, "stream", "stream"),
]


@pytest.mark.parametrize(("stage", "name", "of_client"), PAIRS)
def test_a_stage_takes_each_argument_of_the_clients(stage: type, name: str, of_client: str) -> None:
    method = getattr(stage, name)
    ours = inspect.signature(method).parameters
    other_names = getattr(method, "other_names", {})

    for client in (each for each in (Client, AsyncClient) if hasattr(each, of_client)):
        for position, theirs in enumerate(inspect.signature(getattr(client, of_client)).parameters.values()):
            own = ours[other_names.get(theirs.name, theirs.name)]
            assert own.kind == theirs.kind, theirs.name
            assert theirs.default in (own.default, theirs.empty), theirs.name
            assert theirs.kind == theirs.KEYWORD_ONLY or list(ours).index(own.name) == position, theirs.name
