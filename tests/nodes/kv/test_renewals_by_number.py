"""A program may renew a lease by its number, and its client may have an attribute `origin`."""

from __future__ import annotations

import pytest

from nodes.files import FilesClient
from nodes.kv import KvClient, Lock, client
from tests.nodes.kv.cluster import Town
from zactor import AsyncClient, Ref
from zactor.testing.stage import Stage


def test_a_lock_keeps_its_token_while_the_client_renews_the_lease_by_its_number(virtual: Stage) -> None:
    async def story(kv: KvClient) -> list[bool]:
        lock = Lock(b"lock", await kv.hold(3))
        await lock.acquire()
        for _ in range(3):
            await kv.door.sleep(2)
            await kv.keep_alive(lock.lease.id)
        has_token = bool(lock.token)
        await kv.door.sleep(3)
        return [has_token, bool(lock.token)]

    assert Town(virtual, count=1).get(story) == [True, False]


def test_a_client_remembers_only_its_latest_renewals(virtual: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "RENEWED_LEASES_MAX", 2)

    async def story(kv: KvClient) -> list[bool]:
        leases = [await kv.hold(3) for _ in range(3)]
        await kv.door.sleep(2)
        for index in (0, 1, 0, 2):
            await kv.keep_alive(leases[index].id)
        await kv.door.sleep(2)
        return [bool(each.left_s) for each in leases]

    assert Town(virtual, count=1).get(story) == [True, False, True]


@pytest.mark.parametrize("kind", [KvClient, FilesClient])
def test_a_client_may_have_an_attribute_origin_of_its_own(kind: type) -> None:
    own = kind(AsyncClient("nowhere"), [Ref("peers/0")])
    assert own.origin is None

    own.origin = "Europe"

    assert own.origin == "Europe"


def test_such_an_attribute_does_not_end_a_lease(virtual: Stage) -> None:
    async def story(kv: KvClient) -> float:
        lease = await kv.hold(3)
        kv.origin = "Europe"
        return lease.left_s

    assert Town(virtual, count=1).get(story) > 0
