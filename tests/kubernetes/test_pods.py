"""The programs of the pods without a cluster: processes on loopback, in a network of their own."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.pages import ROOT
from zactor.live.net.curve import new_secret

STORY = """
set -eu; ip link set lo up
export ZACTOR_LAUNCHER=127.0.0.9 ZACTOR_NAMESPACE=n ZACTOR_ZONE=z
file=$PWD/topology/topology.yaml
inside() {
    d=$PWD/$1; mkdir -p $d
    ZACTOR_POD=raft-kv-$1 ZACTOR_ADDRESS=127.0.0.$2 HOME=$d TMPDIR=$d ZACTOR_DIR=$d $3 >&2 &
}
pod() { inside kv-$1 $2 "python -m zactor.kubernetes.pod $file"; }
launcher() { rm -rf launcher; inside launcher 9 "zactor up --take --pods $file"; }
ready() { until curl -sf 127.0.0.$1:9464/ready >&2; do sleep 0.3; done; }
export ZACTOR_DIR=$PWD/launcher

pod 0 10; pod 1 11; pod 2 12; last=$!
launcher; first=$!; ready 1
zactor kv put greeting hello

kill -9 $first; kill $last; wait $last; ready 10
pod 2 13; launcher; ready 13; ready 1
zactor kv get greeting
cat kv-?/raft-kv/incarnation; echo
zactor logs -n kv/2 | grep -om1 kv/2 | head -1
"""


@pytest.mark.live
@pytest.mark.skipif(
    os.geteuid() != 0 or not all(map(shutil.which, ("ip", "curl"))), reason="it takes root, ip and curl"
)
def test_a_new_launcher_keeps_what_runs_and_starts_a_pod_that_has_moved(tmp_path: Path) -> None:
    given = {"keys/key": new_secret(), "keys/token": "t", "keys/run": "20260101-000000-0000"}
    for name, text in {**given, "topology/topology.yaml": (ROOT / "configs/raft-kv.yaml").read_text()}.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    words = ["unshare", "-npf", "--kill-child", "--mount-proc", "timeout", "120", "sh", "-c", STORY]
    environment = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "TMPDIR": str(tmp_path)}

    done = subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True)

    assert done.stdout.splitlines() == ["revision 2", "hello", "112", "kv/2"], done.stderr
