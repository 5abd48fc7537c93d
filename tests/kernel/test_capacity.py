"""A worker's kernel tells a balancer how many requests each handler takes, if the worker can take any."""

import pytest

from tests.kernel.pools import Double, Limited, Pool, Serial, Slow, Worker
from zactor import on
from zactor.kernel.queries.capacity import INTERLEAVED_PLACES, PROTOCOL_MIN, GetCapacity


class Wide(Worker):
    @on(batch=4, concurrency=2, wait_s=1)
    async def slow(self, messages: list[Slow]) -> list[int]: ...

    @on(interleave=True)
    async def serial(self, message: Serial) -> int: ...


def test_a_handler_takes_as_many_requests_as_can_run_and_one_more_batch() -> None:
    capacity = Pool("near", Wide).ask(GetCapacity())

    assert {each.messages[0]: (each.places, each.batch, each.waits) for each in capacity.handlers} == {
        Limited.wire: (3, 0, False),
        Serial.wire: (INTERLEAVED_PLACES, 0, False),
        Double.wire: (200, 100, False),
        Slow.wire: (12, 4, True),
    }
    assert {wire.rpartition(".")[2] for wire in capacity.blocking} >= {"Double", "Parse", "Peek"}
    assert Serial.wire not in capacity.blocking
    assert [each.batch for each in Pool("relayed near").ask(GetCapacity()).handlers] == [0]


@pytest.mark.parametrize(("protocol", "error"), [(PROTOCOL_MIN, "ActorStopped"), (PROTOCOL_MIN - 1, "Unhandled")])
def test_a_worker_that_stops_has_stopped_or_is_too_old_names_no_capacity(protocol: int, error: str) -> None:
    pool = Pool()
    pool.kernel("caller").peers.us.protocols = (protocol, protocol)
    pool.start(Serial(n=1))
    pool.run()
    pool.kernel("worker").stopping.stop_node("worker", "down")

    for _ in range(2):
        assert pool.outcomes(pool.start(GetCapacity())) == [error]
        pool.run(2)
