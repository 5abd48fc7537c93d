"""Streams cross hosts, a balancer and a gateway, while the number of workers changes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.hosts.lab import lab, missing
from tests.hosts.serving import TOPOLOGY, curl, streams_are_whole, write_project

pytestmark = [pytest.mark.extra, pytest.mark.skipif(missing() != "", reason=missing())]

HOSTS = "hosts: {a: {address: 10.0.0.1}, b: {address: 10.0.0.2}}\n"


def test_more_and_fewer_workers_break_no_stream_and_restart_nobody(tmp_path: Path) -> None:
    with lab(tmp_path, "a", "b", "c") as hosts:
        home = hosts.home("a")
        spread = TOPOLOGY.replace("stop_timeout:", "hosts: [a, b], stop_timeout:").replace(
            "  api:", "  api:\n    host: b"
        )
        write_project(home, "IP:10.0.0.2", spread + HOSTS)
        hosts.zactor("a", "up", "-d", "serving.yaml")
        token = hosts.zactor("a", "key", "new", "app", "--token").stdout.strip()

        def pids() -> dict[str, int]:
            rows = map(json.loads, hosts.zactor("a", "ps", "--json").stdout.splitlines())
            return {row["node"]: row["pid"] for row in rows}

        before = pids()
        assert hosts.zactor("b", "ask", "pool", "Count", "to=3").stdout.split() == ["0", "1", "2"]
        assert "401" in hosts.run("c", "sh", "-c", curl(home, "10.0.0.2", "wrong")).stdout
        with streams_are_whole(hosts.enter("c"), home, curl(home, "10.0.0.2", token)) as goes_on:
            for count in (4, 1):
                hosts.zactor("a", "up", "--set", f"n={count}", "serving.yaml")
                goes_on()
                after = pids()
                assert len(after) == 2 + count
                assert all(after.get(node, pid) == pid for node, pid in before.items())
        hosts.zactor("a", "down")
