"""Lines that a page tells its reader to type, outside of its sessions: each block runs against real processes."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import signal
from collections.abc import Iterator

import pytest

from tests.cli.transcript import TIMEOUT_S, Place, lines_until
from tests.docs.pages import ROOT, block_of, examples, page_of
from tests.docs.reader import edit, fits
from tests.live.running import eventually
from tests.stateful.backups.test_disaster import STORAGE, with_s3
from tests.support.ports import free_port
from zactor.kubernetes.checks import DEFAULT_CLASS

pytestmark = [pytest.mark.extra, pytest.mark.live, pytest.mark.platform]

KUBECTL = """\
#!/bin/sh
case "$*" in
*" exec "*) while [ "$1" != -- ]; do shift; done; shift; exec "$@" ;;
*component=launcher*) cat launchers.json 2> /dev/null || true ;;
*"get storageclasses"*) cat classes.json ;;
*"get nodes"*) cat computers.json ;;
esac
"""
"""Stands in for a cluster that accepts everything. `exec` runs its command here, so it reaches a local topology."""

STORAGE_CLASS = {"metadata": {"name": "local", "annotations": {DEFAULT_CLASS: "true"}}}
COMPUTER = {"spec": {}, "status": {"allocatable": {"cpu": "4", "memory": "8Gi"}}}


class Shell(Place):
    """A folder whose user has a home of their own, and reaches no real cluster."""

    def __init__(self) -> None:
        super().__init__(has_own_code=True)
        shutil.rmtree(self.folder)
        shutil.copytree(ROOT / "configs", self.folder / "configs", ignore=shutil.ignore_patterns(".zactor"))
        self.environment["HOME"] = str(self.base)
        (self.base / "bin/kubectl").write_text(KUBECTL)
        (self.base / "bin/kubectl").chmod(0o755)
        self.write("classes.json", json.dumps({"items": [STORAGE_CLASS]}))
        self.write("computers.json", json.dumps({"items": [COMPUTER] * 3}))

    def write(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)

    def write_files_of(self, page: str) -> None:
        for example in examples(page_of(page)):
            edit(example, self.folder)

    def show_launcher(self, topology: str) -> None:
        """Let `kubectl` find a pod with the launcher of this topology."""
        metadata = {"name": "launcher-0", "labels": {"app.kubernetes.io/instance": topology}}
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        self.write("launchers.json", json.dumps({"items": [{"metadata": metadata, "status": ready}]}))

    def ok(self, line: str) -> str:
        """Run a line, which must succeed, and return its output."""
        done = self.shell(f"set -eo pipefail\n{line}")
        assert done.code == 0, f"{line}\n{done.out}{done.err}"
        return done.out

    def type(self, page: str, words: str) -> list[str]:
        """Run each line of the block that has these words, and return the outputs."""
        return [self.ok(line) for line in block_of(page_of(page), words).splitlines()]

    def python(self, program: str) -> str:
        self.write("program.py", program)
        return self.ok("python program.py")


@pytest.fixture
def shell() -> Iterator[Shell]:
    shell = Shell()
    yield shell
    shell.close()


# --- the first book
def test_the_tour_of_the_readme_runs_until_ctrl_c(shell):
    line = block_of(ROOT / "README.md", "configs/tour.yaml   #").partition("#")[0].removeprefix("bin/")
    tour = shell.start(f"exec {line} --set http_port={free_port()} --set zeromq_port={free_port()} 2>&1")

    shown = lines_until(tour, lambda lines: any("zactor ask" in each for each in lines))
    tour.send_signal(signal.SIGINT)

    assert "try:" in shown
    assert "tour: stopping" in tour.communicate(timeout=TIMEOUT_S)[0].decode()
    assert shell.shell("zactor ls --json").out == ""


ORDERING = """\
from zactor import Actor, Duration, Message, on

class Order(Message[str]):
    count: int
    wait: Duration
    items: list[dict[str, str]]
    note: str

class Shop(Actor):
    @on
    def order(self, order: Order) -> str:
        return f"{order.count + 1} {int(order.wait)} {order.items[0]['name']} {order.note}"
"""


def test_ask_takes_a_number_a_quantity_json_and_a_file(shell):
    shell.write("shop.py", ORDERING)
    shell.write("note.txt", "by noon")
    shell.ok("echo '{name: t, nodes: {shop: {kind: ./shop.py:Shop}}}' > t.yaml; zactor up -d t.yaml")

    assert shell.type("clients", "note=@note.txt") == ["4 5000000000 pen by noon\n"]


def test_an_actor_reaches_a_machine_through_its_link(shell):
    for example in reversed(list(examples(page_of("machines")))):  # so that the first version of a file stays
        edit(example, shell.folder)
    shell.write("t.yaml", "include: tally.yaml\nnodes: {shop: {kind: ./shop.py:Shop, links: {tally: tally}}}")
    shell.ok("zactor up -d t.yaml")

    assert shell.ok("zactor ask shop sell amount=7 --timeout 30s") == "7\n"
    eventually(lambda: shell.ok("zactor ask shop estimate") == "7\n")


PEER = """\
from zactor import Actor, method

class Peer(Actor):
    def on_start(self) -> None:
        self.term, self.voted_for, self.commit, self.entries = 0, "", 0, []

    @method
    def become(self, term: int, voted_for: str, commit: int, entries: list[int]) -> None:
        self.term, self.voted_for, self.commit, self.entries = term, voted_for, commit, entries
"""
STEPS_OF_A_PEER = {
    "a first vote": "term=1 voted_for=a commit=0 entries=[1]",
    "a vote in a new term": "term=3 voted_for=b commit=1 entries=[1,2,3]",
    "an entry after the commit changes": "term=3 voted_for=b commit=1 entries=[1,2,4]",
    "a committed entry changes": "term=3 voted_for=b commit=1 entries=[1,5]",
    "a vote is forgotten": "term=3 voted_for=c commit=1 entries=[1,5]",
    "a term is forgotten": "term=2 voted_for=c commit=1 entries=[1,5]",
}


def test_each_expression_for_stop_when_finds_the_step_that_it_names(shell):
    shell.write("peer.py", PEER)
    shell.ok("echo '{name: t, nodes: {peer: {kind: ./peer.py:Peer}}}' > t.yaml; zactor up -d t.yaml")
    for fields in STEPS_OF_A_PEER.values():
        shell.ok(f"zactor ask peer become {fields}")
    shell.ok("zactor down")

    for line in block_of(page_of("diagnosis"), "old.voted_for").splitlines():
        expression, meaning = re.split(r"  +", line)
        said = shell.shell(f"zactor replay peer -t t.yaml --stop-when {shlex.quote(expression)}")

        fields = re.sub(r"[, ']", "", said.out.splitlines()[1])
        assert re.sub(r"[, ]", "", STEPS_OF_A_PEER[meaning]) in fields, said


def test_a_browser_shows_the_readings_of_rooms(shell):
    from playwright.sync_api import sync_playwright

    port = free_port()
    (source,) = (each.text for each in examples(page_of("topics")) if each.section == "publish")
    shell.write("sensor.py", source)
    settings = {"listen": f"127.0.0.1:{port}", "expose": ["sensor.*"]}
    api = {"kind": "gateway.http", "links": {"nodes": "sensor"}, "settings": settings}
    shell.write("t.yaml", json.dumps({"name": "t", "nodes": {"sensor": {"kind": "./sensor.py:Sensor"}, "api": api}}))
    shell.ok("zactor up -d t.yaml")
    line = block_of(page_of("gateways"), "new EventSource").replace("8000", str(port))

    def measure_and_look():
        shell.ok("zactor send sensor Reading key=garden celsius=4; zactor send sensor Reading key=room.1 celsius=19")
        return page.evaluate("shown")

    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        page.goto(f"http://localhost:{port}/ready")
        page.add_script_tag(content=f"var shown = []; const show = (each) => shown.push(each);\n{line}")
        eventually(measure_and_look)

        assert {(each["key"], each["celsius"]) for each in measure_and_look()} == {("room.1", 19)}


def test_the_saved_file_of_the_store_is_restored(shell):
    shell.write("saved.jsonl", block_of(ROOT / "nodes/kv/README.md", "zactor_kv"))
    shell.ok("zactor up -d configs/raft-kv.yaml")

    assert shell.ok("zactor kv restore saved.jsonl > /dev/null; zactor kv get after") == "snapshot\n"


def test_a_pretence_of_macos_runs_the_self_test(shell):
    line = block_of(ROOT / "zactor/system/README.md", "tests.system.pretence")
    shell.ok(f"ln -s {ROOT}/tests tests")

    said = shell.shell(line.strip().replace("/tmp/pretence", str(shell.base / "pretence")) + " --json")

    # `left behind` looks at the whole computer, where other tests kill their launchers.
    states = {each["check"]: each["state"] for each in map(json.loads, said.out.splitlines())}
    assert [check for check, state in states.items() if state == "wrong" and check != "left behind"] == []
    assert (states["restore"], "macOS" in said.out) == ("ok", True), said


# --- backups and exports
@pytest.fixture
def shop(shell):
    """The folder's topology `shop`, whose durable actor has counted one visit."""
    shell.write_files_of("durable")
    shell.ok("rm visits.yaml; echo '{name: shop, nodes: {visits: {kind: ./visits.py:Visits}}}' > topology.yaml")
    shell.ok("zactor up -d; zactor ask visits Visit page=home")
    return shell


@pytest.mark.skipif(not shutil.which("restic"), reason="apt-get install restic")
def test_restic_keeps_a_save_and_gives_it_back(shop):
    shop.environment |= {"RESTIC_REPOSITORY": "repository", "RESTIC_PASSWORD": "secret"}
    shop.ok("restic init")
    option, save, restore = block_of(page_of("backup"), "restic backup").splitlines()

    shop.ok(f"{option}; {save}; zactor ask visits Visit page=later; zactor down")
    shop.ok(restore)

    assert json.loads(shop.ok("zactor up -d > /dev/null; zactor state get visits --json"))["pages"] == {"home": 1}


def test_a_rehearsal_runs_beside_the_real_topology(shop):
    port = free_port()
    shop.write("storage.yaml", STORAGE.format(port=port))
    s3 = with_s3(port)
    shop.ok("zactor up -d storage.yaml; zactor fs mkdir /nightly -t storage")
    shop.ok(f"{s3} zactor save s3://nightly/shop/monday.tar -t shop; zactor ask visits Visit page=later -t shop")
    restore, up, down = block_of(page_of("backup"), "--rehearsal").splitlines()

    shop.ok(f"{s3} {restore}; {up}")
    rehearsed = shop.ok("zactor state get visits --json --dir drill")
    shop.ok(f"{down} --yes")  # the answer to its question

    assert json.loads(rehearsed)["total"] == 1
    assert shop.ok("zactor ask visits Visit page=home -t shop") == "3\n"


def test_the_exports_have_a_schedule_of_saves(shop):
    s3 = with_s3(free_port())

    for line in block_of(page_of("backup"), "--save-every").splitlines():
        shop.ok(f"{s3} {line}")

    assert "03:00" in "".join(each.read_text() for each in shop.base.glob(".config/systemd/user/*.timer"))
    assert "kind: CronJob" in shop.ok("cat manifests/*")


def test_the_export_for_systemd_writes_a_user_unit(shell):
    said = shell.ok(f"{{ {block_of(page_of('deployment'), 'quickstart.yaml -o ~')} }} 2>&1")

    assert "loginctl enable-linger" in said
    assert (shell.base / ".config/systemd/user/zactor-quickstart.service").is_file()


def test_the_export_after_a_leak_has_new_keys(shell):
    shell.ok("zactor export kubernetes configs/raft-kv.yaml --namespace shop -o deploy")
    leaked = shell.ok("cat deploy/1-keys.yaml")

    shell.type("security", "rm deploy/1-keys.yaml")

    secrets = re.findall(r"[\w+/=]{40,}", leaked)
    assert secrets
    assert [each for each in secrets if each in shell.ok("cat deploy/*")] == []


# --- the second book
def test_pods_are_drained_before_an_export_removes_them(shell):
    shell.write_files_of("entities")
    carts = "carts: {kind: ./carts.py:Cart, replicas: 5, copies: 3, shards: 2, links: {sales: sales}}"
    shell.write("shop.yaml", f"name: shop\nnodes:\n  {carts}\n  sales: {{kind: ./carts.py:Sales, shards: 1}}")
    shell.ok("zactor up -d shop.yaml")
    shell.show_launcher("shop")
    drain, export, apply = block_of(page_of("copies"), "state drain").splitlines()

    drained = shell.ok(drain)
    shell.ok(f"sed -i 's/replicas: 5/replicas: 3/' shop.yaml; rm launchers.json; {export}\n{apply}")

    assert re.findall(r"carts/\d", drained) == ["carts/3", "carts/4"]
    assert "replicas: 3" in shell.ok("cat deploy/*")


ORDERS = """\
from zactor import Actor, Message, on

class Place(Message[int]):
    item: str

class Orders(Actor, durable=True):
    count: int = 0

    @on
    def place(self, message: Place) -> int:
        self.count += 1
        return self.count
"""


def test_a_client_and_curl_with_one_idempotency_key_place_one_order(shell):
    port = free_port()
    shell.write("orders.py", ORDERS)
    settings = {"listen": f"127.0.0.1:{port}", "expose": ["orders.Place"]}
    api = {"kind": "gateway.http", "links": {"nodes": "orders"}, "settings": settings}
    shell.write("t.yaml", json.dumps({"name": "t", "nodes": {"orders": {"kind": "./orders.py:Orders"}, "api": api}}))
    shell.ok("zactor up -d t.yaml")
    ask, curl = block_of(page_of("durable"), "Idempotency-Key").replace("8000", str(port)).splitlines()

    first = shell.python(
        f"from orders import Place\nfrom zactor import Client\nwith Client('t') as client: print({ask})"
    )

    assert (first, shell.ok(f"no_proxy=localhost {curl}")) == ("1\n", "1")
    assert shell.ok("zactor ask orders Place item=tea") == "2\n"


def test_a_parked_message_is_retried_with_corrected_code(shell):
    shell.write_files_of("durable")
    correct = (shell.folder / "visits.py").read_text()
    correct = correct.replace("Table()\n", "Table()\n        self.after(0, Visit(page='home'))\n")
    shell.write("visits.py", correct.replace("+= 1", "+= 1 // 0"))
    shell.ok("zactor up -d visits.yaml")
    eventually(lambda: "visits:1" in shell.shell("zactor lost").out)
    shell.write("visits.py", correct)

    listed, _, _ = shell.type("durable", "zactor lost retry")

    assert "ZeroDivisionError" in listed
    eventually(lambda: json.loads(shell.ok("zactor state get visits --json"))["total"] == 1)


def test_an_entity_is_listed_shown_and_erased(shell):
    shell.write_files_of("entities")
    shell.ok("zactor up -d carts.yaml; zactor ask carts:ada Forget")  # which logs an event
    shell.ok("zactor ask carts:ada Add item=tea; zactor ask carts:bob Add item=jam")

    shards, keys, state, why, events, _ = shell.type("entities", "zactor why carts:ada")

    assert "carts/1" in shards
    assert keys == "ada\n"
    assert "tea" in state
    assert "shard" in why
    assert "forgotten" in events
    assert shell.ok("zactor state list carts") == "bob\n"


SHIPPING = """
class ShipTo(Message[None]):
    address: str

class Order(Actor, durable=True, keyed=True):
    @on
    def ship_to(self, message: ShipTo) -> None:
        self.address = message.address
"""
CUSTOMERS = """\
include: orders.yaml
nodes:
  customers: {kind: ./customers.py:Customer, shards: 1}
  orders: {kind: ./customers.py:Order, shards: 1}
"""


def test_a_customer_is_purged_and_an_order_is_made_anonymous(shell):
    shell.write_files_of("workflows")
    shell.write("customers.py", block_of(page_of("erasing"), "class Customer(") + SHIPPING)
    shell.write("t.yaml", CUSTOMERS)
    shell.ok("zactor up -d t.yaml; zactor workflow start checkouts:17 Place item=tea cents=500")
    shell.ok("zactor ask customers:ada SetAddress address=Marylebone; zactor ask orders:17 ShipTo address=Kensington")

    for words, address in (("state erase", "Marylebone"), ("state purge-former-values", "Kensington")):
        assert shell.shell(f"grep -r {address} .zactor").code == 0
        for step in block_of(page_of("erasing"), words).split("$ ")[1:]:
            line, _, shown = step.partition("\n")
            said = shell.ok(line)
            assert fits(shown, said), said
        assert shell.shell(f"grep -rl {address} .zactor").out == ""


def test_a_limit_is_paused_and_the_jobs_of_a_tenant_are_selected(shell):
    shell.write_files_of("jobs")
    shell.ok("zactor up -d enrich.yaml")
    pause, cancel, resume = block_of(page_of("jobs"), "workflow pause").splitlines()

    shell.ok(pause)
    shell.ok("zactor workflow start jobs:1 Job id=1 tenant=acme; zactor workflow start jobs:2 Job id=2 tenant=other")
    selected = shell.ok(cancel)
    shell.ok(resume)

    assert re.findall(r"jobs:\d", selected) == ["jobs:1"]
    assert shell.ok("zactor workflow result jobs:1") == "company of 1\n"


def test_a_client_starts_signals_and_awaits_a_run(shell):
    shell.write_files_of("workflows")
    shell.ok("zactor up -d orders.yaml")
    calls = [line.partition("#")[0] for line in block_of(page_of("workflows"), "client.start(").splitlines()]
    head = "from orders import Approve, Place\nfrom zactor import Client\nwith Client('orders') as client:\n"

    _, status, _, result, _ = shell.python(head + "".join(f"    print({call})\n" for call in calls)).splitlines()

    assert ("running" in status, result) == (True, "paid 500")


def test_the_runs_of_a_cluster_are_checked_against_new_code(shell):
    shell.write_files_of("workflows")
    shell.ok("zactor up -d orders.yaml; zactor workflow start checkouts:17 Place item=tea cents=500")
    eventually(lambda: "Approve" in shell.ok("zactor workflow status checkouts:17"))
    shell.show_launcher("orders")

    shell.type("workflows", "workflow export")

    shell.ok("sed -i '/Reserve(count=1)/d' orders.py")
    refused = shell.shell(block_of(page_of("workflows"), "workflow export"))
    assert (refused.code, "checkouts:17" in refused.out + refused.err) == (4, True), refused


def test_a_parked_run_is_listed_and_retried(shell):
    shell.write_files_of("workflows")
    source = block_of(page_of("workflows"), 'return f"paid {cents}"  # here').replace("retries=5", "retries=0")
    shell.write("orders.py", source.replace('f"paid {cents}"', f"open({str(shell.folder / 'receipt')!r}).read()"))
    shell.ok("zactor up -d orders.yaml; zactor workflow start checkouts:17 Place item=tea cents=500")
    shell.ok("zactor send checkouts:17 Approve")
    eventually(lambda: "parked" in shell.shell("zactor workflow status checkouts:17").out)
    shell.write("receipt", "paid")

    listed, _ = shell.type("workflows", "--status parked")

    assert re.match(r"checkouts:17: parked at orders\.py:\d+: FileNotFoundError", listed), listed
    assert shell.ok("zactor workflow result checkouts:17") == "paid\n"
