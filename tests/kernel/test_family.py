"""Children of a node: their settings, their ends, and a stop that meets a start, a failure or a restart."""

import pytest

from tests.kernel.pools import Limited, Parse, Pool, Worker
from tests.kernel.test_watch import Watcher
from zactor import on


class Child(Worker):
    notes: list[str] = []  # noqa: RUF012
    quits: bool = False

    def on_start(self) -> None:
        super().on_start()
        self.notes.append("started")
        self.log.info("started")
        if self.quits:
            self.stop()

    @on
    def parse(self, message: Parse) -> int:
        if message.text == "quit":
            self.stop()
        return int(message.text)


@pytest.mark.parametrize(
    ("steps", "reasons", "starts"),
    [
        (["quit"], ["stopped by itself"], 1),
        (["stop", "stop"], ["stopped by worker"], 1),
        (["fail"], ["ValueError", "up"], 2),
        (["fail", "fail", "stop"], ["ValueError", "up", "ValueError", "stopped by worker"], 2),
    ],
)
def test_only_the_watcher_of_a_child_hears_of_its_life_and_a_stop_wins_over_a_restart(steps, reasons, starts) -> None:
    pool, notes = Pool("near"), []
    watcher = pool.kernel("worker").life.spawn(Watcher, "watcher").cell.actor
    child = pool.actor().spawn(Child, "child", notes=notes)
    watcher.watch(child)
    for step in steps:
        if step == "stop":
            pool.actor().stop(child)
            pool.run()
        else:
            pool.outcomes([pool.caller.ask(child, Parse(text=step))])
    pool.run(10)

    assert [reason.partition(":")[0] for _, reason, _ in watcher.heard] == reasons
    assert (len(pool.logged("started")), notes) == (starts, [])
    assert child.name not in [node for node, _, _ in pool.virtual.lives]


def test_a_node_that_stops_in_its_start_is_never_ready() -> None:
    pool = Pool("near", Child, given={"quits": True})

    assert [state for node, state, _ in pool.virtual.lives if node == "worker"] == ["stopped"]


def test_a_stop_reports_the_tells_of_others_that_it_cuts_off_or_leaves_in_a_queue() -> None:
    pool = Pool("near")
    for sender in (pool.actor(), pool.caller, pool.actor(), pool.caller):
        sender.tell(pool.target, Limited(n=1))
    pool.run()
    assert pool.waiting() == 1

    pool.kernel("worker").life.stop("worker")
    pool.run()

    assert [each["sender"] for each in pool.logged("handler_cut_off")] == [pool.caller.ref.name]
    assert pool.kernel("worker").dead == {"stopped": 1}
