"""`zactor judge` says what it has judged, and takes the value with which a system begins."""

import json
import re

import pytest

from tests.judges.test_jepsen_workloads import edn, judge  # noqa: F401 - a fixture
from zactor.judges.edn import edn_entries

# ruff: noqa: F811

APPEND = "txn [[:append :x 1]]"
READ = "txn [[:r :x nil]]"


@pytest.mark.parametrize(
    ("history", "flags"),
    [
        ("write 1 ! fail; read ! info", ""),
        ("write 1 ! fail; read ! info", "--level session"),
        ("write 1 ! fail; read ! info", "--level sequential"),
        ("acquire ! fail; release ! info", ""),
        (f"{APPEND} ! fail; {READ} ! info", "--level serializable"),
    ],
)
def test_a_history_without_an_answer_says_first_that_there_is_nothing_to_judge(judge, history, flags):
    code, said = judge(edn(history), *flags.split())

    assert (code, said.splitlines()[0]) == (0, "nothing to judge: no operation was answered, of 2")
    assert "0 answered, 1 failed, 1 unknown" in said


def test_json_counts_an_operation_that_never_ended_as_unknown(judge):
    history = edn("write 1; read > 1; write 2 ! fail; write 3 ! info") + "{:type :invoke, :f :read, :process 9}"

    found = json.loads(judge(history, "--json")[1])

    assert [found[name] for name in ("operations", "answered", "failed", "unknown", "unchecked")] == [5, 2, 1, 2, []]


@pytest.mark.parametrize(
    ("history", "remark"),
    [
        ("write 1 ! fail; write 2 ! info; read", "no write was answered, of 2 calls"),
        ("write 1; read ! info", "no read was answered, of 1 call"),
        ("write 1; write 2", "no key that was written was also read"),
        ("write 1 :key 1; read nil :key 2", "no key that was written was also read"),
        ("read; read", "nothing was written"),
        (f"{APPEND} ! fail; {READ}", "nothing was written"),
        (APPEND, "no key that was written was also read"),
        (f"{APPEND}; undo [[:r :x nil]] > [[:r :x [1]]]", "each call of undo was judged as a transaction"),
        (f"{APPEND} :key 1; {READ} :key 2 > [[:r :x [1]]]", "the field `key` is ignored"),
    ],
)
def test_what_a_history_cannot_show_stands_beside_its_verdict(judge, history, remark):
    code, said = judge(edn(history))

    assert (code, said[:3], said.count("unchecked")) == (0, "ok:", 1)
    assert f"unchecked: {remark}" in said


@pytest.mark.parametrize(
    "history", ["write 1; cas [1 2]", "acquire; release", f"{APPEND} ! info; {READ} > [[:r :x [1]]]"]
)
def test_a_history_whose_writes_were_seen_gets_no_remark(judge, history):
    code, said = judge(edn(history))

    assert (code, "unchecked" in said) == (0, False)


def test_a_stale_read_among_operations_without_invocations_is_not_passed_in_silence(judge):
    ends = [line for line in edn("write 1; write 2; read > 1").splitlines() if ":invoke" not in line]

    assert "the invoke of 3 operations is missing" in judge("\n".join(ends))[1]


@pytest.mark.parametrize(
    ("pattern", "replacement", "flags", "code", "remark"),
    [
        (r"(:invoke.*):time \d+", r"\1", "", 3, ""),
        (r":process \d", ":process 0, :index 0", "--level session", 3, ""),
        (r":time [45]", ":time 2", "", 0, "the time goes back at 1 event"),
        (r":time \d+", "", "--level bounded:1ms", 0, "all events have the same time"),
    ],
)
def test_wrong_times_and_indexes_hide_no_stale_read(judge, pattern, replacement, flags, code, remark):
    found, said = judge(re.sub(pattern, replacement, edn("write 1; write 2; read > 1")), *flags.split())

    assert (found, remark in said) == (code, True)


def test_the_number_and_the_text_of_a_key_are_two_keys(judge):
    assert judge(edn('write 5 :key 1; read nil :key "1" > 5'))[0] == 3
    assert judge(edn('write 5 :key 1; read nil :key "1" > nil; read nil :key 1 > 5'))[0] == 0


@pytest.mark.parametrize(
    ("history", "initial", "flags"),
    [
        ("read > 0; write 0; write 2; read > 2", "0", ""),
        ("cas [0 4]; read > 4", "0", ""),
        ("write 1 ! info; write 0 ! fail; read > 0", "0", ""),
        ("read [7 nil] > [7 0]; write [7 1]; read [8 nil] > [8 0]", "0", ""),
        ("read > 0; write 1; read > 0", "0", "--level sequential"),
        ("read > 0; write 1; read > 1", "0", "--level session"),
        ("read > :idle; write :busy", ":idle", ""),
        ('get > "a"; append "a"; get > "aa"', "a", ""),
        ("read > 10; add 1; read > 11", "10", "--model counter"),
    ],
)
def test_a_value_before_any_write_names_the_option_with_which_it_is_right(judge, history, initial, flags):
    code, said = judge(edn(history), *flags.split())

    assert (code, "--initial" in said) == (3, True)
    assert judge(edn(history), *flags.split(), "--initial", initial)[0] == 0
    assert judge(edn(history), *flags.split(), "--initial", "99")[0] in (2, 3)


@pytest.mark.parametrize("history", ["write 1; read > 0", "write 1 ! info; read > 1; read > nil"])
def test_another_violation_does_not_name_the_initial_value(judge, history):
    code, said = judge(edn(history))

    assert (code, "--initial" in said) == (3, False)


@pytest.mark.parametrize("level", ["linearizable", "session"])
@pytest.mark.parametrize(("initial", "code"), [("", 0), ('""', 0), ("a", 3)])
def test_the_keys_of_jepsen_may_begin_as_the_empty_text(judge, level, initial, code):
    assert judge(edn('get [7 nil] > [7 ""]'), "--level", level, "--initial", initial)[0] == code


def test_an_initial_value_does_not_come_back_or_reach_the_next_command(judge):
    assert judge(edn("write 1; read > 0"), "--initial", "0")[0] == 3
    assert judge(edn("read > nil"), "--initial", "0")[0] == 3
    assert judge(edn("read > nil"))[0] == 0


@pytest.mark.parametrize(
    ("history", "flags"),
    [("acquire", ""), (APPEND, ""), (APPEND, "--level serializable"), ("add 1; read > 1", "")],
)
def test_an_initial_value_that_cannot_apply_is_refused(judge, history, flags):
    code, said = judge(edn(history), *flags.split(), "--initial", "x")

    assert (code, "--initial" in said) == (2, True)


def test_edn_takes_the_names_and_forms_that_clojure_prints():
    text = """; it's a "comment\n{:op' :a'b/c'', :f inc', :t "it's", :c \\', :r #"a'\\d", :v #'core/inc'}"""

    assert list(edn_entries(text, "h")) == [
        (2, {"op'": ":a'b/c''", "f": "inc'", "t": "it's", "c": "'", "r": "a'\\d", "v": "core/inc'"})
    ]
