"""Removes the fields that an answer's type does not declare, and logs each name once, without values."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from zactor.kernel.contracts.model import DeclaredPart, MessageContract
from zactor.servers import sidecar

NAMES_MAX = 100
"""The most names that are logged for one message. The keys of a wrong answer may be data, and so without end."""


class DeclaredFields:
    """The declared fields of the answer to one message of a node."""

    def __init__(self, node: str, contract: MessageContract) -> None:
        self.contract = contract
        self._about = {"route": f"{node}/{contract.name}"}
        self._omitted: set[str] = set()

    def trim(self, answer: Any) -> None:
        """Remove the undeclared fields from a decoded answer. A handler may return a dict in place of any class."""
        names = {str(each)[:100] for each in _remove_undeclared(answer, self.contract.output_parts)}
        if new := sorted(names - self._omitted)[: NAMES_MAX - len(self._omitted)]:
            self._omitted.update(new)
            fix = "if callers need these fields, declare them in the type of the answer"
            sidecar.log("warning", "answer_fields_omitted", self._about | {"fields": new, "fix": fix})


def _remove_undeclared(value: Any, parts: Sequence[DeclaredPart]) -> list[Any]:
    """Remove undeclared keys at any depth, and return them."""
    removed: list[Any] = []
    waiting = [(value, parts[0])]
    for each, part in waiting:  # the list grows during the loop
        if each.__class__ is list and part.items:
            indexes = part.items + part.items[-1:] * len(each)
            waiting += [(item, parts[at]) for item, at in zip(each, indexes, strict=False) if at is not None]
        elif each.__class__ is dict:
            for key in () if part.is_open else each.keys() - part.fields.keys():
                removed.append(key)
                del each[key]
            for key, item in each.items():
                if (at := part.fields.get(key, part.others)) is not None:
                    waiting.append((item, parts[at]))
    return removed
