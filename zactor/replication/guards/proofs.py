"""Whether code that no deploy has checked may take over the log of a group. `witness.py` gathers the facts. Pure.

A peer can compare only the entries that it had applied itself, and another peer may have been further. So each peer
hears the other replicas, and one failure refutes the code for all. If one of them is absent or has crashed, the results
of the rest must cover the whole log.

A peer that has crashed is *blind*: it has nothing to compare with. It goes on when half of the replicas vouch for its
code. The blind ones then cannot outvote the others, if their digests turn out to differ.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal, TypeAlias

import msgspec

from zactor.message import Message
from zactor.replication.guards.results import EntryResults
from zactor.replication.messages import Number

Word: TypeAlias = Literal["new", "comparing", "passed", "other state", "failed", "blind", "proven"]
"""How far a peer has come with its code. `passed` and `other state` are the findings of its own comparison.

A `new` peer has an empty folder. It does not count, and joins only beside proven code.
"""


class Testimony(msgspec.Struct, frozen=True):
    """A peer's `word`, and the `results` of its former code. It `vouches` for code that it runs, or is about to get.

    A typed machine may have in its snapshot what another peer applies with the new code. So a peer with the same code
    also names the `index` of its state, and a `digest` unless that is 0.
    """

    word: Word
    vouches: bool = False
    results: EntryResults = msgspec.field(default_factory=EntryResults)
    index: int | None = None
    digest: int = 0


class Testify(Message[Testimony]):
    """Asks a peer about the code with the mark `source`.

    The asker wants the former results from the index `first` on, and the digest after `applied` commands.
    """

    source: int
    first: Number
    applied: Number


def refutation(own: Testimony, results: EntryResults, heard: Sequence[Testimony], absent: int) -> str:
    """Return why the code with these `results` must not go on, or "". `absent` replicas have not answered."""
    for each in (own, *heard):
        if (index := results.first_difference(each.results)) is not None:
            return f"gives other answers to entry {index} than the former code did"
    words = [each.word for each in (own, *heard)]
    count = _count_replicas(words, absent)
    may_vouch = absent + len([each for each in heard if each.vouches or each.word == "comparing"])
    is_unvouched = own.word == "other state" and 2 * may_vouch < count
    if is_unvouched or (own.digest and any(each.digest not in (0, own.digest) for each in heard)):
        return "reaches another state from the log than the former code did"
    if "failed" in words:
        return "has halted at another peer, whose status says why"
    if 2 * words.count("blind") > count and "proven" not in words:
        return "has changed since the peers crashed or were saved, and cannot be compared with the former code"
    return ""


def is_proven(own: Testimony, log_end: int | None, heard: Sequence[Testimony], absent: int) -> bool:
    """Return whether code without a `refutation` may serve.

    `log_end` is the index after the last command that was committed when the peer caught up, or None until then.
    """
    everybody = (own, *heard)
    words = [each.word for each in everybody]
    count = _count_replicas(words, absent)
    if own.word in ("blind", "other state"):
        return 2 * len([each for each in heard if each.vouches]) >= count
    end = max(each.results.end for each in everybody)
    is_late = any(each.word != "proven" and each.index is not None and each.index < end - 1 for each in everybody)
    if is_late or "comparing" in words or "other state" in words:
        return False
    has_gaps = absent or "blind" in words or "new" in words
    if has_gaps and "proven" not in words and (log_end is None or log_end > end):
        return False
    return 2 * (words.count("passed") + words.count("proven")) >= count


def _count_replicas(words: list[Word], absent: int) -> int:
    """Return the number of replicas that may have applied the log."""
    return len(words) - words.count("new") + absent
