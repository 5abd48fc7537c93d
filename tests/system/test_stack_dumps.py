"""The reader of stacks understands what Python's faulthandler writes, also if the dump is cut."""

import faulthandler
import random

from zactor.system.stacks import StackCall, begins_current_thread, dumped_threads, is_filler, users_calls


def test_drawn_stacks_are_read_back(tmp_path):
    rng = random.Random(1)
    for _ in range(50):
        file = "".join(rng.choices(["a", "/", " ", '", line 3 in ', ".py"], k=5))
        line = rng.randint(1, 500)
        with (tmp_path / "dump").open("w+") as dump:
            exec(
                compile("\n" * (line - 1) + "write(dump)", file, "exec"),
                {"write": faulthandler.dump_traceback, "dump": dump},
            )
            dump.seek(0)
            text = dump.read()

        threads = dumped_threads(text.splitlines())
        cut = dumped_threads(text[: rng.randrange(len(text))].splitlines())

        assert [each.calls[0] for each in threads if each.is_current] == [StackCall(file, line, "<module>")]
        assert all(
            part.calls[:-1] == whole.calls[: len(part.calls)][:-1] for part, whole in zip(cut, threads, strict=False)
        )


def test_the_calls_of_another_installation_are_not_the_users():
    calls = [StackCall("/srv/zactor/kernel/cell.py", 1, "wait"), StackCall("/srv/zactor/lab.py", 2, "submit")]

    assert users_calls(calls) == ["lab.py:2 in submit"]


def test_the_c_stack_of_a_newer_python_is_neither_a_thread_nor_the_users_code():
    lines = [
        "Thread 0x00007f63677d0000 [watchdog] (most recent call first):",
        "Current thread 0x00007f63677d6780 [python] (most recent call first):",
        '  File "/srv/shop.py", line 7 in pay',
        "Current thread's C stack trace (most recent call first):",
        '  Binary file "/lib/x86_64-linux-gnu/libc.so.6", at abort+0xd3 [0x7f63677ff472]',
    ]

    assert list(filter(begins_current_thread, lines)) == [lines[1]]
    assert [line for line in lines if not is_filler(line)] == [lines[2]]
