"""The queue of a balancer: by priority, then by age, and a request that comes back goes first. Pure."""

from __future__ import annotations

from random import Random

import pytest

from nodes.balancer.queue import EXCUSED_NS_MAX, TRANSFER_NS_PER_BYTE, RequestQueue
from nodes.balancer.workers import Request
from zactor.errors import Overloaded

COUNT_MAX = 6
SIZE_MAX = 20


@pytest.mark.parametrize("seed", range(3))
def test_a_queue_has_the_order_and_the_bounds_of_its_model(seed: int) -> None:
    rng = Random(seed)
    queue = RequestQueue(COUNT_MAX, SIZE_MAX, 0, 0)
    model: list[Request] = []
    away: list[Request] = []

    for number in range(1, 300):
        action = rng.choice(["add", "add", "add", "take", "run", "put back"])
        if action == "add":
            request = Request(number, 0, rng.choice([0, 0, 5]), rng.randint(1, 6), priority=rng.randrange(3))
            if len(model) >= COUNT_MAX or sum(each.size for each in model) + request.size > SIZE_MAX:
                with pytest.raises(Overloaded):
                    queue.add(request)
            else:
                queue.add(request)
                model.append(request)
        elif action == "put back" and away:
            model.insert(0, away.pop())
            queue.put_back(model[0])
        elif action == "take" and model:
            away.append(model.pop(rng.randrange(len(model))))
            queue.take(away[-1])
        elif action == "run" and model:
            run = queue.take_run(model[0].priority, 2, now_ns=5)
            assert run == model[: len(run)]
            assert not any(each.deadline_ns for each in run)
            del model[: len(run)]
        model.sort(key=lambda each: -each.priority)

        assert [each.number for each in queue] == [each.number for each in model]
        assert (queue.count, queue.size) == (len(model), sum(each.size for each in model))


# --- overload
def test_a_request_is_shed_only_if_it_is_impatient_and_old_and_the_queue_stands() -> None:
    queue = RequestQueue(COUNT_MAX, SIZE_MAX, target_ns=10, interval_ns=100)
    patient, old, fresh = Request(1, 1_000, 0, 1), Request(2, 1_090, 0, 1), Request(3, 1_091, 0, 1)
    urgent = Request(4, 1_100, 0, 1, priority=1)
    patient.is_patient = True
    for request in (patient, old, fresh, urgent):
        queue.add(request)

    assert [queue.is_overloaded(now_ns) for now_ns in (1_100, 1_101)] == [False, True]
    assert [each for each in queue if queue.has_waited_too_long(each, 1_101)] == queue.too_old(1_101) == [old]
    queue.look(1_101)
    assert queue.has_waited_too_long(old, 1_101)
    queue.look(1_101, is_served=False)
    assert not queue.has_waited_too_long(old, 1_201)


@pytest.mark.parametrize(("size", "excused_ns"), [(1_000, 1_000 * TRANSFER_NS_PER_BYTE), (10**12, EXCUSED_NS_MAX)])
def test_large_answers_postpone_an_overload_by_their_transport_up_to_a_limit(size: int, excused_ns: int) -> None:
    queue = RequestQueue(COUNT_MAX, SIZE_MAX, target_ns=10, interval_ns=100)

    queue.excuse(size, 0)

    assert [queue.is_overloaded(excused_ns + more) for more in (100, 101)] == [False, True]
