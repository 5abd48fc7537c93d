"""Collects the failures of a stage that no asker gets. They fail the test, unless `zactor_strict` is off."""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

from zactor.errors import is_parked_text
from zactor.values.texts.phrases import plural

LISTED_MAX = 3
"""The most failures that an error shows with their tracebacks."""

KEPT_MAX = 10_000
"""The most failures that a stage keeps. A handler may fail in an endless loop."""

is_strict = True
"""The setting `zactor_strict` of the present run of pytest. It also holds for a stage that a test makes itself."""

FailureKind: TypeAlias = type[BaseException] | tuple[type[BaseException], ...] | str
"""A class of exceptions, several classes, or a part of the text of a failure."""


def is_within(actor: str, node: str) -> bool:
    """Return whether an actor is a node, or one of its replicas, entities, shards or children."""
    return actor == node or actor.startswith((f"{node}/", f"{node}:", f"{node}#"))


class UnaskedFailure(NamedTuple):
    """A failure of an actor or entity. `text` is one line, and `kind` is the class of its exception."""

    actor: str
    kind: type[BaseException]
    text: str
    traceback: str

    def is_in(self, text: str) -> bool:
        """Return whether the text of an error or of a log event tells of this failure."""
        if self.text in text or is_parked_text(text, self.actor):
            return True
        source = self.actor.partition(":")[0]  # the shard of an entity logs for it
        return text.startswith(source) and any(each in text for each in self._logged_parts())

    def _logged_parts(self) -> tuple[str, ...]:
        """Return the parts by which a log event tells of this failure: the error and its traceback, or the reason."""
        if self.traceback:
            return self.text.partition(": ")[2], self.traceback
        return (self.text.rpartition(": ")[2],)

    def fits(self, kind: FailureKind, node: str | None) -> bool:
        """Return whether the failure is of that kind, and of that node or its replicas, entities or children."""
        if node is not None and not is_within(self.actor, node):
            return False
        return kind in self.text if isinstance(kind, str) else issubclass(self.kind, kind)


class UnaskedFailures:
    """The failures of one stage that the test has not expected. The stage's faults explain the classes `explained`."""

    def __init__(self, explained: tuple[type[BaseException], ...] = ()) -> None:
        self._explained = explained
        self._failures: list[UnaskedFailure] = []
        self._allowed: list[tuple[FailureKind, str | None]] = []
        self._allowed_failures: list[UnaskedFailure] = []  # `take` still finds them

    def add(self, actor: str, kind: type[BaseException], text: str, traceback: str) -> None:
        """Note a failure: the kernel's hook `on_unasked_failure`."""
        failure = UnaskedFailure(actor, kind, text, traceback)
        is_allowed = issubclass(kind, self._explained) or any(failure.fits(*each) for each in self._allowed)
        kept = self._allowed_failures if is_allowed else self._failures
        if len(kept) < KEPT_MAX:
            kept.append(failure)

    def allow(self, kind: FailureKind, node: str | None) -> None:
        """Let the earlier and later failures that fit pass. Raises TypeError."""
        classes = kind if isinstance(kind, tuple) else (kind,)
        are_classes = all(isinstance(each, type) and issubclass(each, BaseException) for each in classes)
        if not are_classes and not isinstance(kind, str):
            raise TypeError(f"expected an exception class such as KeyError, or a string; found {kind!r}")
        self._allowed.append((kind, node))
        self._allowed_failures += [each for each in self._failures if each.fits(kind, node)]
        self._failures = [each for each in self._failures if not each.fits(kind, node)]

    def has_allowed(self, kind: FailureKind, node: str | None) -> bool:
        """Return whether `take` would find a failure."""
        return any(each.fits(kind, node) for each in self._allowed_failures)

    def take(self, kind: FailureKind, node: str | None) -> UnaskedFailure:
        """Remove and return the oldest allowed failure that fits."""
        found = next(each for each in self._allowed_failures if each.fits(kind, node))
        self._allowed_failures.remove(found)
        return found

    def note_seen(self, text: str) -> None:
        """Forget the failures of which this error or log event has told the test."""
        self._failures = [each for each in self._failures if not each.is_in(text)]

    def take_report(self) -> str:
        """Describe the failures since the last call. Return "" without any, or if `zactor_strict` is off."""
        failures = self._failures
        self._failures = []
        if not (failures and is_strict):
            return ""
        lines = [f"{len(failures)} {plural(len(failures), 'failure')} not reported to any caller"]
        for each in failures[:LISTED_MAX]:
            lines += [each.text, *(f"    {line}" for line in each.traceback.splitlines())]
        lines.append("if that is intended, call expect_failure(...) or allow_failures(...) of the stage")
        return "\n".join(lines)
