"""Long reading shows its progress on a terminal, and nowhere else."""

from __future__ import annotations

import io
import threading
from types import SimpleNamespace

import pytest

from zactor.cli.output.reading_progress import reading_progress

LONG_AGO = SimpleNamespace(opened_ns=0, cache=SimpleNamespace(read_bytes=1234 * 10**6))


class Screen(io.StringIO):
    def __init__(self, *, is_terminal):
        super().__init__()
        self.isatty = lambda: is_terminal
        self.has_text = threading.Event()

    def flush(self):
        self.has_text.set()


def test_a_terminal_shows_the_megabytes_and_is_cleared_also_after_an_error(monkeypatch, capsys):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr("sys.stderr", screen := Screen(is_terminal=True))

    def fail():
        with reading_progress(LONG_AGO):
            assert screen.has_text.wait(60)
            raise LookupError

    with pytest.raises(LookupError):
        fail()

    assert screen.getvalue().startswith("\rreading the recordings: 1,234 MB in ")
    assert screen.getvalue().endswith("\r\x1b[K")
    assert capsys.readouterr().out == ""


def test_a_pipe_gets_no_progress(monkeypatch):
    monkeypatch.setattr("sys.stderr", screen := Screen(is_terminal=False))

    with reading_progress(LONG_AGO):
        assert not screen.has_text.wait(0.15)
