"""Programs that have a key file and nothing else of a topology, on the computer of its hosts."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from nodes.hello.messages import Greet
from tests.live.running import Launched, eventually, private_runtime, processes_here, zactor
from zactor import Client, ConnectionLost, Down, Forbidden, Ref, Up
from zactor.errors import ActorStopped, UserError

pytestmark = pytest.mark.costly

PORTS_HOST = f"127.{os.getpid() >> 14 & 127 | 1}.{os.getpid() >> 7 & 127}.{os.getpid() & 127 | 1}"
"""Its ports are said, so nobody else may have them."""

TWO = f"""
name: two
hosts:
  a: {{address: {PORTS_HOST}, folder: FOLDER/a, ports: 5000..5009}}
  b: {{address: 127.0.0.2, folder: FOLDER/b}}
nodes:
  greeter: {{kind: hello.greeter, host: a}}
  far: {{kind: hello.greeter, host: b}}
  other: {{kind: hello.greeter, host: b}}
processes:
  both: {{nodes: [far, other]}}
"""


@pytest.fixture(scope="module")
def two(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Launched]:
    """A topology on two hosts; two of its nodes share a process."""
    folder = tmp_path_factory.mktemp("keys")
    with private_runtime(), Launched(folder, TWO.replace("FOLDER", str(folder))) as found:
        yield found.ready()
        zactor("down", "-t", "two", folder=folder)
        eventually(lambda: not processes_here())


def key(two: Launched, name: str, *options: str) -> Path:
    """A new key file."""
    zactor("key", "new", name, *options, folder=two.folder)
    return two.folder / f"{name}.key"


def test_a_program_knows_its_nodes_alone(two: Launched) -> None:
    with Client(key(two, "narrow", "--node", "far", "--may", "ask")) as client:
        assert client.names() == ["far"]
        assert list(client.book.processes) == ["both"]
        assert client.ask("far", Greet(name="you")) == "Hello, you!"
        for forbidden in (
            lambda: client.ask("other", Greet(name="you")),
            lambda: client.send("far", Greet(name="you")),
            lambda: client.watch("far"),
        ):
            with pytest.raises(Forbidden, match=r"key narrow .* it is for: ask far"):
                forbidden()


@pytest.mark.extra
def test_a_program_that_checks_nothing_itself_is_refused_all_the_same(two: Launched) -> None:
    with Client(key(two, "liar", "--node", "far", "--may", "ask,watch")) as client:
        joined = client._client._joined
        assert joined is not None
        book = joined.book
        joined.book = msgspec.structs.replace(book, rights=None, nodes=book.nodes | {"other": "both"})
        joined.kernel.peers.nodes["other"] = "both"

        assert client.ask("far", Greet(name="you")) == "Hello, you!"
        with pytest.raises(Forbidden, match="client key liar does not let you ask other; it is for: ask, watch far"):
            client.ask("other", Greet(name="you"))
        watch = client.watch("other", timeout_s=10.0)
        assert next(iter(watch)) == Down(
            ref=Ref("other"),
            reason="client key liar does not let you watch other; it is for: ask, watch far",
            final=True,
        )
        client.send("far", Greet(name="you"))
        eventually(lambda: "2 forbidden" in zactor("ps", folder=two.folder).stdout)
    assert 'sender="key liar"' in zactor("logs", folder=two.folder).stdout
    for node in ("far", "other"):  # what was refused is in what their process has recorded, and feeds nobody
        assert "outputs as recorded" in zactor("replay", node, folder=two.folder).stdout


def test_a_revoked_key_ends_its_connections_and_lets_nobody_in(two: Launched) -> None:
    file = key(two, "brief")
    with Client(file) as client, Client(two.file) as member:
        assert client.ask("far", Greet(name="you")) == "Hello, you!"
        watch = iter(client.watch("far", timeout_s=10.0))

        assert zactor("key", "revoke", "brief", folder=two.folder).stdout == "brief: revoked\n"

        assert isinstance(next(watch), Down)
        with pytest.raises((ConnectionLost, ActorStopped)):
            client.ask("far", Greet(name="you"))
        assert member.ask("far", Greet(name="you")) == "Hello, you!"
    with pytest.raises(UserError, match="two has rejected the key brief"):
        Client(file)


@pytest.mark.extra
def test_a_program_goes_on_when_a_process_is_restarted_and_when_the_topology_is(two: Launched) -> None:
    with Client(key(two, "steady")) as client:
        watch = iter(client.watch("far", timeout_s=20.0))
        zactor("restart", "far", "other", folder=two.folder)
        assert isinstance(next(watch), Down)
        assert isinstance(next(watch), Up)
        assert client.ask("far", Greet(name="you")) == "Hello, you!"

        before = client.book.run
        zactor("down", folder=two.folder)
        zactor("up", "-d", str(two.file), folder=two.folder)
        eventually(lambda: client.book.run != before)

        assert client.ask("greeter", Greet(name="you")) == "Hello, you!"


@pytest.mark.extra
def test_keys_outlive_their_topology_s_run_and_are_made_without_one(two: Launched) -> None:
    zactor("down", folder=two.folder)
    early = key(two, "early", "-t", str(two.file))
    names = [
        json.loads(line)["key"]
        for line in zactor("key", "list", "--json", "-t", str(two.file), folder=two.folder).stdout.splitlines()
    ]
    assert "early" in names

    zactor("up", "-d", str(two.file), folder=two.folder)

    with Client(early) as client:
        assert client.ask("greeter", Greet(name="you")) == "Hello, you!"
