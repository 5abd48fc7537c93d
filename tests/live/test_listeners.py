"""The listening sockets that a launcher lends to its processes."""

from __future__ import annotations

import contextlib
import os

import pytest

from tests.live.loops import in_loop
from tests.live.running import eventually_in_loop
from tests.support.ports import free_port
from zactor.live.ports.listeners import Listeners, borrowed

pytestmark = pytest.mark.live


@in_loop
async def test_replicas_share_a_port_and_other_nodes_do_not():
    lender = Listeners()
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(lender.close)

        async def borrow(node, port):
            return await stack.enter_async_context(borrowed(lender.address, "127.0.0.1", port, node))

        port = free_port()
        shared = [await borrow(node, port) for node in ("api/0", "api/1")]
        assert len({os.fstat(each.fileno()).st_ino for each in shared}) == 1
        for other in ("other/0", "api"):
            with pytest.raises(OSError, match="in use"):
                await borrow(other, port)
        assert len({(await borrow(node, 0)).getsockname() for node in ("any/0", "any/1")}) == 2


@in_loop
async def test_a_restarted_node_gets_its_socket_again_and_a_borrower_beside_it_gets_another(monkeypatch) -> None:
    lender = Listeners()
    loans = [borrowed(lender.address, "127.0.0.1", 0, "api") for _ in range(4)]
    monkeypatch.setattr("zactor.live.ports.listeners.IS_LINUX", False)  # each system serves its loopback interface
    async with loans[0] as first:
        address = first.getsockname()
    await eventually_in_loop(lambda: not any(each.borrowers_count for each in lender._kept.values()))
    async with loans[1] as again, loans[2] as beside:
        assert again.getsockname() == address != beside.getsockname()
    monkeypatch.setattr("zactor.live.ports.listeners.is_own_user", lambda _connection: False)
    with pytest.raises(ConnectionError):
        await loans[3].__aenter__()
    await lender.close()
