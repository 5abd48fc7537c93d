"""`ps` and the checks of new code survive an `up` that changes the processes meanwhile."""

import asyncio
from types import SimpleNamespace

from zactor.clients.node_states import states


def book_of(*names):
    entry = SimpleNamespace(host="", endpoint="ipc://somewhere", pid=1, incarnation=1)
    nodes = {name: name for name in names}
    return SimpleNamespace(processes=dict.fromkeys(names, entry), nodes=nodes, away={}, stopped={}, errors={})


class ChangingClient:
    book = book_of("kept", "removed")

    async def inspect(self, process, timeout_s):
        self.book = book_of("added", "kept", "also added")
        return {"version": process}


def test_each_node_has_the_report_of_its_own_process():
    rows, reports = asyncio.run(states(ChangingClient()))

    assert [(row["node"], row["version"]) for row in rows] == [(name, name) for name in ("added", "kept", "also added")]
    assert [report["version"] for report in reports] == ["added", "kept", "also added"]
