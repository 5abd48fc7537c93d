"""The entry point of `zactor`: finds the command, runs it, and turns its errors into exit codes.

A command's module is imported only when the command is called, because importing all would make each start slow.
"""

from __future__ import annotations

import atexit
import codecs
import errno
import functools
import gc
import importlib
import inspect
import io
import itertools
import os
import re
import sys
from collections.abc import Collection
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Any, NoReturn

import typer
from typer.core import TyperCommand, TyperGroup

from zactor.cli.hash_seed import fix_hash_seed
from zactor.cli.parsing.typer_internals import command_of
from zactor.errors import AskTimeout, Refused, UserError, ZactorError
from zactor.live.interpreter.arguments import take_arguments
from zactor.live.interpreter.collector import uncollected
from zactor.live.interpreter.exit import end_after
from zactor.seams import missing_platform
from zactor.system.support import require_linux_or_macos, require_unix
from zactor.topology.plugins import unimported
from zactor.version import VERSION

_GROUPS = {
    "Learn and set up": "new help kinds schema doctor completion",
    "Run a topology": "up down ls check graph save restore hold export key",
    "Work with nodes": "ps top start stop restart kill ask send state workflow",
    "Find out what happened": "logs runs lost trace why replay view diagram diff",
    "Test with faults": "sim chaos fault judge",
}
"""All commands, under their headings in `--help`. Commands of kinds come last."""

_TITLES = {name: title for title, names in _GROUPS.items() for name in names.split()}

_OF_PLATFORM = ("state", "workflow")
"""Commands that have a heading above, and come from the platform's table `COMMANDS`."""

_OF_SYSTEMS = ("balancer", "fs", "kv", "paxos", "raft", "time")
"""The commands of the shipped systems. Any other command of a plugin runs as under typer, also one below `nodes`."""

_SHARED = {"topology": "up down ls check graph", "lifecycle": "start stop restart kill"}
_MODULES = {name: name for name in _TITLES if name not in _OF_PLATFORM}
_MODULES |= {name: module for module, names in _SHARED.items() for name in names.split()}
_MODULES |= {"restore": "save", "send": "ask", "schema": "kinds"}
"""The module of each command of the core, in `zactor.cli.commands`."""

_STARTING = ("up", "chaos")
"""Commands that start processes, and so need Linux or macOS."""

_ABOUT_ZACTOR = (["--help"], ["--version"])
"""Command lines that call no command."""

COMPLETE = "ZACTOR_COMPLETE"
"""The environment variable that a shell sets when it asks for completions; see `zactor.cli.commands.completion`."""


class _LazyGroup(TyperGroup):
    """The root group. It imports a command's module when the command is looked up."""

    owns_process = False
    """Whether this process only runs one command, and then ends."""

    def list_commands(self, _context: Any) -> list[str]:
        return _in_order([*_MODULES, *_of_plugins()])

    def get_command(self, _context: Any, name: str) -> Any:
        with uncollected():
            found = self._load(name)
            if _LazyGroup.owns_process:
                gc.freeze()  # else the next collection would search all that was imported
        return found

    def _load(self, name: str) -> Any:
        if name in _MODULES:
            app = _command_of(importlib.import_module(f"zactor.cli.commands.{_MODULES[name]}").app)
            return getattr(app, "commands", {}).get(name, app)  # an app with one command is that command
        shipped = unimported.platform_commands().get(name) or unimported.shipped_commands().get(name)
        where = shipped or unimported.installed_commands().get(name)
        if where is None:
            return None
        from zactor.topology.plugins import registry

        found = registry.load(where, None)
        group = _command_of(found, is_shipped=False) if _is_of_users(name) else _command_of(found)
        group.name = name
        return group

    def format_commands(self, _context: Any, formatter: Any) -> None:
        """List the commands under their headings in `--help`, without importing them."""
        commands = stand_ins()
        width = max(map(len, commands))
        groups: dict[str, list[tuple[str, str]]] = {}
        for name, each in commands.items():
            row = (name.ljust(width), each.get_short_help_str(sys.maxsize))
            groups.setdefault(_TITLES.get(name, "Use a system"), []).append(row)
        for title, rows in groups.items():
            with formatter.section(title):
                formatter.write_dl(rows)

    def resolve_command(self, context: Any, words: list[str]) -> Any:
        if self.get_command(context, words[0]) is None and not words[0].startswith("-"):
            from zactor.topology.plugins.registry import did_you_mean

            if words[0] in _OF_PLATFORM:
                raise missing_platform(f"the command {words[0]!r}")
            known = self.list_commands(context)
            hint = did_you_mean(words[0], known) or f" The commands are: {', '.join(known)}."
            raise UserError(f"there is no command {words[0]!r}.{hint}")
        return super().resolve_command(context, words)


def stand_ins() -> dict[str, TyperCommand]:
    """Return a stand-in for each command, which has only its help. The help is read from source files."""
    texts = {name: _help_of(name) for name in _MODULES}
    for name, where in _of_plugins().items():
        texts[name] = unimported.help_of(where) or f"Commands of {where.partition(':')[0]}."
    return {name: TyperCommand(name, help=texts[name]) for name in _in_order(texts)}


def _in_order(names: Collection[str]) -> list[str]:
    """Return the commands that have a heading in the order of `--help`, and then the other commands."""
    return [name for name in _TITLES if name in names] + [name for name in names if name not in _TITLES]


def _of_plugins() -> dict[str, str]:
    """Return the import path of each command of a plugin, sorted by name. If names clash, zactor's own command wins."""
    found = unimported.installed_commands() | unimported.shipped_commands() | unimported.platform_commands()
    return {name: found[name] for name in sorted(found) if name not in _MODULES}


def _help_of(name: str) -> str:
    """Return the docstring of one of the core's commands."""
    file = Path(__file__).with_name("commands") / f"{_MODULES[name]}.py"
    found = re.search(rf'^def {name}\(.*?^    """(.*?)"""', file.read_text("utf-8"), re.DOTALL | re.MULTILINE)
    assert found is not None, f"{file} has a function {name} with a docstring"
    return inspect.cleandoc(found[1])


@functools.cache
def _command_of(found: typer.Typer, is_shipped: bool = True) -> Any:
    return command_of(found, is_shipped=is_shipped)


def _is_of_users(name: str) -> bool:
    """Return whether the first word of a command line is neither a flag nor one of zactor's own commands."""
    return bool(name) and not name.startswith("-") and name not in _TITLES and name not in _OF_SYSTEMS


def _exit_code(result: object, **_flags: object) -> int:
    """Return the exit code for the result of a command. Only a number is one: `True` does not mean a failure."""
    return result if isinstance(result, int) and not isinstance(result, bool) else 0


app = typer.Typer(
    cls=_LazyGroup,
    invoke_without_command=True,
    result_callback=_exit_code,
    add_completion=False,
    pretty_exceptions_enable=False,
    rich_markup_mode=None,
)


@app.callback()
def zactor(
    context: typer.Context,
    version: bool = typer.Option(False, "--version", help="Show the version."),
) -> None:
    """Run topologies of actors, send them messages, and find out what they did."""
    if version:
        if context.invoked_subcommand is not None:
            raise UserError(
                f"--version cannot be used with a command; to run {context.invoked_subcommand!r}, leave out --version"
            )
        typer.echo(f"zactor {VERSION}")
        raise typer.Exit
    if context.invoked_subcommand is None:
        from zactor.cli.common import USAGE

        typer.echo(context.get_help(), err=True)
        raise typer.Exit(USAGE)


def command() -> NoReturn:
    """Run `main`, and end the process. This is the entry point of the `zactor` script."""
    fix_hash_seed()
    name = "".join(sys.argv[1:2])
    if _is_of_users(name) or name == "judge" or (name == "up" and "--inline" in sys.argv):
        atexit.register(gc.unfreeze)
        main()  # Python itself ends this process, and so closes the files that the user's code has left open
    _LazyGroup.owns_process = True
    end_after(_main_with_guarded_exit if name in ("sim", "replay") else main)


def _main_with_guarded_exit() -> None:
    try:
        main()
    finally:
        if (effects := sys.modules.get("zactor.sim.guards.effects")) is not None:
            effects.guard_exit()


def show_all(stream: object) -> None:
    """Make a stream that is not UTF-8 print an escape for each character that it cannot encode."""
    if isinstance(stream, io.TextIOWrapper) and codecs.lookup(stream.encoding).name != "utf-8":
        codecs.register_error("zactor.escape", _escaped)
        stream.reconfigure(errors="zactor.escape")


def _escaped(error: UnicodeError) -> tuple[str, int]:
    """Write characters as JSON does, so that the output of `--json` keeps its values."""
    import json

    assert isinstance(error, UnicodeEncodeError), "the stream is only written"
    quoted = json.dumps(error.object[error.start : error.end])
    return quoted[1:-1], error.end


def main() -> None:
    """Run the command line. Ends the process with one of the exit codes of `zactor.cli.common`."""
    code = 1
    _open_closed_streams()
    show_all(sys.stdout)
    show_all(sys.stderr)
    arguments = take_arguments()
    try:
        code = complete(arguments) if COMPLETE in os.environ else run(arguments)
        sys.stdout.flush()
    except KeyboardInterrupt:
        code = 130  # Ctrl-C came while modules were being imported
    except OSError as problem:
        code = 1
        if problem.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG):
            _say(f"cannot write: {problem.strerror}", code)
        elif not isinstance(problem, BrokenPipeError):  # the reader has gone, as in `zactor logs | head -1`
            raise
        # Discard the buffered output: flushing it at the exit would fail again.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    except Exception as problem:
        from zactor.topology.plugins.libraries import blame_libraries

        if not (cause := blame_libraries(problem)):
            raise
        _say(cause, code)
    sys.exit(code)


def _open_closed_streams() -> None:
    """Exit if standard output is closed, as by `>&-`. Open `/dev/null` for a closed standard input or error."""
    for name, mode in (("stdin", "r"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode))  # noqa: SIM115 - for the life of the process
    if sys.stdout is None:
        sys.exit(_say("nothing was done: standard output is closed; to discard it, write > /dev/null", 1))


def complete(words: list[str]) -> int:
    """Print the completions of the last word for a shell, and return the exit code."""
    from zactor.cli.commands.completion import print_candidates

    print_candidates(_command_of(app), words)
    return 0


def run(arguments: list[str]) -> int:
    """Run one command line in this process, print its error if it fails, and return its exit code."""
    if arguments in _ABOUT_ZACTOR:
        return _about_zactor(arguments)
    try:
        require_unix()  # before the imports below, which Windows cannot do
        if arguments and arguments[0] in _STARTING and "--help" not in arguments:
            require_linux_or_macos()
    except UserError as problem:
        return _say(str(problem), 1)
    from zactor.cli.common import DEADLINE, FAILED, INTERRUPTED, NOT_RUNNING, OK, USAGE, what_to_do
    from zactor.live.home.folders import AlreadyRunning, Late, NotRunning, Unreachable
    from zactor.topology.diagnostics import TopologyError
    from zactor.values.texts.text import harmless

    try:
        _to_cluster(arguments)
        code = _invoke(arguments)
    except typer.TyperException as problem:
        from zactor.cli.parsing.usage_errors import usage_error

        sys.stderr.write(f"{harmless(usage_error(problem))}\n")
        return USAGE
    except (typer.Abort, KeyboardInterrupt):
        return INTERRUPTED
    except NotRunning as problem:
        return _say(str(problem), NOT_RUNNING)
    except AlreadyRunning as problem:
        return _say(what_to_do(problem), FAILED)
    except Late as problem:
        return _say(str(problem), DEADLINE)
    except Unreachable as problem:
        return _say(str(problem), FAILED)
    except TopologyError as problem:
        count = len(problem.diagnostics)
        sys.stderr.write(f"{harmless(str(problem))}\n")  # as compilers do it, so that an editor finds the places
        files = ", ".join(dict.fromkeys(each.file for each in problem.diagnostics))
        return _say(f"{'one error' if count == 1 else f'{count} errors'} in {files}", USAGE)
    except UserError as problem:
        return _say(str(problem), USAGE)
    except AskTimeout as problem:
        return _say(f"AskTimeout: {problem}", DEADLINE)
    except Refused as problem:
        return _say(str(problem), FAILED)
    except ZactorError as problem:
        return _say(f"{type(problem).__name__}: {problem}{_actors_traceback(problem)}", FAILED)
    except OSError as problem:
        if problem.filename is None and not _has_folder():
            return _say('the current folder was removed; go to another one, or to the new one by: cd "$PWD"', FAILED)
        if problem.filename is None:
            raise
        return _say(f"{problem.filename}: {problem.strerror}", FAILED)
    return code if isinstance(code, int) else OK


def _actors_traceback(problem: ZactorError) -> str:
    """Return the lines that show where a handler has raised, to stand below the error; or ""."""
    from zactor.clients.tracebacks import ActorTraceback

    lines = problem.__cause__.text.splitlines() if isinstance(problem.__cause__, ActorTraceback) else []
    return "".join(f"\n    {line}" for line in lines)


def _has_folder() -> bool:
    try:
        return bool(os.getcwd())
    except FileNotFoundError:
        return False


def _invoke(arguments: list[str]) -> object:
    """Warn of flags that have no effect, call the command, and return its result."""
    from zactor.cli.common import say
    from zactor.cli.parsing.invocation import CURRENT, read_invocation
    from zactor.live.home.folders import command_name

    root = _command_of(app)
    invocation = read_invocation(root, arguments)
    for line in invocation.ignored():
        say(line)
    before = CURRENT.set(invocation)
    try:
        with _terminal_for(invocation.command.partition(" ")[0], invocation.given):
            return root.main(invocation.words, prog_name=command_name(), standalone_mode=False)
    finally:
        CURRENT.reset(before)


def _terminal_for(name: str, flags: Collection[str]) -> AbstractContextManager[None]:
    """Return the guard of the terminal. A plugin, the user's own debugger and inline actors may draw on it."""
    from zactor.values.texts.terminal_guard import guarded_terminal

    runs_actors = name in ("sim", "replay")
    has_debugger = runs_actors and os.environ.get("PYTHONBREAKPOINT", "") not in ("", "0")
    if _is_of_users(name) or has_debugger or "--inline" in flags:
        return nullcontext()
    return guarded_terminal(keeps_colours=runs_actors)


def _about_zactor(arguments: list[str]) -> int:
    """Print the help or the version, without the slow imports that `run` needs for the errors of commands."""
    name = os.environ.get("ZACTOR_COMMAND", "zactor")  # as `command_name` does, whose module is slow to import
    return _command_of(app).main(arguments, prog_name=name, standalone_mode=False) or 0


def _to_cluster(words: list[str]) -> None:
    """If the line has `-t kubernetes:...`, replace this process by a `kubectl` that runs the line in the cluster."""
    for index, word in enumerate(itertools.takewhile("--".__ne__, words)):
        end = index + (2 if word in ("-t", "--topology") else 1)
        if found := re.fullmatch(r"(?:-t|--topology=?)kubernetes:(.*)", "".join(words[index:end])):
            from zactor.cli.pods import run_there

            run_there(found[1], words[:index] + words[end:])


def _say(text: str, code: int) -> int:
    from zactor.values.texts.text import harmless

    sys.stderr.write(f"zactor: {harmless(text)}\n")
    return code


if __name__ == "__main__":
    command()
