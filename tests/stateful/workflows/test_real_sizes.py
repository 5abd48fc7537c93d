"""The limit of the tasks of a run, at the size of the manual."""

import asyncio

import pytest

from zactor import RunParked

pytestmark = pytest.mark.extra


def test_tasks_wake_each_other_a_quarter_of_a_million_times_without_an_event(runs):
    async def run(self, go):
        for _ in range(go.number):
            await asyncio.sleep(0)
        return go.number

    runs.begin(run, "within", 249_990)
    runs.begin(run, "beyond", 250_010)

    assert runs.result("within") == 249_990
    with pytest.raises(RunParked, match=r"parked at test_real_sizes\.py"):
        runs.result("beyond")
