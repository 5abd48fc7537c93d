"""A class that becomes durable, keyed or a workflow, or stops being that, needs `up`: `restart` refuses it."""

import itertools

import pytest

from tests.nodes.gateway.serving import served
from zactor import UserError
from zactor.deploys.checks.new_code import check_fit
from zactor.topology.plugins import registry
from zactor.topology.read import load

HEAD = "from zactor import Actor, Message, Workflow, on\nclass Go(Message[str]): pass\n"
HANDLER = "\n    @on\n    def go(self, message: Go) -> str:\n        self.seen = True\n        return "
SORTS = {
    "plain": f"{HEAD}class Thing(Actor):{HANDLER}'plain'",
    "durable": f"{HEAD}class Thing(Actor, durable=True):{HANDLER}'durable'",
    "keyed": f"{HEAD}class Thing(Actor, durable=True, keyed=True):{HANDLER}'keyed'",
    "workflow": f"{HEAD}class Thing(Workflow):\n    async def run(self, message: Go) -> str: return 'workflow'",
}


def test_restart_refuses_each_change_of_the_sort(tmp_path):
    topologies = {}
    for sort, code in SORTS.items():
        (tmp_path / f"{sort}_thing.py").write_text(code)
        (tmp_path / "t.yaml").write_text(f"name: t\nnodes:\n  t: {{kind: './{sort}_thing.py:Thing'}}")
        topologies[sort] = load(tmp_path / "t.yaml")
    kinds = {sort: {"t": registry.find(f"./{sort}_thing.py:Thing", tmp_path)} for sort in SORTS}

    for old, new in itertools.permutations(SORTS, 2):
        check_fit(topologies[old], kinds[old])
        with pytest.raises(UserError, match=r"node t .* Thing is (no longer .*|.* now)\. If you intend this change"):
            check_fit(topologies[old], kinds[new])


@pytest.mark.live
@pytest.mark.extra
@pytest.mark.parametrize(("old", "new", "address"), [("plain", "durable", "t"), ("keyed", "workflow", "t:a")])
def test_up_makes_the_change_that_restart_refuses(old, new, address):
    nodes = {"t": {"kind": "./thing.py:Thing"}}
    with served(None) as running:
        (running.place.folder / "thing.py").write_text(SORTS[old])
        running.up(nodes)
        (running.place.folder / "thing.py").write_text(SORTS[new])

        assert f"{new} now. If you intend this change" in running.place.run("zactor restart t").err
        running.up(nodes)
        assert running.zactor(f"ask {address} Go --timeout 60s") == new
