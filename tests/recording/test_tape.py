"""The tape in C writes what the one in Python does, byte for byte; and where it cannot be compiled nobody misses it."""

from __future__ import annotations

import mmap
import os
import random
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import crc32c
import pytest
from msgspec import Raw

from zactor.message import Message, Ref, encode
from zactor.recording import tape
from zactor.recording.compile import build, compiled_path
from zactor.recording.file import Mapped, read
from zactor.recording.tape import END, PythonTape, Tape

pytestmark = pytest.mark.costly

PLACE_BYTES = 1 << 17
SIZE_MAX = 1 << 16


class Note(Message[None]):
    text: str
    number: int
    to: Ref[Any] | None = None


@pytest.fixture(scope="session")
def compiled(tmp_path_factory: pytest.TempPathFactory) -> Any:
    """The module in C, compiled for this test."""
    try:
        return tape.load(build(tmp_path_factory.mktemp("tape")))
    except OSError as problem:
        pytest.skip(f"it cannot be compiled here: {problem}")


def both(compiled: Any, encoder: Callable[[Any], bytes] = encode) -> list[tuple[Tape, mmap.mmap]]:
    """A tape of each kind with a place of its own, full of what an earlier lap left."""
    tapes: list[Tape] = [PythonTape(encoder, SIZE_MAX), compiled.Tape(encoder, SIZE_MAX)]
    places = [mmap.mmap(-1, PLACE_BYTES) for _ in tapes]
    for each, place in zip(tapes, places, strict=True):
        place[:] = b"\xaa" * PLACE_BYTES
        each.move(place, 28, PLACE_BYTES - len(END), 7)
    return list(zip(tapes, places, strict=True))


def number(rng: random.Random) -> int:
    """A number of any length; often beside one that is encoded in another way."""
    edge = 1 << rng.choice((0, 5, 7, 8, 15, 16, 31, 32, 63, 64))
    return (
        rng.choice((1, -1)) * (edge + rng.randint(-2, 2)) if rng.random() < 0.7 else rng.getrandbits(rng.randint(1, 64))
    )


def value(rng: random.Random, depth: int = 0) -> Any:
    """A value that may stand in an entry, or one that may not."""
    kinds = ("int", "int", "str", "str", "tuple", "constant", "bytes", "list", "message", "odd")
    match rng.choice(kinds if depth < 4 else kinds[:4]):
        case "int":
            return number(rng)
        case "str":
            letters = rng.choice(("a", "aé", "a語", "a🙂"))
            return "".join(rng.choices(letters, k=rng.choice((0, 1, 7, 31, 32, 33, 255, 256, 300))))
        case "tuple":
            return tuple(value(rng, depth + 1) for _ in range(rng.choice((0, 1, 2, 3, 15, 16, 17))))
        case "constant":
            return rng.choice((None, True, False, 0.5, -1e300, float("inf")))
        case "bytes":
            return rng.randbytes(rng.choice((0, 31, 255, 256, 70_000 if rng.random() < 0.01 else 3)))
        case "list":
            return [Note(text="x" * index, number=index) for index in range(rng.choice((0, 1, 20)))]
        case "message":
            return Note(text="note", number=number(rng) % (1 << 63), to=Ref("a/b"))
    odd: Any = (Raw(encode("raw")), {5: 3}, "\ud800", 1 << 70, -(1 << 70), object(), (((((((((1,),),),),),),),),))
    return rng.choice(odd) if rng.random() < 0.2 else 5


@pytest.mark.extra(but_every=4)
@pytest.mark.parametrize("seed", range(20))
def test_every_record_is_the_same_byte_for_byte(compiled: Any, seed: int) -> None:
    rng = random.Random(seed)
    (python, expected), (c, found) = both(compiled)
    kept = 0

    for _ in range(300):
        entries = tuple(value(rng) for _ in range(rng.choice((0, 1, 1, 2, 3, 16))))
        try:
            wanted = python.keep(entries)
        except Exception:
            wanted = False  # in C it is left to Python, which says why
        at = c.at
        if c.keep(entries):
            assert wanted, entries
            kept += 1
        elif wanted:  # too long for it, or with something that it does not know: then nothing happened
            assert len(encode(entries)) > 30_000
            assert c.at == at
            assert c.append(encode(entries), b"")
        assert c.at == python.at
        if wanted:
            assert found[: c.at + len(END)] == expected[: c.at + len(END)], entries

    assert found[:] == expected[:]
    assert kept > 50


def test_a_record_takes_the_last_byte_and_no_more(compiled: Any) -> None:
    for each, place in both(compiled):
        payload = bytes(range(200))
        each.move(place, 100, 100 + 8 + len(payload) - 1, 7)
        assert not each.append(payload, b"")
        assert not each.append(payload[:100], payload[100:])
        assert not each.keep(("x" * (len(payload) - 3),))
        assert place[:] == b"\xaa" * PLACE_BYTES

        each.move(place, 100, 100 + 8 + len(payload), 7)
        assert each.append(payload[:100], payload[100:])
        assert each.at == 308
        assert place[99:] == b"\xaa" + place[100:108] + payload + END + b"\xaa" * (PLACE_BYTES - 316)
        assert not each.append(b"", b"")

        each.close()
        assert not each.append(b"x", b"")
        assert not each.keep((5,))
        place.close()  # nobody holds it


def test_a_tape_refuses_to_write_outside_of_its_place(compiled: Any) -> None:
    place = mmap.mmap(-1, 4096)
    for at, end in ((-1, 100), (200, 100), (0, 4089), (0, 1 << 62), (5000, 5000)):
        c = compiled.Tape(encode, SIZE_MAX)
        with pytest.raises(ValueError, match="is not within the place"):
            c.move(place, at, end, 1)
        assert not c.append(b"x", b"")
    with pytest.raises((TypeError, BufferError)):
        compiled.Tape(encode, SIZE_MAX).move(b"read only", 0, 1, 1)


def test_what_is_written_while_a_message_is_encoded_stands_before_it(compiled: Any) -> None:
    """Python may do anything while it encodes, for instance free an object whose end is recorded."""

    def encoder(some: Any) -> bytes:
        if some.__class__ is Note:
            assert c.append(encode("meanwhile"), b"")
        return encode(some)

    c: Any = compiled.Tape(encoder, SIZE_MAX)
    place = mmap.mmap(-1, 4096)
    c.move(place, 0, 4000, 0)

    assert c.keep(("before", Note(text="x", number=1)))

    payloads = [encode("meanwhile"), encode(("before", Note(text="x", number=1)))]
    written = b"".join(
        crc32c.crc32c(each).to_bytes(4, "little") + len(each).to_bytes(4, "little") + each for each in payloads
    )
    assert place[: len(written) + 8] == written + END


def test_an_interrupt_while_a_message_is_encoded_is_one(compiled: Any) -> None:
    def encoder(_some: Any) -> bytes:
        raise KeyboardInterrupt

    c = compiled.Tape(encoder, SIZE_MAX)
    with pytest.raises(KeyboardInterrupt):
        c.keep((Note(text="x", number=1),))


def test_checksums_are_those_of_the_package_on_every_processor(compiled: Any) -> None:
    rng = random.Random(1)
    for size in (*range(40), 1000, 100_003):
        content, start = rng.randbytes(size), rng.getrandbits(32)
        expected = crc32c.crc32c(content, start)
        assert [compiled.checksum(content, start, anywhere) for anywhere in (False, True)] == [expected] * 2


# --- where it comes from
def test_only_what_was_compiled_of_this_source_for_this_python_is_loaded(tmp_path: Path, compiled: Any) -> None:
    del compiled
    (tmp_path / f"_tape-00000000{compiled_path().name[14:]}").write_bytes(b"of an older source")

    assert not compiled_path(tmp_path).exists()
    path = build(tmp_path)

    assert path == compiled_path(tmp_path)
    assert list(tmp_path.iterdir()) == [path]  # what is older is gone


@pytest.mark.parametrize("compiler", ["/nowhere/cc", "false", "cc -nostdinc"])
def test_without_a_compiler_or_headers_nothing_is_left_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, compiler: str
) -> None:
    monkeypatch.setenv("CC", compiler)

    with pytest.raises(OSError, match=rf"{compiler.split()[0]}"):
        build(tmp_path)

    assert list(tmp_path.iterdir()) == []


RECORD = """
import sys
from pathlib import Path
from zactor.recording.file import Mapped
from zactor.recording.tape import not_compiled
from zactor.message import encode
sink = Mapped(Path(sys.argv[1]), 0)
for number in range(1000):
    entries = ((4, "x" * number, number),)
    sink.keep(entries) or sink.append(encode(entries))
sink.close()
print(not_compiled)
"""


def test_a_recording_is_the_same_file_without_what_was_compiled(tmp_path: Path) -> None:
    content = []
    for compiled in ("yes", "no"):
        path, environment = tmp_path / compiled, os.environ | {"ZACTOR_COMPILED": compiled}
        done = subprocess.run([sys.executable, "-c", RECORD, path], env=environment, capture_output=True, check=True)
        assert (b"ZACTOR_COMPILED" in done.stdout) == (compiled == "no")
        assert len(read(path).records) == 1000
        content.append(path.read_bytes())
    assert content[0] == content[1]


def test_what_does_not_fit_into_a_segment_begins_the_next(tmp_path: Path) -> None:
    sink = Mapped(tmp_path / "p.rec", 4 << 14, 1 << 14)
    for index in range(100):
        entries = ((4, "x" * 1000, index),)
        if not sink.keep(entries):
            sink.append(encode(entries))
    sink.close()

    assert [record[2] for _, record in read(tmp_path / "p.rec").records][-1] == 99
