"""`zactor judge` translates the workloads of Jepsen for which it has a model, and refuses all others."""

import json
from random import Random

import pytest

from zactor.cli.main import run
from zactor.errors import UserError
from zactor.judges.edn import edn_entries


def edn(text):
    """Each `FUNCTION VALUE > RESULT ! TYPE` is an operation of a new process. By default it repeats its value."""
    lines = []
    for process, each in enumerate(text.split("; ")):
        each, _, end = each.partition(" ! ")
        each, _, result = each.partition(" > ")
        function, _, value = each.partition(" ")
        for word, shown in (("invoke", value), (end or "ok", result or value)):
            head = f":type :{word}, :f :{function}, :process {process}, :time {len(lines)}"
            lines.append(f"{{{head}, :value {shown or 'nil'}}}\n")
    return "".join(lines)


@pytest.fixture
def judge(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def judged(text, *flags):
        (tmp_path / "h").write_text(text)
        return run(["judge", "h", *flags]), "".join(capsys.readouterr())

    return judged


@pytest.mark.parametrize(
    ("start", "right", "wrong", "flags"),
    [
        ("acquire", "release; acquire", "acquire", ""),
        ("acquire; release", "release ! fail", "release", "--model lock"),
        ("acquire :ann", "release :ann", "release :bob", ""),
        ("acquire [1 :ann]", "release [1 :ann]", "acquire [2 :bob]", "--model lock"),
        ("acquire [1 nil]", "acquire [2 nil]", "acquire [1 nil]", ""),
        ("write 1; cas [1 2]", "read > 2", "read > 1", ""),
        ("write 1; cas [1 2] ! fail", "cas [1 3]", "cas [2 3]", "--model cas"),
        ("write 1; cas [1 2] ! info", "read > 2", "read > 3", ""),
        ("write [1 2]", "read > [1 2]", "read > [1 3]", ""),
        ("write [0 1]; write [1 2]", "read [0 nil] > [0 1]", "read [0 nil] > [0 2]", ""),
        ("write [0 1]; write [1 2]", "cas [0 [1 2]]", "cas [1 [1 2]]", ""),
        ("write [0 1] :key 1; write [0 2] :key 2", "cas [0 [1 3]] :key 1", "cas [0 [1 3]] :key 2", ""),
        ('write "" :key 1', 'read nil :key 1 > ""', "read nil :key 1 > nil", ""),
        ("acquire 1 > true", "acquire 0 > false", "acquire 0 > true", "--model lock"),
        ("acquire 0; release 0", "release 0 > false", "acquire 0 > false", "--model lock"),
        ("add 1 > 1; add 1 > 2", "add 1 > 3", "add 1 > 1", "--model counter"),
        ("add 2; add -3", "read > -1", "read > 2", "--model counter"),
        ("add [0 2]; add [1 3]", "read [0 nil] > [0 2]", "read [0 nil] > [0 5]", "--level linearizable"),
        ("broadcast 1; broadcast 2; read > [1 2]", "read > [2 1]", "read > [1]", "--level converges"),
        ("write [1 2]; read > [1 2]", "read > [1 2]", "read > [2 1]", "--level converges"),
        ("add 1; add 2; read > #{1 2}", "read > #{2 1}", "read > #{1}", "--level converges"),
        ("enqueue 1; enqueue 2", "dequeue > 1", "dequeue > 2", "--model queue"),
        ('append "a" :key 1', 'get nil :key 2 > ""; get nil :key 1 > "a"', 'get nil :key 1 > ""', ""),
        ("txn [[:append :x 1]]", "txn [[:r :x nil]] > [[:r :x [1]]]", "txn [[:r :x nil]]", ""),
    ],
)
def test_a_workload_with_a_model_gets_its_verdict(judge, start, right, wrong, flags):
    assert [judge(edn(f"{start}; {end}"), *flags.split())[0] for end in (right, wrong)] == [0, 3]


@pytest.mark.parametrize(
    ("text", "line", "words"),
    [
        ("read > {0 5}; transfer {:from 0}", 3, "workload bank"),
        ("add 1; read > #{1 2}", 3, "workload set"),
        ("add [0 1]; read [0 nil] > [0 #{1}]", 3, "workload set"),
        ("add 1", 1, "a counter or of a set"),
        ("add 1; read > 0; read > 1", 3, "--level linearizable"),
        ("add :x; read > 1", 1, "a number"),
        ("txn [[:r 1 nil]] > [[:r 1 1]]; txn [[:w 1 1]]", 3, "rw-register"),
        ("poll [[:poll]]", 1, "workload kafka"),
        ("enqueue 1", 1, "--model queue"),
        ("write 1; read > [1]", 3, "many values"),
        ("write 1; swap 2 ! fail", 3, "cannot translate for the model register"),
        ("cas 1", 1, "[expected new]"),
        ("acquire [1 :ann]; acquire [2 :bob]", 1, "--model lock"),
        ("acquire > 17", 2, "its own value"),
        ("read [0 nil]; write 1", 3, "[key value]"),
        ("read [0 nil] > [1 1]", 2, "the same key"),
        ("read nil :key 1 > nil :key 2", 2, "on the key 2"),
        ("write [nil 3] > [1 3]; read > [1 3]", 2, "its own value"),
        ("read nil :val 1; write nil :val 2", 3, "has no value"),
    ],
)
def test_other_operations_are_refused_with_their_line(judge, text, line, words):
    code, said = judge(edn(text))

    assert (code, f"h:{line}: " in said, words in said) == (2, True, True), said


@pytest.mark.parametrize("level", ["linearizable", "session"])
def test_an_unknown_operation_of_an_own_history_has_its_line(judge, level):
    head = '{"zactor_history":1,"model":"register"}\n'

    _, said = judge(head + '{"event":"invoke","at":0,"id":0,"client":"a","function":"swap"}\n', "--level", level)

    assert "h:2: operation 0 of client a" in said


def test_a_linearizable_counter_needs_no_flag(judge):
    assert judge(edn("add 1; read > 1"))[0] == 0


@pytest.mark.parametrize(("last", "code"), [(1, 0), (0, 3)])
def test_without_times_the_order_of_the_file_shows_the_final_reads(judge, last, code):
    text = edn(f"read > 0; add 1; read > 1; read > {last}").replace(":time", ":other")

    assert judge(text, "--level", "converges")[0] == code


@pytest.mark.parametrize(("value", "code"), [(1, 0), (99, 3)])
def test_a_named_reader_beside_numbered_writers_is_a_client(judge, value, code):
    read = f"{{:type :invoke :process :reader :f :read}}\n{{:type :ok :process :reader :f :read :value {value}}}\n"

    assert judge(edn("write 1") + read)[0] == code


@pytest.mark.parametrize("line_end", ["\r\n", "\r"])
def test_tags_comments_and_other_processes_are_passed_over(judge, line_end):
    other = '{:type :info :process :monitor :f :look :value #object[java.lang.Object 0x1f "}"]}\n'
    text = edn("acquire; acquire").replace("{", "#jepsen.history.Op{")

    assert judge(text + other)[0] == 3
    assert judge(f"; a comment\n({other}#_{{:a 1}}{text})".replace("\n", line_end))[0] == 3


def test_the_judge_of_a_user_gets_the_values_of_jepsen(judge, tmp_path):
    (tmp_path / "own_bank.py").write_text(
        "from zactor.judges import Verdict\n"
        "def check(operations) -> Verdict:\n    return Verdict('ok', str(operations[0].call))\n"
    )

    assert judge(edn("transfer [1 2]"), "--level", "./own_bank.py:check") == (
        0,
        "ok: transfer [1, 2] -> [1, 2]\noperations: 1 answered, 0 failed, 0 unknown\n",
    )


def test_a_discarded_set_is_passed_over():
    assert list(edn_entries("#_#{1} {:value [#_#{2} 3]}", "h")) == [(1, {"value": [3]})]


def test_damaged_edn_gives_plain_values_or_an_error_for_users():
    text = edn('cas [0 [1 2]]; read > #{"a"}')
    errors = 0
    for rng in map(Random, range(60)):
        at = rng.randrange(len(text))
        try:
            json.dumps(list(edn_entries(text[:at] + rng.choice('[]{}()#^\\"/; 0') + text[at + 1 :], "h")))
        except UserError:
            errors += 1
    assert 20 < errors < 60
