"""A group of flags stands for its fields, on the command line and in a call."""

from __future__ import annotations

from pathlib import Path

from typer.testing import CliRunner

from zactor.cli import ONLY, Commands, JsonOption, TopologyFlags


def test_a_command_takes_a_group_of_flags_from_the_command_line_and_from_a_call(monkeypatch):
    monkeypatch.delenv("ZACTOR_DIR", raising=False)
    app, calls = Commands(), []

    @app.command()
    def show(key: str, flags: TopologyFlags = ONLY, as_json: JsonOption = False) -> None:
        calls.append((key, *flags, as_json))

    CliRunner().invoke(app, ["a", "-t", "shop", "--dir", "there", "--json"], catch_exceptions=False)
    CliRunner().invoke(app, ["b"], catch_exceptions=False)
    show("c", "shop", None, True)
    show("d", folder=Path("here"))

    assert calls == [
        ("a", "shop", Path("there"), True),
        ("b", None, None, False),
        ("c", "shop", None, True),
        ("d", None, Path("here"), False),
    ]
