"""Parses a command line before the command runs, to find flags that would be ignored without a word.

The parser silently takes the last of two values for a flag, and a group drops the flags before its subcommand. So `runs
-t other.yaml prune` would prune the runs of the wrong topology. Here such flags are passed on, reported or refused, for
all commands at once.

Tables say which commands are destructive, and which flags have no effect beside other flags, so a command needs no
check of its own. Each shipped command stands in one of the three sets below; a test checks this.
"""

from __future__ import annotations

import fnmatch
import os
import re
import shlex
from collections import Counter
from contextvars import ContextVar
from typing import Any, NamedTuple

import typer

from zactor.cli.parsing.typer_internals import is_option, parse_words, takes_path
from zactor.errors import UserError
from zactor.values.secrets.urls import is_url, masked

TARGETS = ("-t", "-n", "--dir")
"""The flags that select a command's target."""

_PLACEHOLDER_OF_A_PATH = re.compile(r"\b(FILE|DIR|LOCAL|RUN)\b")
_NAMES_OF_PATHS = ("file", "local")


def _commands(*lines: str) -> frozenset[str]:
    """Expand lines such as `fs: rm mv` into the commands `fs rm` and `fs mv`."""
    groups = (line.rpartition(": ") for line in lines)
    return frozenset(f"{group} {name}".strip() for group, _, names in groups for name in names.split())


DESTRUCTIVE = _commands(
    "down stop restart kill",
    "hold: release",
    "key: revoke rotate",
    "state: erase purge-former-values recover drain upgrade restore adopt",
    "workflow: cancel pause",
    "runs: rm prune",
    "lost: drop",
    "fault: cut pause slow skew",
    "balancer: drain",
    "fs: put restore cp mv rm drain",
    "kv: put delete txn restore load",
    "kv lease: revoke",
    "paxos: resign reconfigure snapshot repair recover",
    "raft: transfer add remove snapshot repair recover",
)
"""Commands that delete, replace or stop something. If the topology is in doubt, they refuse and ask for `-t`."""

DESTRUCTIVE_WITH = {"workflow start": "--again", "state timers": "--remove", "fs snapshot": "--remove"}
"""Commands that replace something only with this flag."""

HARMLESS_WITH = ("--dry-run", "--check")
"""Flags with which a command changes nothing."""

HARMLESS = _commands(
    "save ps top start ask send logs runs lost trace why replay view diagram diff",
    "export: perfetto",
    "hold: list",
    "key: new list",
    "state: list get follow query save timers",
    "workflow: start result follow status list retry resume export",
    "lost: retry",
    "fault: resume heal",
    "balancer: status undrain",
    "fs: get cat save mkdir ls tree stat du df undrain fsck s3 snapshot mount",
    "kv: get range watch lock elect status save",
    "kv lease: grant keep show ls",
    "paxos: status log",
    "raft: status log",
    "time: status exchange matrix plot",
)
"""Commands that read, add or resume. If the topology is in doubt, they go on and say which topology they use."""

WITHOUT_CHOICE = _commands(
    "new help kinds schema doctor completion up ls check graph restore sim chaos judge",
    "export: kubernetes systemd",
    "workflow: check",
)
"""Commands that never choose a running topology: they need none, or take a file, by default that of this folder."""


TAKE_URLS = frozenset(["save folder", "restore folder", "restore --purges"])
"""The commands with their parameters that take a URL in place of a path. Any other local path refuses a URL."""

OTHER_PATHS = frozenset(["new name"])
"""The local paths that neither their type, their name nor their placeholder shows to be one."""


class IdleFlags(NamedTuple):
    """A rule: `flags` have no effect together with any flag of `beside`, or unless a flag of `without` is given.

    An argument goes by the name of its parameter. `--flag=PATTERN` means a flag with a matching value. With
    `is_refused` the command fails instead of warning, because it would do something else than the user asked for.
    """

    flags: str
    beside: str = ""
    without: str = ""
    is_refused: bool = False


_NAMED_RUN = IdleFlags("-t", beside="-r=*/*")
_END = IdleFlags("end", beside="--prefix")
_SAVE_EVERY = IdleFlags("--save-every", without="--save-to", is_refused=True)
_BOUND = IdleFlags("--bound", without="--read=bounded")

IDLE_FLAGS: dict[str, tuple[IdleFlags, ...]] = {
    "up": (
        IdleFlags("--dry-run", beside="--take --pods", is_refused=True),
        IdleFlags("--hold", beside="--take --pods", is_refused=True),
        IdleFlags(
            "-d --watch --code --back --drop-field --accepted --inline --record --set --http --metrics"
            " --discard-state --adopt-state",
            beside="--pods",
        ),
    ),
    **dict.fromkeys(("logs", "lost", "trace", "why", "diagram", "export perfetto", "time plot"), (_NAMED_RUN,)),
    "restore": (IdleFlags("--yes --discard-state --rehearsal", beside="--check"),),
    "view": (IdleFlags("--port", beside="--html"), IdleFlags("-t", beside="what=*/* what=*.yaml what=*.yml what=*.py")),
    "sim": (
        IdleFlags("-j --for", beside="--story"),
        IdleFlags("--lines", beside="--json"),
        IdleFlags("--seed -j --for --lines", beside="file=*.json"),
    ),
    "state query": (IdleFlags("-t", beside="--save"),),
    "workflow check": (IdleFlags("--timeout", beside="--runs"),),
    "export kubernetes": (IdleFlags("--yes", beside="--offline"), _SAVE_EVERY),
    "export systemd": (_SAVE_EVERY,),
    "fs put": (IdleFlags("--resume", beside="local=-"),),
    "fs get": (IdleFlags("--resume", beside="local=-"),),
    "kv get": (IdleFlags("-o=[!-]*", beside="--json", is_refused=True), _BOUND),
    "kv delete": (_END._replace(is_refused=True),),
    "kv range": (_END, IdleFlags("--limit --keys-only", beside="--count")),
    "kv watch": (_END,),
    "kv elect": (IdleFlags("--ttl --wait", without="value"), IdleFlags("--json", beside="value")),
    "kv load": (_BOUND,),
}


class GivenValues(NamedTuple):
    """A flag or an argument on the command line, with all its values. A boolean flag has no values."""

    parameter: Any
    values: tuple[str, ...]

    @property
    def name(self) -> str:
        """The flag as the help shows it first, or the argument in capitals."""
        name: str = self.parameter.opts[0]
        return name if name.startswith("-") else name.upper()


class Invocation(NamedTuple):
    """A parsed command line: the command (`kv lease revoke`), the words to run, and the given flags by name."""

    command: str = ""
    words: tuple[str, ...] = ()
    given: dict[str, GivenValues] = {}  # noqa: RUF012 - never changed

    @property
    def is_destructive(self) -> bool:
        """Whether the command deletes, replaces or stops something in a running topology."""
        if any(flag in self.given for flag in HARMLESS_WITH):
            return False
        return self.command in DESTRUCTIVE or DESTRUCTIVE_WITH.get(self.command) in self.given

    def value(self, flag: str) -> str | None:
        """Return the last value of a flag, or None if the flag was not given."""
        found = self.given.get(flag)
        return found.values[-1] if found is not None and found.values else None

    def ignored(self) -> list[str]:
        """Return a warning for each flag that has no effect. Raises `UserError` where that is dangerous."""
        if "--help" in self.given:
            return []
        if self.value("-t") == "":  # a variable of a script is not set
            raise UserError("-t is empty; give the name of a topology, or its file")
        return self._repeated() + [line for rule in IDLE_FLAGS.get(self.command, ()) for line in self._idle(rule)]

    def _repeated(self) -> list[str]:
        lines = []
        for name, each in self.given.items():
            if name == each.name and not each.parameter.multiple and len(set(each.values)) > 1:
                if self.is_destructive and name in TARGETS:
                    raise UserError(
                        f"{name} takes one value, but you gave {' and '.join(each.values)}; nothing was done"
                    )
                lines.append(f"{name} takes one value, so only the last of its {len(each.values)} counts")
        if "--set" in self.given:  # a value may be a secret, so only its name is shown
            counts = Counter(each.partition("=")[0] for each in set(self.given["--set"].values))
            repeated = sorted(name for name, count in counts.items() if count > 1)
            lines += [f"--set {name} has several values, so only the last counts" for name in repeated]
        return lines

    def _idle(self, rule: IdleFlags) -> list[str]:
        idle = " and ".join(self._present(rule.flags))
        if rule.beside:
            reason = "".join(f"together with {each}" for each in self._present(rule.beside, has_value=True)[:1])
        else:
            needed = rule.without.replace("=", " ") if rule.without.startswith("-") else rule.without.upper()
            reason = "" if self._present(rule.without) else f"without {needed}"
        if not (idle and reason):
            return []
        if rule.is_refused:
            fix = "leave one of them out" if rule.beside else "give both, or neither"
            raise UserError(f"{idle} cannot be used {reason}; {fix}")
        return [f"{idle} {'have' if ' and ' in idle else 'has'} no effect {reason}"]

    def _present(self, terms: str, *, has_value: bool = False) -> list[str]:
        """Return the flags and arguments in `terms`, a part of an `IdleFlags` rule, that the command line has."""
        found = []
        for name, _, pattern in (term.partition("=") for term in terms.split()):
            value = self.value(name) or ""
            if name in self.given and fnmatch.fnmatchcase(value, pattern or "*"):
                label = name if name.startswith("-") else self.given[name].name
                found.append(f"{label} {value}" if has_value and pattern else label)
        return found


CURRENT: ContextVar[Invocation] = ContextVar("invocation", default=Invocation())  # noqa: B039 - never changed
"""The command line that is being run. It is empty for a program that calls the function of a command."""


def read_invocation(root: Any, words: list[str]) -> Invocation:
    """Parse a command line. Raises `UserError` for a flag of a group that the subcommand does not take,
    and for a URL in place of a local path.

    Words that cannot be parsed are returned as they are: running them reports the error.
    """
    command = root
    rest = list(words)
    path: list[str] = []
    try:
        given, rest = _parsed(root, "", rest)
        while not (given and command is root) and rest and hasattr(command, "get_command"):
            inner = command.get_command(typer.Context(command), rest[0])
            if inner is None:
                return Invocation(" ".join(path), tuple(words))
            path.append(rest[0])
            if given and (moved := _moved(given, inner, " ".join(path))):
                words = [*path, *moved, *rest[1:]]
            command = inner
            given, rest = _parsed(
                command, " ".join(path), words[len(path) :] if words[: len(path)] == path else rest[1:]
            )
    except typer.TyperException:
        return Invocation(" ".join(path), tuple(words))
    if "--help" not in given:
        _refuse_urls(command, " ".join(path), given)
        _refuse_topology_without_flag(command, " ".join(path), rest)
    return Invocation(" ".join(path), tuple(words), given)


def _refuse_topology_without_flag(command: Any, path: str, rest: list[str]) -> None:
    """Raise `UserError` for `down shop.yaml`, which people type after `up shop.yaml`."""
    if len(rest) != 1 or path not in DESTRUCTIVE | HARMLESS or not any("-t" in each.opts for each in command.params):
        return
    if path == "down" or rest[0].endswith((".yaml", ".yml", ".py")):
        word = shlex.quote(masked(rest[0]))
        raise UserError(f"`{path}` does not take the argument {word}; to name a topology, write: -t {word}")


def _refuse_urls(command: Any, path: str, given: dict[str, GivenValues]) -> None:
    """Raise `UserError` for a URL where a command takes a local path. Else `s3://a` would be the folder `s3:/a`."""
    for parameter in command.params:
        name = parameter.opts[0] if is_option(parameter) else parameter.name
        variables = [parameter.envvar] if isinstance(parameter.envvar, str) else parameter.envvar or []
        values = given[name].values if name in given else [os.environ.get(each, "") for each in variables]
        url = next(filter(is_url, values), None)
        if url is not None and _is_local_path(command, parameter, f"{path} {name}"):
            hint = "if you mean a local path, begin it with ./"
            raise UserError(f"nothing was done: {masked(url)} is a URL, but `{path}` expects a local path; {hint}")


def _is_local_path(command: Any, parameter: Any, full_name: str) -> bool:
    if full_name in TAKE_URLS:
        return False
    if takes_path(command, parameter) or parameter.name in _NAMES_OF_PATHS:
        return True
    return full_name in OTHER_PATHS or _PLACEHOLDER_OF_A_PATH.search(parameter.metavar or "") is not None


def _moved(given: dict[str, GivenValues], inner: Any, path: str) -> list[str]:
    """Return the flags given to a group of commands, as words for its subcommand. A plugin's group keeps its flags."""
    if "--help" in given or path not in DESTRUCTIVE | HARMLESS:
        return []
    known = {flag for each in inner.params for flag in each.opts}
    words = []
    for name, each in given.items():
        if name not in known:
            raise UserError(f"`{path}` takes no {name}; see: {path} --help")
        if name == each.name:
            words += [word for value in each.values for word in (name, value)] or [name]
    return words


def _parsed(command: Any, path: str, words: list[str]) -> tuple[dict[str, GivenValues], list[str]]:
    """Parse the words of one command. Return its flags, each with all its values, and the remaining words."""
    parsed = parse_words(command, words)
    if parsed is None:
        is_destructive = any(f"{path} {word}" in DESTRUCTIVE for word in words)
        if is_destructive and words[0].startswith("-"):  # the group would drop the flag
            raise UserError(f"nothing was done: with this version of typer, write {words[0]} after the whole command")
        return {}, words if hasattr(command, "get_command") else []
    given: dict[str, GivenValues] = {}
    for each, value in parsed.values.items():
        if value not in (None, ()):
            texts: list[str] = []
            if isinstance(value, str):
                texts = [value]
            elif isinstance(value, list | tuple):
                texts = [str(item) for item in value]  # a plugin's flag may take a pair
            given |= dict.fromkeys(each.opts if is_option(each) else [each.name], GivenValues(each, tuple(texts)))
    return given, parsed.rest
