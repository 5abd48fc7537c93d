"""`up` refuses to turn a keyed actor with entities into a workflow, or the other way round."""

from __future__ import annotations

import pytest

from tests.nodes.gateway.serving import served

pytestmark = pytest.mark.costly

HEAD = """
from zactor import Actor, Message, Workflow, on

class Add(Message[int]):
    pass
"""
ACTOR = f"""{HEAD}
class Order(Actor, durable=True, keyed=True):
    @on
    def add(self, message: Add) -> int:
        self.total = getattr(self, "total", 0) + 1
        return self.total
"""
WORKFLOW = f"""{HEAD}
class Order(Workflow):
    async def run(self, message: Add) -> int:
        return 7
"""


@pytest.mark.live
def test_up_refuses_entities_that_would_be_out_of_reach_and_the_old_class_finds_them_again(tmp_path):
    (tmp_path / "orders.py").write_text(ACTOR)
    with served({"orders": {"kind": "./orders.py:Order", "shards": 1}}, tmp_path / "orders.py") as running:

        def up(source: str, option: str = "-d", code: int = 1) -> str:
            (running.place.folder / "orders.py").write_text(source)
            done = running.place.run(f"zactor up served.yaml {option} --timeout 60s")
            assert done.code == code, done
            return done.err

        assert running.zactor("ask orders:old Add --timeout 60s") == "1"
        assert "orders:old: a keyed actor stored this entity" in up(WORKFLOW)
        running.zactor("down")
        assert "orders:old: a keyed actor stored this entity" in up(WORKFLOW)
        up(WORKFLOW, "-d --adopt-state orders", 0)
        assert running.zactor("ask orders:new Add --timeout 60s") == "7"
        running.zactor("down")

        up(WORKFLOW, "--dry-run", 0)  # unchanged code starts
        assert "orders:new: this entity is a workflow run" in up(ACTOR)
        up(ACTOR, "-d --adopt-state orders", 0)
        assert running.zactor("ask orders:old Add --timeout 60s") == "2"
