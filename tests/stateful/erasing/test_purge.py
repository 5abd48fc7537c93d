"""After a purge, no state, recording or new save of a node has the customer. The tests share real processes."""

from __future__ import annotations

import asyncio
import itertools
import json
import zipfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import Served, served
from tests.stateful.erasing.customers import AddLetter, Deliver, GetAddress, Leave, Pass, Register
from zactor import AnswerErased, AsyncClient, Client, Forbidden, PurgeIncomplete, UserError
from zactor.cli.commands.help import found
from zactor.stateful.erasing.messages import PurgeEntities, PurgeRecordings

pytestmark = [pytest.mark.live, pytest.mark.costly]

FILE = Path(__file__).with_name("customers.py")
NODES = {
    "people": {"kind": "./customers.py:Customer", "copies": 3, "shards": 2},
    "runs": {"kind": "./customers.py:Delivery", "shards": 2, "record": "full"},
    "post": {"kind": "./customers.py:Post"},
}
PROCESSES = {"shared": {"nodes": ["people/0", "runs"]}}


@pytest.fixture(scope="module")
def shop() -> Iterator[Served]:
    with (
        served(NODES, FILE, processes=PROCESSES, hosts={"a": {"address": "127.0.0.1"}}) as running,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("XDG_RUNTIME_DIR", running.place.environment["XDG_RUNTIME_DIR"])
        yield running


@pytest.fixture(scope="module")
def client(shop: Served) -> Iterator[Client]:
    with Client("served") as joined:
        yield joined


def grep(shop: Served, word: str) -> list[str]:
    """Return all files that have a word, except logs, crash reports, the files of the post, and kept tests."""
    found = shop.place.run(f"grep -rlaF {word} . -D skip --exclude='*.jsonl' --exclude='*.txt'").out.split()
    return [path for path in found if "post" not in path and not _has_it_in_code(shop.place.folder / path, word)]


def _has_it_in_code(file: Path, word: str) -> bool:
    """Return whether a file is the kept code of a release, and has the word only in Python files such as this one."""
    if file.suffix != ".zip":
        return False
    with zipfile.ZipFile(file) as code:
        return all(name.endswith(".py") for name in code.namelist() if word.encode() in code.read(name))


def register(client: Client, name: str) -> str:
    return client.ask(f"people:{name}", Register(address=f"{name} Street"), PATIENCE_S, idempotency_key="first")


@pytest.mark.extra
def test_a_purge_leaves_a_customer_in_no_state_recording_or_new_save(shop: Served, client: Client) -> None:
    register(client, "bob")
    register(client, "Quokka")
    client.ask("runs:Quokka-1", Deliver(address="Quokka Street"), PATIENCE_S)
    client.start("runs:Quokka-2", Deliver(address="Quokka Street", seconds=3600))
    client.ask("post", Pass(to="people:Quokka", address="Quokka Street!"), PATIENCE_S)
    eventually(lambda: "Register" in shop.zactor("lost -n people"))
    for part in (".rec", "/state/people/", "/state/runs/"):
        eventually(lambda part=part: any(part in path for path in grep(shop, "Quokka")))

    said = shop.zactor("state erase people:Quokka runs:Quokka-1 runs:Quokka-2 --purge --yes")
    shop.zactor("save saved")

    assert grep(shop, "Quokka") == []
    assert said.count(": erased; purged") == 3
    assert all(place in said for place in ("older saves", "logs", "other nodes have kept"))
    assert not list(shop.place.folder.glob("saved/**/@reserve"))
    with pytest.raises(AnswerErased):
        register(client, "Quokka")
    assert register(client, "bob") == client.ask("people:bob", GetAddress()) == "bob Street"
    client.ask("runs:later", Deliver(address="Elm Street"), PATIENCE_S)
    for address in ("people:bob", "runs:later", "post"):
        assert "as recorded" in shop.zactor(f"replay {address}")


@pytest.mark.extra
def test_a_purge_of_former_values_leaves_them_in_no_state_or_recording(shop: Served, client: Client) -> None:
    client.ask("people:17", Register(address="Bilby Road"), PATIENCE_S, idempotency_key="first")
    client.ask("runs:17", Deliver(address="Bilby Road"), PATIENCE_S)
    client.ask("people:17", Register(address="nobody"), PATIENCE_S)
    client.start("runs:17", Deliver(address="nobody"), again=True)
    eventually(lambda: any(".rec" in path for path in grep(shop, "Bilby")))

    said = shop.zactor("state purge-former-values people:17 runs:17 people:1 --yes")

    assert (grep(shop, "Bilby"), said.count(": former values purged")) == ([], 2)
    assert "people:1: nothing is stored" in said
    assert client.ask("people:17", GetAddress()) == "nobody"


@pytest.mark.extra
def test_a_copy_that_is_away_is_named_and_purges_when_it_returns(shop: Served, client: Client) -> None:
    def purges() -> Counter[str]:
        return Counter(each["process"] for each in shop.events("recordings_purged"))

    register(client, "Numbat")
    eventually(lambda: any("people/2/" in path for path in grep(shop, "Numbat")))
    shop.zactor("stop people/2")
    before = purges()
    client.ask("people:Numbat", Register(address="Numbat Lane"), PATIENCE_S)  # it must never get this entry

    done = shop.place.run("zactor state erase people:Numbat --purge --yes")

    assert (done.code, done.out.splitlines()[0]) == (1, "people:Numbat: erased")
    assert "people/2 is away; it will purge its data" in done.err
    assert {"people/2/" in path for path in grep(shop, "Numbat")} == {True}
    shop.zactor("start people/2")
    eventually(lambda: not grep(shop, "Numbat"))
    eventually(lambda: set(purges() - before) == {"shared", "people/1", "people/2"})
    assert client.erase("people:Numbat", purge=True).erased == ()


@pytest.mark.extra
def test_a_purge_under_load_costs_others_no_answer(shop: Served) -> None:
    async def work() -> None:
        async with AsyncClient("served") as busy:

            async def write(key: int) -> None:
                for count in itertools.takewhile(lambda _: not purges.done(), itertools.count(1)):
                    assert await busy.ask(f"people:busy{key}", AddLetter(text="x"), PATIENCE_S) == count

            async def purge() -> None:
                for _ in range(3):
                    await busy.ask("people:Koala", Register(address="Koala Way"), PATIENCE_S)
                    await busy.erase("people:Koala", purge=True)

            purges = asyncio.gather(purge(), purge())
            await asyncio.gather(purges, *map(write, range(16)))

    asyncio.run(work())

    assert grep(shop, "Koala") == []


def test_the_manual_has_a_page_for_gdpr() -> None:
    assert "## Where data lies, and for how long" in found("GDPR")


@pytest.mark.extra
def test_a_purge_names_the_messages_that_an_entity_has_told_and_loses_none(shop: Served, client: Client) -> None:
    register(client, "Dingo")
    shop.zactor("stop post")
    client.ask("people:Dingo", Leave(tells="post"), PATIENCE_S)

    with pytest.raises(PurgeIncomplete, match="may still hold 1 of the messages"):
        client.erase("people:Dingo", purge=True)

    shop.zactor("start post")
    eventually(lambda: not any(json.loads(row)["unsent"] for row in shop.zactor("ps people --json").splitlines()))
    client.erase("people:Dingo", purge=True)
    assert grep(shop, "Dingo") == []


@pytest.mark.extra
def test_a_client_with_a_key_needs_the_right_erase(shop: Served, client: Client) -> None:
    register(client, "Wombat")
    assert shop.zactor("key new usual").endswith("ask, tell, watch *")
    assert shop.zactor("key new eraser --may erase --node people").endswith(": erase people")

    with Client(shop.place.folder / "usual.key") as usual:
        for call in (usual.erase, usual.purge_former_values):
            with pytest.raises(Forbidden, match="does not let you erase people:Wombat"):
                call("people:Wombat")
        for name, message in {"people#0": PurgeEntities(keys=()), "people/0": PurgeRecordings(stamp=1)}.items():
            with pytest.raises(Forbidden):
                usual.ask(name, message)
    with Client(shop.place.folder / "eraser.key") as eraser:
        with pytest.raises(Forbidden):
            eraser.ask("people:Wombat", GetAddress())
        with pytest.raises(Forbidden):
            eraser.erase("people:Wombat", "runs:later")
        assert eraser.purge_former_values("people:Wombat").erased == ()
        assert eraser.erase("people:Wombat", purge=True).erased == ("people:Wombat",)

    assert grep(shop, "Wombat") == []
    assert shop.zactor("key revoke eraser") == "eraser: revoked"
    assert "cannot be erased over HTTP" in shop.place.run("zactor key new web --token --may ask,erase").err


@pytest.mark.extra
def test_a_purge_of_a_thousand_keys_leaves_none(shop: Served) -> None:
    """`test_erasing.py` counts the merges. Here a restart or a failover may add a merge at any time."""
    addresses = [f"people:Emu{number}" for number in range(1000)]

    async def work() -> None:
        async with AsyncClient("served") as client:
            await asyncio.gather(*(client.ask(each, Register(address="Emu Park"), PATIENCE_S) for each in addresses))
            assert (await client.erase(*addresses, purge=True)).erased == tuple(addresses)

    asyncio.run(work())

    assert grep(shop, "'Emu Park'") == []


@pytest.mark.parametrize(
    ("entity", "says"),
    [("people", "write NODE:KEY"), ("post:a", "not a keyed node"), ("people:", "empty"), (["people:a"], r"erase\(\*")],
)
def test_one_wrong_address_erases_nothing(client: Client, entity: str, says: str) -> None:
    register(client, "bob")

    with pytest.raises(UserError, match=says):
        client.erase("people:bob", entity, purge=True)

    assert client.ask("people:bob", GetAddress()) == "bob Street"
