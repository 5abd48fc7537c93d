"""A conditional call changes only the version whose ETag it has compared, whoever writes in between. No sockets."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from nodes.files.clients.client import FilesClient
from nodes.files.messages import AlreadyExists, OtherVersion
from nodes.files.operations import Create, MakeFolder
from nodes.files.s3 import copies, deletes, objects
from nodes.files.s3.errors import S3Error
from tests.nodes.files.standins import Cluster
from zactor.message import Ref
from zactor.replication.messages import Submit

TAG = '"first"'
OTHER = (("etag", b'"second"'),)


async def nothing(*_values: Any, **_named: Any) -> None:
    pass


def request_of(cluster: Cluster, headers: dict[str, str]) -> Any:
    """Return a request for the key `b/k`, from a client with all rights."""
    return SimpleNamespace(
        head=SimpleNamespace(bucket="b", key="k", headers=headers),
        files=FilesClient(cluster, Ref("metadata")),
        access=SimpleNamespace(check=lambda *_: None),
        check_links=nothing,
        answer=nothing,
        report=nothing,
        refuse_body=nothing,
    )


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster()
    cluster.own(MakeFolder("/b"), Create("/b/k", attributes=(("etag", TAG.encode()),)))
    return cluster


def replace_before_change(cluster: Cluster, number: int) -> None:
    """Let another client replace `b/k` just before the request's change with this number."""

    def replace(_server: str, message: Any) -> None:
        if isinstance(message, Submit) and sum(isinstance(each, Submit) for _, each in cluster.asked) == number:
            cluster.own(Create("/b/k", replace=True, attributes=OTHER))

    cluster.before = replace


def attributes(cluster: Cluster) -> Any:
    return asyncio.run(FilesClient(cluster, Ref("metadata")).stat("/b/k")).attributes


def test_a_delete_leaves_the_version_that_came_after_its_comparison(cluster: Cluster) -> None:
    replace_before_change(cluster, 1)

    with pytest.raises(S3Error):
        asyncio.run(deletes.delete_object(request_of(cluster, {"if-match": TAG})))

    assert attributes(cluster) == OTHER


@pytest.mark.parametrize(
    ("headers", "error"), [({"if-match": TAG}, OtherVersion), ({"if-none-match": "*"}, AlreadyExists)]
)
def test_the_condition_of_a_put_holds_at_its_commit(cluster: Cluster, headers: dict[str, str], error: Any) -> None:
    request = request_of(cluster, headers)
    replace_before_change(cluster, 2)

    async def put() -> None:
        await request.files.put(b"late", "/b/k", **await objects.conditions(request))

    with pytest.raises(error):
        asyncio.run(put())

    assert attributes(cluster) == OTHER


def test_a_copy_onto_itself_gives_no_newer_version_the_etag_of_the_older(cluster: Cluster) -> None:
    headers = {"x-amz-copy-source": "b/k", "x-amz-metadata-directive": "REPLACE"}
    replace_before_change(cluster, 2)  # the first change pins the source

    with pytest.raises(OtherVersion):
        asyncio.run(copies.copy_object(request_of(cluster, headers)))

    assert attributes(cluster) == OTHER


@pytest.mark.parametrize(
    ("failure", "headers", "status"),
    [
        (OtherVersion(""), {}, 503),
        (OtherVersion(""), {"if-match": TAG}, 503),
        (OtherVersion(""), {"if-match": '"earlier"'}, 412),
        (AlreadyExists(""), {}, 503),
        (AlreadyExists(""), {"if-none-match": "*"}, 412),
    ],
)
def test_a_race_is_the_error_of_a_client_only_if_its_condition_is_false(cluster, failure, headers, status) -> None:
    error = objects.error_of_write(request_of(cluster, headers), failure, "k", headers.get("if-match"))

    assert asyncio.run(error).status == status
