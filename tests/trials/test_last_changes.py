"""A broken invariant is followed by the last changes of the actors, and a story can have the changes, too."""

from __future__ import annotations

import itertools
import json
import re
import shlex

import pytest

from tests.trials import tanks
from zactor.cli.main import run as zactor
from zactor.cli.output.campaigns import changes
from zactor.cli.output.change_texts import InputTexts
from zactor.debug.changes.changes import Change
from zactor.debug.changes.snapshots import MISSING
from zactor.debug.replays.watch import WatchedInput
from zactor.trials.rare_changes import ChangeRarity

pytestmark = pytest.mark.costly

RUSTY = {"more": "replicas: 3, settings: {rusts: true}", "faults": "{at: 3s, do: kill, node: tank/0}"}
BUNDLE = ".zactor/tanks/sim/seed-1.json"


@pytest.fixture
def sim(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def run(*words, code=3, **parts):
        if parts:
            (tmp_path / "tanks.yaml").write_text(tanks.text(**parts))
        assert zactor(["sim", *words]) == code
        return capsys.readouterr()

    return run


def blocks(printed):
    """Return the lines with changes by actor, without their times."""
    found = re.findall(r"^  selected changes of (\S+) \(\d+ of \d+\):\n((?:    .*\n)+)", printed, re.MULTILINE)
    return {actor: [line.partition(" s  ")[2] for line in lines.splitlines()] for actor, lines in found}


@pytest.mark.extra
def test_the_last_changes_end_with_the_input_that_broke_the_invariant(sim, capsys):
    said = sim("tanks.yaml", "--seed", "1", **RUSTY)

    found = blocks(said.out)
    assert list(found) == ["tank/0", "tank/1", "tank/2"]
    assert re.fullmatch(r"restart  -  pings: \d+ -> 0; is_rusty: False -> True", found["tank/0"][0])
    assert re.fullmatch(r"Fill\(order=.*\) from @client-\d  \S+  litres: 0 -> 41", found["tank/0"][-1])
    assert len(found["tank/1"]) == 1
    assert re.search(r"tank/1 \(1 of \d\d\):", said.out)  # of all its heartbeats
    at = re.search(r"  at (\S+ s) in tank/0", said.out)[1]
    assert f"    {at}  Fill(" in said.out
    assert blocks(sim(BUNDLE).out) == found

    of_message, command = re.findall(r" (replay .* --changes.*)", said.err)
    assert zactor(shlex.split(of_message)) == 0
    assert "  changes  litres: 0 -> 41\n" in capsys.readouterr().out
    assert zactor(shlex.split(command)) == 0
    assert capsys.readouterr().out.endswith(found["tank/0"][-1] + "\n")


def test_an_item_that_the_sentence_names_is_shown_though_others_changed_later(sim):
    said = sim("tanks.yaml", "--seed", "1", node="Cellar", client="Filler")

    assert "order 1.2 was lost" in said.out
    assert [line.rpartition("  ")[2] for line in blocks(said.out)["tank"][:2]] == [
        "orders['1.2']: nothing -> 1",
        "orders['1.2']: 1 -> nothing; orders['1.3']: nothing -> 1",
    ]


def test_a_rare_change_is_shown_before_routine_ones_and_a_deadline_is_not(tmp_path):
    names = ["role", *"abcd" * 2, "until_ns", "a"]
    last = changes._LastChanges("", ChangeRarity([Change((name,), 0, 1) for name in names]))
    for number, name in enumerate(names):
        each = WatchedInput("message", "", 0, 0, ids=(1,))
        last.add(changes.ChangedBy(0, number, each, [Change((name,), 0, 1)]))

    lines = last.lines(InputTexts(tmp_path), has_latest=True)

    assert [line.rpartition("  ")[2].partition(":")[0] for line in lines] == ["role", "b", "c", "a"]


def selected(tmp_path, sentence, inputs):
    """Return the changes that are shown of these inputs, without that of the last input, which is always shown."""
    last = changes._LastChanges(sentence, ChangeRarity(inputs))
    for number, change in enumerate([*inputs, Change(("log", 999), MISSING, "last")]):
        last.add(changes.ChangedBy(0, number, WatchedInput("message", "", 0, 0, ids=(1,)), [change]))
    return [line.rpartition("  ")[2] for line in last.lines(InputTexts(tmp_path), has_latest=True)][:-1]


@pytest.mark.parametrize(
    ("sentence", "indices"),
    [
        ("the log has 2 entries for b-7", [0, 3]),
        ("ticket 260 came twice", [4]),
        ("the logs differ at index 2", [2]),
        ("log[1] differs", [1]),
        ("5 is too many, since nothing was added", []),
    ],
)
def test_the_values_of_the_sentence_are_shown_but_a_small_number_only_as_a_position(tmp_path, sentence, indices):
    values = ["b-7", "b-70", "c-1", ("b-7", 1), 260, 2, 5]

    found = selected(tmp_path, sentence, [Change(("log", at), MISSING, each) for at, each in enumerate(values)])

    assert found == [f"log[{at}]: nothing -> {values[at]!r}" for at in indices]


def test_a_rare_word_of_the_sentence_is_not_crowded_out_by_a_common_one(tmp_path):
    inputs = [Change(("log", f"t{number}"), MISSING, "aborted") for number in range(8)]

    found = selected(tmp_path, "t0 was aborted", inputs)

    assert [line[5:7] for line in found] == ["t0", "t5", "t6", "t7"]


@pytest.mark.parametrize(("count", "shown"), [(changes.RARE, changes.NAMED_LINES), (changes.RARE + 1, 0)])
def test_a_word_of_the_sentence_that_is_routine_selects_no_change(tmp_path, count, shown):
    inputs = [Change(("log", f"t{number}"), MISSING, "aborted") for number in range(count)]

    assert len(selected(tmp_path, "it was aborted", inputs)) == shown


@pytest.mark.extra
def test_only_the_first_failure_and_some_actors_are_replayed(sim, monkeypatch):
    monkeypatch.setattr(changes, "ACTORS_MAX", 1)
    said = sim("tanks.yaml", "--seeds", "1..2", **RUSTY)

    assert said.out.count("selected changes of") == 1
    assert "  and 2 further actors\n" in said.out
    assert said.err.count("--changes\n") == 2


@pytest.mark.parametrize("flags", [["--json"], ["--record", "off"]])
def test_no_changes_are_printed_into_json_or_without_recordings(sim, flags):
    assert "changes of" not in sim("tanks.yaml", "--seed", "1", *flags, client="Pourer").out


@pytest.mark.extra
def test_a_story_has_the_changes_below_their_messages(sim):
    sim("tanks.yaml", "--seed", "1", **RUSTY)

    plain = sim(BUNDLE, "--story").out
    told = sim(BUNDLE, "--story", "--changes").out

    assert re.search(r"starts again\n +=> pings: \d+ -> 0; is_rusty: False -> True\n", told)
    assert re.search(r"-> tank/0 +Fill\(order=.*\)\n +=> litres: 0 -> 41\n", told)
    assert " => " not in plain
    assert "only with --story" in sim(BUNDLE, "--changes", code=2).err


@pytest.mark.platform
def test_the_log_events_of_a_seed_have_the_changes_of_entities_between_them(sim):
    parts = {"node": "Barrels", "client": "OakFiller", "given": "most: 3"}
    said = sim("tanks.yaml", "--seed", "1", "--story", "--changes", "--json", **parts)

    events = [each for each in map(json.loads, said.out.splitlines()) if "event" in each]
    changed = [(each["node"], each["changes"]) for each in events if each["event"] == "attributes_changed"]
    assert changed[1:5] == [("tank:oak", f"litres: {count} -> {count + 1}") for count in range(4)]
    assert len(events) > len(changed)
    assert all(one["at_ns"] <= other["at_ns"] + 10 for one, other in itertools.pairwise(events))
