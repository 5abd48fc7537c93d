"""A plain worker and a client on other computers: network namespaces that reach nothing but the balancer's."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.live.running import private_runtime
from tests.support.rights import IS_NETWORK_ADMIN

pytestmark = [
    pytest.mark.live,
    pytest.mark.extra,
    pytest.mark.skipif(
        not IS_NETWORK_ADMIN or not shutil.which("ip"),
        reason="needs root with CAP_NET_ADMIN, and: apt-get install iproute2",
    ),
]

TOPOLOGY = """\
name: far
nodes:
  work: {kind: balancer.broker, settings: {listen: 'tcp://0.0.0.0:5555', target: 60s}}
"""

STORY = r"""
mount -t tmpfs tmpfs /run
ip link set lo up
computer() {
  ip netns add $1
  ip link add $1 type veth peer name eth0 netns $1
  ip address add 10.0.$2.1/24 dev $1 && ip link set $1 up
  ip -n $1 address add 10.0.$2.2/24 dev eth0 && ip -n $1 link set eth0 up
}
zactor() { "$PYTHON" -P -m zactor.cli.main "$@"; }
work() { ip netns exec worker "$PYTHON" -P "$PROGRAMS" work tcp://10.0.1.1:5555 "$@"; }
ask() { ip netns exec client "$PYTHON" -P "$PROGRAMS" ask tcp://10.0.2.1:5555 "$@"; }
logged() { until zactor logs | grep -qF -- "$1"; do sleep 0.2; done; echo "  log: $1"; }
computer worker 1
computer client 2
zactor up -d far.yaml >/dev/null 2>&1
zactor key new gpu --may work
zactor key new app --may ask
zactor key new viewer --may watch

ask app.key 100 >waiting &
echo "worker without a key: $(work - 1)"
logged "no key"
echo "worker with a client's key: $(work app.key 1)"
logged "key app does not let you work for work"
work gpu.key 200 resizer >/dev/null &
until [ -s waiting ]; do sleep 0.1; done
echo "client and worker with keys: $(cat waiting)"

echo "client without a key: $(ask - 1)"
echo "client with a key for something else: $(ask viewer.key 1)"
logged "key viewer may neither ask nor work for work"
echo "client with a worker's key: $(ask gpu.key 60 | cut -d' ' -f1,2)"
echo "client that names the worker's routing id: $(ask app.key 1 resizer)"
echo "client after that: $(ask app.key 60)"
zactor balancer drain plain:gpu/resizer
zactor balancer undrain plain:gpu/resizer

zactor key revoke gpu
logged "key gpu was revoked"
echo "client whose worker was revoked: $(ask app.key 1)"
zactor down
"""

EXPECTED = """\
gpu.key: work *
app.key: ask *
viewer.key: watch *
worker without a key: no request
  log: no key
worker with a client's key: no request
  log: key app does not let you work for work
client and worker with keys: TEA
client without a key: no answer
client with a key for something else: no answer
  log: key viewer may neither ask nor work for work
client with a worker's key: !error zactor.Forbidden
client that names the worker's routing id: no answer
client after that: TEA
plain:gpu/resizer: drained
plain:gpu/resizer: undrained
gpu: revoked
  log: key gpu was revoked
client whose worker was revoked: no answer
far: stopped
"""


def test_a_worker_and_a_client_work_with_keys_and_are_shut_out_without(tmp_path: Path) -> None:
    (tmp_path / "far.yaml").write_text(TOPOLOGY)
    apart = ["unshare", "-npf", "--kill-child", "--mount-proc", "timeout", "240", "sh", "-ec", STORY]
    with private_runtime():
        given = {"PYTHON": sys.executable, "PROGRAMS": str(Path(__file__).with_name("plain_programs.py"))}
        done = subprocess.run(apart, cwd=tmp_path, env=os.environ | given, text=True, capture_output=True)
    print(done.stdout)

    assert (done.stdout, done.returncode) == (EXPECTED, 0), done.stderr
