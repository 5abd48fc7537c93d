"""Each bug of the textbook register is real: a schedule gives a stale read with the bug, and none without it."""

from __future__ import annotations

import pytest

from tests.protocols.abd import Query, Read, Replica, Store, Write
from tests.protocols.scripting import add_group, with_and_without
from zactor.testing import Simulated

pytestmark = pytest.mark.costly


@pytest.fixture
def replicas(simulated: Simulated, bug):
    return add_group(simulated, "r", Replica, [{"bug": bug}] * 3)


@with_and_without("skips_write_back")
def test_a_value_that_was_read_is_seen_by_each_later_read(simulated: Simulated, replicas, bug):
    a, b, c = replicas
    simulated.hold(a, [b, c], Store)
    simulated.tell(a, Write(value=1))
    simulated.settle()  # only A has the value

    simulated.hold(b, c, Query)
    read = simulated.start_ask(b, Read())
    simulated.until(lambda: read.done or simulated.actor(b).version.value == 1)
    simulated.release(b, c)
    assert read.result() == 1
    simulated.hold(c, a)

    assert simulated.ask(c, Read()) == (1 if bug == "none" else None)


@with_and_without("ignores_ties")
def test_concurrent_writes_end_in_one_value(simulated: Simulated, replicas, bug):
    a, b, _ = replicas
    simulated.hold("r", "r", Query, Store)
    writes = [simulated.start_ask(a, Write(value=1)), simulated.start_ask(b, Write(value=2))]
    simulated.settle()
    simulated.release("r", "r", Query)
    simulated.settle()  # each has stored its own value, with the number 1
    simulated.release()
    assert [write.result() for write in writes] == [None, None]

    reads = [simulated.ask(a, Read()), simulated.ask(b, Read())]

    assert reads == ([2, 2] if bug == "none" else [1, 2])


@with_and_without("stores_older_version")
def test_a_late_store_does_not_undo_a_later_write(simulated: Simulated, replicas, bug):
    a, b, c = replicas
    simulated.hold(a, c, Store)
    simulated.ask(a, Write(value=1))
    simulated.hold(b, a)
    simulated.ask(b, Write(value=2))

    simulated.release(a, c)
    simulated.settle()
    simulated.hold(c, b)

    assert simulated.ask(c, Read()) == (2 if bug == "none" else 1)
