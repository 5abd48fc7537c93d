"""A fresh namespace for the tests that apply changes to it directly."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.files import operations as op
from tests.nodes.files.test_ranges import RangeMachine

ANY = op.Guard()
PLAIN = op.Settings()


class NewMachine(RangeMachine):
    def stat(self, path: str) -> op.Stat:
        return self.ask(op.GetStat(path, follow=False))

    @property
    def last_ns(self) -> int:
        """The time of the last change."""
        return self.log[-1].time_ns

    def keys(self, *fields: Any, **more: Any) -> list[str]:
        return [each.name for each in self.ask(op.GetKeys("/", *fields, **more)).items]


@pytest.fixture
def machine() -> NewMachine:
    machine = NewMachine()
    machine.upgrade()
    return machine
