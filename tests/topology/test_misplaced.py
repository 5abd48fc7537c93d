"""What only a kind can say of a node whose settings and links fit, each by itself. It is shown with the line."""

from __future__ import annotations

from pathlib import Path

import pytest

from zactor.errors import UserError
from zactor.topology import read
from zactor.topology.diagnostics import TopologyError

CHOIR = """\
name: test
nodes:
  loud: {kind: "./actors_here.py:Greeter", replicas: 2, settings: {salutation: HELLO}}
  soft: {kind: "./actors_here.py:Greeter"}
  choir:
    kind: ./actors_here.py:Choir
    links: {singers: [SINGERS]}
    settings: {VOICES}
"""


def wrong(folder: Path, singers: str, voices: str = "") -> list[str]:
    """The first line of each complaint."""
    (folder / "t.yaml").write_text(CHOIR.replace("SINGERS", singers).replace("VOICES", voices))
    try:
        read.load(Path("t.yaml"))
    except TopologyError as error:
        return [str(diagnostic).splitlines()[0] for diagnostic in error.diagnostics]
    return []


def test_a_kind_sees_its_settings_with_their_defaults_and_whom_its_links_mean(folder: Path) -> None:
    assert wrong(folder, "loud, soft") == []
    assert wrong(folder, "loud", "voices: 2") == []
    assert wrong(folder, "loud", "voices: 3") == [
        "t.yaml:8:24: nodes.choir.settings.voices: expected as many as there are singers, 2, found 3"
    ]


def test_a_link_is_complained_of_where_it_stands(folder: Path) -> None:
    assert wrong(folder, "", "voices: 0") == ["t.yaml:7:22: nodes.choir.links.singers: expected somebody who sings"]


def test_a_setting_that_is_not_written_is_complained_of_at_its_node(folder: Path) -> None:
    assert wrong(folder, "soft") == [
        "t.yaml:8:15: nodes.choir.settings.voices: expected as many as there are singers, 1, found 3"
    ]


def test_a_kind_sees_the_settings_of_the_nodes_that_it_is_linked_to(folder: Path) -> None:
    assert wrong(folder, "soft, loud/0, loud/1", "whisper: true") == [
        "t.yaml:7:22: nodes.choir.links.singers: loud says HELLO"
    ]


def test_nothing_is_asked_of_a_kind_while_settings_or_links_do_not_fit(folder: Path) -> None:
    assert wrong(folder, "soft, soft") == [
        "t.yaml:7:22: nodes.choir.links.singers: this link names soft more than once"
    ]


def test_a_kind_that_fails_at_it_is_named_with_its_line(folder: Path) -> None:
    with pytest.raises(UserError, match=r"Choir.check_config failed for 'choir': .*_here.py:[0-9]+: AssertionError"):
        wrong(folder, "soft", "voices: -1")
