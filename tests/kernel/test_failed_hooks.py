"""What becomes of an actor and its process when its start or its stop goes wrong."""

from __future__ import annotations

import pytest

from tests.kernel.test_stopping import Closing, Worker, World
from tests.kernel.working import Careless, Plain, Work, started
from zactor.kernel.actors.stopping import KILLED, UNFINISHED
from zactor.supervision import Supervision


class RaisingAtOnce(Worker):
    def on_stop(self) -> None:
        raise ValueError("it cannot close")


class RaisingLater(Worker):
    async def on_stop(self) -> None:
        await self.sleep(0.1)
        raise ValueError("it cannot close")


class Escalating(Worker):
    supervision = Supervision(limit_count=0)


class Unready(Worker):
    supervision = Supervision(backoff_min_ns=10**10)


@pytest.mark.parametrize(
    ("node", "fails", "because"),
    [
        ((Worker,), False, "a test"),
        ((RaisingAtOnce,), False, f"{UNFINISHED}its on_stop raised"),
        ((RaisingLater,), False, f"{UNFINISHED}its on_stop raised"),
        ((Closing, {"takes_s": 100.0}), False, f"{KILLED}its on_stop was cut off"),
        ((Escalating,), True, f"{UNFINISHED}it failed during its stop"),
        ((Unready,), True, f"{UNFINISHED}it was not ready, and 1 message was left"),
    ],
)
def test_a_stop_that_leaves_work_undone_says_so_and_does_not_fail_the_process(node, fails: bool, because: str) -> None:
    world = World(timeout_s=2, node=node)
    world.send("node", 2, fails=fails)

    world.kernel.stopping.stop_node("node", "a test")
    world.virtual.run(seconds=5)

    [reason] = [why for name, state, why in world.virtual.lives if (name, state) == ("node", "stopped")]
    assert reason.startswith(because)
    assert world.kernel.fatal is None


class Family(Worker):
    child: type[Worker]

    def on_start(self) -> None:
        self.spawn(self.child, "child")


class ClosingFamily(Family, Closing):
    pass


@pytest.mark.parametrize("parent", [Family, ClosingFamily])
@pytest.mark.parametrize("child", [RaisingAtOnce, RaisingLater])
def test_a_stop_is_unfinished_if_the_on_stop_of_a_child_raises(parent: type, child: type) -> None:
    world = World(node=(parent, {"child": child}))

    world.stop()

    assert world.reasons() == {"node": f"{UNFINISHED}the on_stop of node/child raised ValueError('it cannot close')"}


def test_an_on_start_that_fails_is_never_resumed() -> None:
    starts = []

    class Unready(Plain):
        supervision = Careless.supervision

        def on_start(self) -> None:
            starts.append(self)
            assert len(starts) > 1
            super().on_start()

    virtual, _, outside = started(Unready)

    virtual.result(outside.ask(outside.to("actor"), Work()))

    assert [getattr(actor, "done", None) for actor in starts] == [None, 1]
