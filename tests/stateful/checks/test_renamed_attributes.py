"""An attribute that is renamed without a new `version` gets a warning, and its value stays stored."""

from __future__ import annotations

import pytest

from tests.nodes.gateway.serving import served
from zactor import Actor, Table
from zactor.stateful.checks.stored_state import warning_of_rename
from zactor.stateful.durable.entries import ATTRIBUTES, CLASS, Entries
from zactor.values.stored import dumps


class Renamed(Actor, durable=True):
    def on_start(self):
        self.hits = 0

    def add(self, message):
        self.hits += message.total


class RenamedTable(Actor, durable=True):
    hits: Table[str, int]


class Removed(Actor, durable=True):
    pass


class Added(Renamed):
    def shares(self):
        return (self.total / count for count in (1, 2))


class Dynamic(Renamed):
    def put(self, name):
        setattr(self, name, 1)


class InProperty(Renamed):
    @property
    def doubled(self):
        return 2 * self.total


class Upgraded(Renamed, durable=True, version=2):
    pass


@pytest.mark.parametrize("kind", [Renamed, RenamedTable, Removed, Added, Dynamic, InProperty, Upgraded])
def test_only_an_unused_value_beside_a_new_default_gets_a_warning(kind):
    entries = Entries({CLASS: (kind.__name__, 1), ATTRIBUTES: dumps({"total": 5})})

    assert bool(warning_of_rename(kind, entries)) == (kind in (Renamed, RenamedTable))


COUNTERS = """
from zactor import Actor, Message, on

class Add(Message[int]):
    pass

class Counter(Actor, durable=True, version=1):
    def on_start(self) -> None:
        self.total = 0

    @on
    def add(self, message: Add) -> int:
        self.total += 1
        return self.total
    # upgrade

class Counters(Counter, durable=True, keyed=True, version=1):
    pass
"""
UPGRADE = "def upgrade(self, version): self.hits += self.total; del self.total"


@pytest.mark.extra
@pytest.mark.live
def test_restart_and_up_warn_of_the_rename_and_the_advice_keeps_the_value(tmp_path):
    (tmp_path / "counters.py").write_text(COUNTERS)
    nodes = {"one": {"kind": "./counters.py:Counter"}, "many": {"kind": "./counters.py:Counters", "shards": 1}}
    asks = [f"ask {address} Add --timeout 60s" for address in ("one", "many:a")]
    with served(nodes, tmp_path / "counters.py") as running:
        file = running.place.folder / "counters.py"
        assert [running.zactor(each) for each in asks] == ["1", "1"]
        file.write_text(COUNTERS.replace("total", "hits"))

        warned = [running.place.run(f"zactor restart {node}") for node in nodes]
        running.zactor("down")
        warned.append(running.place.run("zactor up served.yaml -d"))
        for done in warned:
            assert (done.code, "no longer uses the stored self.total, and self.hits" in done.err) == (0, True), done
        assert [running.zactor(each) for each in asks] == ["1", "1"]

        file.write_text(file.read_text().replace("version=1", "version=2").replace("# upgrade", UPGRADE))
        running.up(nodes)
        assert [running.zactor(each) for each in asks] == ["3", "3"]
