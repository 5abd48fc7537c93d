"""Programs on a computer that is none of the topology's, each with a key file and nothing else."""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Iterator

import pytest

from tests.hosts.lab import PATIENCE_S, Lab, lab, missing
from tests.hosts.topologies import store_on
from tests.live.running import eventually

pytestmark = [pytest.mark.extra, pytest.mark.skipif(missing() != "", reason=missing())]

HOSTS = {"a": "address: 10.0.0.1, ports: 5000..5099", "b": "address: 10.0.0.2, ports: 5000..5099"}
TWO = store_on("two", HOSTS, "a, b, b")

PLAIN = """
import zmq
dealer = zmq.Context().socket(zmq.DEALER)
dealer.linger = 0
dealer.connect("tcp://10.0.0.1:5000")
dealer.send(b"let me in")
dealer.poll(1000)
"""


@pytest.fixture(scope="module")
def two(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Two hosts that run a store and a greeter, and `c`, which has a key for the store."""
    with lab(tmp_path_factory.mktemp("lab"), "a", "b", "c") as found:
        (found.home("a") / "two.yaml").write_text(TWO)
        found.zactor("a", "up", "-d", "two.yaml")
        found.zactor("a", "key", "new", "report", "--may", "ask,watch", "--node", "kv")
        shutil.copy(found.home("a") / "report.key", found.home("c"))
        yield found
        found.zactor("a", "down")


def test_a_program_elsewhere_does_what_its_key_is_for_and_nothing_else(two: Lab) -> None:
    two.zactor("c", "kv", "put", "-t", "report.key", "greeting", "hello")
    assert two.zactor("a", "kv", "get", "greeting").stdout == "hello\n"
    assert [line.split()[0] for line in two.zactor("c", "ps", "-t", "report.key").stdout.splitlines()[1:]] == [
        "kv/0",
        "kv/1",
        "kv/2",
    ]
    refused = two.zactor("c", "ask", "-t", "report.key", "greeter", "Greet", "name=you", check=False)
    assert refused.stderr == "zactor: client key report has no access to greeter; it is for: ask, watch kv\n"


def test_another_s_key_and_none_are_refused_and_named(two: Lab) -> None:
    two.zactor("a", "key", "new", "other")
    key = json.loads((two.home("a") / "other.key").read_text())
    two.zactor("a", "key", "revoke", "other")
    (two.home("c") / "other.key").write_text(json.dumps(key))

    refused = two.zactor("c", "kv", "get", "-t", "other.key", "greeting", check=False).stderr

    assert refused == "zactor: other.key: two has rejected the key other: it does not know our key\n"
    assert "key other was revoked" in two.zactor("a", "logs").stdout

    def is_named() -> bool:
        two.run("c", sys.executable, "-c", PLAIN)  # whichever side reads first ends it, and only one of them knows why
        return "it does not encrypt" in two.zactor("a", "logs").stdout

    eventually(is_named, PATIENCE_S)
