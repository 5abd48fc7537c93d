"""The reader of stacks understands what Python's faulthandler writes, also if the dump is cut."""

import faulthandler
import random

from zactor.system.stacks import StackCall, dumped_threads, users_calls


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
