"""A local file is replaced whole, a signal removes its parts, and a bar shows the progress."""

from __future__ import annotations

import asyncio
import errno
import io
import signal
from contextlib import suppress
from pathlib import Path

import pytest

from nodes.files.clients import localfiles
from nodes.files.clients.localfiles import BAR_STEP_BYTES, no_parts_after_signals, part_of, progress_bar, whole_file
from tests.nodes.files.differential import fill_local, local_tree
from tests.nodes.files.timed import elapsed_s, timed


@pytest.mark.parametrize("keep_part", [False, True])
def test_a_whole_file_replaces_the_file_behind_a_link_with_its_mode(tmp_path: Path, keep_part: bool) -> None:
    fill_local(tmp_path, {"/file": b"old", "/link": "file"})
    (tmp_path / "file").chmod(0o440)

    with whole_file(tmp_path / "link", keep_part=keep_part) as file:
        file.write(b"new")

    assert local_tree(tmp_path) == {"/file": b"new", "/link": "file"}
    assert (tmp_path / "file").stat().st_mode & 0o777 == 0o440


@pytest.mark.parametrize(("number", "name"), [(errno.ENOSPC, "other"), (errno.EIO, None)])
def test_an_error_that_is_not_about_the_written_file_keeps_its_name(tmp_path, number, name):
    with pytest.raises(OSError) as raised, whole_file(tmp_path / "file"):
        raise OSError(number, "failed", name)

    assert raised.value.filename == name


def test_a_signal_removes_the_parts_that_no_resume_needs_and_an_ignored_signal_stays_so(tmp_path, monkeypatch):
    handlers = {signal.SIGTERM: signal.SIG_DFL, signal.SIGHUP: signal.SIG_IGN}
    raised = []
    with monkeypatch.context() as patch:
        patch.setattr(signal, "getsignal", handlers.get)
        patch.setattr(signal, "signal", handlers.__setitem__)
        patch.setattr(signal, "raise_signal", raised.append)
        with (
            suppress(EOFError),
            no_parts_after_signals(),
            whole_file(tmp_path / "a"),
            whole_file(tmp_path / "b", keep_part=True),
        ):
            assert handlers[signal.SIGHUP] == signal.SIG_IGN
            handlers[signal.SIGTERM](signal.SIGTERM, None)
            assert (list(tmp_path.iterdir()), raised) == ([part_of(tmp_path / "b")], [signal.SIGTERM])
            raise EOFError


def test_another_thread_than_the_main_one_leaves_the_signals_alone() -> None:
    def handler_within() -> object:
        with no_parts_after_signals():
            return signal.getsignal(signal.SIGTERM)

    assert asyncio.run(asyncio.to_thread(handler_within)) == signal.getsignal(signal.SIGTERM)


@timed
async def test_a_piece_wakes_its_consumer_at_once():
    queue = localfiles.ThreadQueue(b"")
    asyncio.get_running_loop().call_later(0.125, queue.send, b"1")
    asyncio.get_running_loop().call_later(0.25, queue.end)

    assert [(piece, elapsed_s()) async for piece in queue.pieces()] == [(b"1", 0.125)]


def test_a_bar_is_drawn_after_each_step_and_at_the_end_unless_it_is_quiet(monkeypatch: pytest.MonkeyPatch) -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    terminal = Terminal()
    monkeypatch.setattr("sys.stderr", terminal)
    monkeypatch.setenv("TERM", "xterm")
    drawn = []

    with progress_bar("a", BAR_STEP_BYTES + 2) as show, progress_bar("b", None, quiet=True) as nothing:
        for done in (0, *range(BAR_STEP_BYTES - 1, BAR_STEP_BYTES + 4)):
            show(done)
            drawn.append(terminal.getvalue().count("\ra ["))

    assert (drawn, nothing) == ([1, 1, 2, 2, 3, 3], None)
