"""An ask that a client repeats has the content of its call, whatever the program does to the message afterwards."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import numpy as np
import pytest

from tests.live.running import PATIENCE_S, Launched
from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, Message, on

pytestmark = [pytest.mark.live, pytest.mark.extra]


class Sum(Message[int], idempotent=True):
    numbers: list[int]
    array: np.ndarray
    mark: str


def sum_at_the_second_attempt(message: Sum) -> int:
    if not os.path.exists(message.mark):
        Path(message.mark).touch()
        os._exit(1)
    return sum(message.numbers) + int(message.array.sum())


class Plain(Actor):
    @on
    def add(self, message: Sum) -> int:
        return sum_at_the_second_attempt(message)


class Durable(Actor, durable=HAS_PLATFORM):
    @on
    def add(self, message: Sum) -> int:
        return sum_at_the_second_attempt(message)


@pytest.mark.parametrize("kind", ["Plain", pytest.param("Durable", marks=pytest.mark.platform)])
def test_a_repeated_ask_does_not_see_later_changes_of_its_message(tmp_path: Path, kind: str) -> None:
    async def main(launched: Launched) -> int:
        numbers = [1]
        array = np.array([10])
        async with launched.client() as client:
            message = Sum(numbers=numbers, array=array, mark=str(tmp_path / "crashed"))
            answer = client.ask("adder", message, PATIENCE_S, retry=True)
            numbers[0] = 2
            array[0] = 20
            return await answer

    with Launched(tmp_path, f"name: again\nnodes:\n  adder: {{kind: {__file__}:{kind}}}\n") as launched:
        assert asyncio.run(main(launched.ready())) == 11
    assert (tmp_path / "crashed").exists()
