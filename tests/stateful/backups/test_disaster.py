"""The shop saves to the S3 gateway of another topology, loses its folder, and comes back without a second charge."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.cli.test_alert_rules import alerts_at, fetch, program, rules_text
from tests.cli.transcript import Place
from tests.live.running import eventually
from tests.support.groups import installed_group
from tests.support.ports import free_port

pytestmark = [pytest.mark.extra, pytest.mark.live]

CONFIGS = Path(__file__).parents[3] / "configs"

BILLING = """
from shop import charge
from zactor import Actor, Cron, Message, Schedule, Workflow

class Night(Message[None]): ...

class Billing(Workflow):
    payments: str
    at: Cron = Cron("0 3 * * *")
    nightly = Schedule(at, Night())

    async def run(self, _: Night) -> str:
        return await self.step(charge, self.payments, self.key, 100)

class Mailer(Actor):
    def on_start(self) -> None:
        open("mailer-ran", "w").close()
"""
SHOP = """
name: shop
nodes:
  carts: {{kind: ./shop.py:Cart, shards: 2, links: {{checkouts: checkouts}}}}
  stock: {{kind: ./shop.py:Stock, shards: 1}}
  orders: {{kind: ./shop.py:Order, shards: 1}}
  checkouts: {{kind: ./shop.py:Checkout, shards: 1, links: {{stock: stock, orders: orders}}}}
  bills:
    kind: ./billing.py:Billing
    shards: 1
    settings: {{payments: "{payments}", at: {{line: "{at}", zone: UTC}}}}
  mailer: {{kind: ./billing.py:Mailer}}
processes:
  all: {{nodes: [carts, stock, orders, checkouts, bills]}}
"""
STORAGE = """
name: storage
nodes:
  metadata: {{kind: files.metadata, links: {{servers: store}}, settings: {{copies: 1}}}}
  store: {{kind: files.server}}
  s3: {{kind: files.s3, links: {{files: metadata}}, settings: {{listen: "127.0.0.1:{port}"}}}}
"""
UNTIL_DUE_S = 30
"""Time for the start of the shop and its first save, also on a busy computer."""


@pytest.fixture
def place() -> Iterator[Place]:
    place = Place(has_own_code=True)
    try:
        yield place
    finally:
        place.close()


@pytest.fixture
def payments() -> Iterator[tuple[str, list[tuple[str, str]]]]:
    """The URL of a payment service, and the order and the idempotency key of each charge that it has got."""
    charges = []

    class Provider(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["order"]
            charges.append((order, self.headers["Idempotency-Key"]))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b'"receipt"')

    with ThreadingHTTPServer(("127.0.0.1", 0), Provider) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}", charges
        server.shutdown()


def ok(place: Place, line: str) -> str:
    done = place.shell(f"set -eo pipefail; {line}")
    assert done.code == 0, f"{line}\n{done.out}{done.err}"
    return done.out + done.err


def with_s3(port: int) -> str:
    """Return what begins a command that reaches the gateway. s3fs needs another botocore than boto3 does."""
    keys = "AWS_ACCESS_KEY_ID=any AWS_SECRET_ACCESS_KEY=any AWS_EC2_METADATA_DISABLED=true"
    return f"{keys} AWS_ENDPOINT_URL=http://127.0.0.1:{port} PYTHONPATH={installed_group('backups', is_pinned=False)}"


def test_the_shop_comes_back_from_s3_without_a_second_key_and_without_a_purged_customer(place, payments) -> None:
    prometheus = program("prometheus")
    url, charges = payments
    ports = {name: free_port() for name in ("s3", "metrics", "prometheus")}
    s3 = with_s3(ports["s3"])
    folder = place.folder
    (folder / "storage.yaml").write_text(STORAGE.format(port=ports["s3"]))
    ok(place, "zactor up -d storage.yaml; zactor fs mkdir /nightly")
    shutil.copy(CONFIGS / "shop/shop.py", folder)
    (folder / "billing.py").write_text(BILLING)
    at = time.strftime("%S %M %H * * *", time.gmtime(time.time() + UNTIL_DUE_S))
    (folder / "shop.yaml").write_text(SHOP.format(payments=url, at=at))
    ok(
        place,
        "zactor up -d shop.yaml; for who in adalbert berenike; do zactor ask carts:$who Add item=tea -t shop; done",
    )

    assert "not encrypted" in ok(place, f"{s3} zactor save s3://nightly/first -t shop")
    assert charges == []
    ok(place, "zactor state erase carts:adalbert --purge --yes -t shop")
    eventually(lambda: charges)
    ok(place, f"{s3} zactor save s3://nightly/second -t shop; zactor down -t shop; rm -r .zactor/shop mailer-ran")

    said = ok(place, f"{s3} zactor restore s3://nightly/first --purges s3://nightly/second -t shop.yaml")
    assert "carts: 1 entity was purged again" in said
    assert "zactor up -d --hold shop.yaml" in said
    assert "shop is held" in ok(place, f"zactor up -d --hold shop.yaml --metrics {ports['metrics']}")
    listed = ok(place, "zactor restart bills -t shop; zactor hold list -t shop")
    assert re.search(r"^bills +schedule +nightly .*^mailer +start ", listed, re.MULTILINE | re.DOTALL), listed
    assert ok(place, "zactor state query 'select key from carts' --format csv -t shop").split() == ["key", "berenike"]
    assert len(charges) == 1
    assert not (folder / "mailer-ran").exists()

    assert "shop: released" in ok(place, "zactor hold release -t shop")
    eventually(lambda: len(charges) == 2)
    assert len(set(charges)) == 1
    assert (folder / "mailer-ran").exists()
    assert place.shell("grep -rl adalbert .zactor/shop").out == ""

    # The rule of the page, with seconds for its hours.
    rules = rules_text().replace("26 * 3600", "26").replace("[25h]) < 3600", "[20s]) < 5")
    (folder / "rules.yml").write_text(rules)
    scrape = {"job_name": "zactor", "static_configs": [{"targets": [f"127.0.0.1:{ports['metrics']}"]}]}
    times = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    config = {"global": times, "rule_files": ["rules.yml"], "scrape_configs": [scrape]}
    (folder / "prometheus.yml").write_text(json.dumps(config))
    assert 'zactor_save_age_seconds{topology="shop"} +Inf' in fetch(ports["metrics"], "/metrics")
    ok(place, f"{s3} zactor save s3://nightly/ -t shop")
    listen = f"--web.listen-address=127.0.0.1:{ports['prometheus']}"
    with subprocess.Popen(
        [prometheus, "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", listen],
        cwd=folder,
        stderr=subprocess.DEVNULL,
    ) as server:
        try:
            assert re.search(r"^zactor_save_age_seconds\S+ [0-9.]+$", fetch(ports["metrics"], "/metrics"), re.MULTILINE)
            ok(place, "zactor down -t storage")
            failed = place.shell(f"{s3} AWS_MAX_ATTEMPTS=1 zactor save s3://nightly/ -t shop")
            assert (failed.code, "failed" in failed.err) == (1, True), failed
            while server.poll() is None and ("ZactorSaveIsOld", "") not in alerts_at(ports["prometheus"]):
                assert (
                    float(re.findall(r"^zactor_save_age\S+ (.*)", fetch(ports["metrics"], "/metrics"), re.M)[0]) < 120
                )
                time.sleep(1)
            assert server.poll() is None
        finally:
            server.terminate()
    assert "tea" in ok(place, "zactor ask carts:berenike Show -t shop")


def test_restic_keeps_a_save_and_gives_it_back(place) -> None:
    shutil.which("restic") or pytest.skip("restic is missing: apt-get install restic")
    restic = "RESTIC_PASSWORD=secret restic --no-cache --repo repository"
    ok(place, f"{restic} init; zactor up -d kv.yaml; zactor kv put greeting hello")

    ok(place, f"zactor save - | {restic} backup --stdin --stdin-filename kv.tar")
    ok(place, "zactor down --delete-state --yes")

    assert "is whole" in ok(place, f"{restic} dump latest kv.tar | zactor restore - --check -t kv.yaml")
    ok(place, f"{restic} dump latest kv.tar | zactor restore - -t kv.yaml; zactor up -d --hold kv.yaml")
    assert ok(place, "zactor kv get greeting") == "hello\n"
    assert "nothing is due" in ok(place, "zactor hold list; zactor hold release")
