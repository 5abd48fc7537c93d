"""What other hosts have of a run comes here once, and only what has changed comes again."""

from __future__ import annotations

import hashlib
import io
import sys
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from zactor.errors import UserError
from zactor.launchers.remote.fetch import BLOCK_BYTES, FetchRequest, FilePart, _fetch_from, _here, _keep, answer

RUN = "20261223-060000-0001"


def a_host(folder: Path) -> tuple[Path, list[str]]:
    """The folder of a run on a host, and the command that reads there."""
    run = folder / "there" / "t" / "runs" / RUN
    run.mkdir(parents=True)
    words = [sys.executable, "-P", "-m", "zactor.launchers.hand", "t", str(folder / "there"), "--files"]
    return run, words


@pytest.mark.extra
def test_files_come_whole_and_then_only_what_has_changed(tmp_path: Path) -> None:
    there, words = a_host(tmp_path)
    here = tmp_path / RUN
    here.mkdir()
    content = bytes(BLOCK_BYTES) + b"end"
    (there / "kv.0.1.rec").write_bytes(content)
    (there / "kv.0.jsonl").write_text('{"event":"begun"}\n')
    (there / "@launcher.jsonl").write_text('{"event":"of another launcher"}\n')
    (there / "book.json").write_text("{}")
    (there / "kv.0.vitals").write_bytes(b"samples")
    (here / "@launcher.jsonl").write_text('{"event":"ours"}\n')

    assert _fetch_from(words, here, "b", {}) == ""

    assert (here / "kv.0.1.rec").read_bytes() == content
    assert (here / "@launcher.jsonl").read_text() == '{"event":"ours"}\n'
    assert (here / "@launcher.b.jsonl").read_text() == '{"event":"of another launcher"}\n'
    assert not (here / "book.json").exists()
    assert (here / "kv.0.vitals").read_bytes() == b"samples"


@pytest.mark.extra
def test_recordings_stay_where_they_are_when_only_logs_are_wanted(tmp_path: Path) -> None:
    there, words = a_host(tmp_path)
    here = tmp_path / RUN
    here.mkdir()
    for name in ("kv.0.1.rec", "kv.0.jsonl"):
        (there / name).write_text("{}\n")

    assert _fetch_from(words, here, "b", {}, only_logs=True) == ""

    assert [path.name for path in here.iterdir()] == ["kv.0.jsonl"]


@pytest.mark.parametrize(
    ("words", "because"),
    [
        (["sh", "-c", "echo no route >&2; exit 255"], "no route"),
        (["no-ssh"], "no-ssh cannot be run: No such file or directory"),
    ],
)
def test_a_host_that_cannot_be_asked_is_missing_and_says_why(tmp_path: Path, words: list[str], because: str) -> None:
    known = {"a.rec": ["0" * 32] * 5_000}  # more than a pipe takes

    assert _fetch_from(words, tmp_path, "b", known) == because


def test_a_block_that_is_known_does_not_come_again(tmp_path: Path) -> None:
    there, _ = a_host(tmp_path)
    (there / "a.rec").write_bytes(bytes(2 * BLOCK_BYTES))
    first = parts_of(there, {})
    assert [part.offset for part in first] == [0, BLOCK_BYTES]

    known = hashlib.blake2b(bytes(BLOCK_BYTES), digest_size=16).hexdigest()
    (there / "a.rec").write_bytes(bytes(BLOCK_BYTES) + b"new")

    assert [(part.offset, part.length) for part in parts_of(there, {"a.rec": [known, known]})] == [(BLOCK_BYTES, 3)]


def parts_of(run: Path, known: dict[str, list[str]]) -> list[FilePart]:
    """The parts that a host sends."""
    out = io.BytesIO()
    answer(run.parents[1], msgspec.json.encode(FetchRequest(run.name, known)), out)
    out.seek(0)
    found = []
    while line := out.readline():
        found.append(msgspec.json.decode(line, type=FilePart))
        out.read(found[-1].length)
    return found


def test_a_log_that_was_begun_anew_is_another_file(tmp_path: Path) -> None:
    path = tmp_path / "a.jsonl"
    path.write_bytes(b"long and old\n")
    with path.open("rb") as reader:
        _keep(path, FilePart("a.jsonl", 4, 0, 4), b"new\n")
        assert reader.read() == b"long and old\n"
    assert path.read_bytes() == b"new\n"


@pytest.mark.extra
@given(st.text(max_size=12) | st.from_regex(r"(@launcher)?[./a]{0,8}x\.rec", fullmatch=True))
def test_a_host_writes_into_the_folder_of_the_run_alone(name: str) -> None:
    assert "/" not in _here(name, "b")


def test_no_file_of_a_host_leaves_the_run_or_replaces_the_own_log() -> None:
    names = ["../a.rec", "/a.rec", "x/../../a.rec", "@launcher.jsonl", "x/@launcher.jsonl"]

    assert [_here(name, "b") for name in names] == ["a.rec"] * 3 + ["@launcher.b.jsonl"] * 2


@pytest.mark.parametrize("part", [FilePart("book.json", 1, 0, 1), FilePart("", 1, 0, 1), FilePart("a.rec", 1, 0, 2)])
def test_what_is_no_file_of_a_run_is_refused(tmp_path: Path, part: FilePart) -> None:
    with pytest.raises(ValueError, match="arrived incomplete"):
        _keep(tmp_path / part.name, part, b"1")


def test_a_host_sends_the_vital_signs(tmp_path: Path) -> None:
    there, _ = a_host(tmp_path)
    (there / "kv.0.vitals").write_bytes(b"samples")
    out = io.BytesIO()

    answer(there.parent.parent, msgspec.json.encode(FetchRequest(RUN, {})), out)

    assert out.getvalue().endswith(b"samples")


def test_a_run_is_a_name_and_no_path(tmp_path: Path) -> None:
    with pytest.raises(UserError, match="is not the name of a run"):
        answer(tmp_path, msgspec.json.encode(FetchRequest("../other", {})), io.BytesIO())


@pytest.mark.extra
def test_a_run_is_not_fetched_from_itself(tmp_path: Path) -> None:
    """An ssh may lead back to this computer and this folder."""
    run = tmp_path / "there" / "t" / "runs" / "r"
    run.mkdir(parents=True)
    (run / "@launcher.jsonl").write_text("a line\n")
    words = [sys.executable, "-P", "-m", "zactor.launchers.hand", "t", str(tmp_path / "there"), "--files"]

    assert _fetch_from(words, run, "a", {}) == ""
    assert [path.name for path in run.iterdir()] == ["@launcher.jsonl"]
