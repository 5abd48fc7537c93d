"""Follows a page as its reader does: writes its files, applies its diffs, types its commands and checks the output."""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from tests.cli.transcript import masked
from tests.docs.pages import Example

DEBUGGER = "(Pdb) "

TIMEOUT_S = 600
"""The time for one line. A line may simulate several seeds, on a busy computer."""

_FILE = re.compile(r"# (\S+\.\w+)(, continued)?\n")
_PROMPT = re.compile(r"^(\w*)\$ ", re.MULTILINE)
_SECONDS = re.compile(r"\d+\.\d+s\b( \(\d+:\d\d:\d\d\))?")
"""A duration. From a minute on, pytest repeats it in brackets."""


def edit(example: Example, folder: Path) -> None:
    """Write the file that a block names in its first line: all of it, its end, or the hunks of a diff."""
    named = _FILE.match(example.text)
    if named is None:
        return
    file, rest = folder / named[1], example.text[named.end() :]
    file.parent.mkdir(parents=True, exist_ok=True)
    if example.language == "diff":
        file.write_text(patched(file.read_text(), rest))
    else:
        file.write_text(file.read_text() + rest if named[2] else example.text)


def patched(text: str, diff: str) -> str:
    """Return a text with the hunks of a diff, which empty lines separate. Each must fit in exactly one place."""
    for hunk in diff.split("\n\n"):
        old, new = ("".join(f"{line[1:]}\n" for line in hunk.splitlines() if line[0] != sign) for sign in "+-")
        assert text.count(old) == 1, hunk
        text = text.replace(old, new)
    return text


def commands(example: Example) -> Iterator[tuple[str, str, str]]:
    """Return the host, the line and the output of each command of a block."""
    if _PROMPT.match(example.text):
        parts = _PROMPT.split(example.text)[1:]
        for host, part in zip(parts[::2], parts[1::2], strict=True):
            line, _, shown = part.partition("\n")
            yield host, line, shown


def fits(shown: str, said: str) -> bool:
    """Return whether a command wrote what a page shows. `...` stands for any lines, or for a part of one."""
    lines = (
        "(.*\n)*" if line == "..." else ".*".join(map(re.escape, line.split("..."))) + "\n" for line in _plain(shown)
    )
    return re.fullmatch("".join(lines), "".join(f"{line}\n" for line in _plain(said))) is not None


def _plain(text: str) -> list[str]:
    return [" ".join(line.split()) for line in masked(_SECONDS.sub("Ts", text)).splitlines()]


class Reader:
    """A person with a shell in `folder` on the host `home`. `enter` gives the words that run a command on a host."""

    def __init__(
        self, folder: Path, env: Mapping[str, str], home: str = "", enter: Callable[[str], Sequence[str]] = lambda _: ()
    ) -> None:
        self.folder, self._env, self._home, self._enter = folder, env, home, enter

    def follow(self, examples: Iterable[Example]) -> None:
        """Do what these blocks say."""
        for example in examples:
            edit(example, self.folder)
            for host, line, shown in commands(example):
                said = self.type(host or self._home, line, re.findall(rf"{re.escape(DEBUGGER)}(.*)", shown))
                print(f"{host}$ {line}\n{said}")
                assert fits(shown, said), f"$ {line}\n{said}\nThe page shows:\n{shown}"

    def type(self, host: str, line: str, answers: list[str]) -> str:
        """Type a line, and an answer at each prompt of the debugger. Return what the terminal then shows."""
        if line.startswith("cd "):
            self.folder /= line.removeprefix("cd ")
            return ""
        if answers:
            line = f"printf '%s\\n' {shlex.join(answers)} | PYTHONUNBUFFERED=1 {line}"
        if host == self._home:
            line = f"cd {shlex.quote(str(self.folder))}; {line}"
        typed = iter(answers)
        words = [*self._enter(host), "sh", "-c", f"exec 2>&1; {line}"]
        said = subprocess.run(words, env=self._env, input="", capture_output=True, text=True, timeout=TIMEOUT_S).stdout
        return re.sub(re.escape(DEBUGGER), lambda _: f"{DEBUGGER}{next(typed, '')}\n", said)
