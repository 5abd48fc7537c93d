"""The stored rows of entities open in every later version, go on to be written, and can be dealt to other shards.

`entities.tar.xz` has the state of the topology below in the first format of shards, and a save of it.
`python -m tests.compatibility.test_stored_entities ARCHIVE` writes such an archive; one that is there never changes.
"""

from __future__ import annotations

import asyncio
import sys
import tarfile
import tempfile
from pathlib import Path

import pytest

from tests.launchers.keeping import Operator, operating, story
from tests.launchers.test_state_shards import add, add_to_all, carts, kinds, node, restored, saved, until_total
from tests.live.running import unpack

pytestmark = pytest.mark.costly

STORED = Path(__file__).with_name("entities.tar.xz")

NODES = carts(replicas=3, copies=3) | {
    "ledger": node("Ledger", copies=1, links={"next": "receiver"}),
    "receiver": node("Ledger"),
}


async def write(operator: Operator, archive: Path) -> None:
    """Store attributes, a table, a timer, and a message that waits for its receiver."""
    await operator.up(NODES)
    for _ in range(7):
        await add_to_all(operator)
    await operator.ask("carts:k3", kinds.Note(text="tea"))
    await add(operator, "ledger", 5)
    await operator.launcher.run.stop_nodes(["receiver"], "so that a message waits", 30.0)
    await operator.ask("ledger", kinds.Pass())
    await operator.ask("carts:timed", kinds.Later(seconds=3.0))
    (operator.folder / "shardkeepers.py").symlink_to(kinds.__file__)  # a save names the kinds, with their paths
    relative = {name: (kind, keys | {"kind": f"./shardkeepers.py:{kind}"}) for name, (kind, keys) in NODES.items()}
    await saved(operator, relative)
    with tarfile.open(archive, "x:xz") as written:
        written.add(operator.home.state, ".zactor/t/state")
        written.add(operator.folder / "saved", "saved")


@pytest.mark.parametrize("how", ["state", "save"])
@story
async def test_all_that_shards_have_stored_is_there_and_goes_on(operator: Operator, how) -> None:
    unpack(STORED, operator.folder)
    nodes = NODES if how == "state" else NODES | carts(shards=3)
    assert list(operator.home.state.glob("carts/*/@shards/*/snapshot.*"))
    await (operator.up(nodes) if how == "state" else restored(operator, nodes))
    for time in (1, 2):
        assert await add_to_all(operator) == {7 + time}
        assert await add(operator, "ledger") == 5 + time
        assert await operator.ask("carts:k3", kinds.Note()) == ["tea"]
        await until_total(operator, "carts:timed", 100)
        await until_total(operator, "receiver", 1)
        await operator.down()
        if time == 1:
            await operator.up(nodes)


async def main(archive: Path) -> None:
    with tempfile.TemporaryDirectory() as folder:
        async with operating(Path(folder)) as operator:
            await write(operator, archive)


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
