"""Addresses at which a process listens: those of other computers only with keys, and never one that nobody reaches."""

from __future__ import annotations

import asyncio
import errno
import socket
from pathlib import Path
from typing import Any

import msgspec
import pytest
import zmq

from tests.live.loops import in_loop
from tests.live.test_process import assignment
from tests.live.test_sockets import Bare
from tests.live.test_unauthenticated import is_shut, shake_hands
from tests.support.ports import free_port
from zactor.errors import UserError
from zactor.live.monitoring import http
from zactor.live.net import addresses, transport
from zactor.live.net.addresses import to_listen
from zactor.live.net.curve import KeyPair, new_secret
from zactor.live.net.sockets import BESIDE
from zactor.live.ports import port_sockets
from zactor.live.process import NodeProcess
from zactor.live.world import LiveWorld

NAMES = {"store.example": "10.0.0.2", "this-computer": "127.0.1.1", "six.example": "fd00::2"}


@pytest.fixture(autouse=True)
def _names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody is asked for a name: these are all that there are."""
    ask = socket.getaddrinfo

    def getaddrinfo(name: str, port: int | None, family: int = 0, type: int = 0) -> list[Any]:  # noqa: A002 - its own
        if name == "nobody.example":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return ask(NAMES.get(name, name), port, family, type, flags=socket.AI_NUMERICHOST)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


@pytest.mark.parametrize(
    ("address", "bound"),
    [
        ("tcp://10.0.0.2:5000", "tcp://10.0.0.2:5000"),
        ("tcp://[fd00::2]:*", "tcp://[fd00::2]:*"),
        ("tcp://store.example:5000", "tcp://10.0.0.2:5000"),
        ("tcp://six.example:5000", "tcp://[fd00::2]:5000"),
        ("tcp://127.0.0.1:5000", "tcp://127.0.0.1:5000"),
    ],
)
def test_with_keys_a_process_listens_at_the_number_of_its_address(address: str, bound: str) -> None:
    assert to_listen(address, has_keys=True) == bound


@pytest.mark.parametrize("address", ["10.0.0.2", "fd00::2", "store.example", "::ffff:10.0.0.2"])
@in_loop
async def test_without_keys_nothing_listens_to_other_computers(address: str) -> None:
    world = LiveWorld("one", number=1, incarnation=1, run="r")
    with pytest.raises(UserError, match=rf"{address}.*has no encryption key"):
        world.bind(addresses.join(address, "*"))
    await world.close()


@pytest.mark.parametrize(
    ("address", "because"),
    [
        ("0.0.0.0", "not an address that others can connect to"),
        ("::", "not an address that others can connect to"),
        ("fe80::1", "on one interface only"),
        ("this-computer", r"this-computer \(127.0.1.1\) resolves to a loopback address"),
        ("nobody.example", "no address is known for nobody.example"),
    ],
)
def test_an_address_that_others_cannot_reach_is_refused(address: str, because: str) -> None:
    with pytest.raises(UserError, match=because):
        to_listen(addresses.join(address, 5000), has_keys=True)


@pytest.mark.parametrize("which", [0, 1])
@in_loop
async def test_a_port_that_somebody_has_is_an_error_that_names_it(tmp_path: Path, which: int) -> None:
    """Also the second of the two, for bulk."""
    port = free_port()
    with socket.create_server(("127.0.0.1", port + which)):
        world = LiveWorld("one", number=1, incarnation=1, run="r", log=tmp_path / "log")
        with pytest.raises(OSError, match=rf"^port {port + which} of 127.0.0.1 is taken by another program"):
            world.bind(f"tcp://127.0.0.1:{port}")
        await world.close()
    assert addresses.trouble("ipc://a", errno.EADDRINUSE) == "cannot listen at ipc://a: Address already in use"
    assert addresses.trouble("tcp://a:1", errno.EACCES) == "cannot listen at tcp://a:1: Permission denied"


@in_loop
async def test_an_address_that_this_computer_does_not_have_is_named() -> None:
    """One that is kept for examples (RFC 5737)."""
    world = LiveWorld("one", number=1, incarnation=1, run="r", curve=new_secret())
    with pytest.raises(OSError, match=r"^this computer does not have the address 192\.0\.2\.1"):
        world.bind("tcp://192.0.2.1:*")
    await world.close()


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
@in_loop
async def test_a_stranger_is_shut_out_by_ipv4_and_ipv6(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport, "INTRODUCED_S", 0.0)
    sockets = Bare("a")
    where = sockets.bind(addresses.join(address, "*")).split(BESIDE)[0]
    with await asyncio.to_thread(shake_hands, where) as stranger:
        assert await asyncio.to_thread(is_shut, stranger)
    with http.listening(address, 0) as probes, port_sockets.tcp_listener(addresses.join(address, "*")) as port:
        assert probes.getsockname()[0] == port.getsockname()[0] == address
    sockets.close()


@in_loop
async def test_a_process_listens_where_its_assignment_says_and_at_the_next_port_for_bulk(tmp_path, runtime) -> None:
    port = free_port()
    given = msgspec.structs.replace(
        assignment(tmp_path, runtime), transport="tcp", address="127.0.0.1", port=port, curve=new_secret()
    )
    host = NodeProcess(given, lambda _report: None)
    assert host.bind() == f"tcp://127.0.0.1:{port}|tcp://127.0.0.1:{port + 1}"
    await host.close()


def test_what_is_no_key_is_refused_without_being_shown() -> None:
    with pytest.raises(UserError, match="40 characters") as refused:
        KeyPair.of("a secret that was cut")
    assert "cut" not in str(refused.value)


def test_a_library_that_cannot_encrypt_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    secret = new_secret()
    monkeypatch.setattr(zmq, "has", lambda what: what != "curve")
    with pytest.raises(UserError, match="built without CURVE"):
        KeyPair.of(secret)
