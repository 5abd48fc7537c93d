"""Processes of zactor 0.3.0, which know no sleep and no plan of a founding, keep copies beside newer ones."""

from __future__ import annotations

import json
import sys

import pytest

from tests.cli.transcript import Place
from tests.compatibility.test_older_entities import SSH
from tests.support.older import python_with

pytestmark = [pytest.mark.extra, pytest.mark.live]

TOPOLOGY = """\
name: mixed
hosts:
  a: {address: 127.0.0.1}
  b: {address: 127.0.0.2, ssh: 127.0.0.2, python: %s, folder: %s}
nodes:
  tally: {kind: ./tally.py:Tally, replicas: 3, copies: 3, shards: 3, hosts: [%s]}
"""

TALLY = """\
import sys, time
from zactor import Actor, Client, Message, on
class Add(Message[int], wire="t.Add"):
    pass
class Tally(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.total = 0
    @on
    def add(self, message: Add) -> int:
        self.total += 1
        return self.total
if __name__ == "__main__":
    time.sleep(float(sys.argv[1]))
    with Client("mixed") as client:
        print(*(client.ask(f"tally:{key}", Add(), 60) for key in "acj"))
"""


@pytest.mark.parametrize("hosts", ["a, b", "b, a"], ids=["the founder is new", "the founder is older"])
def test_both_versions_found_a_node_and_keep_its_copies_through_idle_times_and_restarts(
    tmp_path_factory: pytest.TempPathFactory, hosts: str
) -> None:
    older = python_with("0.3.0", tmp_path_factory)
    place = Place(has_own_code=True)
    place.environment["HOME"] = str(place.base)  # an agent notes its folder there
    (place.folder / "mixed.yaml").write_text(TOPOLOGY % (older, place.base / "b", hosts))
    (place.folder / "tally.py").write_text(TALLY)
    (place.base / "bin" / "ssh").write_text(SSH)
    (place.base / "bin" / "ssh").chmod(0o755)

    def lines(command: str) -> list[str]:
        done = place.shell(command)
        assert done.code == 0, done
        return done.out.splitlines()

    try:
        lines("zactor up -d mixed.yaml --timeout 120s")
        assert len({row["version"] for row in map(json.loads, lines("zactor ps --json"))}) == 2

        assert lines(f"{sys.executable} tally.py 0") == ["1 1 1"]
        assert lines(f"{older} tally.py 3") == ["2 2 2"]  # after a time in which groups of this version would sleep
        lines("zactor restart tally --timeout 120s")
        assert lines(f"{sys.executable} tally.py 0") == ["3 3 3"]
        assert not [line for line in lines("zactor logs --json") if "Heartbeat" in line and "unhandled" in line]
    finally:
        place.shell("zactor down")
        place.close()
