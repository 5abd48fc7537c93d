"""Requests beyond a limit are refused before they are sent or read whole, and the refusal names the limit."""

from __future__ import annotations

import io
from typing import Any

import pytest

from nodes.kv import cli_text
from nodes.kv import export as saving
from nodes.kv import operations as op
from nodes.kv.client import KvClient
from zactor import AsyncClient, Ref
from zactor.errors import Refused, UserError

LARGE = bytes(op.VALUE_SIZE_MAX)


@pytest.mark.parametrize(
    ("request_", "said"),
    [
        (
            op.Transaction(failure=(op.Get(b"k"),) * 129),
            "at most 128 steps in each of `success` and `failure`, but this one has 129",
        ),
        (op.Transaction((op.Condition(b"k", "version", "=", 0),) * 129), "at most 128 conditions"),
        (op.Transaction((op.Condition(b"k", "version", "=", 1 << 64),)), "a revision or a version must be between"),
        (op.Transaction(success=tuple(op.Put(b"%d" % each, LARGE) for each in range(5))), "at most 4MiB"),
        (op.Put(b"k", LARGE + b"!"), r"at most 1MiB \(1048576 bytes\), this one has 1048577 bytes"),
        (op.CompareAndSet(b"k", LARGE + b"!", b""), "a value has at most"),
        (op.Delete(b"k", LARGE), "a key must have 1 to 65536 bytes"),
        (op.Delete(b"a", b"b", limit=10_001), "at most 10000 keys"),
        (op.Grant(1_000_000), "between 100ms"),
        (op.Revoke(0), "there is no lease 0"),
    ],
)
def test_a_change_beyond_a_limit_is_refused_at_once(request_: Any, said: str) -> None:
    with pytest.raises(Refused, match=said):
        KvClient(AsyncClient(), Ref("kv")).change(request_)


def test_a_question_for_an_empty_key_is_refused_at_once() -> None:
    with pytest.raises(op.TooMuch, match="a key must have 1 to"):
        KvClient(AsyncClient(), Ref("kv")).get(b"")


def test_a_file_without_line_ends_is_not_read_whole() -> None:
    file = io.BytesIO(b"x" * 3 * saving.LINE_SIZE_MAX)

    with pytest.raises(UserError, match="exceeds 4MiB"):
        saving.read(saving.bounded_lines(file, "f"), "f")
    assert file.tell() == saving.LINE_SIZE_MAX


@pytest.mark.parametrize(
    ("key", "end", "is_open"),
    [(b"a", None, False), (b"a", b"b", False), (b"a", b"", True), (b"", b"b", True), (b"", b"", True)],
)
def test_a_range_with_an_empty_end_is_known_as_open(key: bytes, end: bytes | None, is_open: bool) -> None:
    assert bool(cli_text.open_range(key, end)) == is_open


def test_bytes_that_are_no_text_differ_from_their_escapes_in_json() -> None:
    raw, typed = (cli_text.as_object(op.Item(b"k", value, 1, 1, 1)) for value in (b"\xff", b"\\xff"))

    assert raw == typed | {"value_base64": "/w=="}
