"""What the shards of a process cost: one commit in each pass when it is busy, and nothing when it is idle."""

from __future__ import annotations

from nodes.entities.records import RecordService
from tests.launchers.shardkeepers import Add, Cart


def test_the_shards_of_a_busy_process_commit_one_after_the_other(virtual, monkeypatch):
    virtual.add("carts", Cart, shards=6)
    virtual.ask("carts:first", Add())
    kernel, times, propose = virtual.kernel("carts"), [], RecordService.propose

    def noting(service, order, no_space):
        propose(service, lambda body: (times.append(kernel.now_ns), order(body))[1], no_space)

    monkeypatch.setattr(RecordService, "propose", noting)
    answers = [virtual.start_ask(f"carts:{number}", Add()) for number in range(60)]
    assert [answer.result() for answer in answers] == [1] * 60
    assert 6 <= len(times) == len(set(times)) < 20


def test_groups_of_one_have_no_timer_while_they_are_idle(virtual):
    virtual.add("carts", Cart, shards=3)
    virtual.ask("carts:ada", Add())
    virtual.run(60.0)
    kernel = virtual.kernel("carts")
    handled = kernel.handled
    virtual.run(30 * 86_400.0)
    assert kernel.handled == handled
    assert virtual.ask("carts:ada", Add()) == 2
