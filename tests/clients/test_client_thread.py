"""The thread of a blocking client loses no error: neither that of its start, nor that of undelivered messages."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from zactor.clients.client_thread import ClientThread
from zactor.errors import OutcomeUnknown, UserError


class Failing:
    """An `AsyncClient` that cannot connect, and has undelivered messages at its end."""

    async def __aenter__(self) -> None:
        await asyncio.sleep(0)
        raise UserError("nothing runs")

    async def close(self) -> None:
        raise OutcomeUnknown("2 messages")


def test_each_caller_hears_of_a_failed_start_and_one_closer_of_undelivered_messages() -> None:
    client: Any = Failing()
    thread = ClientThread(client, may_block=False)
    thread.start()
    for _ in range(2):
        with pytest.raises(UserError, match="nothing runs"):
            thread.wait_for_connection()
    assert (thread.is_connected, str(thread.failure)) == (False, "nothing runs")

    with pytest.raises(OutcomeUnknown, match="2 messages"):
        thread.close()
    thread.close()
