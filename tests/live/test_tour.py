"""The tour: its `try` lines word for word by both transports, a seed of its simulation, and chaos."""

from __future__ import annotations

import json
import re
import shutil

import pytest

from tests.cli.transcript import Place, forking
from tests.docs.pages import ROOT
from tests.live.running import eventually
from tests.support.ports import free_port
from zactor.sim import runner
from zactor.topology.read import load

TOUR = ROOT / "configs" / "tour.yaml"

SHOWN = {
    "ask newspaper Publish": r"^2\n",
    "trace Publish": r"(?s) newspaper.* editor.* proposer.* metadata.* store.* kv.* tally",
    "balancer status": r" 1 answered",
    "paxos status": r"(?s)acceptor/2 +acceptor.*proposer/\d +proposer \(leader\).*learner +learner",
    "kv get latest": r"^news",
    "kv get news": r"^/news/2\.txt",
    "fs ls": r"5B +2\.txt",
    "workflow start": r"running.*tour\.py",
    "kill review": r"^review: killed",
    "send review:1": r"^$",
    "workflow result": r"^\d+\n",  # revisions have gaps
    "ask author:ada": r"^\[\d+\]\n",
    "raft transfer": r"kv/0",
    "kill kv/0": r"kv/0: killed\ntally: killed",
    "ask newspaper Read": r"^Hello\n",
    "ask tally": r"^1\n",
    "curl": r'^"Hello"$',
    "logs": r"(?s)kv/0 .*became_leader.*\n.*became_leader",
    "time status": r"(?s)slave .*ntp-client .*master .*ntp-server",
    "time exchange": r"(?s)t1 +master +sends Sync.*t2 +slave.*t3 +slave.*t4 +master.*offset = ",
}
"""What each of the lines shows, by their first words."""


@pytest.fixture
def place():
    place = Place()
    for name in ("tour.yaml", "tour.py", "tour_zeromq.py"):
        shutil.copy(TOUR.with_name(name), place.folder)
    ports = {"8750": free_port(), "5750": free_port()}  # several tours may run at once
    for file in (place.folder / "tour.yaml", place.folder / "tour_zeromq.py"):
        file.write_text(re.sub("8750|5750", lambda found: str(ports[found[0]]), file.read_text()))
    yield place
    place.close()


@pytest.mark.extra(but_every=2)
@pytest.mark.live
@pytest.mark.parametrize("transport", ["ipc", "tcp"])
@pytest.mark.platform
def test_the_lines_of_the_tour_visit_each_system_and_find_a_new_leader(place, transport):
    with (place.folder / "tour.yaml").open("a") as file:
        file.write(f"transport: {transport}\n")

    up = place.run("zactor up -d tour.yaml --timeout 60s")

    assert up.code == 0, up.err
    # One message to an acceptor can carry several causes, and a trace shows one: so not amid the first election.
    eventually(lambda: "(leader)" in place.command("zactor paxos status").out)
    lines = [line.strip() for line in up.out.partition("try:\n")[2].splitlines()]
    for line, (words, shown) in zip(lines, SHOWN.items(), strict=True):
        if words == "time status":  # the slave needs a second, which the lines before take when people type them
            eventually(lambda: place.command("zactor time status").code == 0)
        done = place.shell(forking(line))
        assert line.removeprefix("zactor ").startswith(words)
        assert done.code == 0, (line, done.err)
        assert re.search(shown, done.out), f"{line}\n{done.out}"
    assert place.shell("python tour_zeromq.py").out == "Hello\n"
    (book,) = place.folder.glob(".zactor/tour/**/book.json")
    assert set(re.findall(rb"(ipc|tcp)://", book.read_bytes())) == {transport.encode()}


@pytest.mark.extra
def test_a_seed_of_the_tour_is_ok():
    topology = load(TOUR)

    result = runner.run(topology, runner.plan_of(topology, 1))

    assert result.verdict == "ok", result.because


@pytest.mark.live
@pytest.mark.extra
def test_the_tour_outlasts_faults_of_real_processes(place):
    chaos = place.start("zactor chaos tour.yaml --json")

    out, err = chaos.communicate(timeout=600)

    assert json.loads(out)["verdict"] == "ok", (out, err)


def test_the_readme_of_configs_names_every_file():
    named = set(re.findall(r"`([\w.-]+)`", (TOUR.parent / "README.md").read_text()))

    assert named == {path.name for path in TOUR.parent.iterdir() if path.is_file()} - {"README.md"}


def test_each_trial_begins_with_a_comment():
    trials = TOUR.with_name("trials").glob("*.yaml")

    assert [path.name for path in trials if not path.read_text().startswith("# ")] == []
