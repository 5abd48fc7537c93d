"""Measures how soon a store answers after `kubectl apply`, and a peer after its pod was deleted.

python -m tests.kubernetes.recovery_time
"""

from __future__ import annotations

import contextlib
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from nodes.raft.messages import Status
from tests.kubernetes.applied import Applied
from tests.kubernetes.cluster import missing, started, until
from tests.kubernetes.images import Builder
from zactor import Client, Failure

ROUNDS = 3


def deleted(key: str, space: str) -> None:
    """Beside the cluster: delete each pod, and print the seconds from the command until its peer answers."""
    with Client(key) as client:
        for number in range(3):

            def answers(node: str = f"kv/{number}") -> bool:
                with contextlib.suppress(Failure):
                    return client.ask(client.ref(node), Status(), 0.1) is not None
                return False

            until(answers)
            began_s = time.monotonic()
            subprocess.run(
                ["kubectl", "-n", space, "delete", "pod", f"raft-kv-kv-{number}"], stdout=sys.stderr, check=True
            )
            until(answers, every_s=0.02)
            print(time.monotonic() - began_s)


def one_round(store: Applied) -> tuple[float, list[float]]:
    sh = store.cluster.sh
    sh(store.export)
    began_s = time.monotonic()
    sh(f"kubectl apply -f {store.space} && kubectl -n {store.space} rollout status deployment")
    until(lambda: sh(f"zactor kv put a b {store.target}", check=False).returncode == 0, every_s=0.1)
    applied_s = time.monotonic() - began_s
    store.ready()
    return applied_s, [
        *map(float, sh(f"python -m tests.kubernetes.recovery_time {store.key()} {store.space}").stdout.split())
    ]


def main() -> None:
    if missing():
        sys.exit(missing())
    rounds = []
    with (
        tempfile.TemporaryDirectory() as name,
        started(Path(name, "cluster"), Builder(Path(name)).archives()) as cluster,
    ):
        for _ in range(ROUNDS):
            with Applied(cluster, "raft-kv") as store:
                rounds.append(one_round(store))
            store.kubectl("wait pods --all --for=delete")
    for what, bar, spans in (
        ("apply until a put is answered", 10, [each for each, _ in rounds]),
        ("delete until the peer answers", 3, [span for _, each in rounds for span in each]),
    ):
        print(f"{what}: {statistics.median(spans):.1f} s ({min(spans):.1f} to {max(spans):.1f}; bar {bar} s)")


if __name__ == "__main__":
    deleted(*sys.argv[1:]) if sys.argv[1:] else main()
