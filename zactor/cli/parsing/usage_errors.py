"""The words for a command line that typer has refused."""

from __future__ import annotations

import typer

from zactor.cli.parsing.typer_internals import is_option, unknown_flag
from zactor.values.secrets.urls import masked
from zactor.values.texts.text import did_you_mean


def usage_error(problem: typer.TyperException) -> str:
    """Return what to print for a usage error. A group that is called without a command shows its help."""
    text = masked(problem.format_message()).rstrip(".")
    context: typer.Context | None = getattr(problem, "ctx", None)
    if context is None:
        return f"zactor: {text}"
    if "\n" in text:
        return text
    flag = unknown_flag(problem)
    if _may_be_field(flag, context):
        text = masked(f"no such option: {flag}; write a field of the message as {flag[2:].replace('-', '_')}=VALUE")
    return f"zactor: {text[:1].lower()}{text[1:]}; see: {context.command_path} --help"


def _may_be_field(flag: str, context: typer.Context) -> bool:
    """Return whether the command takes fields, and an unknown flag resembles none of the command's flags."""
    parameters = context.command.params
    if not flag.startswith("--") or not any(each.metavar == "FIELD=VALUE..." for each in parameters):
        return False
    known = [name[2:] for each in parameters if is_option(each) for name in each.opts]
    return not did_you_mean(flag[2:], known)
