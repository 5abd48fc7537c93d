from __future__ import annotations

import json
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zactor.topology import source
from zactor.topology.diagnostics import Diagnostics, TopologyError
from zactor.topology.source import SourceTree


def read(text: str) -> SourceTree:
    report = Diagnostics("t.yaml", text)
    tree = source.parse(text, report)
    report.raise_if_any()
    assert tree is not None
    return tree


def refusal(text: str) -> str:
    """The first lines of all complaints."""
    with pytest.raises(TopologyError) as raised:
        read(text)
    return "\n".join(str(diagnostic).splitlines()[0] for diagnostic in raised.value.diagnostics)


# --- YAML 1.2.2, 10.3.2: the core schema
@pytest.mark.parametrize(
    ("written", "means"),
    [
        ("no", "no"),
        ("yes", "yes"),
        ("on", "on"),
        ("Off", "Off"),
        ("true", True),
        ("FALSE", False),
        ("tRUE", "tRUE"),
        ("1:30", "1:30"),
        ("190:20:30", "190:20:30"),
        ("010", 10),
        ("0o10", 8),
        ("0x1F", 31),
        ("0b11", "0b11"),
        ("1_000", "1_000"),
        ("-5", -5),
        ("+5", 5),
        ("1e3", 1000.0),
        ("1.5", 1.5),
        (".5", 0.5),
        ("5.", 5.0),
        ("1.2.3", "1.2.3"),
        ("2001-12-14", "2001-12-14"),
        ("=", "="),
        ("~", None),
        ("null", None),
        ("", None),
        ("nULL", "nULL"),
        ("'5'", "5"),
        ('"true"', "true"),
        ("''", ""),
        ("2GiB", "2GiB"),
        ("5 in 60s", "5 in 60s"),
        ("100ms..10s", "100ms..10s"),
        ("./greeter.py:Greeter", "./greeter.py:Greeter"),
        (str((1 << 63) - 1), (1 << 63) - 1),
    ],
)
def test_a_plain_word_means_what_the_core_schema_says(written: str, means: object) -> None:
    value = read(f"key: {written}").plain()["key"]

    assert value == means
    assert type(value) is type(means)


def test_a_key_is_text_whatever_it_looks_like() -> None:
    assert read("{no: 1, 1: 2, 1.0: 3, true: 4, 'no ': 5}").plain() == {
        "no": 1,
        "1": 2,
        "1.0": 3,
        "true": 4,
        "no ": 5,
    }


@pytest.mark.parametrize(
    ("written", "value"),
    [
        (str(1 << 63), 1 << 63),
        ("-0" + "9" * 500, 1 - 10**500),
        ("0x" + "f" * 17, (1 << 68) - 1),
        ("3.14159265358979323846", Decimal("3.14159265358979323846")),
        ("1e999", Decimal("1e999")),
        (".inf", ".inf"),
    ],
)
def test_a_number_loses_nothing_before_its_type_is_known(written: str, value: object) -> None:
    assert read(f"key: {written}").plain() == {"key": value}


def test_a_number_that_takes_long_to_read_is_refused() -> None:
    assert "t.yaml:1:6: key: " in refusal(f"key: {'9' * 5_000}")
    assert "is too long for a number" in refusal(f"key: {'9' * 5_000}")


def test_half_of_a_surrogate_pair_is_refused() -> None:
    assert "half a surrogate pair" in refusal(r'key: "\ud800"')


# --- places
def test_each_key_and_value_knows_its_place() -> None:
    tree = read("nodes:\n  kv: {kind: a, list: [x,\n    y]}\n")

    assert tree.place("nodes", of_key=True) == (1, 1, "")
    assert tree.place("nodes", "kv") == (2, 7, "")
    assert tree.place("nodes", "kv", "kind", of_key=True) == (2, 8, "")
    assert tree.place("nodes", "kv", "kind") == (2, 14, "")
    assert tree.place("nodes", "kv", "list", 1) == (3, 5, "")


def test_the_place_of_what_is_missing_is_that_of_its_nearest_owner() -> None:
    tree = read("nodes:\n  kv:\n    kind: a\n")

    assert tree.place("nodes", "kv", "settings", "size", of_key=True) == (2, 3, "")


def test_a_value_that_was_left_out_stands_where_its_key_stands() -> None:
    assert read("a:\n\n\nb: 1").place("a") == (1, 1, "")


def test_a_byte_order_mark_moves_nothing() -> None:
    assert read("\ufeffkey: 1").place("key") == (1, 6, "")


# --- what is not allowed
def test_a_key_that_comes_twice_is_an_error_that_names_the_first() -> None:
    assert refusal("a: {b: 1, c: 2}\nd: 3\na: 4") == "t.yaml:3:1: a: duplicate key 'a': it first appears in line 1"


def test_several_errors_that_leave_the_tree_whole_are_found_at_once() -> None:
    assert refusal("a: !!str 5\nb: {c: 1, c: 2}\n<<: {d: 3}\n").splitlines() == [
        "t.yaml:1:4: a: YAML tags are not allowed in a topology, found 'tag:yaml.org,2002:str'",
        "t.yaml:2:11: b.c: duplicate key 'c': it first appears in line 2",
        "t.yaml:3:1: <<: YAML 1.2 does not support merge keys (<<); write each key explicitly",
    ]


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("a: [1, 2\nb: 3", "t.yaml:2:2: this is not YAML: while parsing a flow sequence"),
        ("a: b: c", "t.yaml:1:5: this is not YAML: mapping values are not allowed"),
        ("a:\n\t- b", "t.yaml:2:1: this is not YAML: while scanning for the next token"),
        ("a: 'b", "t.yaml:1:6: this is not YAML: while scanning a quoted scalar"),
        ("a: b\nc\x07: d", "t.yaml:2:2: the character 0x07 is not allowed"),
        ('a: "\\U00110000"', "this is not YAML: "),
        ('a: "\\UFFFFFFFF"', "this is not YAML: "),
        ("", "t.yaml:1:1: the file is empty"),
        ("# only a comment\n", "the file is empty"),
        ("a: 1\n---\nb: 2", "t.yaml:2:1: a topology must be a single YAML document, but a second document begins here"),
        ("%YAML 1.1\n---\na: no", "a topology must use YAML 1.2; remove the %YAML line"),
        ("? [a, b]\n: c", "t.yaml:1:3: a key must be text, found a list"),
        ("a: &x b\n*x : c", "t.yaml:2:1: a key must be text, found an alias"),
        ("a: *x", "t.yaml:1:4: a: the YAML anchor 'x' must be fully defined before this alias uses it"),
        ("a: &x [*x]", "t.yaml:1:8: a[0]: the YAML anchor 'x' must be fully defined before this alias uses it"),
        ("a: !python/object:os.system {}", "t.yaml:1:4: a: YAML tags are not allowed in a topology"),
    ],
)
def test_what_is_not_allowed_is_refused_with_its_place(text: str, says: str) -> None:
    assert says in refusal(text)


def test_an_alias_stands_for_what_its_anchor_marks() -> None:
    assert read("a: &x {size: 5}\nb: *x\nc: [*x]").plain() == {
        "a": {"size": 5},
        "b": {"size": 5},
        "c": [{"size": 5}],
    }


# --- bounds
def test_a_billion_laughs_end_at_the_bound() -> None:
    lines = ["a0: &a0 [lol, lol, lol, lol, lol, lol, lol, lol, lol, lol]"]
    lines += [f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]" for n in range(1, 10)]

    assert "more than 100000 values or 32 levels" in refusal("\n".join(lines))


def test_a_ladder_of_aliases_ends_at_the_bound() -> None:
    lines = ["a0: &a0 [lol]", *(f"a{n}: &a{n} [*a{n - 1}]" for n in range(1, 40))]

    assert "more than 100000 values or 32 levels" in refusal("\n".join(lines))


def test_deep_nesting_ends_at_the_bound() -> None:
    assert read("[" * 32 + "]" * 32).depth == 32
    assert "t.yaml:1:33: " in refusal("[" * 500_000)


# --- anything
TREES = st.recursive(
    st.none() | st.booleans() | st.integers(-(1 << 62), 1 << 62) | st.text("abcno 0:-#'\"é\n", max_size=8),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text("ab:- 1", max_size=4), inner, max_size=4),
    max_leaves=20,
)


@given(TREES, st.none() | st.integers(1, 4))
def test_json_is_read_as_the_yaml_that_it_is(tree: Any, indent: int | None) -> None:
    text = json.dumps({"tree": tree}, ensure_ascii=False, indent=indent)

    assert read(text).plain() == {"tree": tree}


@given(st.text() | st.text("abn:-?[]{},&*!|>'\"%@#\n \t~<=01x\\uU"))
def test_any_text_is_read_or_refused(text: str) -> None:
    try:
        tree = read(text)
    except TopologyError:
        return
    assert tree.size >= 1
