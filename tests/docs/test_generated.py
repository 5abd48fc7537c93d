"""Generated pages are up to date, and every example in their tables is accepted."""

from __future__ import annotations

import functools
import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest
from ruamel.yaml import YAML

from tests.docs.generated import KEY_PAGES, sections, with_tables
from tests.docs.keys import FAULT_EFFECTS, FILES, FRAME, KEYED_PLACE, KEYS, PLACES, WORDS
from zactor.topology.read import load
from zactor.topology.sharding import SHARDING_KEYS
from zactor.topology.trials import FAULTS

pytestmark = pytest.mark.costly

EXAMPLES = [(part, key) for part, keys in KEYS.items() for key in keys]


@pytest.mark.parametrize("page", KEY_PAGES, ids=lambda page: page.stem)
def test_the_tables_of_keys_are_up_to_date(page: Path, golden: Callable[[Path, str], None]) -> None:
    """The page of all commands is compared where their other texts are: in `tests/cli/test_surface.py`."""
    golden(page, with_tables(page))


def test_every_key_and_fault_is_described() -> None:
    assert {part: set(properties) for part, (properties, _) in sections().items()} == {
        part: set(keys) for part, keys in KEYS.items()
    }
    assert FAULT_EFFECTS.keys() == FAULTS.keys()


@pytest.mark.parametrize(("part", "key"), EXAMPLES, ids=lambda each: each)
def test_the_example_of_a_key_is_accepted(part: str, key: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path, beside = KEYED_PLACE if key in SHARDING_KEYS else PLACES[part]
    example = beside | YAML(typ="safe").load(KEYS[part][key].example)
    assert key in example

    accepted(functools.reduce(lambda inner, step: {step: inner}, reversed(path), example), tmp_path, monkeypatch)


@pytest.mark.parametrize("name", FAULTS)
def test_the_example_of_a_fault_is_accepted(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    kind = FAULTS[name]
    words = ", ".join(WORDS[word] for word in (kind.aim, *kind.needs, *kind.takes))

    accepted({"nemesis": [YAML(typ="safe").load(f"{{at: 5s, do: {name}, {words}}}")]}, tmp_path, monkeypatch)


def accepted(example: dict[str, Any], folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Read the frame with the example in it, which raises an error that shows what is wrong."""
    monkeypatch.setattr(sys, "path", list(sys.path))
    for name, text in FILES.items():
        (folder / name).write_text(text)
    file = folder / "t.yaml"
    file.write_bytes(msgspec.json.encode(merged(FRAME, example)))
    try:
        load(file)
    finally:
        sys.modules.pop("x", None)


def merged(below: Any, above: Any) -> Any:
    """Mappings key by key; of everything else `above` counts."""
    if not isinstance(below, dict) or not isinstance(above, dict):
        return above
    return below | {key: merged(below[key], value) if key in below else value for key, value in above.items()}


def test_the_defaults_that_are_said_in_words_are_those_of_the_model() -> None:
    from zactor.actor import Actor
    from zactor.topology.model import Restart
    from zactor.units import format_duration

    policy = Restart()
    assert KEYS["nodes"]["mailbox"].default.startswith(f"`{Actor.mailbox_size}`")
    backoff = f"{format_duration(policy.backoff_min_ns)}..{format_duration(policy.backoff_max_ns)}"
    assert KEYS["restart"]["backoff"].default == f"`{backoff}`"
    numbers = re.findall(r"\d+", KEYS["restart"]["limit"].default)
    assert numbers == [str(policy.limit_count), str(policy.limit_window_ns // 10**9)]
