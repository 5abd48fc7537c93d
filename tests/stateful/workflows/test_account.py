"""A run that is parked for a value of its own is unexplained, although its error is a `Failure`."""

from __future__ import annotations

import threading

import pytest

from zactor import Message, Workflow
from zactor.testing import Simulated


class Begin(Message[object]):
    in_step: bool


class Locking(Workflow):
    async def run(self, begin: Begin) -> object:
        return await self.step(new_lock) if begin.in_step else new_lock()


def new_lock() -> object:
    return threading.Lock()


def run_once(in_step):
    with Simulated(1) as stage:
        stage.add("locks", Locking)
        stage.tell("locks:1", Begin(in_step=in_step))
        stage.run(2.0)


@pytest.mark.parametrize(("in_step", "error"), [(True, "NotStorable"), (False, "Unkeepable")])
def test_a_value_that_cannot_be_stored_is_reported(in_step, error, monkeypatch):
    monkeypatch.setattr("zactor.testing.unasked.is_strict", False)  # its report would come before the account

    with pytest.raises(AssertionError, match=f"locks:1 raised {error}"):
        run_once(in_step)
