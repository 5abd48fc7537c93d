"""Doors in real processes, with boto3 and with bare sockets: one with keys, one with TLS too, and an open one."""

from __future__ import annotations

import base64
import hashlib
import http.client
import random
import re
import secrets
import shlex
import socket
import ssl
import subprocess
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from io import BytesIO
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from nodes.files.clients.connect import Files
from nodes.files.s3 import cli
from tests.live.running import Launched, command, eventually, private_runtime, zactor
from zactor.errors import UserError
from zactor.live.net.openfiles import raise_limit

pytestmark = [pytest.mark.live, pytest.mark.costly]

TOPOLOGY = """\
name: doors
nodes:
  metadata: {kind: files.metadata, links: {servers: store}}
  store: {kind: files.server, replicas: 2, settings: {capacity: 1GiB}}
  open: {kind: files.s3, links: {files: metadata}, settings: {listen: "127.0.0.1:0"}}
  keyed: {kind: files.s3, links: {files: metadata}, settings: {listen: "127.0.0.1:0", keys: keys}}
  tls: {kind: files.s3, links: {files: metadata}, settings: {listen: "127.0.0.1:0", keys: keys, certificate: tls.pem}}
"""
SECRET = "0123456789"
KEYS = f"admin: {{secret: {SECRET}}}\n"
LARGE = random.Random(1).randbytes(5 << 20)


def certify(folder: Path) -> None:
    words = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=t -addext subjectAltName=IP:127.0.0.1 -keyout -"
    (folder / "tls.pem").write_bytes(subprocess.run(words.split(), check=True, capture_output=True).stdout)


class Doors:
    def __init__(self, launched: Launched, stack: ExitStack) -> None:
        self.launched, self._stack, self._session = launched, stack, boto3.Session()
        self.urls = {
            node: self.zactor("ask", node, "Endpoint").strip()
            for node in re.findall(r"(\w+): .kind: files.s3", launched.file.read_text())
        }
        self.files = stack.enter_context(Files(launched.file))

    def zactor(self, *words: str) -> str:
        return zactor(*words, "-t", str(self.launched.file), folder=self.launched.folder).stdout

    def client(self, node: str = "keyed", key: str = "admin", secret: str = SECRET, **config: Any) -> Any:
        trusted, once = str(self.launched.folder / "tls.pem"), Config(retries={"total_max_attempts": 1}, **config)
        made = self._session.client("s3", "us-east-1", None, True, trusted, self.urls[node], key, secret, config=once)
        return self._stack.enter_context(closing(made))

    def address(self, node: str = "open") -> tuple[str, int]:
        return "127.0.0.1", urlsplit(self.urls[node]).port or 0

    def raw(self, request: bytes, *, is_all: bool = False) -> bytes:
        """Return the body of the answer to these bytes."""
        with socket.create_connection(self.address(), 30) as connection:
            with suppress(ConnectionError):
                connection.sendall(request)
            if is_all:
                connection.shutdown(socket.SHUT_WR)
            with http.client.HTTPResponse(connection) as answer:
                answer.begin()
                return answer.read()


@pytest.fixture(scope="module")
def doors(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Doors]:
    folder = tmp_path_factory.mktemp("doors")
    (folder / "keys").touch(0o600)
    (folder / "keys").write_text(KEYS)
    certify(folder)
    with private_runtime(), Launched(folder, TOPOLOGY) as launched, ExitStack() as stack:
        found = Doors(launched.ready(), stack)
        yield found
        assert not re.search("Traceback|ASGI", logs := found.zactor("logs")), logs


@pytest.fixture
def s3(doors: Doors) -> Any:
    return doors.client()


@pytest.fixture
def at(s3: Any) -> dict[str, str]:
    """A key in a new bucket."""
    s3.create_bucket(Bucket=(bucket := secrets.token_hex(4)))
    return {"Bucket": bucket, "Key": "a b/é+%2F&<x>~"}


@contextmanager
def refused(code: str) -> Iterator[None]:
    with pytest.raises(ClientError) as caught:
        yield
    assert caught.value.response["Error"]["Code"] == code


def fetch(url: str, method: str = "GET", body: bytes | None = None, **headers: str) -> tuple[int, bytes]:
    with closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=30)) as connection:
        connection.request(method, "/" + url.split("/", 3)[3], body, headers)
        answer = connection.getresponse()
        return answer.status, answer.read()


@pytest.mark.parametrize("size", [0, 100, 3_000_000])
@pytest.mark.parametrize(("node", "version"), [("keyed", "s3v4"), ("keyed", "s3"), ("tls", "s3v4")])
def test_an_object_comes_back_with_its_headers_and_is_a_file(
    doors: Doors, at: Any, node: str, version: str, size: int
) -> None:
    s3, content = doors.client(node, signature_version=version), LARGE[:size]
    kept = {"ContentType": "a/b", "ContentEncoding": "gzip", "Metadata": {"by": "me  too"}}
    s3.put_object(**at, Body=content, **kept)
    s3.copy_object(**at | {"Key": "copy"}, CopySource=at)

    for got in (s3.get_object(**at), s3.get_object(**at | {"Key": "copy"})):
        assert (got["Body"].read(), got["ETag"]) == (content, f'"{hashlib.md5(content).hexdigest()}"')
        assert {name: got[name] for name in kept} == kept
    assert doors.files.read("/{Bucket}/{Key}".format(**at)) == content


def test_ranges_and_conditions(s3: Any, at: Any) -> None:
    etag = s3.put_object(**at, Body=LARGE, IfNoneMatch="*")["ETag"]
    for asked, part in {"0-0": LARGE[:1], "-5": LARGE[-5:], "70000-": LARGE[70000:], "9-99999999": LARGE[9:]}.items():
        assert s3.get_object(**at, Range=f"bytes={asked}", IfMatch=etag)["Body"].read() == part
    then = s3.head_object(**at)["LastModified"]
    for code, call, more in (
        ("InvalidRange", s3.get_object, {"Range": f"bytes={len(LARGE)}-"}),
        ("304", s3.get_object, {"IfNoneMatch": etag}),
        ("304", s3.get_object, {"IfModifiedSince": then}),
        ("PreconditionFailed", s3.get_object, {"IfUnmodifiedSince": "2001-01-01"}),
        ("PreconditionFailed", s3.put_object, {"IfNoneMatch": "*"}),
        ("PreconditionFailed", s3.put_object, {"IfMatch": '"other"'}),
        ("NoSuchKey", s3.get_object, {"Key": "a b"}),
        ("NoSuchBucket", s3.put_object, {"Bucket": "nowhere"}),
        ("KeyConflict", s3.put_object, {"Key": "a b"}),
        ("InvalidArgument", s3.put_object, {"Key": "a//b", "Body": LARGE}),
        ("MetadataTooLarge", s3.put_object, {"Metadata": {"a": "x" * 3000}}),
        ("NotImplemented", s3.put_object_acl, {"ACL": "private"}),
        ("NotImplemented", s3.put_object, {"ServerSideEncryption": "AES256"}),
    ):
        with refused(code):
            call(**at | more)
    assert s3.put_object(**at, IfMatch=etag)["ETag"] != etag


@pytest.mark.parametrize("call", ["list_objects", "list_objects_v2"])
def test_keys_are_listed_in_pages_and_deleted(doors: Doors, s3: Any, at: Any, call: str) -> None:
    bucket, keys = at["Bucket"], [at["Key"], "a-b", "a/", "a/x", "b/c/", "z"]
    for key in keys[:-1]:
        s3.put_object(Bucket=bucket, Key=key)
    doors.files.put(BytesIO(b"z"), f"/{bucket}/z")

    def listed(**more: str) -> list[str]:
        pages = s3.get_paginator(call).paginate(Bucket=bucket, PaginationConfig={"PageSize": 1}, **more)
        return list(pages.search("Contents[].Key || CommonPrefixes[].Prefix"))

    assert (listed(), listed(Delimiter="/")) == (keys, ["a b/", "a-b", "a/", "b/", "z"])
    with refused("BucketNotEmpty"):
        s3.delete_bucket(Bucket=bucket)
    assert (
        len(s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": each} for each in (*keys, "no")]})["Deleted"])
        == 7
    )
    s3.delete_bucket(Bucket=bucket)


def test_an_upload_is_completed_twice_by_another_door_and_copies_nothing(doors: Doors, s3: Any, at: Any) -> None:
    upload = at | {"UploadId": s3.create_multipart_upload(**at, ContentType="a/b")["UploadId"]}
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
        for number, body in ((1, LARGE), (3, b"end"), (4, b"unused"))
    ]
    chunk = doors.files.content("/.s3/{Bucket}/{UploadId}/00001".format(**upload)).chunks[0]
    assert [each["Size"] for each in s3.list_parts(**upload, PartNumberMarker=1)["Parts"]] == [3, 6]
    assert [each["Key"] for each in s3.list_multipart_uploads(Bucket=at["Bucket"])["Uploads"]] == [at["Key"]]
    wrong = {
        "InvalidPartOrder": parts[::-1],
        "EntityTooSmall": parts,
        "InvalidPart": [parts[0] | {"ETag": "0"}],
        "BadDigest": parts[:1],
    }
    whole = {"ChecksumCRC32": base64.b64encode(zlib.crc32(LARGE + b"end").to_bytes(4)).decode()}
    for code, chosen in wrong.items():
        with refused(code):
            s3.complete_multipart_upload(**upload, **whole, MultipartUpload={"Parts": chosen})

    for node in ("open", "keyed"):
        done = doors.client(node).complete_multipart_upload(**upload, **whole, MultipartUpload={"Parts": parts[:2]})
        got = s3.get_object(**at)
        assert (got["Body"].read(), got["ETag"], got["ContentType"]) == (LARGE + b"end", done["ETag"], "a/b")
    assert doors.files.content("/{Bucket}/{Key}".format(**at)).chunks[0].chunk == chunk.chunk
    with refused("NoSuchUpload"):
        s3.abort_multipart_upload(**upload)


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_a_presigned_address_allows_what_it_says_and_no_more(doors: Doors, at: Any, version: str) -> None:
    sign = doors.client(signature_version=version).generate_presigned_url
    put, get = sign("put_object", at), sign("get_object", at | {"ResponseContentType": "a/b\r\nx: y"})

    assert (fetch(put, "PUT", b"hello"), fetch(get)) == ((200, b""), (200, b"hello"))
    assert b"SignatureDoesNotMatch" in fetch(get, "DELETE")[1]
    assert fetch(f"{put}&x-amz-copy-source=a/b", "PUT")[0] == fetch(get.partition("?")[0])[0] == 403
    assert fetch(put, "PUT", b"", **{"x-amz-copy-source": "a/b"})[0] == 403
    expiring = sign("get_object", at, 1)
    eventually(lambda: b"expired" in fetch(expiring)[1])


def test_rights_hold_below_their_folder_and_keys_change_without_a_restart(doors: Doors, s3: Any, at: Any) -> None:
    bucket, file = at["Bucket"], doors.launched.folder / "keys"
    s3.put_object(**at)
    upload = s3.create_multipart_upload(**at)["UploadId"]
    keys = {"own": f"below: {bucket}/a", "bucket": f"below: {bucket}", "reader": "may: [read]"}
    file.write_text(KEYS + "".join(f"{name}: {{secret: {SECRET}, {rights}}}\n" for name, rights in keys.items()))
    own, reader = doors.client(key="own"), doors.client(key="reader")
    eventually(lambda: fetch(reader.generate_presigned_url("get_object", at))[0] == 200)

    own.put_object(Bucket=bucket, Key="a/x")
    assert own.list_objects_v2(Bucket=bucket, Prefix="a/")["KeyCount"] == len(own.list_buckets()["Buckets"]) == 1
    assert (
        own.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": at["Key"]}]})["Errors"][0]["Code"]
        == "AccessDenied"
    )
    for name, target in (("inside", "x"), ("file", f"../{at['Key']}"), ("folder", ".."), ("nowhere", "../new")):
        doors.files.symlink(f"/{bucket}/a/{name}", target)
    doors.files.put(b"secret", f"/{bucket}-other")
    doors.files.symlink(f"/{bucket}/out", f"../{bucket}-other")
    own.get_object(Bucket=bucket, Key="a/inside")
    doors.client(key="bucket").get_object(Bucket=bucket, Key="a/file")
    assert own.list_objects_v2(Bucket=bucket, Prefix="a/folder/")["KeyCount"] == 0
    behind = f"a/folder/{at['Key']}"
    assert own.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": behind}]})["Errors"]
    for code, call, given in (
        ("AccessDenied", own.get_object, {"Key": "a/file"}),
        ("AccessDenied", doors.client(key="bucket").get_object, {"Key": "out"}),
        ("AccessDenied", own.put_object, {"Key": "a/nowhere"}),
        ("AccessDenied", own.delete_object, {"Key": behind}),
        ("AccessDenied", own.create_multipart_upload, {"Key": behind}),
        ("AccessDenied", own.copy_object, {"Key": "a/y", "CopySource": f"{bucket}/a/file"}),
        ("AccessDenied", own.get_object, at),
        ("InvalidArgument", own.get_object, {"Key": f"a/../{at['Key']}"}),
        ("AccessDenied", own.list_objects_v2, {"Prefix": "a"}),
        ("AccessDenied", own.copy_object, {"Key": "a/y", "CopySource": at}),
        ("NoSuchUpload", own.abort_multipart_upload, {"Key": "a/y", "UploadId": upload}),
        ("AccessDenied", reader.put_object, at),
        ("AccessDenied", reader.list_objects, {}),
        ("AccessDenied", reader.create_bucket, {"Bucket": "new"}),
        ("SignatureDoesNotMatch", doors.client(secret="wrong").delete_object, at),
    ):
        with refused(code):
            call(**{"Bucket": bucket} | given)
    own.delete_object(Bucket=bucket, Key="a/file")  # that removes only the link
    file.write_text(KEYS)
    eventually(lambda: b"InvalidAccessKeyId" in fetch(reader.generate_presigned_url("get_object", at))[1])


def test_a_part_that_is_repeated_meanwhile_does_not_fail_a_completion(s3: Any, at: Any) -> None:
    for _ in range(10):
        upload = at | {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"same")["ETag"]}
        with ThreadPoolExecutor(3) as pool:
            for _ in range(9):
                pool.submit(s3.upload_part, **upload, PartNumber=1, Body=b"same")  # the last ones find no upload
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})

        assert s3.get_object(**at)["Body"].read() == b"same"


@pytest.mark.extra
def test_a_new_certificate_is_used_and_a_broken_one_is_not(doors: Doors) -> None:
    file, first = doors.launched.folder / "tls.pem", ssl.get_server_certificate(doors.address("tls"))
    file.write_text("half of it")
    eventually(lambda: "reload_failed" in "".join(doors.launched.log_lines("tls")))
    assert ssl.get_server_certificate(doors.address("tls")) == first

    certify(doors.launched.folder)
    eventually(lambda: ssl.get_server_certificate(doors.address("tls")) in file.read_text())


CHUNKED = "x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER\r\nx-amz-decoded-content-length: "


def put(bucket: str, headers: str, body: bytes, size: int | None = None) -> bytes:
    host = "" if headers.startswith("host:") else "host: localhost\r\n"
    return f"PUT /{bucket}/k HTTP/1.1\r\n{host}content-length: {size or len(body)}\r\n{headers}\r\n\r\n".encode() + body


@pytest.mark.parametrize(
    ("name", "right"),
    [
        ("crc32", "cbf43926"),
        ("crc32c", "e3069283"),
        ("crc64nvme", "ae8b14860a799888"),
        *((each, hashlib.new(each, b"123456789").hexdigest()) for each in ("sha1", "sha256")),
    ],
)
def test_a_trailing_checksum_is_compared(doors: Doors, at: Any, name: str, right: str) -> None:
    head = f"{CHUNKED}9\r\nx-amz-trailer: x-amz-checksum-{name}"
    body = b"4\r\n1234\r\n5\r\n56789\r\n0\r\nx-amz-checksum-%b:%b\r\n\r\n" % (
        name.encode(),
        base64.b64encode(bytes.fromhex(right)),
    )

    assert doors.raw(put(at["Bucket"], head, body)) == b""
    assert b"BadDigest" in doors.raw(put(at["Bucket"], head, body.replace(b"1234", b"4321")))
    assert doors.files.read(f"/{at['Bucket']}/k") == b"123456789"


@pytest.mark.parametrize(
    ("code", "headers", "body", "size"),
    [
        ("IncompleteBody", "a: b", LARGE, len(LARGE) + 1),
        ("InvalidRequest", "a: b", b"longer than said", 3),
        ("IncompleteBody", f"{CHUNKED}2", b"3\r\nabc\r\n0\r\n\r\n", None),
        ("IncompleteBody", f"{CHUNKED}4", b"3\r\nabc\r\n0\r\n\r\n", None),
        ("BadDigest", f"content-md5: {'A' * 22}==", LARGE, None),
        ("XAmzContentSHA256Mismatch", f"x-amz-content-sha256: {'0' * 64}", b"x", None),
        ("RequestHeaderSectionTooLarge", "a: b\r\n" * 100_000 + "a: b", b"", None),
        ("InsufficientStorage", "expect: 100-continue", b"", 5 << 30),
        ("AccessDenied", "host: rebound.example", b"x", None),
        ("InvalidRequest", "host: localhost\r\nhost: localhost", b"x", None),
    ],
    ids=lambda value: str(value)[:20],
)
def test_a_bad_put_stores_nothing(
    doors: Doors, at: Any, code: str, headers: str, body: bytes, size: int | None
) -> None:
    assert f"<Code>{code}<".encode() in doors.raw(put(at["Bucket"], headers, body, size), is_all=size == len(body) + 1)
    assert list(doors.files.list(f"/{at['Bucket']}")) == []


@pytest.mark.parametrize(("suffix", "status"), [("", b"200"), ("-missing", b"404")])
def test_a_put_of_no_bytes_gets_the_100_continue_that_it_expects(
    doors: Doors, at: Any, suffix: str, status: bytes
) -> None:
    with socket.create_connection(doors.address(), 30) as connection:
        connection.sendall(put(at["Bucket"] + suffix, "expect: 100-continue\r\nconnection: close", b""))
        with connection.makefile("rb") as answer:
            assert re.findall(rb"HTTP/1.1 (\d+)", answer.read()) == [b"100", status]


def test_xml_with_entities_is_refused(doors: Doors, at: Any) -> None:
    body = b'<!DOCTYPE a [<!ENTITY k "k">]><Delete><Object><Key>&k;</Key></Object></Delete>'

    assert b"MalformedXML" in fetch(f"{doors.urls['open']}/{at['Bucket']}?delete", "POST", body)[1]


@pytest.mark.parametrize("count", [300, pytest.param(10_000, marks=pytest.mark.extra)])
def test_idle_and_stalled_connections_keep_nobody_out(doors: Doors, at: Any, count: int) -> None:
    raise_limit()
    with ExitStack() as stack:
        idle = [stack.enter_context(socket.create_connection(doors.address())) for _ in range(count)]
        for each in idle[:20]:
            each.sendall(put(at["Bucket"], "a: b", b"x", 1 << 20))

        assert doors.raw(put(at["Bucket"], "a: b", LARGE)) == b""


def test_clients_wait_while_a_door_restarts_and_its_recording_replays(doors: Doors, at: Any) -> None:
    with socket.create_connection(doors.address()) as half:
        half.sendall(put(at["Bucket"], "a: b", LARGE, 2 * len(LARGE)))
        doors.zactor("kill", "open")
    assert b"NoSuchKey" in fetch(f"{doors.urls['open']}/{at['Bucket']}/k")[1]

    doors.zactor("stop", "open")
    with socket.create_connection(doors.address(), 30) as early:
        early.sendall(put(at["Bucket"], "a: b", LARGE[:100]))
        doors.zactor("start", "open")
        assert early.recv(12) == b"HTTP/1.1 200"
    doors.zactor("replay", "open")
    assert all(LARGE[:100] not in each.read_bytes() for each in doors.launched.run_folder().glob("open.*.rec"))


@pytest.mark.extra
def test_a_command_opens_a_door_beside_a_topology(doors: Doors, at: Any) -> None:
    words = command("fs", "s3", "-t", str(doors.launched.file), "--listen")
    with subprocess.Popen([*words, "127.0.0.1:0"], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as door:
        try:
            assert door.stdout is not None
            url = door.stdout.readline().strip()
            assert at["Bucket"].encode() in fetch(f"{url}/")[1]
            assert "already in use" in subprocess.run([*words, url], capture_output=True, text=True).stderr
        finally:
            door.terminate()
        assert (door.communicate(), door.returncode) == (("", ""), 0)


@pytest.mark.extra
@pytest.mark.parametrize(
    ("keys", "pem", "encoding"), [("-", "<(cat tls.pem)", "utf-16"), ("<(cat keys)", "-", "utf-8")]
)
def test_the_command_reads_keys_and_certificate_from_pipes(doors: Doors, keys: str, pem: str, encoding: str) -> None:
    folder = doors.launched.folder
    start = shlex.join(command("fs", "s3", "-t", str(doors.launched.file), "--listen", "127.0.0.1:0"))
    text = KEYS if keys == "-" else (folder / "tls.pem").read_text()
    (folder / "input").write_text(text, encoding, newline="\r\n")
    script = f"exec {start} --keys {keys} --certificate {pem} <input"
    with subprocess.Popen(["bash", "-c", script], cwd=folder, stdout=subprocess.PIPE, text=True) as gateway:
        try:
            doors.urls["piped"] = gateway.stdout.readline().strip()
            assert "Buckets" in doors.client("piped").list_buckets()
            with pytest.raises(ClientError, match="SignatureDoesNotMatch"):
                doors.client("piped", secret="another one").list_buckets()
        finally:
            gateway.terminate()


@pytest.mark.parametrize(
    ("content", "pem", "says"),
    [(b"\n", None, "found nothing"), (b"a" * (2 << 20), None, "more than 1MiB"), (b"a", Path("-"), "read both")],
    ids=["empty", "too large", "twice"],
)
def test_bad_keys_on_standard_input_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: bytes, pem: Path | None, says: str
) -> None:
    (tmp_path / "input").write_bytes(content)
    with (tmp_path / "input").open() as file, pytest.raises(UserError, match=says):  # noqa: PT012
        monkeypatch.setattr("sys.stdin", file)
        cli.s3(keys=Path("-"), certificate=pem)


@pytest.mark.extra
def test_an_upload_that_nobody_finishes_expires(tmp_path: Path) -> None:
    text = TOPOLOGY.partition("  keyed")[0].replace("listen:", "expire_after: 1s, listen:")
    with private_runtime(), Launched(tmp_path, text) as launched, ExitStack() as stack:
        doors = Doors(launched.ready(), stack)
        doors.files.mkdir("/bucket")
        doors.client("open").create_multipart_upload(Bucket="bucket", Key="k")

        eventually(lambda: "uploads_expired" in "".join(launched.log_lines("open")))
        assert [each.name for each in doors.files.list("/")] == ["bucket"]
