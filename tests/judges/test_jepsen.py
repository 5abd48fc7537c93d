"""Histories of transactions in Jepsen's JSON, as converters and people save them."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from tests.judges.stores import LEVELS, SNAPSHOT, Event, edited, history_of, run_store, written
from zactor.errors import UserError
from zactor.judges.given_histories import read_history
from zactor.judges.history import HistoryFile, WrongOperation
from zactor.judges.transactions.isolation import judge_isolation

WORDS = {"invoke": "invoke", "ok": "ok", "failed": "fail", "unknown": "info"}

Entries = list[dict[str, Any]]


def entries_of(events: list[Event]) -> Entries:
    return [
        {"type": WORDS[word], "f": "txn", "process": number, "time": 1000 * index, "value": steps}
        for index, (word, number, steps) in enumerate(events)
    ]


def as_lines(entries: Entries) -> str:
    return "".join(json.dumps(each) + "\n" for each in entries)


def read(text: str | bytes) -> HistoryFile:
    return read_history(io.BytesIO(text.encode() if isinstance(text, str) else text), "h")


FORMS: dict[str, Callable[[Entries], str | bytes]] = {
    "lines": as_lines,
    "array": json.dumps,
    "indented array": lambda entries: json.dumps(entries, indent=2) + "\n",
    "indented objects": lambda entries: "\n" + "\n".join(json.dumps(each, indent=2) for each in entries),
    "type in the second line": lambda entries: as_lines(entries).replace('{"type"', '{"node": "n1",\n"type"'),
    "windows": lambda entries: as_lines(entries).replace("\n", "\r\n").encode("utf-8-sig"),
    "utf-16": lambda entries: as_lines(entries).encode("utf-16"),
    "keywords": lambda entries: re.sub(r'"(invoke|ok|fail|info|txn|r|append)"', r'":\1"', as_lines(entries)),
    "nemesis": lambda entries: as_lines([{"type": "info", "f": "start", "process": "nemesis", "value": {}}, *entries]),
}


@pytest.mark.parametrize("form", FORMS)
def test_each_form_has_the_operations_of_zactors_own_history(form: str) -> None:
    events = edited(Random(1), run_store(Random(1), SNAPSHOT, 40, lost=0.2))
    own = history_of(events).operations()

    recorded = read(FORMS[form](entries_of(events)))

    def facts(operations: Any) -> list[Any]:
        return [(o.call.result, o.invoked, o.completed, o.invoked_ns, o.ended_ns, o.outcome) for o in operations]

    assert (recorded.model, facts(recorded.operations)) == ("list-append", facts(own))
    assert {each.outcome for each in own} == {"ok", "failed", "unknown", "pending"}
    for level in LEVELS:
        assert judge_isolation(recorded.operations, level, 1000).word == judge_isolation(own, level, 1000).word


def test_a_transaction_without_an_invocation_may_have_begun_at_any_time() -> None:
    entries = entries_of(written("x+1 | x="))
    answers = [{"type": "ok", "index": 10 + index, "value": each["value"]} for index, each in enumerate(entries[1::2])]

    assert judge_isolation(read(as_lines(entries)).operations, "strict-serializable", 1).word == "violation"
    assert judge_isolation(read(as_lines(answers)).operations, "strict-serializable", 1).word == "ok"
    assert [(each.id, each.client) for each in read(as_lines(answers)).operations] == [(10, ""), (11, "")]


INVOKE = '{"type": "invoke", "process": 0, "value": [["append", "x", 1], ["r", "y", null]]}\n'
OK = INVOKE.replace("invoke", "ok")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (INVOKE + INVOKE, "h:2: process 0 has an open operation"),
        (INVOKE + OK[:40], "h:2: this is not JSON"),
        (f"[\n{INVOKE},\n{OK}", "h:4: the array ends here without its `]`"),
        (f"[{INVOKE}]\n{OK}", "h:2: this is not JSON"),
        (INVOKE + "\n\n7\n", "h:4: found 7; expected an operation"),
        (INVOKE + OK.replace("ok", "done"), 'h:2: found {"type": "done"'),
        (INVOKE + OK.replace("null", "[NaN]"), "h:2: a history cannot hold nan"),
        (INVOKE + "[" * 100_000, "h:2: cannot read this JSON: a number is too long, or lists are nested too deeply"),
        ("{:type :invoke, :value [[:r 1 nil]}\n", "h:1: this is not EDN"),
        ('{"model": "register"}\n', "h:1: this is not a history"),
        ("", "h:1: this is not a history"),
    ],
    ids=range(11),
)
def test_a_wrong_file_is_an_error_with_its_line(text: str, words: str) -> None:
    with pytest.raises(UserError, match=re.escape(words)):
        read(text)


def own_history(text: str) -> str:
    lines: list[str] = []
    history_of(written(text), lines.append)
    return "".join(lines)


@pytest.mark.parametrize(
    ("text", "line"),
    [
        (f"{INVOKE}\n{OK}\n{INVOKE}", 5),
        (f"{OK}\n{OK}", 3),
        (INVOKE + OK.replace("null", "3"), 2),
        (INVOKE.replace("append", "w") + OK, 1),
        (own_history("x+1 | y+1, x+1"), 5),
        (own_history("x+1 | x=1").replace("[1]", "1"), 5),
    ],
    ids=range(6),
)
def test_a_wrong_operation_has_its_line(text: str, line: int) -> None:
    recorded = read(text)

    with pytest.raises(WrongOperation) as caught:
        judge_isolation(recorded.operations, SNAPSHOT, 1)

    assert recorded.line_of(caught.value.event) == line


def test_damaged_files_give_a_verdict_or_an_error_for_users() -> None:
    text = as_lines(entries_of(run_store(Random(2), SNAPSHOT, 6)))
    pieces = re.findall(r'"[^"]*"|\w+|.', text, re.DOTALL)
    others = [*pieces, "[]", "{}", "true", "1.5", '""', "-1"]
    verdicts = 0
    for seed in range(600):
        rng = Random(seed)
        changed = list(pieces)
        place = rng.choice([index for index, piece in enumerate(pieces) if seed % 4 == 0 or piece not in "{}[],: \n"])
        changed[place] = rng.choice(
            [each for each in others if seed % 4 == 0 or each not in ["{", "}", "[", "]", ",", ":", "\n"]]
        )
        try:
            judge_isolation(read("".join(changed)).operations, rng.choice(LEVELS), 1000)
        except UserError:
            continue
        verdicts += 1
    assert 50 < verdicts < 550
