"""Pods without a cluster: their programs on loopback in a network of their own, driven by lines of the shell."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.support.rights import IS_NETWORK_ADMIN
from zactor.live.net.curve import new_secret

needs_root = pytest.mark.skipif(
    not IS_NETWORK_ADMIN or not all(map(shutil.which, ("ip", "curl"))),
    reason="needs root with CAP_NET_ADMIN, and: apt-get install curl iproute2",
)

FUNCTIONS = """
set -eu; ip link set lo up
export ZACTOR_LAUNCHER=127.0.0.9 ZACTOR_NAMESPACE=n ZACTOR_ZONE=z ZACTOR_DIR=$PWD/launcher
file=$PWD/topology/topology.yaml name=$(sed -n 's/^name: //p' topology/topology.yaml)
inside() {
    d=$PWD/$1; mkdir -p $d
    ZACTOR_POD=$name-$1 ZACTOR_ADDRESS=127.0.0.$2 HOME=$d TMPDIR=$(mktemp -d) ZACTOR_DIR=$d $3 >>$1.log 2>&1 &
    echo $! >$1.pid
}
pod() { inside $1 $2 "python -m zactor.kubernetes.pod $file"; }
launcher() { rm -rf launcher; inside launcher 9 "zactor up --take --pods $file"; }
ready() { for n; do until curl -sf 127.0.0.$n:9464/ready >&2; do sleep 0.3; done; done; }
delete() { for p; do kill $(cat $p.pid); done; for p; do wait $(cat $p.pid); done; }
logged() { until grep -om1 "$2" $1.log; do sleep 0.3; done; : >$1.log; }
"""
"""`pod NAME-0 N` starts a pod at 127.0.0.N, whose volume is the folder NAME-0. The launcher is ready at 1."""


def run_pods(folder: Path, topology: str, lines: str, files: Mapping[str, str] = {}) -> tuple[list[str], str]:
    """Run lines that use `FUNCTIONS`. Return their output, and all logs for a failure."""
    given = {"keys/key": new_secret(), "keys/token": "t", "keys/run": "20260101-000000-0000"}
    for name, text in {**given, "topology/topology.yaml": topology, **files}.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    words = ["unshare", "-npf", "--kill-child", "--mount-proc", "timeout", "240", "sh", "-c", FUNCTIONS + lines]
    environment = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "TMPDIR": str(folder)}
    done = subprocess.run(words, cwd=folder, env=environment, capture_output=True, text=True)
    logs = [f"{path.name}:\n{path.read_text()[-2000:]}" for path in sorted(folder.glob("*.log"))]
    return done.stdout.splitlines(), "\n".join([done.stderr[-3000:], *logs])
