"""Nobody can count all that a killed process takes along. Callers, subscribers and operators are told so."""

from __future__ import annotations

import re

import pytest

from tests.live.running import eventually
from tests.nodes.gateway.serving import HERE, events_of, gateway, served

pytestmark = pytest.mark.live

NODES = {
    "mortal": {"kind": "./mortal.py:Mortal"},
    "toiler": {"kind": "./mortal.py:Toiler", "stop_timeout": "100ms"},
    "pool": {"kind": "balancer.broker", "links": {"workers": "toiler"}},
    "api": gateway("mortal.*", "pool.Toil"),
}

SUBSCRIBER = """\
import logging.handlers
from mortal import Die, News
from zactor import Client

kept = logging.handlers.BufferingHandler(100)
logging.getLogger("zactor.client").addHandler(kept)
with Client("served") as client:
    news = client.subscribe("mortal", News, timeout_s=0.05)
    client.send("mortal", Die())
    while not any("lower bound" in record.getMessage() for record in kept.buffer):
        list(news)
    print(news.missed, news.is_missed_exact)
"""


def test_a_killed_publisher_and_a_killed_balancer_are_told_with_their_bounds():
    together = {"front": {"nodes": ["mortal", "pool"]}}
    with served(NODES, HERE / "mortal.py", processes=together) as topology, topology.connect() as http:
        (topology.place.folder / "subscriber.py").write_text(SUBSCRIBER)
        statuses = {http.post("/v1/pool/Toil", headers={"prefer": "respond-async"}).status_code for _ in range(20)}
        with http.stream("GET", "/v1/mortal/News") as response:
            subscriber = topology.place.shell("python subscriber.py")
            event = next(events_of(response.iter_lines()))
        eventually(lambda: "not counted" in topology.place.run("zactor lost").err)
        told = topology.place.run("zactor lost")
        beside_json = topology.place.run("zactor lost --json").err

    assert statuses == {202}
    assert subscriber.out.split() == ["0", "False"]
    assert event == ("missed", {"count": 0, "is_lower_bound": True})
    assert "when it died (front)" in told.err
    for text in (told.out, beside_json):
        assert 20 <= int(re.search(r"up to (\d+) accepted jobs were lost when front died", text)[1]) <= 40
