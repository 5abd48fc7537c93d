"""A `Trouble` is something that went wrong in a run, or that a run has not checked. This file also has its texts."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal

import msgspec
from msgspec.structs import replace

from zactor.values.secrets.masking import masked_text
from zactor.values.texts.phrases import counted, shortened
from zactor.values.texts.text import one_line

KINDS_MAX = 100
"""The most kinds of trouble that are kept. A verdict needs only one, and kinds may be made of names without end."""

DETAIL_LENGTH_MAX = 200

TroubleSort = Literal[
    "exception", "dead_letter", "mistake", "straggler", "unrest", "failing_work", "unanswered", "unchecked", "remark"
]
"""A "remark" is about something that may be meant, and fails nothing."""


class Trouble(msgspec.Struct, frozen=True, kw_only=True):
    """All troubles of one `kind`, with the first of them as their example.

    `what` is a sentence without time and place. Each name in `allow` would allow the trouble, and the first is the one
    to suggest. `short_run` is the run of a seed that had the example, or 0 for the long run.
    """

    sort: TroubleSort
    kind: str
    what: str
    allow: tuple[str, ...]
    actor: str = ""
    count: int = 1
    at_s: float | None = None
    place: str = ""
    detail: str = ""
    short_run: int = 0

    @property
    def has_happened(self) -> bool:
        """Whether something went wrong in a run. Otherwise a check has had nothing to look at."""
        return self.sort not in ("unanswered", "unchecked")

    def sentence(self) -> str:
        """Return the trouble in one line, with its count and its first example."""
        text = self.what
        if self.sort == "unanswered":
            text += f", of {counted(self.count, 'call')}"
        elif self.has_happened and self.count > 1:
            text += f" {self.count:,} times, first"
        if self.at_s is not None:
            text += f" at {self.at_s:.1f} s"
        if self.short_run:
            text += f" of short run {self.short_run}"
        if self.place:
            text += f" in {self.place}"
        return one_line(f"{text}: {self.detail}" if self.detail else text)

    def line(self) -> str:
        """Return the `sentence` behind the word that says whether anything has gone wrong."""
        return f"{'unexplained' if self.has_happened else 'unchecked'}: {self.sentence()}"

    def hint(self) -> str:
        """Return the way to allow the trouble in a trial."""
        return f"if that is meant, add {one_line(self.allow[0])!r} to the list `allow` under `sim`"


def merged(troubles: Iterable[Trouble]) -> tuple[Trouble, ...]:
    """Return the first trouble of each kind, with the count of all troubles of that kind."""
    found: dict[str, Trouble] = {}
    for each in troubles:
        if each.kind in found:
            found[each.kind] = replace(found[each.kind], count=found[each.kind].count + each.count)
        elif len(found) < KINDS_MAX:
            found[each.kind] = each
    return tuple(found.values())


def unchecked(what: str, name: str) -> Trouble:
    """Return the trouble that something which a trial declares has not happened. `name` allows it."""
    return Trouble(sort="unchecked", kind=what, what=what, allow=(name,))


def detail_of(text: str) -> str:
    """Return the start of a text of the user's, without secrets."""
    return shortened(masked_text(text).strip(), DETAIL_LENGTH_MAX)


def place_of(call: str) -> str:
    """Turn a call of `users_calls`, such as `shop.py:7 in pay`, into the place `pay() (shop.py:7)`."""
    line, _, function = call.rpartition(" in ")
    return f"{function}() ({line})"


def function_names(calls: Iterable[str]) -> list[str]:
    """Return the names by which `allow` knows the functions of some `users_calls`, with and without their class."""
    functions = [call.rpartition(" in ")[2] for call in calls]
    return list(dict.fromkeys(f"{name}()" for each in functions for name in (each.rpartition(".")[2], each)))


def node_of(actor: str) -> str:
    """Return the node of a replica, a child, an entity or a shard."""
    return actor.partition(":")[0].partition("#")[0].partition("/")[0]
