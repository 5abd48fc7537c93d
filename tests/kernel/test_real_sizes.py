"""The limits of mailboxes, asks and slow readers, at the sizes of the manual."""

from __future__ import annotations

import pytest

from tests.kernel.test_backlogs import Burst, Note, Plain, Renderer
from zactor import Actor, AskTimeout, Message, Overloaded, on

pytestmark = pytest.mark.extra

MIB = 1 << 20
IN_FLIGHT_MIB = 20
"""The most that has left for a reader when its backlog reaches a limit."""


class Fill(Message[int]):
    pass


class Nap(Message[None]):
    seconds: float


class Sleeper(Actor):
    @on
    def fill(self, _message: Fill) -> int:
        for count in range(20_000):
            try:
                self.tell(self.ref, Nap(seconds=0))
            except Overloaded:
                return count
        return -1

    @on
    async def nap(self, message: Nap) -> None:
        await self.sleep(message.seconds)


def test_a_mailbox_holds_10_000_messages(virtual):
    virtual.add("sleeper", Sleeper)

    assert virtual.ask("sleeper", Fill()) == 10_000


def test_an_ask_has_5_seconds(virtual):
    virtual.add("sleeper", Sleeper)

    virtual.ask("sleeper", Nap(seconds=4.99))
    with pytest.raises(AskTimeout):
        virtual.ask("sleeper", Nap(seconds=5.01))


def assert_all_arrive(burst, asks):
    for client in range(len(burst.clients)):
        burst.stall(client, is_stalled=False)
    assert {len(burst.result(each)) for each in asks} == {MIB}


@pytest.mark.parametrize(("reader", "most_mib"), [("client", 16), ("process", 48)])
def test_a_reader_is_behind_at_its_size_and_loses_nothing(reader, most_mib):
    burst = Burst()
    if reader == "process":
        burst.clients[0] = burst.kernels["pool"].life.spawn(Actor, "reader").cell
        burst.result(burst.ask(Note(number=-1)))
    burst.stall()
    asks = [burst.ask(Plain(number=number, size=MIB)) for number in range(100)]
    burst.virtual.run(1)

    assert [each["waiting_bytes"] // MIB for each in burst.logged("reader_behind")] == [most_mib]
    assert len(burst.answered()) <= most_mib + IN_FLIGHT_MIB
    assert_all_arrive(burst, asks)


def stalled_asks(burst, count):
    clients = range(len(burst.clients))
    for client in clients:
        burst.stall(client)
    asks = [burst.ask(Plain(number=number, size=MIB), client) for number in range(count) for client in clients]
    burst.virtual.run(0.5)
    return asks


def test_all_readers_together_fill_a_process_at_96_mib():
    burst = Burst(clients=12)
    asks = stalled_asks(burst, 14)

    assert not burst.logged("reader_behind")
    assert 96 <= len(burst.answered()) <= 96 + IN_FLIGHT_MIB
    assert_all_arrive(burst, asks)


class Gatherer(Renderer):
    """Has begun all handlers before the first answer. 127 answer soon, and the others after a second."""

    @on(concurrency=200)
    async def plain(self, message: Plain) -> bytes:
        await self.sleep(0.1 if message.number < 127 else 1)
        return self.render(message)


def test_a_process_with_128_mib_for_clients_takes_no_more_large_messages():
    burst = Burst(kind=Gatherer)
    burst.stall()
    backlogs = burst.kernels["worker"].backlogs
    asks = [burst.ask(Plain(number=number, size=MIB)) for number in range(128 + IN_FLIGHT_MIB)]
    burst.virtual.run(0.5)
    assert backlogs.takes_bulk

    burst.virtual.run(1)
    assert not backlogs.takes_bulk
    assert_all_arrive(burst, asks)
    assert backlogs.takes_bulk


@pytest.mark.parametrize(("readers", "unread_mib", "is_full"), [(2, 60, False), (4, 30, True)])
def test_one_reader_counts_with_at_most_32_mib_towards_a_full_process(readers, unread_mib, is_full):
    burst = Burst(kind=Gatherer, clients=readers + 1)
    for client in range(readers):
        burst.stall(client)
    asks = [burst.ask(Plain(number=0, size=MIB), client) for _ in range(unread_mib) for client in range(readers)]
    burst.virtual.run(0.5)
    assert len(burst.answered()) == 120

    other = burst.ask(Plain(number=0, size=MIB), readers)
    burst.virtual.run(0.5)

    assert other.done != is_full
    assert_all_arrive(burst, [*asks, other])
