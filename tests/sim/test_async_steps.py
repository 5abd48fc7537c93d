"""A simulated process gets its loop for the first step or item."""

from __future__ import annotations

from unittest.mock import Mock, call

import pytest

from zactor.sim.calls.async_steps import STEP_LOOPS, LoopOnDemand


@pytest.fixture
def make_loop(monkeypatch: pytest.MonkeyPatch) -> Mock:
    provider = Mock()
    monkeypatch.setattr(STEP_LOOPS, "_provider", provider)
    return provider


def test_a_process_without_steps_makes_no_loop(make_loop: Mock) -> None:
    steps = LoopOnDemand(Mock(), Mock(), Mock())

    steps.cancel(1)
    steps.unload()

    make_loop.assert_not_called()


def test_a_first_item_after_the_end_finds_an_ended_loop(make_loop: Mock) -> None:
    steps = LoopOnDemand(Mock(), Mock(), Mock())
    steps.unload()

    steps.report(print, b"first")
    steps.report(print, b"second")

    assert make_loop.return_value.mock_calls == [
        call.unload(),
        call.report(print, b"first"),
        call.report(print, b"second"),
    ]
    make_loop.assert_called_once()
