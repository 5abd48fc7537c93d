"""The tutorial: every line of it does what it shows, on one computer and on three."""

from __future__ import annotations

import os
import re
import sys
from itertools import takewhile
from pathlib import Path

import pytest

from tests.cli import forks
from tests.cli.transcript import Place
from tests.docs.pages import examples, page_of
from tests.docs.reader import Reader, commands, edit, fits, patched
from tests.hosts.lab import lab, missing
from tests.support.ports import free_port

pytestmark = pytest.mark.costly

PAGE = page_of("tutorial")
BLOCKS = list(examples(PAGE))
ON_ONE_COMPUTER = [each for each in BLOCKS if each.section != "run-on-three-computers"]


def on_a_free_port(blocks):
    """Several tests may follow the tutorial at the same time."""
    port = str(free_port())
    return [each._replace(text=each.text.replace("8760", port)) for each in blocks]


@pytest.fixture
def place():
    place = Place()
    yield place
    place.close()


def write_files(blocks, folder):
    (folder / "tests").mkdir()
    for each in blocks:
        edit(each, folder)


def test_its_diffs_fit_and_its_last_topology_is_right(place):
    write_files(BLOCKS, place.folder)

    assert "ok, 12 nodes in 12 processes on 3 hosts" in place.command("zactor check three.yaml").out


@pytest.mark.live
@pytest.mark.extra
def test_its_seed_fails_for_the_key_that_it_replays(place, golden):
    """The key can move with any change that the simulator sees: `--rewrite` then puts the new one into the page."""
    write_files(takewhile(lambda each: each.section != "replay-the-failure", BLOCKS), place.folder)
    text = PAGE.read_text()
    key, seed = re.search(r"replay booking:(\S+) .*seed-(\d+)", text).groups()

    done = place.shell(f"zactor sim --seed {seed} --record off")

    found = re.search(r"@client-\d+: show:(\S+) has 48 free seats, and 0 are paid", done.out)
    assert found, f"the page needs another seed: {done}"
    golden(PAGE, re.sub(r"@client-\d+: .*", found[0], text.replace(f":{key}", f":{found[1]}")))


@pytest.mark.live
def test_every_line_up_to_the_first_durable_actor(place):
    first = takewhile(lambda each: each.section != "give-each-show-a-key", BLOCKS)

    Reader(place.folder, place.environment | {"FORKS": forks.address()}).follow(first)


@pytest.mark.live
@pytest.mark.extra
def test_every_line_for_one_computer(place):
    Reader(place.folder, place.environment).follow(on_a_free_port(ON_ONE_COMPUTER))


@pytest.mark.extra
@pytest.mark.skipif(missing() != "", reason=missing())
def test_every_line_with_three_computers(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    with lab(tmp_path, *"abc") as hosts:
        reader = Reader(hosts.home("a"), os.environ, "a", hosts.enter)
        for each in BLOCKS:
            if any(host == "b" for host, _, _ in commands(each)):
                hosts.power_off("a")
            reader.follow([each])


def test_the_reader_notices_other_output_and_a_diff_that_does_not_fit():
    assert fits("...\nready in 0.1 s\na ... c\n", "one\ntwo\nready  in 2.5 s\na b c")
    assert fits("2 passed in 0.50s\n", "2 passed in 61.25s (0:01:01)\n")
    assert not fits("...\n48\n", "148\n")
    assert not fits("", "an error\n")
    assert patched("a\nb\n", "-a\n+A\n\n b\n+c\n") == "A\nb\nc\n"
    with pytest.raises(AssertionError):
        patched("a\na\n", "-a\n")
