"""Each call against the API reference of S3: what it answers with 200 it has done, and bad input changes nothing."""

from __future__ import annotations

import base64
import hashlib
import http.client
import io
import re
import secrets
import socket
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any
from urllib.parse import parse_qsl, quote, urlsplit

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from nodes.files.clients.connect import Files
from nodes.files.s3.access import Origins
from nodes.files.s3.calls import SUBRESOURCES
from nodes.files.s3.errors import S3Error
from nodes.files.s3.head import check_new_bucket, host_of, range_of
from nodes.files.s3.settings import S3Settings
from tests.docs.pages import ROOT
from tests.live.running import Launched, private_runtime, zactor
from zactor.errors import UserError
from zactor.topology.read import read

pytestmark = [pytest.mark.live, pytest.mark.costly]

TOPOLOGY = """\
name: reference
nodes:
  metadata: {kind: files.metadata, links: {servers: store}, settings: {copies: 1}}
  store: {kind: files.server}
  open: {kind: files.s3, links: {files: metadata}, settings: {listen: "127.0.0.1:0", origins: "http://localhost:3000/"}}
  keyed:
    kind: files.s3
    links: {files: metadata}
    settings: {listen: "127.0.0.1:0", key_table: "me: {secret: made-up-secret}", domains: [S3.example]}
processes: {both: {nodes: [metadata, store]}}
"""
FIRST, LAST = b"a" * (5 << 20), b"the end"
OLD = b"the first version"


class Door:
    def __init__(self, launched: Launched, stack: ExitStack) -> None:
        self._stack, self.session = stack, boto3.Session("me", "made-up-secret", region_name="us-east-1")
        self.ports = {
            node: urlsplit(
                zactor("ask", node, "Endpoint", "-t", str(launched.file), folder=launched.folder).stdout
            ).port
            for node in ("open", "keyed")
        }
        self.files = stack.enter_context(Files(launched.file))
        self.s3 = self.client()

    def client(self, host: str = "127.0.0.1", **config: Any) -> Any:
        url, once = f"http://{host}:{self.ports['keyed']}", Config(retries={"total_max_attempts": 1}, **config)
        return self._stack.enter_context(closing(self.session.client("s3", endpoint_url=url, config=once)))

    def ask(self, method: str, path: str, body: Any = None, node: str = "open", **headers: str) -> Any:
        """Return the answer, with its `body` and the `code` of its error."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.ports[node], timeout=30)) as connection:
            connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
            answer = connection.getresponse()
            answer.body = answer.read()
            answer.code = "".join(re.findall("<Code>(.*?)<", answer.body.decode(errors="replace")))
            return answer


@pytest.fixture(scope="module")
def door(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Door]:
    with private_runtime(), Launched(tmp_path_factory.mktemp("door"), TOPOLOGY) as launched, ExitStack() as stack:
        yield Door(launched.ready(), stack)
        logs = "".join([*launched.log_lines("open"), *launched.log_lines("keyed")])
        assert not re.search("Traceback|ASGI|made-up", logs), logs


@pytest.fixture
def s3(door: Door) -> Any:
    return door.s3


@pytest.fixture
def bucket(door: Door) -> str:
    """A new bucket with the object `k`."""
    name = secrets.token_hex(4)
    assert door.ask("PUT", f"/{name}").status == door.ask("PUT", f"/{name}/k", OLD).status == 200
    return name


@contextmanager
def refused(code: str, **fields: str) -> Iterator[None]:
    with pytest.raises(ClientError) as caught:
        yield
    assert {"Code": code, **fields}.items() <= caught.value.response["Error"].items()
    assert caught.value.response["ResponseMetadata"]["RequestId"]


def crc(content: bytes) -> str:
    return base64.b64encode(zlib.crc32(content).to_bytes(4)).decode()


def sha(content: bytes) -> str:
    return base64.b64encode(hashlib.sha256(content).digest()).decode()


def upload(door: Door, bucket: str, *parts: bytes, **begun: str) -> dict[str, Any]:
    """Put parts without checksums, as by presigned addresses. Return the arguments of the completion."""
    at = {"Bucket": bucket, "Key": "k"}
    at["UploadId"] = door.s3.create_multipart_upload(**at, **begun)["UploadId"]
    listed = [
        {
            "PartNumber": n,
            "ETag": door.ask("PUT", f"/{bucket}/k?partNumber={n}&uploadId={at['UploadId']}", part).headers["etag"],
        }
        for n, part in enumerate(parts, 1)
    ]
    return at | {"MultipartUpload": {"Parts": listed}}


# --- HTTP
OFFER = "Host: localhost\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\n"


@pytest.mark.parametrize(
    "rest", ["Content-Length: 3\r\n\r\nnew", "Transfer-Encoding: chunked\r\n\r\n3\r\nnew\r\n0\r\n\r\n"]
)
@pytest.mark.parametrize("step", [1, 1000])
def test_an_offer_of_another_protocol_is_passed_over(door: Door, bucket: str, rest: str, step: int) -> None:
    sent = f"PUT /{bucket}/k HTTP/1.1\r\n{OFFER}{rest}GET /{bucket}/k HTTP/1.1\r\n{OFFER}Connection: close\r\n\r\n"
    with socket.create_connection(("127.0.0.1", door.ports["open"]), 30) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for at in range(0, len(sent), step):
            connection.sendall(sent[at : at + step].encode())
        with connection.makefile("rb") as answers:
            answered = answers.read()

    assert (answered.count(b"HTTP/1.1 200"), answered[-7:]) == (2, b"\r\n\r\nnew")


# --- bad input
@pytest.mark.parametrize(
    ("status", "code", "request_line", "headers"),
    [
        (400, "MalformedXML", "PUT", {}),
        (400, "MalformedXML", "PUT /", {}),
        (400, "InvalidRequest", "PUT ?x-id=PutObject", {}),
        (400, "InvalidRequest", "PUT /k", {"content-range": "bytes 17-19/20"}),
        (400, "InvalidRequest", "PUT /k", {"x-amz-copy-source": "BUCKET/k", "x-amz-metadata-directive": "REPLACE"}),
        (400, "InvalidRequest", "PUT /k", {"x-amz-sdk-checksum-algorithm": "CRC32"}),
        (400, "InvalidRequest", "PUT /k", {"x-amz-checksum-sha256": "short"}),
        (400, "BadDigest", f"PUT /k?x-amz-checksum-crc32={crc(b'abc')}", {}),
        (400, "BadDigest", "PUT /k", {"x-amz-checksum-crc32": crc(b"")}),
        (400, "InvalidStorageClass", "PUT /k", {"x-amz-storage-class": "COLD"}),
        (400, "InvalidArgument", "PUT /k?x-amz-meta-a=%0A", {}),
        (400, "InvalidArgument", "PUT /k?partNumber=1", {}),
        (400, "InvalidArgument", "PUT /k%EF%BF%BF", {}),
        (400, "InvalidArgument", "DELETE /k?versionId=7", {}),
        (400, "InvalidArgument", "GET ?encoding-type=hex", {}),
        (400, "InvalidRequest", "GET /k?partNumber=1", {"range": "bytes=0-1"}),
        (
            400,
            "InvalidRequest",
            "POST /k?uploads",
            {"x-amz-checksum-algorithm": "SHA1", "x-amz-checksum-type": "FULL_OBJECT"},
        ),
        (400, "InvalidRequest", "CONNECT", {}),
        (403, "AccessDenied", "DELETE /k", {"x-amz-expected-bucket-owner": "123456789012"}),
        (403, "AccessDenied", "DELETE /k", {"origin": "http://localhost:3001"}),
        (405, "MethodNotAllowed", "POST /k", {}),
        (412, "PreconditionFailed", "PUT /k", {"if-match": f'W/"{hashlib.md5(OLD).hexdigest()}"'}),
        (416, "InvalidPartNumber", "GET /k?partNumber=2", {}),
        (501, "NotImplemented", "PUT /k", {"x-amz-tagging": "false"}),
        (501, "NotImplemented", "PUT /k", {"if-unmodified-since": "Mon, 01 Jan 2001 00:00:00 GMT"}),
        (501, "NotImplemented", "DELETE /k", {"x-amz-if-match-size": "1"}),
    ],
)
def test_bad_input_gets_its_code_and_the_object_stays(
    door: Door, bucket: str, status: int, code: str, request_line: str, headers: dict[str, str]
) -> None:
    method, _, rest = request_line.partition(" ")
    given = {name: value.replace("BUCKET", bucket) for name, value in headers.items()}
    answer = door.ask(method, f"/{bucket}{rest}", b"new", **given)

    assert (answer.status, answer.code) == (status, code)
    assert [(each.name, each.size) for each in door.files.list(f"/{bucket}")] == [("k", len(OLD))]


@pytest.mark.parametrize(
    ("method", "rest", "name"),
    [("PUT", "/k?tagging", "PutObjectTagging"), ("PUT", "?acl", "PutBucketAcl"), ("POST", "", "PostObject")],
)
def test_a_call_that_is_not_served_is_named_also_without_a_key(door: Door, method: str, rest: str, name: str) -> None:
    answer = door.ask(method, f"/docs{rest}", b"x", "keyed")

    assert (answer.status, name.encode() in answer.body) == (501, True)


def test_no_call_of_the_reference_is_taken_for_another_one(s3: Any) -> None:
    model = s3.meta.service_model
    addresses = [model.operation_model(name).http["requestUri"] for name in model.operation_names]
    choosing = [dict(parse_qsl(each.partition("?")[2], keep_blank_values=True)) for each in addresses]

    assert [each for each in choosing if each and SUBRESOURCES.isdisjoint(each)] == []


def test_what_aws_passes_over_is_passed_over(door: Door, bucket: str) -> None:
    guessed = "x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32"

    assert door.ask("PUT", f"/{bucket}/k?{guessed}&v=1&v=2", b"new", x_amz_meta_object_lock="a").status == 200
    assert door.ask("GET", f"/{bucket}/k?versionId=null&download", x_amz_request_payer="requester").body == b"new"


def test_errors_have_the_fields_of_aws(door: Door, s3: Any, bucket: str) -> None:
    with refused("NoSuchKey", Key="no"):
        s3.get_object(Bucket=bucket, Key="no")
    with refused("NoSuchBucket", BucketName="nowhere"):
        s3.list_objects_v2(Bucket="nowhere")
    with refused("PreconditionFailed", Condition="If-None-Match"):
        s3.put_object(Bucket=bucket, Key="k", IfNoneMatch="*")
    with refused("InvalidRange", RangeRequested="bytes=17-", ActualObjectSize="17"):
        s3.get_object(Bucket=bucket, Key="k", Range="bytes=17-")
    assert door.ask("GET", f"/{bucket}/k", range="bytes=-0").headers["content-range"] == "bytes */17"


@pytest.mark.parametrize(
    ("text", "size", "part"),
    [
        ("Bytes=1-2", 9, (1, 3)),
        (f"bytes=1-{'9' * 5000}", 9, (1, 9)),
        (f"bytes={'0' * 40}1-, ", 9, (1, 9)),
        ("bytes=-20", 9, (0, 9)),
        ("bytes=-1", 0, None),
        ("bytes=2-1", 9, None),
        ("bytes=0-1,4-5", 9, None),
        ("lines=1-2", 9, None),
    ],
    ids=lambda value: str(value)[:20],
)
def test_ranges_follow_rfc_9110(text: str, size: int, part: tuple[int, int] | None) -> None:
    assert range_of(text, size) == part


# --- buckets
@pytest.mark.parametrize("name", ["ab", "Big", "a..b", "a.-b", "192.168.5.4", "xn--abc", "abc-s3alias", "abc--x-s3"])
def test_a_new_bucket_has_a_name_that_aws_allows(name: str) -> None:
    check_new_bucket("a.b-c.1")
    with pytest.raises(S3Error) as caught:
        check_new_bucket(name)
    assert caught.value.code == "InvalidBucketName"


@pytest.mark.parametrize(
    ("host", "bucket_there"),
    [
        ("Docs.localhost:9000", "docs"),
        ("a.b.s3.example.", "a.b"),
        ("s3.localhost", ""),
        ("[::1]:9", ""),
        ("a.other", ""),
    ],
)
def test_the_bucket_is_found_in_the_name_of_the_host(host: str, bucket_there: str) -> None:
    assert host_of(host, S3Settings(domains="https://s3.example:443/").names())[0] == bucket_there


@pytest.mark.parametrize(("domain", "version"), [("localhost", "s3v4"), ("s3.example", "s3")])
def test_a_signed_put_with_the_bucket_in_the_host_is_stored_there(
    door: Door, bucket: str, domain: str, version: str
) -> None:
    hosted = door.client(domain, signature_version=version, s3={"addressing_style": "virtual"})
    url = urlsplit(hosted.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "a/b"}))

    assert door.ask("PUT", f"{url.path}?{url.query}", b"new", "keyed", host=url.netloc).status == 200
    assert (url.path, door.ask("GET", "/a/b", host=f"{bucket}.localhost").body) == ("/a/b", b"new")


def test_a_deleted_bucket_leaves_no_upload(door: Door, s3: Any, bucket: str) -> None:
    for remove in (lambda: s3.delete_bucket(Bucket=bucket), lambda: door.files.remove(f"/{bucket}")):
        begun = upload(door, bucket, LAST)
        assert s3.list_multipart_uploads(Bucket=bucket)["Uploads"]
        s3.delete_object(Bucket=bucket, Key="k")
        remove()
        s3.create_bucket(Bucket=bucket, CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})

        assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
        with refused("NoSuchUpload", UploadId=begun["UploadId"]):
            s3.complete_multipart_upload(**begun)
    assert len(list(door.files.list(f"/.s3/{bucket}"))) == 1  # of the second one, until it expires


def test_a_bucket_that_was_created_outlives_its_last_file(door: Door, s3: Any) -> None:
    door.files.put(io.BytesIO(b"x"), "/implied/k", parents=True)
    s3.create_bucket(Bucket="implied")
    s3.delete_object(Bucket="implied", Key="k")

    s3.head_bucket(Bucket="implied")


def test_names_that_a_listing_cannot_show_are_not_shown_as_others(door: Door, s3: Any, bucket: str) -> None:
    door.files.rename(f"/{bucket}/k", f"/{bucket}/\uffff")
    assert b"encoding-type=url" in door.ask("GET", f"/{bucket}").body
    assert s3.list_objects_v2(Bucket=bucket)["Contents"][0]["Key"] == "\uffff"

    door.files.remove(f"/{bucket}/\uffff")
    door.files.symlink(f"/{bucket}/link", "nowhere")
    assert b"no listing shows" in door.ask("DELETE", f"/{bucket}").body


ODD_NAMES = ["caf\udce9.txt", "café.txt", "M\udcfcller/a", "Icon\r", "\udcff\udcff", "\U000f00e9", "long/" * 300 + "a"]


@pytest.mark.parametrize("call", ["list_objects", "list_objects_v2"])
def test_each_file_is_listed_under_a_key_that_is_fetched_and_deleted(door: Door, s3: Any, bucket: str, call) -> None:
    door.files.remove(f"/{bucket}/k")
    for name in ODD_NAMES:
        door.files.put(io.BytesIO(ascii(name).encode()), f"/{bucket}/{name}", parents=True)

    keys = list(
        s3.get_paginator(call).paginate(Bucket=bucket, PaginationConfig={"PageSize": 2}).search("Contents[].Key")
    )

    assert keys == sorted(keys, key=str.encode)
    contents = [s3.get_object(Bucket=bucket, Key=key)["Body"].read().decode() for key in keys]
    assert sorted(contents) == sorted(map(ascii, ODD_NAMES))
    assert re.findall("<Key>(.*?)</Key>", door.ask("GET", f"/{bucket}").body.decode()) == keys
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys]})
    s3.delete_bucket(Bucket=bucket)


def test_a_key_that_is_put_back_restores_its_name_and_no_name_has_two_keys(door: Door, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="caf\U000f00e9/", Metadata={"a": "b"})
    s3.copy_object(Bucket=bucket, Key="caf\U000f00e9/\U000f000d", CopySource=f"{bucket}/k")

    assert door.files.stat(f"/{bucket}/caf\udce9/\r").size == len(OLD)
    assert s3.head_object(Bucket=bucket, Key="caf\U000f00e9/")["Metadata"] == {"a": "b"}
    for key in ("\U000f006b", "a\U000f002fb", "\U000f1234"):  # k, a slash, and no byte
        with refused("InvalidArgument"):
            s3.get_object(Bucket=bucket, Key=key)
    with refused("NoSuchKey"):
        s3.get_object(Bucket=bucket, Key="\U000f00fe")
    with refused("KeyTooLongError"):
        s3.put_object(Bucket=bucket, Key="long/" * 300 + "a")


def test_a_bucket_whose_name_is_not_utf_8_is_listed_and_served(door: Door) -> None:
    door.files.put(io.BytesIO(OLD), "/M\udcfcller/k", parents=True)
    path = quote("/M\U000f00fcller")

    assert "<Name>M\U000f00fcller</Name>" in door.ask("GET", "/").body.decode()
    assert b"<Key>k</Key>" in door.ask("GET", path).body
    assert door.ask("GET", f"{path}/k").body == OLD
    assert door.ask("DELETE", f"{path}/k").status == 204


def test_a_listing_fails_for_a_file_that_no_path_reaches(door: Door, s3: Any, bucket: str) -> None:
    deep = "/".join(["x" * 250] * 10)
    door.files.put(io.BytesIO(OLD), f"/{bucket}/a/{deep}/k", parents=True)
    door.files.mkdir(f"/{bucket}/{deep}", parents=True)
    door.files.rename(f"/{bucket}/a", f"/{bucket}/{deep}/a")

    with refused("KeyTooLongError"):
        s3.list_objects_v2(Bucket=bucket)


def test_versions_buckets_and_uploads_are_listed_in_pages(door: Door, s3: Any, bucket: str) -> None:
    for key in ("a/1", "a/2", "b", "b"):
        s3.put_object(Bucket=bucket, Key=key)
        s3.create_multipart_upload(Bucket=bucket, Key=key)
    door.files.mkdir(f"/{bucket}2")

    def listed(call: str, wanted: str, **given: str) -> list[Any]:
        return list(s3.get_paginator(call).paginate(PaginationConfig={"PageSize": 1}, **given).search(wanted))

    assert listed("list_buckets", "Buckets[].Name", Prefix=bucket) == [bucket, f"{bucket}2"]
    uploads = listed("list_multipart_uploads", "Uploads[].Key || CommonPrefixes[].Prefix", Bucket=bucket, Delimiter="/")
    assert uploads == ["a/", "b", "b"]
    versions = listed("list_object_versions", "Versions[].{Key: Key, VersionId: VersionId}", Bucket=bucket)
    assert versions == [{"Key": key, "VersionId": "null"} for key in ("a/1", "a/2", "b", "k")]
    assert s3.delete_objects(Bucket=bucket, Delete={"Objects": versions})["Deleted"] == versions
    s3.delete_bucket(Bucket=bucket)


# --- objects
def test_a_delete_with_an_etag_removes_only_that_version(door: Door, s3: Any, bucket: str) -> None:
    etags = {key: s3.put_object(Bucket=bucket, Key=key, Body=key.encode())["ETag"] for key in ("a/b", "c", "d")}
    with refused("PreconditionFailed"):
        s3.delete_object(Bucket=bucket, Key="a/b", IfMatch=etags["c"])
    s3.delete_object(Bucket=bucket, Key="a/b", IfMatch=etags["a/b"])
    with refused("NoSuchKey"):
        s3.delete_object(Bucket=bucket, Key="a/b", IfMatch="*")
    named = [{"Key": "c", "ETag": etags["c"]}, {"Key": "d", "ETag": "*"}, {"Key": "k", "ETag": etags["c"]}]
    done = s3.delete_objects(Bucket=bucket, Delete={"Objects": [*named, {"Key": "k", "VersionId": "7"}]})

    assert [each["Code"] for each in done["Errors"]] == ["PreconditionFailed", "NoSuchVersion"]
    assert [each.name for each in door.files.list(f"/{bucket}")] == ["k"]
    door.files.mkdir("/.s3", parents=True)
    assert not any("deleted" in each.name for each in door.files.list("/.s3"))


def test_an_appended_file_is_one_part_and_no_key_reaches_a_snapshot(door: Door, s3: Any, bucket: str) -> None:
    at = {"Bucket": bucket, "Key": "k"}
    etag = s3.head_object(**at)["ETag"]
    door.files.snapshot(f"/{bucket}", bucket)

    door.files.append(LAST, f"/{bucket}/k")

    got = s3.get_object(**at, PartNumber=1)
    assert (got["Body"].read(), got["ETag"] == etag) == (OLD + LAST, False)
    assert door.ask("GET", f"/.snapshots/{bucket}/k").status in (400, 404)
    assert b"snapshots" not in door.ask("GET", "/").body
    door.files.remove_snapshot(bucket)


def test_a_copy_keeps_its_checksum_and_moves_no_byte(door: Door, s3: Any, bucket: str) -> None:
    at, copy = {"Bucket": bucket, "Key": "k"}, {"Bucket": bucket, "Key": "copy"}
    s3.put_object(**at, Body=OLD, ChecksumAlgorithm="SHA256", StorageClass="STANDARD_IA")
    chunks = door.files.content(f"/{bucket}/k").chunks
    assert s3.list_objects_v2(Bucket=bucket)["Contents"][0]["StorageClass"] == "STANDARD_IA"

    assert s3.copy_object(**copy, CopySource=at)["CopyObjectResult"]["ChecksumSHA256"] == sha(OLD)
    assert "StorageClass" not in s3.head_object(**copy)
    assert (door.files.content(f"/{bucket}/copy").chunks, s3.head_object(**copy)["ETag"]) == (
        chunks,
        s3.head_object(**at)["ETag"],
    )
    assert s3.copy_object(**copy, CopySource=at, ChecksumAlgorithm="CRC32")["CopyObjectResult"]["ChecksumCRC32"] == crc(
        OLD
    )
    with refused("InvalidRequest"):
        s3.copy_object(**at, CopySource=at)
    s3.copy_object(**at, CopySource=at, MetadataDirective="REPLACE", Metadata={"a": "b"}, ChecksumAlgorithm="CRC32")
    got = s3.get_object(**at, ChecksumMode="ENABLED")
    assert (got["Body"].read(), got["Metadata"], got["ChecksumCRC32"]) == (OLD, {"a": "b"}, crc(OLD))
    assert door.files.content(f"/{bucket}/k").chunks == chunks


def test_the_key_of_a_folder_keeps_its_headers(s3: Any, bucket: str) -> None:
    at = {"Bucket": bucket, "Key": "a/"}
    s3.put_object(**at, Metadata={"mode": "493"})
    for key in ("b/", "c"):
        s3.copy_object(Bucket=bucket, Key=key, CopySource=at)
        assert s3.head_object(Bucket=bucket, Key=key)["Metadata"] == {"mode": "493"}
    s3.put_object(**at)
    assert s3.head_object(**at)["Metadata"] == {}


# --- parts
COMPOSITE = sha(hashlib.sha256(FIRST).digest() + hashlib.sha256(LAST).digest()) + "-2"


@pytest.mark.parametrize(
    ("begun", "kept"),
    [
        ({"ChecksumAlgorithm": "SHA256"}, {"ChecksumSHA256": COMPOSITE, "ChecksumType": "COMPOSITE"}),
        (
            {"ChecksumAlgorithm": "CRC32", "ChecksumType": "FULL_OBJECT"},
            {"ChecksumCRC32": crc(FIRST + LAST), "ChecksumType": "FULL_OBJECT"},
        ),
    ],
)
def test_an_object_from_parts_has_a_checksum_and_is_read_by_parts(
    door: Door, s3: Any, bucket: str, begun: Any, kept: Any
) -> None:
    at = {"Bucket": bucket, "Key": "k"}
    assert kept.items() <= s3.complete_multipart_upload(**upload(door, bucket, FIRST, LAST, **begun)).items()

    assert kept.items() <= s3.head_object(**at, ChecksumMode="ENABLED").items()
    head, got = s3.head_object(**at, PartNumber=1), s3.get_object(**at, PartNumber=2, ChecksumMode="ENABLED")
    assert (head["ContentLength"], head["PartsCount"], got["Body"].read()) == (len(FIRST), 2, LAST)


def test_a_completion_checks_all_that_it_says_also_when_it_is_repeated(door: Door, s3: Any, bucket: str) -> None:
    begun = upload(door, bucket, LAST)
    (part,) = begun["MultipartUpload"]["Parts"]
    right = {"ChecksumCRC32": crc(LAST), "MpuObjectSize": len(LAST)}
    wrong = {
        "InvalidRequest": {"MpuObjectSize": 1},
        "BadDigest": {"ChecksumCRC32": crc(OLD)},
        "InvalidPart": {"MultipartUpload": {"Parts": [part | {"ChecksumSHA256": sha(OLD)}]}},
    }
    for code, more in wrong.items():
        with refused(code):
            s3.complete_multipart_upload(**begun | more)
    assert door.files.read(f"/{bucket}/k") == OLD

    for _ in range(2):
        done = s3.complete_multipart_upload(**begun, **right)
        assert (done["Location"], done["ChecksumCRC32"]) == (f"{s3.meta.endpoint_url}/{bucket}/k", crc(LAST))
    for more in ({"MpuObjectSize": 1}, wrong["BadDigest"], {"MultipartUpload": {"Parts": [part | {"ETag": "00"}]}}):
        with refused("NoSuchUpload"):
            s3.complete_multipart_upload(**begun | more)


def test_the_conditions_of_a_write_hold_for_copies_and_completions_too(door: Door, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="source", Body=LAST)
    begun = upload(door, bucket, LAST)
    (part,) = begun["MultipartUpload"]["Parts"]
    listed = f"<Part><PartNumber>1</PartNumber><ETag>{part['ETag']}</ETag></Part>"
    document = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>"
    copy = {"x_amz_copy_source": f"{bucket}/source"}

    for condition in ({"if_none_match": "*"}, {"if_match": '"other"'}):
        completed = door.ask("POST", f"/{bucket}/k?uploadId={begun['UploadId']}", document, **condition)
        assert completed.code == door.ask("PUT", f"/{bucket}/k", **copy, **condition).code == "PreconditionFailed"
    for condition in ({"x_amz_copy_source_if_none_match": part["ETag"]}, {"x_amz_copy_source_if_match": '"other"'}):
        assert door.ask("PUT", f"/{bucket}/k", **copy, **condition).code == "PreconditionFailed"

    assert door.files.read(f"/{bucket}/k") == OLD


def test_the_completion_of_another_upload_with_the_same_parts_is_no_repetition(
    door: Door, s3: Any, bucket: str
) -> None:
    aborted, completed = upload(door, bucket, LAST), upload(door, bucket, LAST)
    s3.abort_multipart_upload(Bucket=bucket, Key="k", UploadId=aborted["UploadId"])
    s3.complete_multipart_upload(**completed)

    with refused("NoSuchUpload"):
        s3.complete_multipart_upload(**aborted)


def test_a_bucket_that_is_not_deleted_keeps_its_uploads(door: Door, s3: Any, bucket: str) -> None:
    begun = upload(door, bucket, LAST)
    with refused("BucketNotEmpty"):
        s3.delete_bucket(Bucket=bucket)
    s3.delete_object(Bucket=bucket, Key="k")
    door.files.symlink(f"/{bucket}/link", "nowhere")  # no listing shows it
    with refused("BucketNotEmpty"):
        s3.delete_bucket(Bucket=bucket)

    s3.complete_multipart_upload(**begun)

    assert door.files.read(f"/{bucket}/k") == LAST


# --- browsers
def test_a_page_of_a_named_origin_may_ask_and_read_answers_and_errors(door: Door, bucket: str) -> None:
    page = {"origin": "http://localhost:3000", "sec_fetch_site": "cross-site"}
    asking = {"access_control_request_method": "PUT", "access_control_request_headers": "content-type"}
    first, put = door.ask("OPTIONS", f"/{bucket}/k", **page, **asking), door.ask("PUT", f"/{bucket}/k", b"x", **page)

    for answer, status in ((first, 200), (put, 200), (door.ask("GET", f"/{bucket}/no", **page), 404)):
        assert (answer.status, answer.headers["access-control-allow-origin"]) == (status, page["origin"])
    assert first.headers["access-control-allow-headers"] == "content-type"
    assert "etag" in put.headers["access-control-expose-headers"]
    other = door.ask("OPTIONS", f"/{bucket}/k", None, "keyed", **page, **asking)
    assert (other.status, b"`origins`" in other.body, other.headers["access-control-allow-origin"]) == (403, True, None)


@pytest.mark.parametrize("method", ["GET", "HEAD", "PUT", "POST", "DELETE"])
def test_only_a_preflight_needs_no_key_and_it_does_nothing(door: Door, bucket: str, method: str) -> None:
    asking = {"origin": "http://localhost:3000", "access_control_request_method": method}

    assert (
        door.ask(
            method, f"/{bucket}/k?uploadId=1" if method == "POST" else f"/{bucket}/k", None, "keyed", **asking
        ).status
        == 403
    )
    assert door.ask("OPTIONS", f"/{bucket}/k", b"new", **asking).body == b""
    assert door.ask("GET", f"/{bucket}/k").body == OLD


def test_without_keys_a_page_on_another_port_can_embed_an_object_and_change_nothing(door: Door, bucket: str) -> None:
    near = {"sec_fetch_site": "same-site"}

    assert door.ask("PUT", f"/{bucket}/k", b"new", origin="http://localhost:3001", **near).status == 403
    assert door.ask("GET", f"/{bucket}/k", sec_fetch_site="cross-site").status == 403
    assert door.ask("GET", f"/{bucket}/k", **near).body == OLD


def test_origins_are_matched_as_browsers_write_them() -> None:
    origins = Origins(["HTTPS://App.example:443/", "https://*.shop.example", "http://localhost:*"])
    good = ["https://app.example", "https://a.b.shop.example", "http://localhost:5173"]
    bad = ["https://app.example.evil", "https://evilshop.example", "http://app.example", "https://appxexample", "null"]

    assert [each for each in good + bad if origins.allows(each)] == good


@pytest.mark.parametrize(
    ("settings", "says"),
    [
        ("origins: app.example", "expected origins"),
        ("origins: ['*']", "without access keys"),
        ("domains: ['a b']", "expected host names"),
        ("key_table: 'a: {secret: hush}'", "length >= 8"),
        ("key_table: '', keys: k", "not both"),
    ],
)
def test_wrong_settings_of_a_door_are_refused(settings: str, says: str) -> None:
    with pytest.raises(UserError, match=says):
        read(f"include: s3.yaml\nnodes: {{s3: {{settings: {{{settings}}}}}}}", ROOT / "configs" / "t.yaml")


def test_a_copy_to_another_key_of_the_same_file_is_refused(door: Door, bucket: str) -> None:
    door.files.put(OLD, f"/{bucket}/real/x", parents=True)
    door.files.symlink(f"/{bucket}/link", "real")

    answer = door.ask("PUT", f"/{bucket}/link/x", x_amz_copy_source=f"/{bucket}/real/x")

    assert (answer.status, answer.code) == (400, "InvalidRequest")


def test_parts_have_their_limits_to_the_byte_and_are_named_once(door: Door, s3: Any, bucket: str) -> None:
    asked = upload(door, bucket, FIRST[1:], LAST)
    first, last = asked["MultipartUpload"]["Parts"]
    target = f"/{bucket}/k?uploadId={asked['UploadId']}&partNumber="

    for code, parts in (("EntityTooSmall", [first, last]), ("InvalidPartOrder", [last, last])):
        with refused(code):
            s3.complete_multipart_upload(**asked | {"MultipartUpload": {"Parts": parts}})
    assert [door.ask("PUT", f"{target}{number}", b"x").status for number in (0, 10_000, 10_001)] == [400, 200, 400]
    assert door.ask("GET", f"/{bucket}/k").body == OLD


def test_a_range_of_another_version_gets_the_whole_object(door: Door, bucket: str) -> None:
    etag = door.ask("HEAD", f"/{bucket}/k").headers["etag"]

    found = [door.ask("GET", f"/{bucket}/k", range="bytes=1-2", if_range=each).body for each in (etag, '"other"')]

    assert found == [OLD[1:3], OLD]
