"""The account of a stage. pytest shows its troubles in the summary, or fails the test for them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping

from zactor.account.expectations import Expectations
from zactor.account.run_account import RunAccount
from zactor.account.stragglers import Straggler, is_unready
from zactor.account.troubles import Trouble, merged, node_of, unchecked
from zactor.account.witness import KernelWitness
from zactor.testing.unasked import FailureKind, is_within
from zactor.values.texts.text import did_you_mean

SEEN_MAX = 10_000
"""The most texts that are kept. A test may get errors in a long loop."""

DISTINCT_LENGTH_MIN = 30
"""A detail of this length is a sentence. A shorter one, such as the key of a KeyError, may be in a text by chance."""


class StageAccount:
    """The troubles of one stage, without those that the test has allowed or seen."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._account = RunAccount()
        self.created = self._account.created
        self._allowed: list[tuple[FailureKind, str | None]] = []
        self._names: dict[str, str] = {}  # the names of nodes that the test has used, each with the method
        self._seen: set[tuple[str, bool]] = set()  # the texts that the test has got, and whether each was an error
        self.witness = KernelWitness(self._account.note, now_s, self._account.note_unread)

    def allow(self, kind: FailureKind, node: str | None) -> None:
        """Leave out the earlier and later troubles that fit."""
        self._allowed.append((kind, node))

    def note_seen(self, text: str, *, is_error: bool) -> None:
        """Leave out the troubles of which the test has learnt by this error or log event."""
        if len(self._seen) < SEEN_MAX:
            self._seen.add((text, is_error))

    def note_name(self, name: str, method: str) -> None:
        """Note a name that must be that of an actor by the end of the test. A typo could let the test pass."""
        self._names.setdefault(name, method)

    def add_stragglers(self, stragglers: Mapping[Straggler, Trouble]) -> None:
        """Add the stragglers that are left after a wait."""
        for each in stragglers.values():
            self._account.add(each)

    def close(self, expectations: Expectations, added: Iterable[str]) -> tuple[Trouble, ...]:
        """Return all troubles, and forget them. `added` has the names of the nodes, also of those that never began."""
        account = self._account
        account.close()
        known = {*added, *account.created}
        for name, method in self._names.items():
            if not any(is_within(each, name.partition(":")[0]) for each in known):
                what = f"`{method}` has got the name {name!r}, and there is no such actor.{did_you_mean(name, known)}"
                account.add(unchecked(what, name))
        self._names = {}
        found = (*account, *expectations.unmet(()))
        meant = {each.actor for each in found if each.sort == "exception" and self._is_allowed(each)}
        troubles = [each for each in found if not self._is_allowed(each)]
        troubles = [each for each in troubles if not (is_unready(each) and each.actor in meant)]  # it has given up
        account.clear()
        return merged(troubles)

    def _is_allowed(self, trouble: Trouble) -> bool:
        return any(_tells_of(trouble, *each) for each in self._seen) or any(
            _fits(trouble, kind) and (node is None or is_within(trouble.actor, node)) for kind, node in self._allowed
        )


def _tells_of(trouble: Trouble, text: str, is_error: bool) -> bool:
    """Return whether a text has the trouble's name, such as its class, beside its node or its detail.

    A trouble is also known by a long detail alone, since an actor may pass on its text without its name. The error
    of an ask also stands for a trouble of its target that is no exception, such as a dead letter.
    """
    has_name = _has_word(text, trouble.allow[0].rpartition(".")[2])
    has_detail = bool(trouble.detail) and trouble.detail.removesuffix("...") in text
    has_source = _has_word(text, node_of(trouble.actor)) or has_detail
    if trouble.has_happened and has_detail and len(trouble.detail) >= DISTINCT_LENGTH_MIN:
        return True
    if trouble.sort == "exception":
        return has_name and has_source
    return trouble.has_happened and has_source and (has_name or is_error)


def _has_word(text: str, word: str) -> bool:
    """Return whether a text has a whole name. An error of `store2` says nothing about `store`."""
    return re.search(rf"(?<![\w-]){re.escape(word)}(?![\w-])", text) is not None


def _fits(trouble: Trouble, kind: FailureKind) -> bool:
    if isinstance(kind, str):
        return kind in trouble.allow or kind in trouble.sentence()
    classes = kind if isinstance(kind, tuple) else (kind,)
    return any(each.__name__ in trouble.allow for each in classes)
