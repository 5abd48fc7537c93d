"""Random states and statements agree with a model, also while processes die and shards change their leaders.

`bin/fuzz sql` runs many seeds.
"""

import random

import pytest

from tests.stateful.sql.model import Model
from tests.stateful.sql.records import Put, Record
from zactor.kernel.addresses import slot_of
from zactor.stateful.sql import shard_pages as scanning
from zactor.stateful.sql.scanning import RunningState
from zactor.stateful.sql.scans import pages

pytestmark = [pytest.mark.filterwarnings("ignore:some numbers have more than 15 digits"), pytest.mark.costly]

PATIENCE_S = 120


@pytest.mark.parametrize("seed", [1])
def test_statements_agree_with_the_model(virtual, seed):
    model = Model(random.Random(seed))
    virtual.add("t", Record, shards=1)
    for key in map(str, range(30)):
        virtual.ask(f"t:{key}", Put(values=model.put(key)))

    for _ in range(40):
        sql, parameters, rows = model.question()
        assert virtual.query(sql, parameters) == rows, (sql, parameters)


def test_each_key_comes_once_while_leaders_fail(simulated, monkeypatch):
    rng = simulated.rng
    model = Model(rng)
    monkeypatch.setattr(scanning, "PAGE_ROWS", 16)
    monkeypatch.setattr(pages, "PIECE_SIZE", 500)
    simulated.add("t", Record, copies=3, shards=2)
    lines = {str(key): rng.choice([0, 1, 40]) for key in range(16)} | {"0": 40}  # more than a page
    for key, count in lines.items():
        simulated.ask(f"t:{key}", Put(values=model.put(key), lines=dict.fromkeys(range(count), 1)), PATIENCE_S)
    ask = RunningState._ask
    planned = []
    leaders = {}

    def ask_under_a_fault(self, address, title, message):
        if planned and (getattr(message, "start", b"") or getattr(message, "offset", 0)) and rng.random() < 0.6:
            simulated.sim.push(simulated.now_ns + rng.randrange(500_000), planned.pop(), leaders[address])
        return ask(self, address, title, message)

    monkeypatch.setattr(RunningState, "_ask", ask_under_a_fault)

    def is_struck(fault, sql, parameters, rows):
        leaders.update({f"t#{slot_of(key) // 32 * 32}": simulated.leader(f"t:{key}") for key in lines})
        planned[:] = [fault]
        assert simulated.query(sql, parameters) == rows, (sql, parameters)
        simulated.run(5)
        return not planned

    counts = "select key, count(row_key) from t_lines right join t using (key) group by 1"
    for fault in (simulated.kill, simulated.power, lambda node: simulated.pause(node, 4)):
        key = rng.choice(list(lines))
        simulated.ask(f"t:{key}", Put(values=model.put(key)), PATIENCE_S)
        assert any(is_struck(fault, counts, (), sorted(lines.items())) for _ in range(30))
        is_struck(fault, *model.question())
