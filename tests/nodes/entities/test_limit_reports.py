"""What a limit tells an operator of its settings, its pauses and its holders."""

from __future__ import annotations

import pytest

from nodes.entities.limit.actor import EachKey, StepLimiter
from tests.stateful.limits.test_limiter import exchange
from zactor.actor import NodeConfig
from zactor.stateful.limits.messages import PauseLimit


@pytest.mark.parametrize(
    ("settings", "idle"),
    [
        ({"rate": "1/s"}, []),
        ({"each_key": EachKey(1)}, []),
        ({"at_once": 2, "each_key": EachKey(1)}, []),
        ({"at_once": 2, "rate": "1/s", "each_key": EachKey(2, "1/s")}, ["each_key.at_once", "each_key.rate"]),
    ],
)
def test_any_one_number_makes_a_limit_and_that_of_a_key_acts_only_below_the_total(settings, idle):
    placed = NodeConfig("crm", settings, {}, {})

    assert list(StepLimiter.check_config(placed)) == []
    assert [text.split()[0] for text in StepLimiter._idle_settings(placed)] == idle


def test_the_status_and_the_log_name_pauses_and_the_holders_that_are_unknown_or_dead(virtual):
    virtual.add("crm", StepLimiter, rate="1/s")
    exchange(virtual, "dead", run="earlier")
    exchange(virtual, "unknown", is_first=False)
    for key in ("ada", None, None):
        virtual.ask("crm", PauseLimit(key=key))

    assert virtual.actor("crm").status() == "0 permits, 0 waiting; 1/s; paused"
    assert [each["until_ns"] for each in virtual.actor("crm").shown_pauses()] == [None, None]
    assert [each.get("limit_key") for each in virtual.logged("limit_paused")] == ["ada", None]
    for event, holder in (("permits_freed", "dead"), ("holder_unknown", "unknown")):
        assert [each["holder"] for each in virtual.logged(event)] == [holder]
