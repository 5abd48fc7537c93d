"""An S3 gateway in this process, on a file system in memory: copies that share content, appended files, snapshots."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hashlib
import os
import zlib
from collections.abc import AsyncIterator
from typing import Any

import httpx
import pytest

from nodes.files import operations as op
from nodes.files.clients.client import FilesClient
from nodes.files.s3.gateway import S3Gateway
from nodes.files.s3.settings import S3Settings
from tests.live.running import PATIENCE_S
from tests.nodes.files.mount.mounts import Mounts, with_mounts, write
from tests.nodes.files.test_sharing_client import UpgradingCluster
from zactor.live.ports.listeners import borrowed
from zactor.message import Ref
from zactor.replication.messages import Submit

pytestmark = pytest.mark.live

COPY = {"x-amz-copy-source": "/bucket/a"}


@contextlib.asynccontextmanager
async def s3_of(m: Mounts, counted: list[Any] | None = None) -> AsyncIterator[httpx.AsyncClient]:
    """Serve the files with the object `/bucket/a`. `counted` gets the call and the status of each request."""
    gateway = S3Gateway(S3Settings("127.0.0.1:0"), m.folder, lambda *_event: None)
    gateway.count_request = lambda *request: (counted if counted is not None else []).append(request)
    url = asyncio.get_running_loop().create_future()
    serving = asyncio.create_task(
        gateway.serve(m.files, lambda host, port: borrowed("", host, port, ""), url.set_result)
    )
    await m.files.mkdir("/bucket")
    try:
        async with httpx.AsyncClient(base_url=await url, timeout=PATIENCE_S, trust_env=False, verify=False) as http:
            (await http.put("/bucket/a", content=b"old")).raise_for_status()
            yield http
    finally:
        serving.cancel()
        await asyncio.wait([serving])


@pytest.mark.parametrize("meanwhile", [op.Create("/bucket/a", replace=True), op.Remove("/bucket/a"), None])
@with_mounts
async def test_a_copy_has_the_opened_version_also_if_it_cannot_share_its_content(m, meanwhile):
    if meanwhile is None:
        m.files = FilesClient(UpgradingCluster(), Ref("metadata"))

    def change_when_opened(_server, message):
        if isinstance(message, Submit) and m.cluster.namespace.pins.counts:
            m.cluster.after = lambda _server, _message: None
            m.cluster.own(meanwhile)

    async with s3_of(m) as http:
        m.cluster.after = change_when_opened
        (await http.put("/bucket/b", headers=COPY)).raise_for_status()
        copy = await http.get("/bucket/b")

    assert (copy.content, copy.headers["etag"]) == (b"old", f'"{hashlib.md5(b"old").hexdigest()}"')


@with_mounts
async def test_a_shared_copy_heeds_its_conditions_and_reaches_no_snapshot(m):
    counted = []
    async with s3_of(m, counted) as http:
        await m.files.put(b"kept", "/bucket/b")
        await m.snapshot("/bucket", "s")
        await m.files.symlink("/bucket/link", "/.snapshots/s/b")

        await http.put("/bucket/b", headers=COPY | {"if-none-match": "*"})
        await http.put("/bucket/b", headers=COPY | {"if-match": '"other"'})
        await http.put("/bucket/link", headers=COPY)
        await http.put("/bucket/new/b", headers=COPY | {"if-none-match": "*"})

    assert counted == [("PutObject", 200), *[("CopyObject", status) for status in (412, 412, 403, 200)]]
    assert [await m.files.read(f"/bucket/{key}") for key in ("b", "link", "new/b")] == [b"kept", b"kept", b"old"]


@with_mounts
async def test_a_copy_keeps_the_parts_of_an_upload_and_an_appended_file_is_one_part(m):
    whole = base64.b64encode(zlib.crc32(b"oldend").to_bytes(4)).decode()
    attributes = {"etag": b"0" * 32 + b"-2", "upload": b"7", "x-amz-checksum-crc32": b"AAAAAA==-2"}
    async with s3_of(m) as http:
        await m.files.put(b"end", "/end")
        await m.files.compose(["/bucket/a", "/end"], "/bucket/a", attributes=attributes)

        await http.put("/bucket/b", headers=COPY | {"x-amz-checksum-algorithm": "CRC32"})
        second = await http.get("/bucket/b?partNumber=2")
        copy = dict((await m.files.stat("/bucket/b")).attributes)
        await m.files.append(b"!", "/bucket/b")
        appended = await http.get("/bucket/b?partNumber=1")

    assert (second.content, second.headers["x-amz-mp-parts-count"]) == (b"end", "2")
    assert attributes | {"x-amz-checksum-crc32": whole.encode()} == {name: copy[name] for name in attributes}
    assert (appended.content, "x-amz-mp-parts-count" in appended.headers) == (b"oldend!", False)


@with_mounts
async def test_an_object_that_is_written_in_place_has_another_etag_no_checksum_and_one_part(m):
    checked = {"x-amz-checksum-mode": "ENABLED"}
    async with s3_of(m) as http:
        crc = base64.b64encode(zlib.crc32(b"older").to_bytes(4, "big")).decode()
        old = await http.put("/bucket/a", content=b"older", headers={"x-amz-checksum-crc32": crc})
        await write(m.a, "/bucket/a", b"ness", os.O_WRONLY, 3)
        await m.files.copy("/bucket/a", "/bucket/b", attributes={"etag": b'"of-a-program"'})

        new = await http.get("/bucket/a", headers=checked)
        parts = [await http.get(f"/bucket/{key}?partNumber=1") for key in "ab"]

    assert (new.content, "x-amz-checksum-crc32" in new.headers) == (b"oldness", False)
    assert new.headers["etag"] != old.headers["etag"]
    assert [each.content for each in parts] == [b"oldness"] * 2


@with_mounts
async def test_each_hard_link_is_a_key_of_its_own_but_a_symbolic_link_to_it_is_not(m):
    async with s3_of(m) as http:
        for name in "bcd":
            await m.files.hard_link("/bucket/a", f"/bucket/{name}")
        await m.files.symlink("/bucket/link", "a")

        (await http.put("/bucket/b", content=b"new")).raise_for_status()
        (await http.put("/bucket/c", headers=COPY)).raise_for_status()
        assert (await http.put("/bucket/link", headers=COPY)).status_code == 400
        etag = (await http.head("/bucket/a")).headers["etag"]
        (await http.delete("/bucket/a", headers={"if-match": etag})).raise_for_status()

    assert await m.stored("/bucket") == {"b": b"new", "c": b"old", "d": b"old"}
    assert (await m.files.stat("/bucket/d")).links == 1


@with_mounts
async def test_a_delete_of_a_link_as_a_folder_is_refused_since_the_key_would_stay(m):
    async with s3_of(m) as http:
        await m.files.mkdir("/bucket/folder")
        await m.files.symlink("/bucket/link", "folder")

        assert (await http.delete("/bucket/link/", headers={"if-match": "*"})).status_code == 400
        assert [(await http.delete(f"/bucket/{key}")).status_code for key in ("link/", "link")] == [400, 204]
        assert [(await http.head(f"/bucket/{key}")).status_code for key in ("link/", "folder/")] == [404, 200]


@with_mounts
async def test_a_refused_delete_leaves_the_headers_of_a_folder_key(m):
    async with s3_of(m) as http:
        await m.files.mkdir("/bucket/folder")
        await m.files.symlink("/bucket/link", "folder")
        assert (await http.put("/bucket/link/", headers={"x-amz-meta-owner": "ann"})).status_code == 200

        assert (await http.delete("/bucket/link/")).status_code == 400
        assert (await http.head("/bucket/link/")).headers["x-amz-meta-owner"] == "ann"


@with_mounts
async def test_a_private_file_stays_private_when_a_copy_replaces_it(m):
    async with s3_of(m) as http:
        await m.files.put(b"secret", "/bucket/b", mode=0o600)

        (await http.put("/bucket/b", headers=COPY)).raise_for_status()

        assert ((await http.get("/bucket/b")).content, (await m.files.stat("/bucket/b")).mode) == (b"old", 0o600)
