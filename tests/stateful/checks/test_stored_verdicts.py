"""Which verdicts on the runs of a topology that is down refuse `up`, and that no other goes without a word."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from zactor import Refused
from zactor.stateful.checks import run_folders
from zactor.stateful.checks.runs_verdict import RunsVerdict


@pytest.fixture
def check(monkeypatch):
    """A function that checks the sound node `a`, then `b` with a verdict, then the sound `c`. It returns the texts."""
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    monkeypatch.setattr(run_folders, "workflows_in", lambda _topology: {name: name for name in "abc"})
    monkeypatch.setattr(run_folders, "is_named", lambda _topology, node, names: node in names)

    def checked(fields: dict, *, adopt=(), discard=(), **options) -> str:
        verdicts, said = {"b": RunsVerdict("b", **fields)}, []
        monkeypatch.setattr(run_folders, "verdict_of_folders", lambda *given: verdicts.get(given[2], RunsVerdict("a")))
        run_folders.check_stored_runs(None, None, SimpleNamespace(adopt=adopt, discard=discard), said.append, **options)
        return "\n".join(said)

    return checked


@pytest.mark.parametrize("field", ["objection", "loss"])
def test_consent_counts_only_for_its_own_node(check, field):
    for consent in ("adopt", "discard"):
        assert check({field: "the cause"}, **{consent: ("b",)}) == ""
        with pytest.raises(Refused, match="the cause"):
            check({field: "the cause"}, **{consent: ("a", "c")})


@pytest.mark.parametrize("field", ["objection", "loss"])
def test_where_nobody_can_decide_a_refusal_becomes_a_warning(check, monkeypatch, field):
    assert "the cause" in check({field: "the cause"}, only_warns_of=("b",))
    assert check({field: "the cause"}, only_warns_of=()) == ""

    monkeypatch.setenv("NOTIFY_SOCKET", "@never used")

    assert "the cause" in check({field: "the cause"})
