"""The limits of permits, rates and timers, at the sizes of the manual."""

from __future__ import annotations

import math

import pytest

from tests.stateful.limits.kinds import Job, outside
from tests.stateful.limits.test_limit import Site
from tests.test_cron import SECOND_NS, Report, add, reported
from zactor import Actor, Cron, UserError, on
from zactor.stateful.limits.rates import interval_ns

pytestmark = pytest.mark.extra

HOUR_S = 3600
YEAR_S = 365.25 * 24 * HOUR_S


def test_a_process_holds_256_permits_and_its_other_steps_wait(simulated):
    site = Site(simulated, "durable")
    site.begin(at_once=1000)
    for index in range(260):
        simulated.tell("a", Job(name=str(index), takes_s=5))
    site.finish(260)

    assert outside.peak() == 256


def test_a_rate_is_at_least_once_a_year():
    assert interval_ns("1/366d") == 366 * 24 * HOUR_S * SECOND_NS
    with pytest.raises(UserError, match="less than once a year"):
        interval_ns("1/367d")


class Patient(Actor):
    def on_start(self) -> None:
        self.after(math.inf, Report())

    @on
    def report(self, _message: Report) -> None:
        self.log.info("woken")


def test_an_endless_timer_takes_73_years(virtual):
    virtual.add("patient", Patient)

    virtual.run(73 * YEAR_S)
    assert not virtual.logged("woken")
    virtual.run(YEAR_S)
    assert virtual.logged("woken")


@pytest.mark.parametrize("shape", ["plain", "entity"])
@pytest.mark.parametrize(("back_h", "fires_again"), [(2.9, False), (3.2, True)])
def test_a_clock_that_goes_back_up_to_three_hours_repeats_no_time(simulated, shape, back_h, fires_again):
    add(simulated, shape, Cron("*/2 * * * * *"))
    simulated.run(3)
    simulated.do("step", "reports", by_ns=-int(back_h * HOUR_S) * SECOND_NS)
    before = len(reported(simulated))
    simulated.run(10)

    assert (len(reported(simulated)) > before) == fires_again
