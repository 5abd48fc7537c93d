"""Only a node that has used up its `stop_timeout` is advised to raise it."""

from __future__ import annotations

import asyncio
import signal

import pytest

from tests.launchers.virtual_runs import VirtualRun, built, node, virtual


@pytest.mark.parametrize(
    ("killer", "text"),
    [("nobody", "raise its stop_timeout"), ("ctrl-c", "killed on request"), ("system", "ended during its stop")],
)
@virtual
async def test_the_reason_of_a_kill_during_a_stop_is_the_true_one(tmp_path, killer, text):
    async with VirtualRun(tmp_path, built(node("shop"))) as story:
        process = story["shop"]
        process.stop = lambda _because, **_how: None
        process.kill = lambda: asyncio.get_running_loop().call_soon(process.on_exit, -signal.SIGKILL)
        stop = asyncio.ensure_future(story.run.stop_nodes(["shop"], "enough", 600))
        await asyncio.sleep(1)

        if killer == "ctrl-c":
            story.run.kill()
        elif killer == "system":
            process.kill()

        assert text in (await stop).cut_short["shop"]
        assert any("did not stop in time" in str(told) for told in story.told) == (killer == "nobody")
