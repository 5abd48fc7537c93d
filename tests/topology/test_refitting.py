"""A word of an override, and a path in an included file, are read by the type of their setting."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from zactor.topology import read
from zactor.topology.diagnostics import TopologyError
from zactor.topology.model import Topology

KINDS = """
from pathlib import Path
import msgspec
import pydantic
from zactor import Actor, Secret, Workload

class Mail(pydantic.BaseModel):
    sender: str = "shop"

    @pydantic.field_validator("sender", mode="before")
    @classmethod
    def or_nobody(cls, given):
        return given or "nobody"

class Account(msgspec.Struct):
    user: str = ""
    port: int = 0
    key: Path | None = None

class Shop(Actor):
    release: str = ""
    maybe: str | None = None
    either: int | str = 0
    count: int = 0
    loose: str | list[str] = ""
    tags: list[str] = []
    account: Account = Account()
    mail: Mail = Mail()
    pin: Secret | None = None
    file: Path | None = None
    files: dict[str, list[Path]] = {}

class Buyer(Workload):
    file: Path | None = None

    async def run(self) -> None:
        pass
"""


def load(folder: Path, text: str, *overrides: str) -> Topology:
    """Load a topology, and check that its stored text means the same."""
    (folder / "refitted.py").write_text(KINDS)
    (folder / "t.yaml").write_text(text)
    topology = read.load(folder / "t.yaml", overrides=overrides)
    assert read.read(topology.text, folder / "t.yaml").nodes == topology.nodes
    return topology


def shop(settings: str = "", more: str = "") -> str:
    return f"name: t\nnodes: {{shop: {{kind: './refitted.py:Shop', settings: {{{settings}}}}}}}\n{more}"


@pytest.mark.parametrize(
    "word",
    [
        "20270104",
        "007",
        "1.10",
        "1e3",
        "0x1F",
        "+5",
        "True",
        "null",
        "~",
        "",
        '{"lang": "en"}',
        "[a, 01]",
        "{name} is [here",
        "[INFO] x",
    ],
)
def test_a_word_of_an_override_stays_a_text_for_a_text(folder: Path, word: str) -> None:
    direct = load(folder, shop(), f"shop.release={word}")
    by_variable = load(folder, shop("release: '${v}'", "vars: {v: x}"), f"v={word}")

    assert direct.nodes["shop"].settings == by_variable.nodes["shop"].settings == {"release": word}


@pytest.mark.parametrize(
    ("override", "settings"),
    [
        ("maybe=007", {"maybe": "007"}),
        ("maybe=null", {"maybe": None}),
        ("either=007", {"either": 7}),
        ("either=true", {"either": "true"}),
        ("count=007", {"count": 7}),
        ("tags=[a, 007, no, 1.0]", {"tags": ["a", "007", "no", "1.0"]}),
        ("account={user: 01, port: 01}", {"account": {"user": "01", "port": 1}}),
        ("account.user=01", {"account": {"user": "01"}}),
        ("mail.sender=null", {"mail": {"sender": None}}),
        ("mail.sender=01", {"mail": {"sender": "01"}}),
        ("pin=0123", {"pin": "0123"}),
        ("file=2027", {"file": "2027"}),
    ],
)
def test_only_a_value_that_its_type_would_refuse_becomes_a_text(
    folder: Path, override: str, settings: dict[str, Any]
) -> None:
    assert load(folder, shop(), f"shop.{override}").nodes["shop"].settings == settings


def test_the_environment_overrides_in_the_same_way_and_gets_the_digits(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ZACTOR_SET", "v=007")
    text = shop("release: '${v}', count: '${v}'", "vars: {v: x}\nenv: {V: '${v}'}\ntry: ['${v}']")

    topology = load(folder, text)

    assert topology.nodes["shop"].settings == {"release": "007", "count": 7}
    assert (topology.env.values, topology.try_) == ({"V": "007"}, ("007",))


@pytest.mark.parametrize("word", ["42", "1.10", "true", "'0042'"])
def test_a_variable_is_filled_in_as_it_was_written(folder: Path, word: str) -> None:
    topology = load(folder, shop("release: '${v}', maybe: 'r${v}'", f"vars: {{v: {word}}}\nenv: {{V: '${{v}}'}}"))

    text = word.strip("'")
    assert topology.nodes["shop"].settings == {"release": text, "maybe": f"r{text}"}
    assert topology.env.values == {"V": text}


@pytest.mark.parametrize(("word", "read_as"), [("0042", "42"), ("True", "true"), ("0x10", "16"), ("1e3", "1000.0")])
@pytest.mark.parametrize("is_override", [False, True])
def test_a_variable_that_yaml_changes_is_refused_within_a_text(folder: Path, word, read_as, is_override) -> None:
    text = shop("release: 'exports/${v}'", f"vars: {{v: {'x' if is_override else word}}}")

    with pytest.raises(TopologyError, match=f'settings.release: .*"{word}" or {read_as}'):
        load(folder, text, *[f"v={word}"] * is_override)


@pytest.mark.parametrize(("settings", "more"), [("pin: 'x${v}'", ""), ("release: x", "env: {V: '${v}'}")])
def test_that_refusal_shows_no_value_that_may_be_secret(folder: Path, settings: str, more: str) -> None:
    with pytest.raises(TopologyError, match="otherwise than it is written") as raised:
        load(folder, shop(settings, f"vars: {{v: 0987654}}\n{more}"))

    assert "987654" not in str(raised.value)


@pytest.mark.parametrize("override", ["tags=[a, b", "account={user: a", "pin={env: PIN", "loose=[a"])
def test_an_override_that_is_no_yaml_is_refused_unless_only_a_text_can_be_meant(folder: Path, override: str) -> None:
    with pytest.raises(TopologyError, match="this is not YAML"):
        load(folder, shop(), f"shop.{override}")


def test_a_number_in_the_file_is_still_refused_for_a_text(folder: Path) -> None:
    with pytest.raises(TopologyError, match="release"):
        load(folder, shop("release: 007"))


@pytest.mark.parametrize("existing", [[], ["a.pem"], ["edge/a.pem"], ["a.pem", "edge/a.pem"]])
@pytest.mark.parametrize(
    "included",
    [
        "nodes: {shop: {settings: {file: a.pem}}}",
        "nodes: {shop: {settings: {files: {x: [/b.pem, a.pem]}}}}",
        "nodes: {shop: {settings: {account: {key: '${v}'}}}}\nvars: {v: a.pem}",
        "sim: {workload: '../refitted.py:Buyer', settings: {file: a.pem}}",
    ],
)
def test_a_relative_path_of_an_included_file_is_refused_whichever_files_exist(folder: Path, included, existing) -> None:
    (folder / "edge").mkdir()
    for name in existing:
        (folder / name).touch()
    (folder / "edge/inner.yaml").write_text(included)

    with pytest.raises(TopologyError, match=r"a\.pem beside the main file, or edge/a\.pem beside the included"):
        load(folder, shop("", "include: edge/inner.yaml"))


def test_a_path_that_the_main_file_gives_is_beside_it_unless_it_has_meant_another_file(folder: Path) -> None:
    (folder / "edge").mkdir()
    settings = "{file: a.pem, release: a.pem, files: {x: [/a.pem, '${v}']}}"
    (folder / "edge/inner.yaml").write_text(f"nodes: {{shop: {{settings: {settings}}}}}")
    text = shop("file: edge/a.pem", "include: edge/inner.yaml\nvars: {v: b.pem}")

    found = load(folder, text).nodes["shop"].settings

    assert found == {"file": "edge/a.pem", "release": "a.pem", "files": {"x": ["/a.pem", "b.pem"]}}
    (folder / "edge/b.pem").touch()
    with pytest.raises(TopologyError, match=r"or edge/b\.pem"):
        load(folder, text)
