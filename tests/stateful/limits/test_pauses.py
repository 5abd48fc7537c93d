"""A pause of a limit or of a limit key, the hold of a `RetryAfter`, and the order under a rate."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from nodes.entities.limit import actor
from tests.stateful.limits.kinds import Job, outside
from tests.stateful.limits.restarts import restart_within_process
from tests.stateful.limits.test_limit import Site, each_worker, site
from zactor import AskTimeout, Limit, Refused, RetryAfter, UserError, Workflow
from zactor.stateful.limits import cli, lines
from zactor.stateful.limits.client import next_look
from zactor.stateful.limits.messages import GetLimitPause, LimitPause
from zactor.stateful.limits.pauses import LimitPauses
from zactor.testing import Simulated

pytestmark = pytest.mark.costly

__all__ = ["site"]


def shown(site):
    return [(each["key"], each["waiting"]) for each in site.stage.actor("crm").shown_pauses()]


@each_worker
def test_no_attempt_begins_after_a_pause_has_returned_until_the_resume(site):
    site.begin(rate="50/s")  # so ten permits are granted ahead
    site.stage.pause_limit("crm")
    names = site.submit_many(24, takes_s=0.1)
    site.stage.resume_limit("crm")
    site.stage.until(lambda: len(outside.visits) >= 2)
    site.stage.pause_limit("crm")
    count = len(outside.visits)
    site.stage.run(3)
    restart_within_process(site.stage, "crm", rate="100/s")
    site.stage.run(3)

    assert len(outside.visits) == count < 8
    assert shown(site) == [(None, 24 - count)]
    assert site.counts()["permits"] == 0
    site.stage.resume_limit("crm")
    site.finish(24, within=2)
    assert sorted(outside.names()) == names


@pytest.mark.parametrize(("key", "said"), [("acme", ""), ("amce", "Did you mean 'acme'?"), ("zenith", "seen no step")])
def test_the_pause_of_a_key_that_no_step_has_says_so(site, capsys, key, said):
    async def ask(node, message, _timeout_s):
        return site.stage.ask(node, message)

    site.begin(at_once=1)
    site.submit("long", takes_s=20, tenant="other")
    site.submit("waits", tenant="acme")
    site.stage.run(1)
    site.stage.pause_limit("crm", key)

    asyncio.run(cli._warn_of_unknown_key(SimpleNamespace(ask=ask), "crm", key, 5))

    warning = capsys.readouterr().err
    assert (said in warning, f"workflow resume crm:{key}" in warning) == (True, bool(said))


def test_a_pause_does_not_wait_for_attempts_that_run_and_these_keep_their_permits(site):
    site.begin(at_once=1)
    site.submit("long", takes_s=20)
    site.occupy("next")
    site.stage.pause_limit("crm", timeout_s=1)
    site.stage.resume_limit("crm")
    site.stage.run(2)

    assert outside.names() == ["long"]
    assert site.stage.result("a:long") == "long"
    site.finish(2)


def test_a_paused_key_holds_up_no_other_key_and_its_whole_queue_is_shown(site, monkeypatch):
    monkeypatch.setattr(lines, "PLACES_MAX", 2)
    site.begin(at_once=1)
    site.stage.pause_limit("crm", "acme")
    site.stage.pause_limit("crm")
    site.submit_many(9, "acme", tenant="acme")
    site.submit("other", tenant="other")
    site.stage.resume_limit("crm")
    site.stage.run(3)

    assert outside.names() == ["other"]
    assert shown(site) == [("acme", 9)]
    site.stage.resume_limit("crm", "acme")
    site.finish(10, within=1)
    assert shown(site) == []


def test_a_pause_outlives_the_leader_of_the_limit(site):
    site.begin(at_once=1, copies=3)
    site.stage.pause_limit("crm")
    site.stage.kill(site.stage.leader("crm"))
    site.submit("job")
    site.stage.run(6)

    assert outside.names() == []
    assert site.stage.ask("crm", GetLimitPause()).is_paused
    site.stage.resume_limit("crm")
    site.finish(1)


def test_a_pause_waits_for_a_worker_that_stands_still_with_a_permit(site):
    site.begin(rate="50/s")
    site.stage.pause_limit("crm")
    for index in range(8):
        site.submit(f"job{index}")
    site.stage.resume_limit("crm")
    site.finish(1)
    site.stage.pause("a")

    with pytest.raises(AskTimeout, match="crm is paused, but a may still start steps"):
        site.stage.pause_limit("crm", timeout_s=0.3)
    site.stage.resume("a")
    site.stage.pause_limit("crm", timeout_s=2)


def test_a_pause_names_a_bad_key_too_many_keys_and_a_resume_in_between(site, monkeypatch):
    monkeypatch.setattr(actor, "PAUSED_KEYS_MAX", 1)
    site.begin(at_once=1)
    site.stage.pause_limit("crm", "")
    site.stage.pause_limit("crm", "")
    site.stage.pause_limit("crm")

    with pytest.raises(Refused, match="1 keys are paused already"):
        site.stage.pause_limit("crm", "acme")
    with pytest.raises(UserError, match="is a text"):
        site.stage.pause_limit("crm", 17)
    with pytest.raises(Refused, match="resumed crm while"):
        next_look("crm", None, LimitPause(is_paused=False), 1.0)


@each_worker
@pytest.mark.parametrize("numbers", [{"at_once": 1}, {"rate": "10/s"}])
def test_a_retry_after_holds_its_key_back_in_all_workers(site, numbers):
    site.begin(**numbers)
    site.stage.pause_limit("crm")
    site.submit("refused", tenant="acme", failures=1, hold_s=3)
    site.submit_many(3, "acme", tenant="acme")
    site.submit("other", tenant="other")
    site.stage.resume_limit("crm")
    site.stage.run(2)
    assert sorted(outside.names()) == ["other", "refused"]
    assert shown(site) == [("acme", 3)]

    site.stage.until(lambda: len(outside.visits) == 6, 5)
    assert 3 <= outside.visits[2].began_s - outside.visits[outside.names().index("refused")].began_s < 3.5
    assert shown(site) == []


def test_a_resume_of_the_key_ends_its_hold(site):
    site.begin(at_once=1)
    site.submit("refused", failures=1, hold_s=3600)
    site.submit("next")
    site.stage.run(2)
    assert outside.names() == ["refused"]

    site.stage.resume_limit("crm", "")
    site.finish(2, within=1)


@pytest.mark.parametrize("seeds", [range(1, 7), pytest.param(range(7, 100), marks=pytest.mark.extra)])
def test_jobs_of_one_worker_keep_their_order_under_a_rate(seeds):
    for seed in seeds:
        with Simulated(seed) as stage:
            site = Site(stage, "workflow")
            site.begin(rate="10/s")
            for name in "abcd":
                site.submit(name)
            site.finish(4)
        assert outside.names() == list("abcd"), seed


@pytest.mark.parametrize("ends_ns", [(5, 9), (9, 5), (9, 9)])
@pytest.mark.parametrize("is_paused", [False, True])
def test_the_longest_hold_of_a_key_counts_and_its_end_does_not_end_a_pause(ends_ns, is_paused):
    pauses = LimitPauses([], lambda _key: None)
    for until_ns in ends_ns:
        pauses.hold("acme", until_ns)
    if is_paused:
        pauses.pause("acme")

    pauses.end_holds(8)
    assert (pauses.covers("acme"), pauses.covers("other"), pauses.hold_end_ns()) == (True, False, 9)
    pauses.end_holds(9)
    assert (pauses.covers("acme"), pauses.hold_end_ns()) == (is_paused, None)


def refuse(job):
    raise RetryAfter(30, hold_key=bool(job.hold_s))


async def refuse_later(job):
    refuse(job)


class Refusing(Workflow):
    crm: Limit
    thread_pool_size: int = 1

    async def run(self, job: Job) -> None:
        limit = {"limit": self.crm(job.tenant)} if job.is_limited else {}
        await self.step(globals()[job.name], job, **limit)


@pytest.mark.parametrize(
    ("job", "held"),
    [
        (Job(name="refuse", tenant="acme", hold_s=1), ["acme"]),
        (Job(name="refuse_later", tenant="acme", hold_s=1), ["acme"]),
        (Job(name="refuse", tenant="acme"), []),
        (Job(name="refuse", hold_s=1, is_limited=False), []),
    ],
)
def test_also_a_last_attempt_holds_its_key_if_it_says_so_and_has_a_limit(virtual, job, held):
    virtual.allow_failures(RetryAfter, "a")
    virtual.add("crm", actor.StepLimiter, at_once=1)
    virtual.add("a", Refusing, crm="crm", shards=1)
    virtual.start("a:1", job)
    virtual.run(0.5)

    assert virtual.status("a:1").error.startswith("RetryAfter")
    assert [each["key"] for each in virtual.actor("crm").shown_pauses()] == held
