"""A client that waits does not poll: its launcher wakes it for each new address book, and by ending."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.clients.test_stops import TOPOLOGY, Begin, failure_of
from tests.live.running import PATIENCE_S, Launched, eventually_in_loop, processes_here
from zactor import AsyncClient
from zactor.launchers.control import Nodes, ask_launcher
from zactor.live.home import address_books, book_signal
from zactor.live.home.book_signal import BookSignal, BookSignalReceiver

pytestmark = [pytest.mark.live, pytest.mark.platform, pytest.mark.costly]


@pytest.mark.parametrize("last", [BookSignal.send, BookSignal.close])
def test_each_signal_wakes_all_clients_also_those_in_the_backlog(tmp_path: Path, monkeypatch, last) -> None:
    monkeypatch.setattr(book_signal, "ACCEPTED_MAX", 3)

    async def main() -> None:
        signal = BookSignal(tmp_path)
        for wake in (BookSignal.send, last):
            left, *receivers = [BookSignalReceiver(tmp_path) for _ in range(8)]
            left.close()
            await eventually_in_loop(lambda: len(signal._clients) == 3)
            assert not any(each.received.is_set() for each in receivers)

            wake(signal)

            await asyncio.wait_for(asyncio.gather(*[each.received.wait() for each in receivers]), PATIENCE_S)
        signal.close()
        with pytest.raises(FileNotFoundError):
            BookSignalReceiver(tmp_path)

    asyncio.run(main())


def test_a_client_sleeps_until_a_restart_or_the_death_of_the_launcher(tmp_path: Path, runtime: Path) -> None:
    async def until_asleep(client: AsyncClient) -> None:
        looked_ns = None
        async with asyncio.timeout(PATIENCE_S):
            while looked_ns != client._looked_ns:
                looked_ns = client._looked_ns
                await asyncio.sleep(10 * address_books.LOOK_S)

    async def main(launched: Launched) -> None:
        async with AsyncClient(launched.file) as client:
            await client.start("flows:1", Begin(), PATIENCE_S)
            result = asyncio.ensure_future(client.result("flows:1"))
            await until_asleep(client)

            await asyncio.to_thread(ask_launcher, launched.home, Nodes("kill", ("plain", "lists", "flows"), PATIENCE_S))
            await eventually_in_loop(lambda: client._joined.book.processes["all"].incarnation == 2)
            await client.status("flows:1", PATIENCE_S)
            await until_asleep(client)
            launched.process.kill()
            launched.wait()

            assert "shop was stopped" in str(await failure_of(result))
            await eventually_in_loop(lambda: not processes_here())

    with Launched(tmp_path, TOPOLOGY) as launched:
        asyncio.run(main(launched.ready()))
