"""The programs of the pods without a cluster: a new launcher, and volumes that are lost or older."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.docs.pages import ROOT
from tests.kubernetes.pods import needs_root, run_pods

pytestmark = [pytest.mark.live, needs_root, pytest.mark.extra]

MOVED = """
pod kv-0 10; pod kv-1 11; pod kv-2 12; launcher; ready 1
zactor kv put greeting hello

kill -9 $(cat launcher.pid); delete kv-2; ready 10
pod kv-2 13; launcher; ready 13 1
zactor kv get greeting
cat kv-?/raft-kv/incarnation; echo
zactor logs -n kv/2 | grep -om1 kv/2 | head -1
zactor key rotate --yes 2>&1 | grep -o 'stored in a Secret'
"""


def test_a_new_launcher_keeps_what_runs_and_starts_a_pod_that_has_moved(tmp_path: Path) -> None:
    said, logs = run_pods(tmp_path, (ROOT / "configs/raft-kv.yaml").read_text(), MOVED)

    assert said == ["revision 2", "hello", "112", "kv/2", "stored in a Secret"], logs


TALLY = """
from zactor import Actor, Message, on
class Add(Message[int]): ...
class Tally(Actor, durable=True):
    def __init__(self) -> None:
        self.total = 0
    @on
    def add(self, message: Add) -> int:
        self.total += 1
        return self.total
"""

TALLIES = "name: t\nnodes: {tally: {kind: ./tally.py:Tally}, other: {kind: hello.greeter}}"

VOLUMES = """
pod tally-0 10; pod other-0 11; launcher; ready 1
zactor ask tally Add; zactor key new kept -o kept.key >&2; zactor key new gone -o gone.key >&2
delete tally-0; cp -a tally-0 older; pod tally-0 10; ready 10
zactor key revoke gone >&2; zactor ask tally Add

delete tally-0; mv tally-0 newest; pod tally-0 10
logged tally-0 'is missing'; curl -s 127.0.0.10:9464/ready

delete tally-0 other-0 launcher; rm -r tally-0; cp -a older tally-0; : >tally-0.log
pod tally-0 10; launcher; logged launcher '1 of 2 pods answer'; pod other-0 11
until grep -q 'adopt-state tally' tally-0.log; do sleep 0.3; done; logged tally-0 'is an older copy'
zactor key list | grep -o 'kept\\|gone'

cp -r code/. topology; zactor export kubernetes $file --offline --adopt-state tally -o out >&2 2>&1
sed -n "s/^  released: '\\(.*\\)'/\\1/p" out/2-topology.yaml >topology/released
delete launcher; launcher; ready 10 1
zactor ask tally Add
"""


def test_a_volume_that_is_lost_or_older_is_noticed_also_after_all_pods_were_down(tmp_path: Path) -> None:
    said, logs = run_pods(tmp_path, TALLIES, VOLUMES, {"code/tally.py": TALLY})

    assert said == ["1", "2", "is missing", "not ready", "1 of 2 pods answer", "is an older copy", "kept", "2"], logs


BLOCKING = """
import asyncio, os, time
from zactor import Actor, Message, on
class Block(Message[None]): ...
class Wait(Message[None]): ...
def until_released():
    while not os.path.exists("/proc/1/cwd/released"):
        time.sleep(0.1)
class Slow(Actor):
    @on
    def block(self, message: Block) -> None:
        until_released()
    @on
    async def wait(self, message: Wait) -> None:
        await self.call(asyncio.to_thread, until_released)
"""

BLOCKINGS = "name: t\npeer_timeout: 2s\nliveness_timeout: 6s\nnodes: {slow: {kind: ./slow.py:Slow}}"

HANGS = """
fails() { until [ "$(curl -s -o /dev/null -w '%{http_code}' 127.0.0.10:9464/$1)" = 503 ]; do sleep 0.3; done; echo $1; }
pod slow-0 10; launcher; ready 1
zactor ask slow Wait --timeout 8s 2>/dev/null || grep -c 'its liveness_timeout' slow-0.log || true
touch released; zactor ask slow Wait >&2; rm released

zactor ask slow Block --timeout 1s 2>/dev/null || fails ready
fails health; logged slow-0 'its liveness_timeout'
touch released; ready 10; curl -s 127.0.0.10:9464/health

pid=$(zactor ps --json | grep -o '"pid":[0-9]*' | cut -d: -f2)
kill -STOP $pid; fails ready; kill -CONT $pid; ready 10; echo again
"""


def test_a_process_that_is_blocked_or_paused_fails_the_probes_and_one_that_awaits_does_not(tmp_path: Path) -> None:
    said, logs = run_pods(tmp_path, BLOCKINGS, HANGS, {"code/slow.py": BLOCKING})

    assert said == ["0", "ready", "health", "its liveness_timeout", "ok", "ready", "again"], logs


SLOW = """
import os
from zactor import Actor, Message, on
class Work(Message[str]): ...
class Worker(Actor):
    @on(concurrency=2)
    async def work(self, message: Work) -> str:
        print("has begun")
        while not os.path.exists(os.environ["HOME"] + "/../enough"):
            await self.sleep(0.1)
        return self.ref.name
"""

POOL = """
name: t
nodes:
  pool: {kind: balancer.broker, links: {workers: worker}}
  worker: {kind: ./slow.py:Worker, replicas: 2, stop_timeout: 3m}
"""

FEWER = """
pod pool-0 10; pod worker-0 11; pod worker-1 12; launcher; ready 1
zactor key new app -o app.key >&2; cp code/slow.py .
for n in 1 2 3 4; do zactor ask pool Work -t app.key --timeout 3m >>answers & asks="${asks:-} $!"; done
until [ $(grep -c 'has begun' worker-1.log) = 2 ]; do sleep 0.3; done

kill $(cat worker-1.pid); delete launcher; sed -i 's/replicas: 2/replicas: 1/' $file; launcher
logged launcher 'pods answer'; sleep 6; touch enough
wait $asks $(cat worker-1.pid); sort answers; ready 1
zactor ask pool Work; cat pool-0/t/incarnation worker-0/t/incarnation
"""


def test_a_worker_that_goes_finishes_its_requests_while_a_new_launcher_takes_over(tmp_path: Path) -> None:
    said, logs = run_pods(tmp_path, POOL, FEWER, {"code/slow.py": SLOW})

    assert said == ["pods answer", *["worker/0"] * 2, *["worker/1"] * 2, "worker/0", "11"], logs


ZEROMQ = """
name: t
nodes:
  api: {kind: gateway.zeromq, links: {nodes: greeter}, settings: {listen: "tcp://0.0.0.0:5555", expose: greeter.Greet}}
  greeter: {kind: hello.greeter}
"""

CALLER = """
import json, msgpack, zmq
key, socket = json.load(open("app.key")), zmq.Context().socket(zmq.REQ)
socket.curve_secretkey, socket.curve_publickey, socket.curve_serverkey = (
    key[each].encode() for each in ("secret", "public", "server")
)
socket.connect("tcp://127.0.0.10:5555")
socket.send(msgpack.packb(["greeter", "Greet", {"name": "pod"}]))
print(msgpack.unpackb(socket.recv())["answer"])
"""

KEPT = """
pod api-0 10; pod greeter-0 11; launcher; ready 1
zactor key new app --may ask -o app.key >&2; python caller.py
delete api-0 greeter-0 launcher; pod api-0 10; pod greeter-0 11; launcher; ready 1
python caller.py
"""


def test_the_key_of_a_gateway_s_caller_holds_after_all_pods_were_down(tmp_path: Path) -> None:
    said, logs = run_pods(tmp_path, ZEROMQ, KEPT, {"caller.py": CALLER})

    assert said == ["Hello, pod!"] * 2, logs


PEERS = """
voters() { until [ $(zactor raft status | grep -c voter) = $1 ]; do sleep 0.5; done; echo $1 voters; }
pod kv-0 10; pod kv-1 11; pod kv-2 12; launcher; ready 1
zactor kv put greeting hello

delete kv-2; rm -r kv-2; pod kv-2 12
logged launcher 'kv/2 lost'; ready 12 1

delete launcher; sed -i 's/replicas: 3/replicas: 5/' $file; launcher; pod kv-3 13; pod kv-4 14; ready 1; voters 5
cat kv-[01]/raft-kv/incarnation; echo
delete kv-0 kv-1; zactor kv get greeting --timeout 1m
"""


def test_a_peer_whose_volume_is_lost_repairs_itself_and_new_peers_join_without_a_restart(tmp_path: Path) -> None:
    said, logs = run_pods(tmp_path, (ROOT / "configs/raft-kv.yaml").read_text(), PEERS)

    assert said == ["revision 2", "kv/2 lost", "5 voters", "11", "hello"], logs
