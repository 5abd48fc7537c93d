"""The alert rules of the manual, by `promtool` on made-up series, and by Prometheus on a running topology.

A new rule needs a row in `CASES`.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest
import zmq
from ruamel.yaml import YAML

from tests.cli.transcript import Place
from tests.docs.pages import page_of
from tests.support.ports import free_port
from tests.support.scrape import Scrape
from zactor.launchers.prometheus import exposition

pytestmark = pytest.mark.costly

PAGES = (page_of("monitoring"), page_of("running"))

Series = dict[str, str]
"""Values by series, in the notation of `promtool`: `0+6x30` begins at 0, and grows by 6 in each of 30 minutes."""


class AlertCase(NamedTuple):
    """Series with which an alert fires after `minutes`, and similar series with which it does not."""

    firing: Series
    healthy: Series
    minutes: int = 20


def durations(quick: str) -> Series:
    name = "zactor_handler_duration_seconds_bucket"
    return {f'{name}{{le="0.25"}}': quick, f'{name}{{le="1.0"}}': "0+1000x30", f'{name}{{le="+Inf"}}': "0+1000x30"}


def requests(failed: str) -> Series:
    name = "zactor_gateway_requests_total"
    return {
        f'{name}{{status="200"}}': "0+100x30",
        f'{name}{{status="404"}}': "0+99x30",
        f'{name}{{status="503"}}': failed,
    }


CASES = {
    "ZactorUnreachable": AlertCase({'up{job="zactor"}': "0x30"}, {'up{job="zactor"}': "1x30", 'up{job="a"}': "0x30"}),
    "ZactorNodeDown": AlertCase({"zactor_node_ready": "0x30"}, {"zactor_node_ready": "1x19 0 1x9"}),
    "ZactorWarning": AlertCase({"zactor_warning": "1x30"}, {"zactor_warning": "1x5 stale"}),
    "ZactorHandlerFails": AlertCase(
        {"zactor_handler_failures_total": "0x15 1x15"},
        {"zactor_handler_failures_total": "3x15 0x15"},  # old failures, and a restart
    ),
    "ZactorSlow": AlertCase(durations("0+900x30"), durations("0+995x30")),
    "ZactorLosesMessages": AlertCase(
        {'zactor_dead_letters_total{reason="full"}': "0+1x30"},
        {
            'zactor_dead_letters_total{reason="taken back"}': "0+9x30",
            'zactor_dead_letters_total{reason="full"}': "4x30",
        },
    ),
    "ZactorGatewayErrors": AlertCase(requests("0+20x30"), requests("0+2x30")),
    "ZactorCopyBehind": AlertCase(
        {"zactor_copy_behind_entries": "0+200x30"}, {"zactor_copy_behind_entries": "5x17 9000x2 5x9"}
    ),
    "ZactorSaveIsOld": AlertCase(
        {"zactor_save_age_seconds": "93000+60x30"},
        {
            'zactor_save_age_seconds{topology="daily"}': "86000+60x30",
            'zactor_save_age_seconds{topology="pods",pod="old"}': "10+60x5 stale",
            'zactor_save_age_seconds{topology="pods",pod="new"}': "_x6 1e18x24",
        },
    ),
    "ZactorRunParked": AlertCase(
        {'zactor_runs_total{outcome="parked"}': "0x15 1x15"},
        {'zactor_runs_total{outcome="parked"}': "1x30", 'zactor_runs_total{outcome="done"}': "0+5x30"},
    ),
    "ZactorStepsWait": AlertCase(
        {"zactor_oldest_waiting_step_seconds": "0+60x30"}, {"zactor_oldest_waiting_step_seconds": "30x30"}
    ),
}


def rules_text() -> str:
    """Return the groups of rules of both books as one file."""
    groups = [text for page in PAGES for text in re.findall(r"```yaml\ngroups:\n(.*?)```", page.read_text(), re.DOTALL)]
    return "groups:\n" + "".join(groups)


def rules() -> list[dict[str, Any]]:
    return [rule for group in YAML(typ="safe").load(rules_text())["groups"] for rule in group["rules"]]


def program(name: str) -> str:
    return shutil.which(name) or pytest.skip(
        f"{name} is missing: apt-get download prometheus, and unpack it by dpkg -x"
    )


def test_each_rule_has_a_case_and_names_only_metrics_that_exist() -> None:
    served = set(re.findall(r"^# TYPE (\w+)", exposition("t", [], []), re.MULTILINE))
    named = {name.removesuffix("_bucket") for rule in rules() for name in re.findall(r"zactor_\w+", rule["expr"])}

    assert {rule["alert"] for rule in rules()} == set(CASES)
    assert named <= served


def test_each_rule_fires_on_trouble_and_only_then(tmp_path: Path) -> None:
    def unit_test(name: str, series: Series, minutes: int, *, fires: bool) -> dict[str, Any]:
        expression = f'count(ALERTS{{alertname="{name}", alertstate="firing"}})'
        expected = [{"labels": "{}", "value": 1}] if fires else []
        return {
            "interval": "1m",
            "input_series": [{"series": each, "values": values} for each, values in series.items()],
            "promql_expr_test": [{"expr": expression, "eval_time": f"{minutes}m", "exp_samples": expected}],
        }

    promtool = program("promtool")
    tests = [unit_test(name, case.firing, case.minutes, fires=True) for name, case in CASES.items()]
    tests += [unit_test(name, case.healthy, case.minutes, fires=False) for name, case in CASES.items()]
    (tmp_path / "rules.yml").write_text(rules_text())
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": tests}))

    done = subprocess.run([promtool, "test", "rules", "tests.yml"], cwd=tmp_path, capture_output=True, text=True)

    assert done.returncode == 0, done.stdout + done.stderr


# --- a running topology
SHOP = """
from fastapi import FastAPI

from zactor import Actor, Message, on

class Divide(Message[int]):
    by: int

class Nap(Message[None]):
    pass

class Desk(Actor):
    @on
    def divide(self, message: Divide) -> int:
        return 6 // message.by

    @on
    async def nap(self, message: Nap) -> None:
        await self.sleep(0.7)

app = FastAPI()

@app.get("/items/{key}")
def item(key: str) -> int:
    return 6 // int(key)
"""

TOPOLOGY = """
name: alerts
nodes:
  desk: {{kind: ./alerts.py:Desk}}
  spare: {{kind: ./alerts.py:Desk}}
  web: {{kind: gateway.http, links: {{nodes: desk}}, settings: {{listen: "127.0.0.1:{web}", expose: "desk.*"}}}}
  mq: {{kind: gateway.zeromq, links: {{nodes: desk}}, settings: {{listen: "tcp://127.0.0.1:{mq}", expose: "desk.*"}}}}
  app: {{kind: gateway.asgi, settings: {{listen: "127.0.0.1:{app}", app: "./alerts.py:app"}}}}
"""

PATIENCE_S = 60


def fetch(port: int, path: str, body: bytes | None = None) -> str:
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", body, {"content-type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            return str(answer.read().decode())
    except urllib.error.HTTPError as error:
        with error:
            return ""


def misbehave(ports: dict[str, int]) -> None:
    """Send each gateway a good request, one that fails, and one without a route."""
    for by in (1, 0):
        fetch(ports["web"], "/v1/desk/Divide", b'{"by": %d}' % by)
        fetch(ports["app"], f"/items/{by}")
    fetch(ports["web"], "/v1/desk/Nap", b"{}")
    fetch(ports["web"], "/v1/desk:ada/Nothing", b"{}")
    fetch(ports["app"], "/ada")
    with zmq.Context() as context, context.socket(zmq.REQ) as socket:
        socket.rcvtimeo = 10_000
        socket.linger = 0
        socket.connect(f"tcp://127.0.0.1:{ports['mq']}")
        for name, by in (("Divide", 1), ("Divide", 0), ("ada", 1)):
            socket.send(msgspec.msgpack.encode(["desk", name, {"by": by}]))
            socket.recv()


def start_prometheus(folder: Path, port: int, target: int) -> subprocess.Popen[bytes]:
    """Start Prometheus on loopback, with the rules of the page. They fire at once, so that the test need not wait."""
    (folder / "rules.yml").write_text(re.sub(r" +for: .*\n", "", rules_text()))
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yml"],
        "scrape_configs": [{"job_name": "zactor", "static_configs": [{"targets": [f"127.0.0.1:{target}"]}]}],
    }
    (folder / "prometheus.yml").write_text(json.dumps(config))
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address=127.0.0.1:{port}"]
    return subprocess.Popen([program("prometheus"), *flags], cwd=folder, stderr=subprocess.DEVNULL)


def alerts_at(port: int) -> set[tuple[str, str]]:
    try:
        alerts = json.loads(fetch(port, "/api/v1/alerts"))["data"]["alerts"]
    except (OSError, ValueError):  # Prometheus is starting
        return set()
    return {(each["labels"]["alertname"], each["labels"].get("node", "")) for each in alerts}


@pytest.mark.extra
@pytest.mark.live
def test_prometheus_scrapes_a_topology_and_fires_its_alerts(alone: Place, tmp_path: Path) -> None:
    promtool = program("promtool")
    ports = {name: free_port() for name in ("web", "mq", "app", "metrics", "prometheus")}
    (alone.folder / "alerts.py").write_text(SHOP)
    (alone.folder / "alerts.yaml").write_text(TOPOLOGY.format(**ports))
    up = alone.shell(f"zactor up -d alerts.yaml --metrics {ports['metrics']} && zactor stop spare")
    assert up.code == 0, up.err

    misbehave(ports)
    found = Scrape(fetch(ports["metrics"], "/metrics"))
    check = subprocess.run([promtool, "check", "metrics"], input=found.text, capture_output=True, text=True)
    expected = {("ZactorNodeDown", "spare"), ("ZactorHandlerFails", "desk"), ("ZactorSlow", "desk")}
    expected |= {("ZactorGatewayErrors", node) for node in ("web", "mq", "app")}
    with start_prometheus(tmp_path, ports["prometheus"], ports["metrics"]) as prometheus:
        try:
            deadline = time.monotonic() + PATIENCE_S
            while not expected <= (fired := alerts_at(ports["prometheus"])) and time.monotonic() < deadline:
                misbehave(ports)
        finally:
            prometheus.terminate()

    assert check.returncode == 0, check.stderr
    for node, route in (("web", "desk/Divide"), ("mq", "desk/Divide"), ("app", "/items/{key}")):
        assert found.by("status", "zactor_gateway_requests_total", node=node, route=route) == {"200": 1, "500": 1}
        assert found.by("status", "zactor_gateway_requests_total", node=node, route="other") == {"404": 1}
    assert "ada" not in found.text
    assert expected <= fired
    assert "ZactorGatewayErrors" not in {name for name, node in fired - expected}
    assert alone.shell("zactor down && zactor replay desk -t alerts.yaml").code == 0  # which times no handler
