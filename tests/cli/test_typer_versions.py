"""A command line means the same under each version of typer. `project/test_unpinned.py` runs this file with each."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Annotated

import pytest
import typer

from zactor.cli.parsing import typer_internals
from zactor.cli.parsing.invocation import read_invocation
from zactor.errors import UserError

app = typer.Typer()


@app.command()
def echo(
    words: Annotated[list[str] | None, typer.Argument()] = None,
    target: Annotated[Path | None, typer.Option(envvar=["ECHO_TARGET", "ECHO_TO"])] = None,
    sources: list[Path] | None = None,
    report: typer.FileTextWrite | None = None,
    name: str = "ada",
    count: Annotated[int, typer.Option(min=1, max=3)] = 2,
    share: float = 0.5,
    pair: tuple[int, int] = (0, 0),
    loud: bool = False,
):
    return repr(locals())


@pytest.mark.parametrize(
    "line", ["", "a b --name=", "--target a/../b --sources x", "--count 1 --share 1", "--count 3 --loud --pair 1 2"]
)
def test_a_shipped_command_gets_the_values_that_typer_would_give(line):
    ours, typers = (typer_internals.command_of(app, is_shipped=each) for each in (True, False))

    assert ours.main(line.split(), standalone_mode=False) == typers.main(line.split(), standalone_mode=False)


@pytest.mark.parametrize("flag", ["--target", "--sources", "--report"])
def test_a_url_is_refused_only_where_the_type_is_a_path(flag):
    command = typer_internals.command_of(app, is_shipped=False)

    assert read_invocation(command, ["--name", "s3://a", "--pair", "1", "2"]).value("--name") == "s3://a"
    with pytest.raises(UserError, match="is a URL"):
        read_invocation(command, [flag, "s3://a"])


@pytest.mark.parametrize(
    ("line", "code", "text"),
    [
        ("kv put site http://127.0.0.1/", 5, "no topology is running"),
        ("ps --dir s3://a", 2, "s3://a is a URL"),
        ("up --http 0", 2, "'--http': 0 is not in the range 1<=x<=65535"),
        ("up --http 65536", 2, "65536 is not in the range"),
        ("up --http 1.0", 2, "'1.0' is not a valid int"),
        ("restart --timeout", 2, "requires an argument"),
        ("ask", 2, "missing argument 'NODE'"),
        ("ask b get --n 3", 2, "write a field of the message as n=VALUE"),
        ("ask b get --jsno", 2, "--json"),
        ("down t.yaml", 2, "write: -t t.yaml"),
        ("kv status t.yaml", 2, "write: -t t.yaml"),
        ("help --help", 0, "[OPTIONS] [TOPIC...]\n"),
        ("help --help", 0, "  TOPIC...  A page"),
        ("kv lock --help", 0, " [-- COMMAND...]\n"),
    ],
)
def test_errors_and_help_have_the_same_words(alone, line, code, text):
    done = alone.command(f"zactor {line}")

    assert done.code == code
    assert text in done.out + done.err


def test_commands_run_without_typers_parser_and_drop_no_target(alone, monkeypatch):
    monkeypatch.setattr(typer_internals, "copy", None)  # an AttributeError, as from a name that typer has removed

    assert "no topology is running" in alone.command("zactor kv get site").err
    assert "write -t after the whole command" in alone.command("zactor runs -t other prune").err


@pytest.mark.costly
def test_a_frequent_command_does_not_load_pydantic(alone):
    lines = [["ps", "--dir", "."], ["ask", "b", "get", "n=3"], ["kv", "range", "a", "--limit", "3"]]
    code = f"import sys; from zactor.cli.main import run; print(*map(run, {lines}), 'pydantic' in sys.modules)"

    done = subprocess.run([sys.executable, "-c", code], cwd=alone.folder, env=alone.environment, capture_output=True)

    assert done.stdout == b"5 5 5 False\n"


@pytest.mark.costly
@pytest.mark.parametrize(("version", "need"), [("0.18.0", "0.23 or newer"), ("0.24.0", "below 0.24")])
def test_a_library_that_breaks_a_command_is_named_with_the_fix(alone, version, need):
    (alone.folder / "msgspec.py").touch()
    (alone.folder / f"msgspec-{version}.dist-info").mkdir()

    done = alone.shell("PYTHONPATH=. zactor ps")

    assert done.code == 1
    assert f"needs msgspec {need}, and {version} is installed" in done.err
    assert done.err.endswith("'msgspec>=0.23,<0.24'\n")
    assert "Traceback" not in done.err
