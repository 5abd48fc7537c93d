"""A file name that is no UTF-8 harms nobody: whatever is logged, reported or answered with it arrives as text."""

from __future__ import annotations

import io
import math
import os
from typing import Any

import msgspec
import pytest

from zactor.cli.main import show_all
from zactor.errors import UserError
from zactor.values.input.words import lenient, plain
from zactor.values.texts.text import harmless, lines_of, read_text, readable, text_of

NAME = os.fsdecode(b"caf\xe9.txt")


class Pair(msgspec.Struct, omit_defaults=True):
    name: str
    count: int = 0


@pytest.mark.parametrize(
    ("value", "carried"),
    [
        (NAME, r"caf\udce9.txt"),
        ({NAME: [NAME, 1, None, 0.5, True]}, {r"caf\udce9.txt": [r"caf\udce9.txt", 1, None, 0.5, True]}),
        ((NAME, {NAME}, frozenset({NAME})), [r"caf\udce9.txt", [r"caf\udce9.txt"], [r"caf\udce9.txt"]]),
        ({1: Pair(NAME)}, {"1": {"name": r"caf\udce9.txt", "count": 0}}),
        ("café, 漢字, 🙂", "café, 漢字, 🙂"),
    ],
)
def test_every_text_is_carried_wherever_it_stands(value: Any, carried: Any) -> None:
    assert msgspec.json.decode(lenient(msgspec.json.encode)(value)) == carried


def test_what_utf8_holds_is_left_as_it_is() -> None:
    assert readable("café\n\x00🙂") == "café\n\x00🙂"
    assert plain({"a": (1, b"\xff")}) == {"a": [1, b"\xff"]}


def test_no_text_steers_a_terminal() -> None:
    assert harmless("\x1b[31mred\x9b0m\r\u202e\x07 café\t漢字\n") == r"\x1b[31mred\x9b0m\r\u202e\x07 café" + "\t漢字\n"


TEXT = "né\nzwei\r\n"


@pytest.mark.parametrize(
    "saved",
    [TEXT.encode(), TEXT.encode("utf-8-sig"), TEXT.encode("utf-16"), b"\xfe\xff" + TEXT.encode("utf-16-be")],
    ids=["plain", "mark", "utf-16", "utf-16 of the other order"],
)
def test_a_text_is_read_as_people_save_it(saved: bytes) -> None:
    assert text_of(saved) == TEXT
    assert b"".join(lines_of(io.BytesIO(saved), "t")).decode().splitlines() == TEXT.splitlines()


@pytest.mark.parametrize(
    ("value", "line"),
    [
        ((math.nan, None, 1.5), b'["NaN",null,1.5]'),
        ({"a": math.inf, "b": [-math.inf]}, b'{"a":"Infinity","b":["-Infinity"]}'),
        ("null", b'"null"'),
    ],
)
def test_numbers_that_json_does_not_have_are_written_as_words(value: object, line: bytes) -> None:
    assert lenient(msgspec.json.encode)(value) == line


class Told(msgspec.Struct, tag="told"):
    """One of several types that a reader tells apart."""

    only: str | None = None
    delay_s: float = 1.0


class Renamed(msgspec.Struct, rename={"try_": "try"}):
    """A struct whose field has a name that Python does not allow."""

    try_: str | None = None


def test_a_value_with_nothing_in_it_keeps_the_names_of_its_fields() -> None:
    assert lenient(msgspec.json.encode)(Renamed()) == b'{"try":null}'


def test_a_value_with_nothing_in_it_keeps_the_name_of_its_type() -> None:
    encode = lenient(msgspec.json.encode)

    assert msgspec.json.decode(encode(Told()), type=Told) == Told()
    assert encode(Told(delay_s=math.nan)) == b'{"type":"told","only":null,"delay_s":"NaN"}'


@pytest.mark.parametrize(("encoding", "shown"), [("latin-1", b"n\xe9 \\u2602"), ("utf-8", "né ☂".encode())])
def test_a_terminal_that_lacks_a_letter_shows_an_escape(encoding: str, shown: bytes) -> None:
    terminal = io.BytesIO()
    stream = io.TextIOWrapper(terminal, encoding=encoding)
    show_all(stream)
    stream.write("né ☂")
    stream.flush()

    assert terminal.getvalue() == shown


@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "cp1252"])
def test_json_keeps_its_values_on_a_stream_that_lacks_their_letters(encoding: str) -> None:
    value = {"né": "\\☂ \U0001f600"}
    pipe = io.BytesIO()
    stream = io.TextIOWrapper(pipe, encoding=encoding)
    show_all(stream)
    stream.write(msgspec.json.encode(value).decode())
    stream.flush()

    assert msgspec.json.decode(pipe.getvalue().decode(encoding)) == value


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_a_file_reads_the_same_however_it_was_saved(tmp_path, encoding, end):
    (tmp_path / "a.env").write_bytes(f"CITY=Zürich{end}PORT=1{end}".encode(encoding))

    assert read_text(tmp_path / "a.env") == "CITY=Zürich\nPORT=1\n"


def test_a_file_that_cannot_be_read_is_named_with_the_reason(tmp_path):
    (tmp_path / "a.env").write_bytes("A=1\nCITY=Zürich\n".encode("latin-1"))

    with pytest.raises(UserError, match=r"a\.env:2: expected UTF-8, found the byte 0xfc; save it as UTF-8"):
        read_text(tmp_path / "a.env")
    with pytest.raises(UserError, match="more than 4 bytes"):
        read_text(tmp_path / "a.env", size_max=4)
    with pytest.raises(UserError, match=r"b\.env: cannot be read: No such file"):
        read_text(tmp_path / "b.env")
