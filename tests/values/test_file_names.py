"""Names of files that are no UTF-8: a `Path` travels and is kept, and a text is refused with the name of its field."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

from nodes.gateway.http.problems import to_json
from zactor import Actor, Message, Ref, Unhandled, on
from zactor.kernel.contracts.outputs import form_of, rendered
from zactor.values.input import words
from zactor.values.storing import stored

NAME = os.fsdecode(b"caf\xe9.csv")


class Open(Message[Path], idempotent=True):
    path: Path
    anything: Any = None
    text: str = ""


class Run(Message[list[str]]):
    pass


class Reader(Actor):
    @on
    def open(self, message: Open) -> Path:
        return message.anything or message.path


class Driver(Actor):
    reader: Ref[Open]

    @on
    async def run(self, message: Run) -> list[str]:
        tasks = [Open(path=Path("a"), text=NAME), Open(path=Path("b"))]
        answers = [each async for each in self.map(self.reader, tasks, return_exceptions=True)]
        assert isinstance(answers[0], Unhandled)
        return list(map(str, answers))


def test_a_path_comes_back_from_another_process_and_from_a_state(simulated):
    reader = simulated.add("reader", Reader)

    assert simulated.ask(reader, Open(path=Path(NAME))) == Path(NAME)
    assert simulated.ask(reader, Open(path=Path("a"), anything=Path(NAME))) == Path(NAME)
    assert stored.loads(stored.dumps({Path(NAME): 1})) == {Path(NAME): 1}


def test_json_writes_its_bytes_out():
    assert form_of(list[Path]) == "other"
    assert to_json(rendered([Path(NAME)])).decode() == words.to_json([Path(NAME)]) == r'["caf\\udce9.csv"]'


def test_a_text_is_refused_with_its_field(simulated):
    reader = simulated.add("reader", Reader)

    with pytest.raises(UnicodeEncodeError, match=r"Open\.text has half a surrogate pair: send the name of a file as"):
        simulated.ask(reader, Open(path=Path("a"), text=NAME))


def test_a_task_that_cannot_be_sent_fails_alone(simulated):
    driver = simulated.add("driver", Driver, reader=simulated.add("reader", Reader))

    failure, answer = simulated.ask(driver, Run())

    assert ("Open.text has half" in failure, answer) == (True, "b")
