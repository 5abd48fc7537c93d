"""A failed deploy halts at the same place by each command, and repaired code goes through. With real processes."""

import pytest

from tests.cli.transcript import Place

pytestmark = [pytest.mark.live, pytest.mark.costly]

APP = """\
from zactor import Actor, Ref, method
BROKEN = {broken!r}
class Plain(Actor):
    size: int = 0
    def on_start(self) -> None:
        assert type(self).__name__ not in BROKEN
class Worker(Plain):
    @method
    def version(self) -> str:
        return BROKEN
class Front(Plain):
    pool: Ref
"""

TOPOLOGY = """\
name: shop
nodes:
  plain: {kind: ./app.py:Plain, restart: {limit: 1 in 60s}}
  worker: {kind: ./app.py:Worker, replicas: 2, restart: {limit: 1 in 60s}}
  pool: {kind: balancer.broker, links: {workers: worker}}
  front: {kind: ./app.py:Front, links: {pool: pool}, restart: {limit: 1 in 60s}}
"""


@pytest.fixture
def place():
    place = Place()
    try:
        (place.folder / "topology.yaml").write_text(TOPOLOGY)
        assert deploy(place, "old", "up -d") == 0
        yield place
    finally:
        place.close()


def deploy(place, broken, command):
    (place.folder / "app.py").write_text(APP.format(broken=broken))
    return place.run(f"zactor {command}").code


def version(place, worker):
    return place.run(f"zactor ask {worker} version").out.strip()


@pytest.mark.parametrize(
    ("broken", "commands", "spared"),
    [
        ("Worker", ["up --code", "restart --changed", "up --code"], "worker/1"),
        pytest.param("Plain Worker", ["restart --changed", "up --code"] * 2, "worker/0", marks=pytest.mark.extra),
        pytest.param("Front", ["up --set worker.size=1 --set front.size=1"] * 2, "worker/0", marks=pytest.mark.extra),
    ],
)
def test_repeats_end_no_further_worker_and_a_repair_goes_through(place, broken, commands, spared):
    assert {deploy(place, broken, command) for command in commands} == {1}
    assert version(place, spared) == "old"

    assert deploy(place, "new", "up --code") == 0
    assert version(place, "worker/1") == "new"


def test_a_worker_that_a_halt_has_spared_is_not_restarted_for_other_code(place):
    front = place.folder / "front.py"
    front.write_text(APP.format(broken="old"))
    (place.folder / "topology.yaml").write_text(TOPOLOGY.replace("app.py:Front", "front.py:Front"))
    assert deploy(place, "old", "up --code") == 0
    front.write_text(APP.format(broken="new"))
    assert [deploy(place, "Worker", "up --code"), deploy(place, "old", "restart worker/0")] == [1, 0]

    said = place.run("zactor restart --changed").out

    assert ("front" in said, "worker/1" in said) == (True, False)


@pytest.mark.extra
def test_a_node_that_was_broken_before_holds_up_no_later_step(place):
    assert [deploy(place, "Plain", command) for command in ("restart plain", "up --code")] == [1, 1]
    assert version(place, "worker/1") == "Plain"
