"""Each public method of asyncio's loop is simulated with all of its arguments, or is an escape with the user's line."""

from __future__ import annotations

import asyncio
import functools
import inspect

import pytest

from zactor import AsyncioActor
from zactor.sim.asyncio_actor.loop import ProgramLoop
from zactor.testing import Simulated, SimulationEscape

METHODS = [name for name in dir(asyncio.SelectorEventLoop) if not name.startswith("_")]
REFUSED = [name for name in METHODS if isinstance(inspect.getattr_static(ProgramLoop, name), functools.partialmethod)]


def run(program):
    class Host(AsyncioActor):
        async def main(self):
            self.seen = await program(asyncio.get_running_loop())

    with Simulated(1) as stage:
        stage.add("a", Host)
        stage.run(1)
        return stage.actor("a").seen


def names_of(method):
    """Return the names of the arguments of a method. One that takes any further names could ignore them."""
    marks = {inspect.Parameter.VAR_POSITIONAL: "*", inspect.Parameter.VAR_KEYWORD: "**"}
    return {marks.get(each.kind, each.name) for each in inspect.signature(method).parameters.values()}


@pytest.mark.parametrize("name", sorted({*METHODS} - {*REFUSED}))
def test_a_simulated_method_names_each_argument_of_asyncio(name):
    own, real = getattr(ProgramLoop, name), getattr(asyncio.SelectorEventLoop, name)

    assert own is not getattr(asyncio.AbstractEventLoop, name, None)
    assert names_of(real) - {"**"} <= names_of(own)
    assert "**" in names_of(real) or "**" not in names_of(own)


@pytest.mark.parametrize("name", REFUSED)
def test_each_other_method_is_an_escape_with_a_way_out(name):
    async def program(loop):
        getattr(loop, name)()

    with pytest.raises(SimulationEscape, match=r"test_loop_methods\.py:\d+ uses .* cannot simulate; \w+"):
        run(program)


def test_the_loop_has_the_attributes_of_asyncio_s_and_a_server_is_asyncio_s_own():
    async def program(loop):
        async with await loop.create_server(asyncio.Protocol, "127.0.0.1", 0) as server:
            return type(server), {name for name in dir(loop) if not name.startswith("_")}

    kind, names = run(program)
    real_kind, real_names = asyncio.run(real(program))

    assert kind is real_kind
    assert real_names <= names


async def real(program):
    return await program(asyncio.get_running_loop())
