"""No text that a command prints can steer the terminal, and a pipe gets the exact text."""

from __future__ import annotations

import io
import json
import sys
from contextlib import redirect_stderr, redirect_stdout

import pytest
import typer

from zactor.cli.main import _terminal_for
from zactor.values.texts.terminal_guard import guarded_terminal, redraw_line, unguarded

TEXT = "é\x1b[8m\x1b]0;x\x07\r\x9b\u202e"
ESCAPED = r"é\x1b[8m\x1b]0;x\x07\r\u009b\u202e"

WAYS = {
    "print": lambda: print(TEXT, end=""),
    "echo": lambda: typer.echo(TEXT, nl=False, err=True, color=True),
    "single bytes": lambda: sys.stdout.buffer.writelines(bytes([byte]) for byte in TEXT.encode()),
}


def shown(write, *, is_terminal=True, guard=guarded_terminal, **options):
    screen = io.BytesIO()
    screen.isatty = lambda: is_terminal
    stream = io.TextIOWrapper(screen, "utf-8", write_through=True)
    with redirect_stdout(stream), redirect_stderr(stream), guard(**options):
        write()
    return screen.getvalue().decode()


@pytest.mark.parametrize("way", WAYS)
def test_only_a_terminal_gets_escapes(way):
    assert shown(WAYS[way]) == ESCAPED
    assert shown(WAYS[way], is_terminal=False) == TEXT


def test_json_keeps_its_value():
    assert json.loads(shown(lambda: print(json.dumps(TEXT + "\x7f", ensure_ascii=False)))) == TEXT + "\x7f"


def test_a_file_from_windows_shows_its_lines_and_its_other_bytes():
    assert shown(lambda: sys.stdout.buffer.write(b"a\tb\r\n\x9b\r\n")) == "a\tb\n\\x9b\n"


def test_zactors_own_sequences_pass_in_their_order():
    def write():
        print("a", end="")
        unguarded(sys.stdout).write("\x1b[1m")
        redraw_line("b\x1b[2J")

    assert shown(write) == "a\x1b[1m\rb\\x1b[2J\x1b[K"


def test_simulated_actors_keep_their_colours_and_nothing_else():
    assert shown(lambda: print("\x1b[31m\x1b[8m"), keeps_colours=True) == "\x1b[31m\\x1b[8m\n"


def test_a_replay_under_pdb_is_guarded(monkeypatch):
    monkeypatch.delenv("PYTHONBREAKPOINT", raising=False)

    assert shown(WAYS["print"], guard=_terminal_for, name="replay", flags=["--pdb"]) == ESCAPED


@pytest.mark.costly
@pytest.mark.live
def test_an_answer_is_escaped_for_a_terminal_and_exact_in_a_pipe(stage, terminal):
    line = r"zactor ask greeter Greet name=$'\e[31m'"

    assert terminal(line).until(lambda text: "\n" in text) == "Hello, \\x1b[31m!\r\n"
    assert stage.shell(line).out == "Hello, \x1b[31m!\n"
