"""The effect, the exit code and the output of `zactor fs put`, `get`, `cp`, `mv` and `rm`."""

from __future__ import annotations

import io
import os
import re
from pathlib import Path

import pytest

from nodes.files import operations as op
from nodes.files.clients import cli_transfers
from nodes.files.clients.cli_transfers import CopyOptions
from tests.nodes.files.differential import fill_local, local_tree
from tests.nodes.files.test_fsspec_effects import TREE, effect_of, files  # noqa: F401 - a fixture
from zactor.errors import UserError
from zactor.replication.messages import Query

# ruff: noqa: F811 - the parameter is that fixture


@pytest.fixture
def run(files, tmp_path, monkeypatch):
    """Runs a command, such as `get -r /d n`, in a local folder with the content of the file system."""
    fill_local(tmp_path, TREE)
    monkeypatch.chdir(tmp_path)

    def run(line: str) -> int:
        verb, *words = line.split()
        *sources, to = paths = [word for word in words if word not in ("-r", "-q", "--resume")]
        options = CopyOptions("-r" in words, "--resume" in words, "-q" in words)
        if verb == "remove":
            return files.run(lambda client: cli_transfers.remove(client, paths, recursive=options.recursive))
        flags = [] if verb == "move" else [options]
        return files.run(lambda client: getattr(cli_transfers, verb)(client, sources, to, *flags))

    return run


@pytest.mark.parametrize(
    ("line", "code", "effect", "words"),
    [
        ("get /d /ld /f e", 1, "/e/f=f", "/d is a folder; add -r to fetch"),
        ("get /f z/n", 2, "", "z/n: No such file"),
        ("get -r /d/s n/", 0, "/n/ /n/y=y", ""),
        ("get -r /ld /no e", 0, "/e/ld>d /e/no>-", ""),
        ("copy /d /ld /f /e", 1, "/e/f=f", "/ld is a folder; add -r to copy"),
        ("copy -r /d/s /ld /e", 0, "/e/ld>d /e/s/ /e/s/y=y", ""),
        ("put z f /e", 2, "/e/f=f", "z: No such file"),
        ("put -r d/s ld /e", 0, "/e/ld>d /e/s/ /e/s/y=y", ""),
        ("put f f /e", 0, "/e/f=f", ""),
        ("put f /no", 1, "", "is a broken link"),
        ("move /z /d/s /e", 1, "-/d/s -/d/s/y /e/s/ /e/s/y=y", "/z"),
        ("remove /e /ld /f", 1, "-/f -/ld", "/e is a folder; add -r to remove"),
        ("remove -r /d/s/ /f", 0, "-/f -/d/s -/d/s/y", ""),
        ("remove -r /", 0, " ".join(f"-{path}" for path in TREE), ""),
    ],
)
def test_a_command_does_what_it_can_and_names_the_rest(files, run, capsys, line, code, effect, words):
    codes = []
    tree = (lambda: local_tree(Path.cwd())) if line.startswith("get") else files.tree

    assert (effect_of(lambda: codes.append(run(line)), tree), codes) == (effect, [code])
    printed = capsys.readouterr().err
    assert words in printed if words else not printed


def test_a_folder_that_is_named_twice_brings_the_files_that_have_come_meanwhile(files, run):
    def fill(_server, message):
        if isinstance(message, Query) and isinstance(op.decode_question(message.body), op.GetPage):
            files.cluster.own(op.Create("/e/a"), op.Create("/e/b"))

    files.cluster.after = fill

    assert (run("get -r /e /e d"), local_tree(Path("d/e"))) == (0, {"/a": b"", "/b": b""})


def test_a_file_is_not_fetched_into_a_missing_folder(run):
    with pytest.raises(UserError, match="n/ is not a folder"):
        run("get /f n/")


@pytest.mark.parametrize(
    ("line", "last"),
    [
        ("put f /n", "/n [#] 100% 1B"),
        ("put - /n", "/n 3B"),
        ("put -r d /n", "/n 2B"),
        ("get /f n", "/f [#] 100% 1B"),
        ("get -r /d n", "/d 2B"),
        *((line, "") for line in ("put -q f /n", "put -r -q d /n", "get -q /f n")),
    ],
)
def test_a_bar_shows_the_bytes_and_for_a_single_file_their_share(run, monkeypatch, line, last):
    terminal = io.StringIO()
    monkeypatch.setattr("sys.stderr", terminal)
    monkeypatch.setattr("nodes.files.clients.localfiles.takes_escapes", lambda _stream: True)
    monkeypatch.setattr("nodes.files.clients.localfiles.BAR_STEP_BYTES", 1)
    reading, writing = os.pipe()
    os.write(writing, b"abc")
    os.close(writing)
    with open(reading) as pipe:
        monkeypatch.setattr("sys.stdin", pipe)
        assert run(line) == 0

    drawn = ["", *re.findall("\r(.+?)\x1b", terminal.getvalue())]
    assert re.sub("#+", "#", drawn[-1]) == last
