"""The model `files.names` allows the histories in which ids last, and no others."""

from __future__ import annotations

from typing import Any

import pytest

from zactor.judges.history import History
from zactor.judges.judge import judge_named, model_named

LOST = object()
"""In place of an answer that never came."""

PUT = ("put", "a", "1", 7)
ONE = ("get", "a", ("1", 7))
ZERO = ("get", "a", ("\0", 7))
LINK = ("link", "a", "b", 7)

RIGHT = {
    "put, append and rename keep": [
        PUT, ("put", "a", "2", 7), ("append", "a", "3", 7), ("rename", "a", "b", True), ("get", "b", ("23", 7))
    ],
    "a copy is new": [PUT, ("put", "b", "2", 8), ("copy", "a", "b", 9), ("list", (("a", "1", 7), ("b", "1", 9)))],
    "refusals": [("copy", "a", "b", False), ("delete", "a", False), PUT, ("create", "a", "2", False)],
    "a lost answer": [("put", "a", "1", LOST), ("get", "a", ("1", 8)), ("put", "a", "2", 8)],
    "a lost change": [PUT, ("delete", "a", LOST), ("put", "a", "2", 8)],
    "a splice": [PUT, ("splice", "a", "1", 1, 4, ((2, "x"),), 7), ("splice", "a", "1\0x\0", 0, 1, (), 7), ZERO],
    "a refused splice": [PUT, ("splice", "a", "1", 0, 1, (), False), ("splice", "b", "1", 0, 1, (), False), ONE],
    "a lost splice": [PUT, ("splice", "a", "2", 0, 2, (), LOST), ("splice", "a", "1", 0, 1, (), LOST), ZERO],
    "an append reaches each name": [PUT, LINK, ("append", "b", "2", 7), ("get", "a", ("12", 7, 2))],
    "a splice reaches each name": [PUT, LINK, ("splice", "b", "1", 0, 1, (), 7), ZERO],
    "a put replaces one name": [PUT, LINK, ("put", "b", "2", 8), ("get", "a", ("1", 7, 1)), ("put", "a", "3", 7)],
    "a rename onto a link": [PUT, LINK, ("rename", "a", "b", True), ("get", "a", None), ("get", "b", ("1", 7, 1))],
    "a link is renamed": [PUT, LINK, ("rename", "a", "c", True), ("append", "c", "2", 7), ("get", "b", ("12", 7, 2))],
    "a link tells the id": [("put", "a", "1", LOST), LINK, ("link", "c", "a", False), LINK, ("get", "a", ("1", 7, 2))],
    "before the upgrade": [("put", "a", "1", None), ("get", "a", ("1", None)), ("get", "a", ("1", 7)), PUT],
}  # fmt: skip

WRONG = {
    "a put changes": [PUT, ("put", "a", "2", 8)],
    "a put lowers": [PUT, ("put", "a", "2", 6)],
    "an append changes": [PUT, ("append", "a", "2", 8)],
    "a lost put changes": [PUT, ("put", "a", "2", LOST), ("get", "a", ("2", 8))],
    "a rename takes over": [PUT, ("put", "b", "2", 8), ("rename", "a", "b", True), ("get", "b", ("1", 8))],
    "a copy has its source's": [PUT, ("copy", "a", "b", 7)],
    "a copy has its target's": [PUT, ("put", "b", "2", 8), ("copy", "a", "b", 8)],
    "given twice": [PUT, ("delete", "a", True), ("create", "a", "2", 7)],
    "given twice, and only read": [PUT, ("put", "b", "2", LOST), ("get", "b", ("2", 7))],
    "a listing differs": [PUT, ("list", (("a", "1", 8),))],
    "a listing lacks a name": [PUT, ("list", ())],
    "ids end": [PUT, ("put", "b", "2", None)],
    "an old value": [PUT, ("put", "a", "2", 7), ("get", "a", ("1", 7))],
    "a lower number": [("put", "a", 2, 7), ("copy", "a", "b", 8), ("get", "b", (1, 8))],
    "a higher number": [("put", "a", 2, 7), ("copy", "a", "b", 8), ("get", "b", (3, 8))],
    "a lost file": [PUT, ("get", "a", None)],
    "a splice of another version": [PUT, ("splice", "a", "2", 0, 1, (), 7)],
    "a lost splice of another version": [PUT, ("splice", "a", "2", 0, 1, (), LOST), ZERO],
    "a splice changes": [PUT, ("splice", "a", "1", 0, 1, (), 8)],
    "a cut byte comes back": [PUT, ("splice", "a", "1", 0, 1, (), 7), ONE],
    "a refused splice is made": [PUT, ("splice", "a", "1", 0, 1, (), False), ZERO],
    "a link is new": [PUT, ("link", "a", "b", 8)],
    "a link is a copy": [PUT, LINK, ("append", "b", "2", 7), ONE],
    "a put keeps a linked id": [PUT, LINK, ("put", "b", "2", 7)],
    "a put reaches each name": [PUT, LINK, ("put", "b", "2", LOST), ("get", "a", ("2", 7))],
    "a count is low": [PUT, LINK, ("get", "a", ("1", 7, 1))],
    "a count stays": [PUT, LINK, ("delete", "b", True), ("get", "a", ("1", 7, 2))],
    "a free name is refused": [("create", "a", "1", False)],
}


def verdict_on(calls: list[tuple[Any, ...]]) -> str:
    history = History(lambda: 0)
    for function, *arguments, answer in calls:
        operation = history.invoke("client", function, *arguments)
        if answer is LOST:
            history.unknown(operation)
        else:
            history.complete(operation, answer)
    return judge_named("linearizable")(history.operations(), model_named("files.names", None)).word


@pytest.mark.parametrize("name", RIGHT)
def test_ids_that_last_are_allowed(name: str) -> None:
    assert verdict_on(RIGHT[name]) == "ok"


@pytest.mark.parametrize("name", WRONG)
def test_a_wrong_id_is_a_violation(name: str) -> None:
    assert verdict_on(WRONG[name]) == "violation"
