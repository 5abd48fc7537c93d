"""All that each release has stored opens whole, goes on to be written, and opens again: states, backups and exports.

`writing.py` has made the archives in `releases/`, and shows their content. "0.0.0" is the commit d150354. In an archive
with two releases in its name, the second has opened the folder of the first, and has added to it.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from nodes.files import Files
from tests.cli.transcript import Place
from tests.compatibility.writing import ARCHIVES, LARGE, STORES, minor_of
from tests.live.running import eventually, unpack
from tests.support.older import RELEASES
from zactor.cli.common import DIFFERS, OK
from zactor.version import VERSION

pytestmark = [pytest.mark.live, pytest.mark.costly]

NAMES = sorted(path.name.removesuffix(".tar.xz") for path in ARCHIVES.glob("*.tar.xz"))

WITH_BACKUPS = [name for name in NAMES if minor_of(name) >= 1]

REPEATED_FORMATS = ("0.0.0+0.9.0", "0.2.0+0.9.0", "0.6.0")
"""These archives have no format of their own. Each of the nine formats has one archive among the others."""

STATES = [pytest.param(name, marks=[pytest.mark.extra] if name in REPEATED_FORMATS else []) for name in NAMES]


class Kept:
    """An unpacked archive, with the checks of its content. `rounds` names the values of each release that wrote it."""

    def __init__(self, place: Place, archive: str) -> None:
        self.place = place
        self.minor = minor_of(archive)
        self.rounds = ["first", "second"][: 1 + archive.count("+")]
        unpack(ARCHIVES / f"{archive}.tar.xz", place.folder)
        topology = place.folder / "topology.yaml"
        topology.write_text(topology.read_text().replace("paxos.replica", "paxos.proposer"))

    def zactor(self, line: str) -> str:
        done = self.place.run(f"zactor {line}")
        assert done.code == OK, f"{line}: {done.err}"
        return done.out

    def ask(self, line: str) -> str:
        return json.loads(self.zactor(f"ask {line} --json --timeout 60s"))

    def up(self) -> None:
        self.zactor("up -d topology.yaml --timeout 120s")

    def check(self) -> None:
        """Check all of the content, and let all that has waited go on."""
        self._check_stores()
        with Files("kept") as files:
            for name in self.rounds:
                self._check_files(files, name)
        assert "no problem" in self.zactor("fs fsck --verify")
        if self.minor >= 1:
            self._check_durable_actors()
        if self.minor >= 2:
            self._check_runs()
        assert self.zactor("logs --level error") == ""

    def _check_stores(self) -> None:
        for store in STORES:
            for name in self.rounds:
                assert self.zactor(f"kv get -n {store} {name}-early --timeout 60s") == "1\n"
                assert self.zactor(f"kv get -n {store} {name}-late") == "2\n"
        if self.minor >= 6:  # a peer was removed
            peers = map(json.loads, self.zactor("raft status -n raft --json").splitlines())
            assert [len(each["members"]["voters"]) for each in peers if each.get("role") == "leader"] == [2]

    def _check_files(self, files: Files, name: str) -> None:
        assert (files.read(f"/{name}/small"), files.read(f"/{name}/large")) == (b"small\n", LARGE)
        if self.minor >= 4:
            assert files.read(f"/{name}/log") == LARGE + b"line\nlater\n"
            assert files.read(f"/.snapshots/{name}/log") == LARGE + b"line\n"
        if self.minor >= 5:
            assert files.stat(f"/{name}/small").id == int((self.place.folder / f"{name}.id").read_text()) > 0
        if self.minor >= 6:
            linked = files.stat(f"/{name}/linked")
            assert (linked.id, dict(linked.xattrs)) == (files.stat(f"/{name}/small").id, {b"user.a": b"b"})
            assert files.read(f"/{name}/spliced") == LARGE[:9] + b"new" + LARGE[12:]

    def _check_durable_actors(self) -> None:
        """Check attributes and tables, and that each stored timer and outbox message arrives once."""
        holders = {"ledger": ""} | ({"carts:a": "-cart"} if self.minor >= 2 else {})
        for holder, ending in holders.items():
            items = [item for name in self.rounds for item in (name, f"{name}{ending}-timer")]
            self._comes_to(holder, [f"{item}:LARGE:{item.upper()}" for item in items])
        self._comes_to("audit", [f"{name}{ending}-outbox:SMALL" for name in self.rounds for ending in holders.values()])
        if self.minor >= 2:
            assert self.zactor("state list carts").split() == ["a"]
        if self.minor >= 7:
            self._comes_to("cases", [f"{name}:LARGE:SMALL" for name in self.rounds] * 2)

    def _comes_to(self, actor: str, words: list[str]) -> None:
        eventually(lambda: len(self.ask(f"{actor} Show").split()) >= len(words), 60)
        assert sorted(self.ask(f"{actor} Show").split()) == sorted(words)

    def _check_runs(self) -> None:
        """Check that each waiting run goes on to its result, and repeats no step."""
        steps = []
        for name in self.rounds:
            results = {"trips": f"trip-{name}:LARGE"}
            steps.append(f"trip-{name}")
            if self.minor >= 3:
                results["jobs"] = f"job-{name} job-{name}-again"
                steps += [f"job-{name}", f"job-{name}-again"]
            if self.minor >= 6:
                results["catcher"] = "17 errors"
                steps.append("caught")
            for node, result in results.items():
                self.place.run(f"zactor send {node}:{name} Go")  # a run that has ended refuses the signal
                assert self.ask(f"{node}:{name} GetResult") == result
            if self.minor >= 3:
                assert "packed" in self.zactor(f"state follow jobs:{name}")
        assert sorted((self.place.folder / "steps").read_text().split()) == sorted(steps)


@pytest.fixture
def kept(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Kept]:
    place = Place(has_own_code=True)
    monkeypatch.setenv("XDG_RUNTIME_DIR", place.environment["XDG_RUNTIME_DIR"])
    try:
        yield Kept(place, request.param)
    finally:
        place.close()


def test_each_release_has_an_archive() -> None:
    assert set(RELEASES) <= set(NAMES)


@pytest.mark.parametrize("kept", STATES, indirect=True)
def test_a_state_opens_whole_and_goes_on(kept: Kept) -> None:
    kept.up()
    kept.check()
    if kept.minor >= 4:
        assert kept.zactor("workflow resume crm:paused") == "crm:paused: resumed\n"
    for store in STORES:
        kept.zactor(f"kv put -n {store} today 3")
    kept.zactor("fs put small /today")
    kept.zactor("down")

    kept.up()

    kept.check()
    assert [kept.zactor(f"kv get -n {store} today") for store in STORES] == ["3\n"] * len(STORES)
    assert kept.zactor("fs get /today -") == "small\n"


@pytest.mark.extra(but_every=4)
@pytest.mark.parametrize("kept", WITH_BACKUPS, indirect=True)
def test_a_backup_and_an_export_are_restored_whole(kept: Kept) -> None:
    shutil.rmtree(kept.place.folder / ".zactor")

    kept.zactor(f"restore {kept.rounds[-1]}.backup -t topology.yaml --yes")
    kept.up()

    kept.check()
    kept.zactor("state restore ledger first.export --yes")
    assert kept.ask("ledger Show") == "first:LARGE:FIRST"


def _last_run(kept: Kept) -> Path:
    return max((kept.place.folder / ".zactor/kept/runs").iterdir())


@pytest.mark.extra(but_every=4)
@pytest.mark.parametrize("kept", list(RELEASES), indirect=True)
def test_a_recording_opens_and_a_replay_that_differs_names_its_release(kept: Kept, request) -> None:
    release = request.node.callspec.params["kept"]
    run = _last_run(kept)

    assert "became_leader" in kept.zactor(f"logs -r {run}")
    assert "raft/0" in kept.zactor(f"trace Tick -r {run}")
    kept.zactor(f"view {run} --html page.html")
    assert (kept.place.folder / "page.html").stat().st_size
    for actor in ("raft/0", "trips:first") if kept.minor >= 2 else ("raft/0",):
        done = kept.place.run(f"zactor replay {actor} -r {run}")
        is_named = " made this recording" in done.out and (kept.minor < 2 or f"zactor {release} made" in done.out)
        assert (done.code, is_named) == (OK, False) or (done.code, is_named) == (DIFFERS, True), done
        assert done.code == OK or release != VERSION
