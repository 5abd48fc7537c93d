"""Commands on a running topology whose file does things at import: none of them imports it into its own process."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.running import Launched, command, zactor
from tests.support.ports import free_port

pytestmark = [pytest.mark.platform, pytest.mark.costly]

SHOP = """
import os, pathlib, socket, time
from dataclasses import dataclass
from decimal import Decimal
from zactor import Actor, Bulk, Message, Refused, Secret, on

print("loading the model")
with open(pathlib.Path(__file__).with_name("imports"), "a") as imports:
    imports.write("!")
os.environ.setdefault("SET_AT_IMPORT", os.environ.get("WHO", "nobody"))
if "PORT" in os.environ:
    METRICS = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))


@dataclass(frozen=True)
class Bill:
    text: str
    price: Decimal
    size: int
    token: Secret | None


class SoldOut(Refused):
    pass


class Buy(Message[Bill]):
    text: str = ""
    price: Decimal = Decimal(0)
    picture: Bulk = b""
    token: Secret | None = None


class Variable(Message[str | None]):
    name: str


class Add(Message[int]):
    counts: tuple[int, ...]


class Shop(Actor):
    password: Secret | None = None

    @on
    def buy(self, message: Buy) -> Bill:
        if message.text == "ice":
            raise SoldOut("there is no ice")
        size = len(message.picture) + len(message.token.reveal() if message.token else "")
        return Bill(message.text, message.price, size, message.token)

    @on
    def variable(self, message: Variable) -> str | None:
        own = {"zone": time.tzname[0], "password": self.password and self.password.reveal()}
        return own.get(message.name) or os.environ.get(message.name)

    def on_stop(self) -> None:
        time.sleep(float(os.environ.get("STOP_S", 0)))


class Till(Actor, durable=True):
    total: int = 0

    @on
    def add(self, message: Add) -> int:
        self.total += sum(message.counts)
        return self.total
"""

TOPOLOGY = """
name: imports
nodes:
  shop:
    kind: ./shop.py:Shop
    env: {WHO: shop, PORT: %d, TZ: JST-9}
    env_file: shop.env
    settings: {password: {file: password}}
  worker: {kind: ./shop.py:Shop}
  front: {kind: balancer.broker, links: {workers: worker}}
  till: {kind: ./shop.py:Till}
processes: {back: {nodes: [worker, front, till]}}
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("imports")
    (folder / "shop.py").write_text(SHOP)
    (folder / "shop.env").write_text("URL=first\n")
    (folder / "password").write_text("one\n")
    with Launched(folder, TOPOLOGY % free_port(), "--quiet") as launched:
        assert "loading" not in launched.ready().text()
        yield folder


@pytest.fixture
def unimported(shop: Path) -> Iterator[Path]:
    before = (shop / "imports").read_text()
    yield shop
    assert (shop / "imports").read_text() == before


def ask(folder: Path, *words: str, code: int = 0) -> str:
    done = zactor("ask", "-t", "t.yaml", "--timeout", "20s", *words, folder=folder, code=code)
    return (done.stdout + done.stderr).strip()


def test_each_process_has_only_its_own_environment(unimported: Path) -> None:
    found = [ask(unimported, node, "Variable", "name=SET_AT_IMPORT") for node in ("shop", "worker")]

    assert found == ["shop", "nobody"]
    assert ask(unimported, "shop", "Variable", "name=zone") == "JST"


def test_a_node_converts_words_and_answers_also_behind_a_balancer(unimported: Path) -> None:
    (unimported / "token").write_text("hunter2\r\n")
    (unimported / "picture").write_bytes(b"\xff" * 100_000)

    found = ask(unimported, "front", "Buy", "text=@@alice", "price=12.10", "picture=@picture", "token=@token", "--json")

    assert json.loads(found) == {"text": "@alice", "price": "12.10", "size": 100_007, "token": "***"}
    recordings = b"".join(each.read_bytes() for each in unimported.glob(".zactor/*/runs/*/back.*.rec"))
    assert b"@alice" in recordings
    assert b"hunter2" not in recordings
    assert b"hunter2".hex().encode() not in recordings


def test_mistakes_and_refusals_read_as_with_the_classes(unimported: Path) -> None:
    assert ask(unimported, "shop", "Buy", "text=ice", code=1) == "zactor: there is no ice"
    assert "Buy has no field 'txet'. Did you mean 'text'?" in ask(unimported, "shop", "Buy", "txet=a", code=2)
    assert "Shop handles no message named 'By'. Did you mean 'Buy'?" in ask(unimported, "shop", "By", code=2)


def test_a_durable_node_takes_what_was_sent_and_asked(unimported: Path) -> None:
    (unimported / "counts.json").write_text("[1, 2]\n")

    zactor("send", "-t", "t.yaml", "--timeout", "20s", "till", "Add", "counts=@counts.json", folder=unimported)

    assert ask(unimported, "till", "Add", "counts=[4]") == "7"


@pytest.mark.extra
def test_restart_sees_changed_files_and_says_what_it_does_not_pass_on(shop: Path) -> None:
    (shop / "shop.env").write_text("URL=second\n")
    (shop / "password").write_text("two\n")

    words, environment = command("restart", "shop", "-t", "t.yaml"), os.environ | {"TOKEN": "new"}
    environment["ZACTOR_LOG_LEVEL"] = "debug"
    done = subprocess.run(words, cwd=shop, env=environment, capture_output=True, text=True, check=True)

    assert done.stdout == "shop: restarted\n"
    assert "they do not get your TOKEN, ZACTOR_LOG_LEVEL;" in done.stderr
    assert [ask(shop, "shop", "Variable", f"name={name}") for name in ("URL", "password")] == ["second", "two"]


@pytest.mark.extra
def test_commands_that_must_import_do_not_fail_on_the_port_that_the_node_holds(shop: Path) -> None:
    assert zactor("check", "t.yaml", folder=shop).stdout == "imports: ok, 4 nodes in 2 processes\n"
    for words in (
        ("up", "t.yaml"),
        ("graph", "t.yaml"),
        ("kinds", "./shop.py:Shop"),
        ("restart", "till", "-t", "t.yaml"),
    ):
        done = zactor(*words, folder=shop)
        assert "loading" not in done.stdout + done.stderr


@pytest.mark.extra
def test_a_node_that_had_to_be_killed_is_named_and_the_command_fails(tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(SHOP)
    nodes = (
        "  slow: {kind: ./shop.py:Shop, env: {STOP_S: 100}, stop_timeout: 100ms}\n"
        "  patient: {kind: ./shop.py:Shop, env: {STOP_S: 4}}\n"
    )
    with Launched(tmp_path, f"name: stops\nnodes:\n{nodes}") as launched:
        launched.ready()

        restarted = zactor("restart", "slow", "-t", "t.yaml", folder=tmp_path, code=1)
        stopped = zactor("down", "-t", "t.yaml", folder=tmp_path, code=1)

        assert (restarted.stdout, stopped.stdout) == ("slow: restarted\n", "stops: stopped\n")
        assert stopped.stderr.startswith("zactor: slow: it was killed, since it did not stop in time; if it needs more")
        assert stopped.stderr in restarted.stderr
        assert launched.wait() == 1
