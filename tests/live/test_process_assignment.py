"""What a live process takes from its assignment and from each address book."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from tests.live.lone_process import (
    as_before,  # noqa: F401 - a fixture
    reports_of,
)
from tests.live.running import eventually_in_loop
from zactor.kernel.connections.rights import Rights
from zactor.live.book import Book, BookEntry
from zactor.live.faults import ProcessFault
from zactor.live.monitoring.pulse import PulseListener
from zactor.live.ports.ports import Ports
from zactor.live.process import NodeProcess
from zactor.world import Hear

pytestmark = pytest.mark.live


@pytest.mark.invariants_of("NodeProcess", "LiveWorld", "LiveDisk", "Sockets")
def test_a_book_that_is_not_newer_changes_nothing(tmp_path: Path) -> None:
    def scenario(process: NodeProcess) -> None:
        known = []
        for version, node in ((2, "first"), (1, "older"), (2, "same"), (3, "newer")):
            process.use_book(Book(version, "run", {node: "p"}, {"p": BookEntry(1, 1)}))
            known += process.world.kernel.peers.nodes
        assert known == ["first", "first", "first", "newer"]

    reports_of(tmp_path, scenario)


def test_a_process_reports_failures_and_times_its_handlers_once_a_book_asks_for_metrics(tmp_path: Path) -> None:
    def scenario(process: NodeProcess) -> None:
        kernel = process.world.kernel
        for version, has_metrics in enumerate((False, True), 1):
            process.use_book(Book(version, "run", {"a": "p"}, {"p": BookEntry(1, 1)}, has_metrics=has_metrics))
            assert kernel.cells["a"].is_timed is has_metrics
        assert kernel.hooks.reports_failures

    reports_of(tmp_path, scenario)


def test_ports_get_the_keys_of_an_earlier_book_and_of_each_later_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    given = []
    monkeypatch.setattr(Ports, "use_keys", lambda _ports, secret, programs: given.append((secret, programs)))
    keys = {"k" * 40: Rights("ada")}
    book = Book(1, "run", {"a": "p"}, {"p": BookEntry(1, 1)}, programs=keys, gateway_curve="of gateways")

    def scenario(process: NodeProcess) -> None:
        process.use_book(book)
        for token in (1, 2):
            process.world.begin(token, Hear("a"))
        process.use_book(msgspec.structs.replace(book, version=2, programs={}, curve="of hosts"))

    reports_of(tmp_path, scenario)

    assert given == [("of gateways", keys), ("of hosts", {})]


@pytest.mark.linux
def test_a_process_takes_its_directory_faults_and_pulse_from_its_assignment(tmp_path: Path, monkeypatch) -> None:
    async def scenario(process: NodeProcess) -> None:
        listener.expect(0)
        assert (listener.silent_s(5), Path.cwd()) == (5, tmp_path)
        assert [process.world.is_cut_off_from(name) for name in "bc"] == [True, False]
        await eventually_in_loop(lambda: listener.silent_s(5) == 0)
        await process.close()

    monkeypatch.chdir("/")
    with closing(PulseListener()) as listener:
        faults = (ProcessFault(1, "cut", ("b",)),)
        reports_of(tmp_path, scenario, directory=str(tmp_path), faults=faults, pulse=listener.address)
