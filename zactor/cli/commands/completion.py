"""Shell completion: `zactor completion SHELL` prints a script, and the script asks `zactor` for candidates.

The shell calls `zactor` with the words up to the cursor and with `ZACTOR_COMPLETE` set. It gets one candidate per line,
and offers files if there is none. The candidates for a value follow from its metavar in the help: `NODE` is a node of
the running topology, and `KIND` is an installed kind. So a command that uses these metavars needs no further code.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import typer

from zactor.cli.parsing.typer_internals import is_option
from zactor.errors import UserError

app = typer.Typer()

BASH = """\
_zactor() {
    local word=${COMP_WORDS[COMP_CWORD]} found line
    found=$(ZACTOR_COMPLETE=1 "$1" "${COMP_WORDS[@]:1:COMP_CWORD-1}" "$word" 2>/dev/null)
    COMPREPLY=()
    [[ -n $found ]] || return 0
    while IFS= read -r line; do
        if ((BASH_VERSINFO[0] < 4)); then  # as on macOS: `--flag=value` is one word, and there is no compopt
            line=${line:${#word}-${#2}}
            [[ $line == *[=:] ]] || line="$line "
        elif [[ $line == *[=:] ]]; then
            compopt -o nospace
        fi
        COMPREPLY+=("$line")
    done <<<"$found"
}
complete -o default -F _zactor zactor bin/zactor
((BASH_VERSINFO[0] > 3)) || complete -o default -o nospace -F _zactor zactor bin/zactor
"""

ZSH = """\
#compdef zactor
_zactor() {
    local -a found
    found=("${(@f)$(ZACTOR_COMPLETE=1 "${words[1]}" "${(@)words[2,CURRENT-1]}" "${PREFIX}" 2>/dev/null)}")
    if [[ -n "${found[1]}" ]]; then
        compadd -S '' -- ${(M)found:#*[=:]}
        compadd -- ${found:#*[=:]}
        return 0
    else
        _files
    fi
}
compdef _zactor zactor bin/zactor
"""

FISH = """\
function __zactor
    set -l words (commandline -opc)
    set -l word (commandline -ct)
    env ZACTOR_COMPLETE=1 $words "$word" 2>/dev/null
end
complete -c zactor -a '(__zactor)'
"""

SHELLS = {"bash": BASH, "zsh": ZSH, "fish": FISH}

ANSWER_S = 1.0
"""Seconds for a node to describe its messages, while somebody waits at the keyboard."""

RUN_ALIAS = "latest"


@app.command()
def completion(
    shell: Annotated[str, typer.Argument(metavar="SHELL", help=f"One of {', '.join(SHELLS)}.")],
) -> None:
    """Print the shell script that completes zactor's commands.

    For bash: `eval "$(zactor completion bash)"` in ~/.bashrc; for zsh the same in ~/.zshrc, after compinit; for fish:
    `zactor completion fish > ~/.config/fish/completions/zactor.fish`.
    """
    if shell not in SHELLS:
        raise UserError(f"there is no completion for {shell!r}; the shells are {', '.join(SHELLS)}")
    sys.stdout.write(SHELLS[shell])


class CompletionLine(NamedTuple):
    """The values that stand before the cursor, by their metavars."""

    values: dict[str, str]

    def get(self, *names: str) -> str | None:
        """Return the value of the first of these metavars that was given."""
        return next((self.values[name] for name in names if name in self.values), None)


def print_candidates(root: Any, words: list[str]) -> None:
    """Print the completions of the last word, one per line. After any error, print nothing."""
    with contextlib.suppress(Exception):  # a traceback would garble the line that the user is typing
        for candidate in candidates(root, words):
            sys.stdout.write(f"{candidate}\n")


def candidates(root: Any, words: list[str]) -> list[str]:
    """Return the words that could complete the last word of a command line: commands, flags or values."""
    *before, word = _with_addresses(words) or [""]
    if words[-1:] != [word] and words:  # bash has split an address, and would add to its last part
        return []
    flag, equals, value = word.partition("=")
    if flag.startswith("--") and equals:
        return [f"{flag}={each}" for each in candidates(root, [*before, flag, value])]
    if word == "=":  # bash takes `--flag=value` for three words
        word = ""
    command, line, awaited, arguments = _walk(root, before)
    if awaited is not None:
        found = _values(awaited, line)
    elif word.startswith("-"):
        found = [flag for each in command.params for flag in each.opts if flag.startswith("-")]
    elif hasattr(command, "list_commands"):
        found = command.list_commands(typer.Context(command))
    else:
        found = _values(arguments[0], line) if arguments else []
    return [each for each in dict.fromkeys(found) if each.startswith(word)]


def _with_addresses(words: list[str]) -> list[str]:
    """Return the words with each address joined again, which bash splits in three: `carts`, `:` and `ada`."""
    joined: list[str] = []
    for index, word in enumerate(words):
        if joined and word and ":" in (word, words[index - 1]):
            joined[-1] += word
        else:
            joined.append(word)
    return joined


def _walk(command: Any, words: Iterable[str]) -> tuple[Any, CompletionLine, Any, list[Any]]:
    """Follow the words before the cursor to their command.

    Returns the command, the values given so far, the flag that waits for its value, and the arguments still to come.
    """
    line = CompletionLine({})
    awaited = None
    arguments = _arguments(command)
    for word in words:
        if word == "=":
            continue
        if awaited is not None:
            line.values[_name(awaited)] = word
            awaited = None
        elif word.startswith("-") and word != "-":
            flag, equals, value = word.partition("=")
            awaited = next((each for each in command.params if flag in each.opts and not each.is_flag), None)
            if awaited is not None and equals:
                line.values[_name(awaited)] = value
                awaited = None
        elif hasattr(command, "list_commands"):
            command = command.get_command(typer.Context(command), word)
            if command is None:
                raise UserError(f"there is no command {word!r}")
            arguments = _arguments(command)
        elif arguments:
            line.values.setdefault(_name(arguments[0]), word)
            if arguments[0].nargs == 1:
                arguments = arguments[1:]
    return command, line, awaited, arguments


def _arguments(command: Any) -> list[Any]:
    return [each for each in command.params if not is_option(each)]


def _name(parameter: Any) -> str:
    """Return a parameter's metavar, without the dots that mark it as repeatable."""
    return str(parameter.metavar or "").rstrip(".")


def _values(parameter: Any, line: CompletionLine) -> list[str]:
    find = VALUES.get(parameter.metavar)
    return [] if find is None else find(line)


# --- the candidates for each metavar
def _running(line: CompletionLine) -> tuple[Any, Any]:
    """Return the home and the lock file of the topology that the line selects."""
    from zactor.live.home.discovery import find_running

    folder = line.get("DIR")
    return find_running(line.get("NAME|FILE"), None if folder is None else Path(folder), "-t")


def _topologies(_line: CompletionLine) -> list[str]:
    from zactor.live.home.discovery import running

    return [home.name for home, _ in running()]


def _instances(line: CompletionLine) -> list[Any]:
    home, lock = _running(line)
    return list(home.read_run(lock.run).instances)


def _nodes(line: CompletionLine) -> list[str]:
    return [instance.name for instance in _instances(line)]


def _addresses(line: CompletionLine) -> list[str]:
    """Return the names of all instances, such as `store/0`, and of the nodes with shards: `NODE:` if keyed."""
    instances = _instances(line)
    return [*(f"{each.node}{':' if each.keyed else ''}" for each in instances if each.sharding), *_nodes(line)]


def _nodes_and_groups(line: CompletionLine) -> list[str]:
    """Return the names of all instances, such as `store/0`, and of the nodes that have replicas, such as `store`."""
    found = _nodes(line)
    return [*found, *(name.partition("/")[0] for name in found if "/" in name)]


def _patterns(line: CompletionLine) -> list[str]:
    """Return the names of all instances, such as `store/0`, and patterns for all replicas, such as `store/*`."""
    found = _nodes(line)
    return [*found, *(f"{name.partition('/')[0]}/*" for name in found if "/" in name)]


def _messages_of(line: CompletionLine) -> Mapping[str, Any]:
    import asyncio

    from zactor.cli.parsing.message_args import messages_of
    from zactor.kernel.queries.descriptions import described
    from zactor.topology.plugins.apart import ForeignCode, only_shipped

    node = line.get("NODE") or line.get("NODE:KEY") or ""
    instances = _instances(line)
    with contextlib.suppress(ForeignCode), only_shipped():
        by_name = {each.node: each for each in instances if each.sharding} | {each.name: each for each in instances}
        known = messages_of(node.partition(":")[0], by_name)
        return {name: described(message) for name, message in known.items()}
    from zactor.cli.asking import NodeAsker  # slow to import, and shipped kinds need no client
    from zactor.cli.client import TopologyClient

    async def asked() -> Mapping[str, Any]:
        async with TopologyClient(_running(line)[0]) as client:
            return await NodeAsker(client, node, ANSWER_S).messages()

    return asyncio.run(asked())


def _messages(line: CompletionLine) -> list[str]:
    return sorted(_messages_of(line))


def _fields(line: CompletionLine) -> list[str]:
    message = _messages_of(line)[line.get("MESSAGE") or ""]
    return [f"{field.name}=" for field in message.fields]


def _runs(line: CompletionLine) -> list[str]:
    return [*reversed(_running(line)[0].runs()), RUN_ALIAS]


def _kinds(_line: CompletionLine) -> list[str]:
    from zactor.topology.plugins import registry
    from zactor.topology.plugins.apart import apart

    return apart(registry.names)


def _topics(_line: CompletionLine) -> list[str]:
    from zactor.cli.commands.help import topics

    return topics()


def _modes(_line: CompletionLine) -> list[str]:
    from zactor.topology.model import RECORDS

    return list(RECORDS)


VALUES: dict[str, Callable[[CompletionLine], list[str]]] = {
    "FIELD=VALUE...": _fields,
    "KIND": _kinds,
    "MESSAGE": _messages,
    "NAME|FILE": _topologies,
    "NODE": _addresses,
    "NODE:KEY": _addresses,
    "NODE...": _nodes_and_groups,
    "PATTERN": _patterns,
    "RUN": _runs,
    "SHELL": lambda _line: list(SHELLS),
    "TOPIC...": _topics,
    "MODE": _modes,
}
"""The function that finds the candidates for each metavar. For any other metavar the shell offers files."""
