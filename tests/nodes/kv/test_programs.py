"""The programs of a command under a lock are all found, and the words of `elect` are told apart."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import typer

from nodes.kv.cli import app

pytestmark = pytest.mark.costly

WAIT = """\
import os, signal, sys
from nodes.kv.cli_lock import LockedCommand
signal.signal(signal.SIGHUP, signal.SIG_DFL)
command = LockedCommand(["sh", "-c", sys.argv[1]], dict(os.environ))
command.all_ended(lambda pids: None)
print(command.code(), *sorted(os.listdir()))
"""


@pytest.mark.parametrize(("end", "code"), [("exit 3", "3"), ("kill -HUP $$", "129")])
def test_a_command_has_ended_when_all_that_it_started_has(tmp_path: Path, end: str, code: str) -> None:
    late = "sh -c 'sleep 0.3; touch {}' > /dev/null &"
    script = f"{late.format('plain')} env -i {late.format('unmarked')} setsid env -i {late.format('daemon')} {end}"

    done = subprocess.run(
        [sys.executable, "-c", WAIT, script], cwd=tmp_path, capture_output=True, text=True, check=True
    )

    assert done.stdout.split() == [code, "daemon", "plain", "unmarked"]


@pytest.mark.parametrize(
    ("words", "has_own_value"),
    [
        ("boss -- echo hi", False),
        ("boss --ttl 5s -- echo hi", False),
        ("boss me -- echo hi", True),
        ("-- boss me echo hi", True),
    ],
)
def test_the_words_behind_two_dashes_are_the_command_of_an_election(words: str, has_own_value: bool) -> None:
    elect = typer.main.get_command(app).commands["elect"]

    found = elect.make_context("elect", words.split()).params

    assert (found["name"], tuple(found["command"]), found["value"] == "me") == ("boss", ("echo", "hi"), has_own_value)
