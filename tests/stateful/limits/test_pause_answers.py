"""A limit says what a resume has ended, and which pauses remain."""

from __future__ import annotations

from tests.stateful.limits.test_limit import site
from zactor.stateful.limits.messages import PauseLimit, ResumeLimit

__all__ = ["site"]


def test_a_resume_says_whether_it_has_ended_anything_and_what_stays_paused(site):
    site.begin(at_once=1)
    for key in (None, None, "acme", "other"):
        site.stage.ask("crm", PauseLimit(key=key))

    answers = [site.stage.ask("crm", ResumeLimit(key=key)) for key in ("acme", "acme", None)]

    assert [(each.was_stopped, each.is_all_paused) for each in answers] == [(True, True), (False, True), (True, False)]
    assert answers[-1].paused_keys == ("other",)
    assert [len(site.stage.logged(event)) for event in ("limit_paused", "limit_resumed")] == [3, 2]
