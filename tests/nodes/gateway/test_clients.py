"""Tools of others against `gateway.http`: schemathesis, a generated client, and `EventSource` in Chromium."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.nodes.gateway.serving import gateway, served
from tests.support.groups import requirements_of

pytestmark = [pytest.mark.live, pytest.mark.extra]

EXPOSED = [f"shop.{each}" for each in ("Greet", "Order", "Ship", "Price", "Echo", "Store", "Login", "Nothing", "Stats")]

GENERATED = """
import sys
from api_client import Client
from api_client.api.shop import shop_greet, shop_order, shop_ship
from api_client.models import Address, Greet, Item, Order, Ship
client = Client(sys.argv[1], httpx_args={"trust_env": False})
print(shop_greet.sync(client=client, body=Greet(name="Ada")))
print(shop_order.sync(client=client, body=Order(items=[Item(name="a", count=2)])).item_count)
print(shop_order.sync(client=client, body=Order(items=[Item(name="a", count=0)])).path)
print(shop_ship.sync(client=client, body=Ship(to=Address(zip_code="1"))).zip_code)
"""

PAGE = """async (url) => {
    const source = new EventSource(`${url}/v1/shop/Reading?key=room.*`);
    await new Promise((resolve, reject) => { source.onopen = resolve; source.onerror = reject; });
    const coming = new Promise((resolve) => { source.onmessage = (event) => resolve(JSON.parse(event.data)); });
    const body = JSON.stringify({key: "room.\\n\\nevent: x"});
    await fetch(`${url}/v1/shop/Measure`, {method: "POST", headers: {"content-type": "application/json"}, body});
    return await coming;
}"""


@pytest.fixture(scope="module")
def topology():
    api = gateway(*EXPOSED, "till.Add")
    pages = gateway("shop.*", origins="http://app.localhost:*")
    nodes = {"shop": {"kind": "./shop.py:Shop"}, "till": {"kind": "./shop.py:Till"}, "api": api, "pages": pages}
    with served(nodes) as running:
        yield running


def installed(tool: str) -> Path:
    """Return a program of the group `openapi`. It has a venv of its own, so it moves none of the pinned versions."""
    venv = Path(sys.prefix, "openapi")
    if not (venv / "bin" / tool).exists():
        wanted = requirements_of("openapi")
        subprocess.run([sys.executable, "-m", "venv", venv], check=True)
        subprocess.run([venv / "bin" / "pip", "install", "--quiet", "--no-compile", *wanted], check=True)
    return venv / "bin" / tool


def run(tool: str, *arguments: object, folder: Path) -> None:
    program = shutil.which(tool) or installed(tool)
    done = subprocess.run([program, *map(str, arguments)], cwd=folder, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_schemathesis_finds_nothing(topology, tmp_path):
    options = "--checks all --max-examples 25 --seed 50 --phases examples,coverage,fuzzing"

    run("schemathesis", "run", f"{topology.url()}/openapi.json", *options.split(), folder=tmp_path)


def test_the_description_is_valid_and_a_generated_client_works(topology, tmp_path):
    with topology.connect("pages") as http:
        (tmp_path / "all.json").write_bytes(http.get("/openapi.json").content)
    with topology.connect() as http:
        (tmp_path / "api.json").write_bytes(http.get("/openapi.json").content)
    run("openapi-spec-validator", "all.json", folder=tmp_path)
    run("openapi-python-client", "generate", "--path", "api.json", "--meta", "none", folder=tmp_path)

    done = subprocess.run(
        [sys.executable, "-c", GENERATED, topology.url()], cwd=tmp_path, capture_output=True, text=True
    )

    assert done.stdout.splitlines() == ["Hello, Ada!", "2", "items[0].count", "<1"], done.stderr


def test_an_event_source_of_an_allowed_page_subscribes_and_another_page_cannot(topology):
    from playwright.sync_api import Error, sync_playwright

    url, port = topology.url("pages"), topology.url().rpartition(":")[2]
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()

        page.goto(f"http://app.localhost:{port}/ready")
        assert page.evaluate(PAGE, url) == {"key": "room.\n\nevent: x", "celsius": 0}
        page.goto(f"http://other.localhost:{port}/ready")
        with pytest.raises(Error):
            page.evaluate(PAGE, url)
