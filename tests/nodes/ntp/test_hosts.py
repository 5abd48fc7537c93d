"""A client takes external servers as everybody writes them. No test asks a real name server."""

from __future__ import annotations

import random
import socket
from typing import Any

import pytest
from msgspec.structs import replace

from nodes.ntp.association import Association
from nodes.ntp.client import NtpClient
from nodes.ntp.hosts import NtpHost, parse_host
from nodes.ntp.server import NtpServer
from zactor.clocks.status import Status
from zactor.testing import Simulated

WRITTEN = {
    "pool.example.org": NtpHost("pool.example.org", 123, True),
    "0.Pool.example.org.": NtpHost("0.pool.example.org.", 123, True),
    "host:1230": NtpHost("host", 1230, True),
    "udp://localhost:123": NtpHost("localhost", 123, True),
    "192.0.2.1": NtpHost("192.0.2.1", 123, False),
    "192.0.2.1:12": NtpHost("192.0.2.1", 12, False),
    "2001:DB8:0::1": NtpHost("2001:db8::1", 123, False),
    "[::1]": NtpHost("::1", 123, False),
    "[fe80::1%eth0]:12": NtpHost("fe80::1%eth0", 12, False),
}


def test_hosts_are_read_as_everybody_writes_them() -> None:
    assert {written: parse_host(written) for written in WRITTEN} == WRITTEN


@pytest.mark.parametrize(
    "written",
    ["", ":123", "a:", "a:0", "a:65536", "a:ntp", "a b", "a..b", "192.0.2.256", "[a]:1", "http://a", "a" * 64],
)
def test_a_text_that_names_no_server_is_refused(written: str) -> None:
    assert parse_host(written) is None


def test_any_text_is_refused_or_gives_a_server_that_can_be_written_again() -> None:
    rng = random.Random(1)
    for _ in range(3_000):
        letters = list(rng.choice(list(WRITTEN)))
        letters[rng.randrange(len(letters))] = rng.choice(["", *":[]%.-0a \n\0é"])

        host = parse_host("".join(letters))

        assert host is None or parse_host(host.at(host.host)) == host, letters


@pytest.fixture
def names(simulated: Simulated) -> dict[str, list[str]]:
    """The addresses that a name server knows, and a server at 127.0.0.1:123."""
    known: dict[str, list[str]] = {}

    def getaddrinfo(host: str, *_values: Any, **_named: Any) -> list[tuple[Any, ...]]:
        if host not in known:
            raise socket.gaierror(socket.EAI_AGAIN, "no answer")
        return [(0, 0, 0, "", (ip, 0)) for ip in known[host]]

    simulated.stand_ins[socket.getaddrinfo] = getaddrinfo
    simulated.add("time", NtpServer, listen="udp://127.0.0.1:123")
    simulated.begin()
    return known


def test_a_simulation_knows_localhost_and_no_other_name(simulated: Simulated) -> None:
    simulated.add("time", NtpServer, listen="udp://127.0.0.1:123")
    simulated.begin()
    simulated.add("client", NtpClient, hosts=("localhost", "time.example"), agree=1)

    simulated.run(1.0)

    assert [each.state for each in simulated.ask("client", Status()).sources] == ["selected", "unresolved"]


def test_a_name_is_looked_up_until_it_has_an_address(simulated: Simulated, names: dict[str, list[str]]) -> None:
    simulated.add("client", NtpClient, hosts=("time.example",))
    simulated.run(300.0)
    assert simulated.ask("client", Status()).problem == "time.example cannot be looked up: no answer"

    names["time.example"] = ["127.0.0.1"]
    simulated.run(65.0)

    assert simulated.ask("client", Status()).status == "synced"
    assert len(simulated.logged("host_unresolved")) == 1


def test_a_silent_server_is_left_for_the_next_or_the_new_address_of_its_name(
    simulated: Simulated, names: dict[str, list[str]]
) -> None:
    names["time.example"] = ["127.0.0.2", "127.0.0.3"]
    simulated.add("client", NtpClient, hosts=("time.example",), poll="1s")
    simulated.run(1.5)

    names["time.example"] = ["127.0.0.1"]
    simulated.run(10.0)

    assert [each["address"] for each in simulated.logged("host_resolved")] == [f"127.0.0.{n}:123" for n in (2, 3, 1)]
    assert simulated.ask("client", Status()).status == "synced"


def test_a_server_keeps_its_address_while_the_name_server_is_away(
    simulated: Simulated, names: dict[str, list[str]]
) -> None:
    names["time.example"] = ["127.0.0.1"]
    simulated.add("client", NtpClient, hosts=("time.example",), poll="1s", poll_max="1s")
    simulated.run(5.0)
    names.clear()

    simulated.kill("time", stay=True)
    simulated.run(20.0)
    simulated.start("time")
    simulated.run(5.0)

    assert simulated.ask("client", Status()).status == "synced"


def test_two_names_of_one_server_are_one_voice(simulated: Simulated, names: dict[str, list[str]]) -> None:
    names.update({"a.example": ["127.0.0.1"], "b.example": ["127.0.0.1"]})
    simulated.add("client", NtpClient, hosts=("a.example", "b.example"))

    simulated.run(2.0)

    assert sorted(each.state for each in simulated.ask("client", Status()).sources) == ["duplicate", "selected"]


def test_a_name_of_another_computer_is_asked_rarely(simulated: Simulated, names: dict[str, list[str]]) -> None:
    names["time.example"] = ["2001:db8::1"]
    simulated.add("client", NtpClient, hosts=("time.example",), poll="1s")

    simulated.run(1.0)

    assert simulated.ask("client", Status()).sources[0].poll_s == 16


@pytest.mark.parametrize(
    ("wrong", "cause"),
    [
        ({"leap": 3}, "does not know the time itself"),
        ({"root_dispersion_ns": 10 * 10**9}, "may itself be wrong by more than 1.5s"),
        ({"stratum": 0, "reference_id": int.from_bytes(b"RATE")}, "wants fewer requests"),
    ],
)
def test_a_host_whose_answers_are_refused_is_soon_not_followed(
    simulated: Simulated, monkeypatch: pytest.MonkeyPatch, wrong: dict[str, int], cause: str
) -> None:
    simulated.add("time", NtpServer, listen="udp://127.0.0.1:123")
    simulated.add("client", NtpClient, hosts=["127.0.0.1"], poll="1s", poll_max="1s")
    simulated.run(10.0)
    hear = Association.on_response
    monkeypatch.setattr(
        Association, "on_response", lambda self, got, *more, **named: hear(self, replace(got, **wrong), *more, **named)
    )

    simulated.run(5.0)

    status = simulated.ask("client", Status())
    assert (status.status, status.problem) == ("holdover", f"127.0.0.1 {cause}")
    monkeypatch.undo()
    simulated.run(10.0)
    assert simulated.ask("client", Status()).status == "synced"
