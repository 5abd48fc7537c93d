"""`zactor judge` says what it has judged, and takes the value with which a system begins."""

import itertools
import json
import re

import pytest

from tests.judges.test_jepsen_workloads import edn, judge  # noqa: F401 - a fixture

# ruff: noqa: F811
from zactor.judges import History
from zactor.judges.edn import edn_entries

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
def test_a_history_without_an_answer_is_unknown(judge, history, flags):
    code, said = judge(edn(history), *flags.split())

    assert (code, said.splitlines()[0]) == (1, "unknown: no operation was answered, so there is nothing to judge")
    assert "0 answered, 1 failed, 1 unknown" in said


def test_json_counts_an_operation_that_never_ended_as_unknown(judge):
    history = edn("write 1; read > 1; write 2 ! fail; write 3 ! info") + "{:type :invoke, :f :read, :process 9}"

    found = json.loads(judge(history, "--json")[1])

    assert [found[name] for name in ("operations", "answered", "failed", "unknown", "unchecked")] == [5, 2, 1, 2, []]


@pytest.mark.parametrize(
    ("history", "remark"),
    [
        ("write 1 ! fail; write 2 ! info; read", "no write was answered, of 2 calls"),
        ("write 1; cas [1 2]; read ! info", "no read was answered, of 1 call"),
        ("read; read", "nothing was written"),
    ],
)
def test_what_a_history_cannot_show_stands_beside_its_verdict(judge, history, remark):
    code, said = judge(edn(history))

    assert (code, said[:3], said.count("unchecked")) == (0, "ok:", 1)
    assert f"unchecked: {remark}" in said


@pytest.mark.parametrize(
    ("history", "flags"),
    [
        ("write 1; read ! info", ""),
        ("write 1; read ! fail", "--level session"),
        ("write 1; write 2", "--level sequential"),
        ("write 1 ! fail; read", ""),
        ("write 1 :key 1; read nil :key 2", ""),
        ("add 1; add 2", "--model counter"),
        ("enqueue 1; dequeue ! info", "--model queue"),
        (f"{APPEND} ! fail; {READ}", ""),
        (APPEND, "--level serializable"),
    ],
)
def test_a_history_in_which_no_answer_could_show_a_write_is_unknown(judge, history, flags):
    code, said = judge(edn(history), *flags.split())

    assert (code, said[:8]) == (1, "unknown:")


@pytest.mark.parametrize(
    ("history", "flags", "part"),
    [
        ("write 1 > false; read > 1", "", "the result of a write would be ignored"),
        ("write 1 > false; read > 1", "--level session", "the result of a write would be ignored"),
        ("write 1 > 2; read > 1", "", "the result of a write would be ignored"),
        ("write 1; read 7 > 1", "", "whose value would be ignored"),
        ('put "a"; delete "k"; get', "", "whose value would be ignored"),
        ("write 1 :error :timeout; read > 1", "", "its `error` would be ignored"),
        (f"{APPEND}; undo [[:r :x nil]] > [[:r :x [1]]]", "", "has another function"),
        (f"{APPEND} :key 1; {READ} :key 2 > [[:r :x [1]]]", "--level serializable", "has another key"),
    ],
)
def test_a_part_of_a_jepsen_event_that_would_be_ignored_is_refused(judge, history, flags, part):
    code, said = judge(edn(history), *flags.split())

    assert (code, part in said) == (2, True)


def history_of(model, *calls):
    lines = []
    history = History(itertools.count().__next__, model, lines.append)
    for function, *arguments, result in calls:
        history.complete(history.invoke("a", function, *arguments), result)
    return "".join(lines)


@pytest.mark.parametrize(
    ("model", "write", "read"),
    [
        ("register", ("write", 5), ("read", 5)),
        ("cas", ("write", 5), ("read", 5)),
        ("kv", ("put", 5), ("get", 5)),
        ("kv", ("append", "a"), ("get", "a")),
        ("kv", ("delete",), ("get", None)),
        ("queue", ("enqueue", 5), ("dequeue", 5)),
        ("names", ("put", "n", 5), ("get", "n", 5)),
    ],
)
def test_each_model_refuses_the_results_and_arguments_that_it_would_ignore(judge, model, write, read):
    def code(*calls):
        return judge(history_of(model, *calls))[0]

    assert [code((*write, result), read) for result in (None, True, False, 0, "error")] == [0, 0, 2, 2, 2]
    assert code((*write, "more", None), read) == code((*write, None), (*read[:-1], "more", read[-1])) == 2
    assert ":3: operation 0" in judge(history_of(model, (*write, False), read))[1]


@pytest.mark.parametrize(
    "history", ["write 1; cas [1 2]", "acquire; release", f"{APPEND} ! info; {READ} > [[:r :x [1]]]"]
)
def test_a_history_whose_writes_were_seen_gets_no_remark(judge, history):
    code, said = judge(edn(history))

    assert (code, "unchecked" in said) == (0, False)


def test_a_stale_read_among_operations_without_invocations_is_not_passed_in_silence(judge):
    ends = [line for line in edn("write 1; write 2; read > 1").splitlines() if ":invoke" not in line]

    assert judge("\n".join(ends))[0] == 3, "each has begun at the time of its end"

    code, said = judge(re.sub(r":time \d+", "", "\n".join(ends)))

    assert (code, "the invoke of 3 operations is missing" in said) == (1, True)


@pytest.mark.parametrize(
    ("pattern", "replacement", "flags", "code", "remark"),
    [
        (r"(:invoke.*):time \d+", r"\1", "", 3, ""),
        (r":process \d", ":process 0, :index 0", "--level session", 3, ""),
        (r":time [45]", ":time 2", "", 0, "the time goes back at 1 event"),
        (r":time \d+", "", "--level bounded:1ms", 1, "all events have the same time"),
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
