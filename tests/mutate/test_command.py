"""`bin/mutate` on a small project with an editable install, in real sandboxes."""

from __future__ import annotations

import contextlib
import re
import signal
import sqlite3
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.mutate.choosing import changed_since
from tests.mutate.command import ROOT, main
from tests.mutate.records import Records
from tests.mutate.sandbox import Project
from tests.mutate.shop import PRICES, TEST_PRICES, Shop, needs_sandbox
from tests.mutate.sweep import Sweep

pytestmark = [pytest.mark.costly, pytest.mark.linux, needs_sandbox]


@pytest.fixture
def shop(tmp_path, capsys):
    return Shop(tmp_path / "a shop", capsys)


def test_a_survivor_is_listed_until_a_test_finds_it(shop):
    shop.write({"shop/prices.py": PRICES, "tests/test_prices.py": TEST_PRICES})
    shop.commit()

    code, first = shop.mutate()
    assert code == 1
    assert "shop/prices.py\n     2  count >= 10  ->  `> 10`  (not reached)\n" in first
    assert "3 mutants: 2 found, 0 survived, 1 not reached" in first
    assert shop.project.git("status", "--porcelain", "--ignored") == "!! .venv/\n"

    shop.write({"tests/test_ten.py": "from shop.prices import price\ndef test_ten(): assert price(10) == 90\n"})
    code, second = shop.mutate("--survivors")
    assert (code, "1 mutants: 1 found" in second) == (0, True)
    assert shop.mutate("--untried") == shop.mutate("--since", "HEAD") == (0, "0 mutants: nothing is left to try\n")


STARTING = """\
import subprocess, sys
from pathlib import Path
def test_in_a_process_that_is_killed(tmp_path):
    program = "import os; from shop.prices import price; print(price(1), flush=True); os.kill(os.getpid(), 9)"
    assert subprocess.run([sys.executable, "-c", program], cwd=tmp_path, env={}, capture_output=True).stdout == b"10\\n"
def test_always_fails():
    from shop.prices import price
    assert price(20) == 0
def test_text():
    from shop.prices import price
    price(10)
    assert "if count >= 10" in Path("shop/prices.py").read_text()
"""


@pytest.mark.extra
def test_a_started_process_has_the_mutant_and_neither_a_failing_test_nor_a_reader_of_text_finds_one(shop):
    shop.write({"shop/prices.py": PRICES, "tests/test_prices.py": STARTING})

    _, output = shop.mutate()

    assert "->  always true" not in output
    assert "count >= 10  ->  never true  (passes 1 of 1 tests)" in output
    assert "find nothing, such as:\n  tests/test_prices.py::test_always_fails\n" in output
    assert "3 mutants: 1 found, 2 survived" in output


@pytest.mark.extra
def test_since_takes_the_changed_lines_and_runs_the_old_tests_that_came_near_them(shop):
    shop.write({"shop/prices.py": PRICES, "tests/test_prices.py": TEST_PRICES})
    shop.commit()
    shop.mutate()
    changed = PRICES.replace(":\n", ":\n    if not count:\n        return 1\n")
    shop.write({"shop/prices.py": changed, "shop/new.py": "def f(a):\n    return a > 1\n"})

    _, output = shop.mutate("--since", "HEAD")

    assert "3 mutants: 1 found, 0 survived, 2 not reached" in output


@pytest.mark.extra
def test_a_test_that_fails_when_it_runs_alone_finds_nothing(shop):
    tests = "from shop.prices import price\nseen = []\n"
    tests += "def test_first(): seen.append(1)\ndef test_second(): assert price(1) and seen\n"
    shop.write({"shop/prices.py": PRICES, "tests/test_prices.py": tests})

    _, output = shop.mutate()

    assert "3 mutants: 0 found" in output


@pytest.mark.extra
def test_a_mutant_that_hangs_ends_its_process_or_acts_in_an_import_is_found(shop):
    source = """\
import os
LIMIT = 1 if os.sep else 2
def wait(left):
    while left:
        left = 0
    if left:
        os._exit(0)
    return left
"""
    tests = "from shop.loops import *\ndef test_wait(): assert (wait(1), LIMIT) == (0, 1)\n"
    shop.write({"shop/loops.py": source, "tests/test_loops.py": tests})

    _, output = shop.mutate()

    assert "6 mutants: 4 found, 0 survived, 2 not reached" in output


@pytest.mark.extra
def test_a_mutant_without_a_guard_harms_nothing_outside_its_sandbox(shop, tmp_path):
    (tmp_path / "precious").write_text("stays")
    source = f"""\
import contextlib, os
def clean(is_own):
    if is_own:
        for path in {str(tmp_path / "precious")!r}, {str(shop.root / "pytest.ini")!r}:
            with contextlib.suppress(OSError):
                os.unlink(path)
    return os.getppid(), os.path.expanduser("~")
"""
    tests = "from shop.cleaning import clean\ndef test_clean(): assert clean(False) == (2, '/tmp/home')\n"
    shop.write({"shop/cleaning.py": source, "tests/test_cleaning.py": tests})

    _, output = shop.mutate()

    assert "always true  (passes 1 of 1 tests)" in output
    assert (tmp_path / "precious").exists()
    assert (shop.root / "pytest.ini").exists()


def _has_process_with(word):
    for each in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if word.encode() in each.read_bytes():
                return True
    return False


def _wait_until(condition):
    for _ in range(1200):
        if condition():
            return
        time.sleep(0.05)
    raise AssertionError("it did not happen within a minute")


@pytest.mark.extra
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["ctrl-c", "kill-9"])
def test_a_run_that_is_stopped_leaves_no_process_and_the_next_one_goes_on(shop, number):
    word = f"sleeper-{time.time_ns()}"
    sleeping = f"""\
import subprocess, sys
def test_sleep():
    subprocess.run([sys.executable, "-c", "import time; time.sleep(100)", "{word}"], start_new_session=True)
"""
    shop.write({"shop/prices.py": PRICES, "tests/test_prices.py": TEST_PRICES, "tests/test_sleep.py": sleeping})
    shop.commit()
    program = "from tests.mutate.command import *; root = Path(sys.argv[1]); "
    program += "sys.exit(main(['-j1'], Project(root, root / '.venv/mutate', ('shop',))))"

    with subprocess.Popen([sys.executable, "-c", program, shop.root], cwd=ROOT, stderr=subprocess.PIPE) as first:
        _wait_until(lambda: _has_process_with(word))
        second = shop.mutate()
        first.send_signal(number)
        errors = first.stderr.read()
    _wait_until(lambda: not _has_process_with(word))

    assert second == (2, "bin/mutate: another run uses this checkout: wait for it, or stop it\n")
    assert (first.returncode, b"Traceback" in errors) == (130 if number == signal.SIGINT else -number, False)
    assert shop.project.git("status", "--porcelain") == ""
    (shop.root / "tests/test_sleep.py").unlink()
    assert "3 mutants: 2 found" in shop.mutate()[1]


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (["shop/missing"], "shop/missing is no file or folder in shop"),
        (["pytest.ini"], "pytest.ini is no file or folder in shop"),
        (["--since", "yesterday"], "git knows no commit 'yesterday'"),
        (["--since", ""], "git knows no commit ''"),
        (["--tests", "shop"], "shop is no file or folder in tests"),
        ([], "shop/broken.py:1: "),
    ],
)
def test_a_wrong_command_names_its_cause(shop, words, cause):
    shop.write({"shop/broken.py": "def f(:\n", "tests/test_prices.py": TEST_PRICES})

    code, output = shop.mutate(*words)

    assert (code, cause in output) == (2, True), output


@pytest.mark.parametrize("seconds", ["0", "-1", "nan", "soon"])
def test_a_time_in_which_no_test_could_run_is_refused(seconds, capsys, tmp_path):
    with pytest.raises(SystemExit):
        main(["--seconds", seconds], Project(tmp_path, tmp_path))

    assert f"{seconds!r} is no number above 0" in capsys.readouterr().err


@pytest.mark.extra
@pytest.mark.parametrize("damage", ["update tests set reached = x'00'", "update fates set tried = '[1'"])
def test_damaged_records_are_named(shop, damage):
    shop.write({"shop/prices.py": PRICES, "tests/test_prices.py": TEST_PRICES})
    shop.mutate()
    with contextlib.closing(sqlite3.connect(shop.project.state / "records.sqlite")) as database, database:
        database.execute(damage)

    code, output = shop.mutate()

    assert (code, f"remove {shop.project.state} to begin anew" in output) == (2, True)


def lines_since(shop, commit):
    with contextlib.closing(Records(shop.root / ".venv/records")) as records:
        mutants = Sweep(shop.project, records, 1, lambda _: None).mutants
    return {(each.file, each.line) for each in changed_since(shop.project, commit, mutants).values()}


@pytest.mark.parametrize(
    ("name", "head"),
    [
        ("a b", b"#\r\n"),
        ("größe", b"#\n"),
        ("mark", b"\xef\xbb\xbf#\n"),
        ("latin", b"# coding: latin-1 \xe4\n"),
        ("plus", b'"""\n++ a\n"""\n'),
    ],
)
def test_since_takes_the_changed_line_whatever_the_name_and_the_text_of_its_file(shop, name, head):
    file = f"shop/{name}.py"
    shop.write({file: "a = 1 < 2\nb = 1 < 2\n"})
    shop.commit()

    (shop.root / file).write_bytes(head + b"a = 1 < 2\nb = 1 < 3\r\n")

    assert lines_since(shop, "HEAD") == {(file, head.count(b"\n") + 2)}


def test_since_takes_a_condition_that_has_lost_a_line_and_no_file_that_was_moved_or_deleted(shop):
    shop.write({"shop/rules.py": "ok = (\n  a\n  and b\n  and c\n)\n", "shop/old.py": PRICES, "shop/gone.py": "1 < 2"})
    shop.commit()

    shop.write({"shop/rules.py": "ok = (\n  a\n  and b\n)\n"})
    shop.project.git("mv", "shop/old.py", "shop/new.py")
    (shop.root / "shop/gone.py").unlink()

    assert lines_since(shop, "HEAD") == {("shop/rules.py", 3)}


def test_since_leaves_out_what_others_have_changed_on_that_branch_meanwhile(shop):
    shop.write({"shop/theirs.py": "a = 1 < 2\n"})
    shop.commit()
    shop.write({"shop/theirs.py": "a = 1 < 3\n"})
    shop.commit()
    shop.project.git("branch", "theirs")

    shop.project.git("checkout", "HEAD~")
    shop.write({"shop/mine.py": "a = 1 < 2\n"})

    assert lines_since(shop, "theirs") == {("shop/mine.py", 1)}


@pytest.mark.extra
def test_the_processes_of_a_real_topology_have_the_probes(tmp_path, capsys):
    """Only a process that `up` starts runs this file."""
    words = ["zactor/live/process.py", "--tests", "tests/nodes/kv/test_holding.py", "--sample", "8"]

    main(words, Project(ROOT, tmp_path))

    assert re.match(r"8 mutants: [1-8] found", capsys.readouterr().out.splitlines()[-1])
