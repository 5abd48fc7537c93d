"""The keys of programs as a topology keeps them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.launchers.virtual_runs import built, node
from zactor.errors import UserError
from zactor.kernel.connections.rights import Rights
from zactor.live.home import client_keys
from zactor.live.home.client_keys import ADDRESSES_MAX, REVOKED_MAX, addresses_of, admitted, revoked
from zactor.live.home.folders import Home
from zactor.live.world import Book, BookEntry
from zactor.topology.model import Host, Topology


def test_a_name_is_free_again_when_its_key_was_revoked() -> None:
    known = admitted({}, "first", Rights("report"))
    with pytest.raises(UserError, match="a key named report already"):
        admitted(known, "second", Rights("report", ("ask",)))

    known = admitted(revoked(known, "report"), "second", Rights("report", ("ask",)))

    assert known == {"first": Rights("report", ()), "second": Rights("report", ("ask",))}


def test_the_last_revoked_keys_are_known_by_name() -> None:
    known: client_keys.Programs = {"kept": Rights("kept")}
    for number in range(REVOKED_MAX + 2):
        known = revoked(admitted(known, f"key {number}", Rights(f"{number}")), f"{number}")

    assert known["kept"] == Rights("kept")
    assert [rights.name for rights in known.values() if not rights.may] == [f"{n}" for n in range(2, REVOKED_MAX + 2)]


def test_what_is_kept_is_read_and_what_is_damaged_is_named(tmp_path: Path) -> None:
    home = Home(tmp_path, "t")
    assert client_keys.read(home) == {}

    client_keys.write(home, {"a": Rights("report", ("ask",), ("kv*",))})
    assert client_keys.read(home) == {"a": Rights("report", ("ask",), ("kv*",))}

    (tmp_path / client_keys.FILE).write_text("{")
    with pytest.raises(UserError, match=r"programs\.json: "):
        client_keys.read(home)


def test_the_hosts_take_turns_in_the_addresses_of_a_key_file() -> None:
    """So a program finds a process when a host is off, however many processes the others have."""
    topology = Topology("t", "", "", {}, (), (), hosts={name: Host(f"10.0.0.{name}") for name in "12"})
    entries = {
        f"{host}/{number}": BookEntry(
            number, 1, f"tcp://10.0.0.{host}:{number}|tcp://10.0.0.{host}:{number + 1}", host=host
        )
        for host, count in (("1", 50), ("2", 2))
        for number in range(0, 2 * count, 2)
    }

    found = addresses_of(topology, Book(1, "r", {}, entries))

    assert found[:5] == (
        "tcp://10.0.0.1:0",
        "tcp://10.0.0.2:0",
        "tcp://10.0.0.1:2",
        "tcp://10.0.0.2:2",
        "tcp://10.0.0.1:4",
    )
    assert len(found) == ADDRESSES_MAX


def test_a_revocation_hits_the_valid_key_of_a_name_and_no_other() -> None:
    known = {"old": Rights("ann", ()), "new": Rights("ann", ("ask",)), "other": Rights("anna", ("ask",))}

    after = revoked(known, "ann")

    assert [public for public, rights in after.items() if rights.granted] == ["other"]
    assert after.keys() == known.keys()
    with pytest.raises(UserError, match="there is no key 'ann'"):
        revoked(after, "ann")


def test_a_key_file_of_a_stopped_topology_has_the_ports_that_its_processes_will_get() -> None:
    hosts = {"a": Host("127.0.0.1", ports=(5000, 5009)), "b": Host("127.0.0.2", ports=(6000, 6009))}

    found = addresses_of(built(node("n", 3, hosts=("a", "b")), hosts=hosts), None)

    assert found == ("tcp://127.0.0.1:5000", "tcp://127.0.0.2:6000", "tcp://127.0.0.1:5002")
