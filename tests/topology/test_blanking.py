"""No report of a mistake shows a secret that stands in the quoted line."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from zactor.topology.blanking import LINE_END, Blanking, WrittenValue, blank
from zactor.topology.diagnostics import TopologyError
from zactor.topology.read import read

KIND = """
from zactor import Actor, Secret
class Db(Actor):
    phrase: Secret = Secret("")
    port: int = 1
"""
NODE = "name: a\nnodes:\n  db:\n    kind: ./db.py:Db\n"


def report(folder: Path, text: str, *overrides: str) -> str:
    (folder / "db.py").write_text(KIND)
    with pytest.raises(TopologyError) as raised:
        read(text, folder / "a.yaml", overrides={"--set": overrides})
    return str(raised.value)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    return tmp_path_factory.mktemp("blanking")


@pytest.mark.parametrize(
    "text",
    [
        NODE + "    settings: {phrase: s3same, port: five}",
        NODE + "    settings: {port: five, phrase: 'a, s3same'}",
        NODE + "    settings: {phrse: s3same}",
        NODE + "    setings: {phrase: s3same}",
        NODE + "    settings: {phrase: [s3same]}",
        NODE + '    settings: {phrase: "s3same, port: 1}',
        NODE + "    settings:\n      phrase: ab: s3same",
        NODE + "    settings:\n      phrase: @s3same",
        NODE + "    settings:\n      phrase: !s3same",
        NODE + "    settings:\n      phrase: *s3same",
        NODE + "    settings: {phrase: a, phrase: s3same}",
        NODE + "    env: {URL: s3same, A: [1]}",
        NODE + "    settings: {phrase: '${word}'}\nvars: {word: s3same, word: 1}",
        NODE.replace("db.py", "gone.py").replace("\n    kind: ", " {settings: {phrase: s3same}, kind: ")[:-1] + "}",
    ],
)
def test_a_secret_in_the_line_of_a_mistake_is_blanked(shared, text):
    assert "s3same" not in report(shared, text)


@pytest.mark.parametrize(
    "override", ["dbb.phrase=s3same", "db.phrse=s3same", "db.phrase:s3same", "word=s3same", 'db.phrase="s3same']
)
def test_a_secret_in_an_override_is_blanked(shared, override):
    assert "s3same" not in report(shared, NODE, override)


def test_other_values_are_shown_and_the_caret_stays_under_the_mistake(shared):
    *_, line, caret = report(shared, NODE + "    settings: {phrase: open-sesame, port: five}").splitlines()

    assert line.strip() == "settings: {phrase: ***, port: five}"
    assert line[caret.index("^") :] == "five}"


def test_a_blanked_line_keeps_all_else_and_the_column_its_letter():
    rng = random.Random(1)
    line = "abcdefghijklmnopqrstuvwxyz"
    for _ in range(2000):
        begins = rng.choices(range(1, 30), k=rng.randrange(4))
        spans = [(begin, rng.choice((begin + rng.randrange(8), LINE_END))) for begin in begins]
        column = rng.randrange(1, 27)
        kept = "".join(each for at, each in enumerate(line, 1) if not any(a <= at < b for a, b in spans))

        shown, caret = blank(line, spans, column)

        assert shown.replace("***", "") == kept
        assert shown[caret - 1] == (line[column - 1] if line[column - 1] in kept else "*")


@pytest.mark.parametrize(
    ("path", "is_secret"),
    [
        ("env.URL", True),
        ("processes.p.env.URL", True),
        ("vars.word", False),
        ("nodes.db.settings.db_pass", True),
        ("nodes.db.settings.API-KEY", True),
        ("nodes.db.settings.credentials.user", True),
        ("nodes.db.settings.passengers", False),
        ("nodes.tokens.replicas", False),
    ],
)
def test_a_value_is_blanked_in_all_its_lines_if_its_key_sounds_secret(path, is_secret):
    spans = Blanking().spans([WrittenValue(tuple(path.split(".")), (1, 9), (3, 5))])

    assert spans == ({1: [(9, LINE_END)], 2: [(1, LINE_END)], 3: [(1, 5)]} if is_secret else {})
