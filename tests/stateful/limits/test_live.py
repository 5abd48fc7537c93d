"""Limits and schedules with real processes: what commands show, `up`, `down`, replays; and a client under gevent."""

from __future__ import annotations

import json
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from nodes.hello import Greet
from tests.live.running import Launched, eventually, zactor
from zactor import Client, NotRunning
from zactor.launchers.prometheus import exposition

pytestmark = [pytest.mark.live, pytest.mark.costly]

CODE = Path(__file__).with_name("live_jobs.py")
TOPOLOGY = f"""\
name: limited
nodes:
  crm: {{kind: entities.limit, settings: {{at_once: 1}}}}
  runs: {{kind: "{CODE}:Run", shards: 1, links: {{crm: crm}}}}
  worker: {{kind: "{CODE}:Worker", links: {{crm: crm}}}}
  workers: {{kind: "{CODE}:Workers", shards: 1, links: {{crm: crm}}}}
  clock: {{kind: "{CODE}:Clock"}}
processes:
  work: {{nodes: [runs, worker, workers, clock]}}
"""
HELLO = "name: web\nnodes:\n  greeter: {kind: hello.greeter}\n"


def output(folder, *words):
    return zactor(*words, folder=folder).stdout


def counts(folder):
    return json.loads(output(folder, "ps", "-n", "crm", "--json"))["limit"]


@pytest.mark.extra
def test_one_sees_the_queue_up_changes_the_numbers_and_all_replays(tmp_path):
    run = partial(output, tmp_path)
    with Launched(tmp_path, TOPOLOGY) as launched, Client("limited", lazy=True) as client:
        launched.ready()
        run("workflow", "start", "runs:coroutines", "Hold", "path=")
        assert client.result("runs:coroutines", 60)  # coroutines whose time is over have given their permits back
        for name, target in {"a": "runs:a", "b": "runs:b", "c": "worker", "d": "workers:d"}.items():
            run("ask", target, "Hold", f"path={tmp_path / name}")
        eventually(lambda: '"limit": "crm"' in run("state", "get", "workers:d"))

        eventually(lambda: counts(tmp_path) == {"permits": 1, "waiting": 3, "keys": 2})
        assert "LIMIT PERMITS WAITING KEYS crm 1 3 2" in " ".join(run("ps").split())
        assert "1 of 1 permits, 3 waiting" in run("top", "-n", "crm", "--interval", "100ms")
        metrics = exposition("limited", [json.loads(run("ps", "-n", "crm", "--json"))], [])
        assert [line.split()[-1] for line in metrics.splitlines() if line.startswith("zactor_limit_")] == [
            "1",
            "3",
            "2",
        ]
        assert "runs:b: running, waits for `limit crm: hold`" in run("workflow", "list", "--status", "running")
        assert client.status("runs:b").waits_for == "limit crm: hold"
        (timer,) = (each for each in json.loads(run("state", "get", "worker"))["$timers"] if "zone" in each)
        assert (timer["zone"], timer["due"][-6:-4]) == ("Europe/Berlin", "+0")

        launched.file.write_text(TOPOLOGY.replace("at_once: 1", "at_once: 2, rate: 2/s"))
        run("up", "-d", str(launched.file))
        eventually((tmp_path / "b.began").exists)
        eventually(lambda: counts(tmp_path) == {"permits": 2, "waiting": 2, "keys": 2})
        for name in "abcd":
            (tmp_path / f"{name}.go").touch()
        assert client.result("runs:b", 60)
        for target in ("worker", "workers:d"):
            eventually(lambda target=target: json.loads(run("state", "get", target)).get("result"))
        assert "holding" in run("logs", "-n", "runs", "--where", "key=b")
        run("down")
    for target in ("crm", "runs:b", "worker", "workers:d", "clock"):
        assert "as recorded" in run("replay", target, "-t", str(launched.file))


def test_a_lazy_client_connects_when_its_topology_runs(tmp_path):
    with Client("web", lazy=True) as client:
        with pytest.raises(NotRunning):
            client.names()
        with Launched(tmp_path, HELLO) as launched:
            launched.ready()
            assert client.ask("greeter", Greet(name="Ada")) == "Hello, Ada!"


UNDER_GEVENT = """\
import asyncio, os, signal, sys
from nodes.hello import Greet
from zactor import Client

early = Client("web")
if child := os.fork():  # as `gunicorn --preload --worker-class gevent` does
    sys.exit(os.waitpid(child, 0)[1] and 1)
signal.alarm(100)  # a child that hangs must not outlive the test
import gevent, gevent.monkey
gevent.monkey.patch_all()

for client in (early, Client("web")):
    asks = [gevent.spawn(client.ask, "greeter", Greet(name=str(n)), 60) for n in range(100)]
    assert [each.get() for each in asks] == [f"Hello, {n}!" for n in range(100)]
    with gevent.Timeout(0.1, False):  # it fires only if the wait lets other greenlets run
        list(client.watch("greeter"))
    for in_thread in (False, True):
        greetings = (Greet(name="x") for _ in range(20))
        assert len(list(client.map("greeter", greetings, window=2, input_in_thread=in_thread))) == 20
    assert asyncio._get_running_loop() is None  # else Django refuses its queries
    client.close()
print("done")
"""


@pytest.mark.extra
@pytest.mark.parametrize("transport", ["ipc", "tcp"])
def test_a_client_works_under_gevent(web_packages, tmp_path, transport):
    with Launched(tmp_path, f"transport: {transport}\n{HELLO}") as launched:
        launched.ready()
        done = subprocess.run(
            [sys.executable, "-Wignore", "-c", UNDER_GEVENT], capture_output=True, text=True, timeout=120
        )

    assert (done.returncode, done.stdout, done.stderr) == (0, "done\n", ""), done.stderr
