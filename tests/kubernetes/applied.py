"""A topology in a namespace of the tests' cluster, handled with the commands that a user types."""

from __future__ import annotations

import json
import secrets
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Self

from tests.kubernetes.cluster import PATIENCE_S, Cluster, until


class Applied:
    """A file of `configs/` in a namespace that admits only restricted pods. Its pods end with the block."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name = cluster, name
        self.space = f"t{secrets.token_hex(3)}"
        self.target = f"-t kubernetes:{self.space}/{name}"
        self.export = f"zactor export kubernetes configs/{name}.yaml --namespace {self.space} -o {self.space}"
        self.kubectl(f"create namespace {self.space}")
        self.kubectl(f"label namespace {self.space} pod-security.kubernetes.io/enforce=restricted")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_error: object) -> None:
        if kind is not None:
            print(self.story())
        self.kubectl("delete statefulset,deployment,pdb,cronjob --all --wait=false")

    def kubectl(self, words: str) -> str:
        return self.cluster.sh(f"kubectl -n {self.space} {words}").stdout

    def zactor(self, words: str) -> str:
        return self.cluster.sh(f"zactor {words} {self.target}").stdout

    def apply(self, flags: str = "") -> None:
        self.cluster.sh(
            f"{self.export} {flags} && kubectl apply --validate=strict --warnings-as-errors -f {self.space}"
        )

    def pods(self) -> dict[str, Any]:
        return {pod["metadata"]["name"]: pod for pod in json.loads(self.kubectl("get pods -o json"))["items"]}

    def story(self) -> str:
        own = f"kubectl -n {self.space}"
        return self.cluster.sh(
            f"{own} get pods -o wide; {own} logs -l app.kubernetes.io/name --prefix", check=False
        ).stdout

    def ready(self) -> list[dict[str, Any]]:
        """Wait until all pods are up to date and all nodes answer. Return the rows of `ps`."""
        self.kubectl(f"rollout status statefulset,deployment --timeout={PATIENCE_S}s")
        rows: list[dict[str, Any]] = []

        def all_answer() -> bool:
            rows[:] = map(
                json.loads, self.cluster.sh(f"zactor ps --json {self.target}", check=False).stdout.splitlines()
            )
            return {row["state"] for row in rows} == {"ready"}

        until(all_answer, lambda: str(rows))
        return rows

    def key(self) -> str:
        """Make the key of a program, and return its file."""
        self.zactor("key new load -o /tmp/my.key")
        launcher = next(name for name in self.pods() if "launcher" in name)
        self.kubectl(f"cp {launcher}:/tmp/my.key {self.space}.key")
        return f"{self.space}.key"

    @contextmanager
    def under_load(self, system: str, door: str = "") -> Iterator[Callable[[], None]]:
        """Run clients, and judge what they saw. Yields a function that waits until they have got on."""
        history = self.cluster.folder / f"{self.space}.jsonl"
        history.touch()
        words = [*self.cluster.enter, "python", "-m", "tests.kubernetes.load", system, door or self.key(), str(history)]
        with subprocess.Popen(words, stdin=subprocess.PIPE) as clients:

            def goes_on() -> None:
                before = history.read_text().count('"ok"')
                until(lambda: clients.poll() is not None or history.read_text().count('"ok"') > before + 30)
                assert clients.poll() is None

            goes_on()
            yield goes_on
        assert clients.returncode == 0
        print(self.cluster.sh(f"zactor judge {history} --level linearizable").stdout)
