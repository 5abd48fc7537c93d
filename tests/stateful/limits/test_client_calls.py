"""The blocking and the async client wait alike until a pause holds."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from zactor import AskTimeout
from zactor.clients import run_calls
from zactor.stateful.limits.messages import GetLimitPause, LimitPause, PauseLimit, ResumeLimit


@pytest.mark.parametrize("is_async", [False, True])
def test_a_pause_asks_again_until_all_permits_are_back_or_its_time_is_over(monkeypatch, is_async):
    monkeypatch.setattr(run_calls, "RECALL_S", 0.0)
    waiting = LimitPause(True, ("worker",))
    answers = [waiting, waiting, LimitPause(True), LimitPause(False), waiting]
    asked = []

    def ask(_limit, message, _timeout_s):
        asked.append(message)
        return asyncio.sleep(0, answers.pop(0)) if is_async else answers.pop(0)

    client = run_calls.AsyncRunCalls() if is_async else run_calls.RunCalls()
    client.book = SimpleNamespace(nodes={"crm2": "of another node"})
    client.ask = ask
    finish = asyncio.run if is_async else lambda _result: None

    finish(client.pause_limit("crm", "acme", 600))
    finish(client.resume_limit("crm", "acme"))
    with pytest.raises(AskTimeout, match="worker may still start steps"):
        finish(client.pause_limit("crm", timeout_s=0))

    looks = [GetLimitPause(key="acme")] * 2
    assert asked == [PauseLimit(key="acme"), *looks, ResumeLimit(key="acme"), PauseLimit(key=None)]
