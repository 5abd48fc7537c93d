"""The profile of a running topology knows what only real processes have: entities' keys, and clients that leave."""

import pytest

from tests.live.running import Launched, eventually, zactor
from zactor import AskTimeout, Client
from zactor.topology.plugins.registry import find

APP = """\
from zactor import Actor, method
class Cart(Actor, durable=True, keyed=True):
    @method
    def add(self) -> None: ...
class Slow(Actor):
    @method(shield=False)
    async def nap(self) -> None:
        await self.sleep(60)
"""

TOPOLOGY = """\
name: profiled
nodes:
  cart: {kind: ./app.py:Cart, shards: 2}
  slow: {kind: ./app.py:Slow}
  quiet: {kind: ./app.py:Slow, record: "off"}
"""


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.platform
def test_a_running_topology_shows_a_hot_entity_and_asks_whose_clients_have_left(tmp_path):
    def is_shown():
        with Client("profiled") as client:
            for number in range(20):
                client.ask("cart:hot" if number else "cart:cold", add())
            with pytest.raises(AskTimeout):
                client.ask("slow", nap(), timeout_s=0.1)
        shown = zactor("why", folder=tmp_path).stdout
        expected = ("% go to cart:hot", "nap at slow: ", "errors of quiet (need a recording)")
        return all(each in shown for each in expected)

    (tmp_path / "app.py").write_text(APP)
    with Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()
        add, nap = find("./app.py:Cart", tmp_path).add, find("./app.py:Slow", tmp_path).nap
        eventually(is_shown)
