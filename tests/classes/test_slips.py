"""A slip with a decorator or an option of a class names its fix. A form that Python accepts gets only a warning."""

from __future__ import annotations

import re
import sys
import types
import warnings
from pathlib import Path
from typing import Any

import pytest

from zactor.actor import NodeConfig
from zactor.errors import UserError
from zactor.topology.facts import idle_settings
from zactor.topology.plugins import registry

HEAD = """\
import abc, dataclasses, typing
from zactor import Actor, Message, method, on
class Show(Message[int]): ...
"""
SHOW = "def show(self, message: Show) -> int: ..."
PASSES_ON = "def __init_subclass__(cls, tag=0, **more): super().__init_subclass__(**more)"


def platform(*values: str) -> Any:
    return pytest.param(*values, marks=pytest.mark.platform)


@pytest.fixture
def define(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    def run(source: str) -> Any:
        module = types.ModuleType("slip")
        monkeypatch.setitem(sys.modules, "slip", module)
        exec(compile(HEAD + source, str(tmp_path / "slip.py"), "exec"), vars(module))
        return module

    return run


@pytest.mark.parametrize(
    ("source", "fix"),
    [
        *[
            (f"class A(Actor):\n @on({given})\n {SHOW}", "write @on alone")
            for given in ("Show", "'show'", "Show()", "Show, Show", "Show | None", "list[Show], batch=2")
        ],
        (f"class A(Actor):\n @method(Show)\n {SHOW}", "got Show; write @method alone"),
        (f"class A(Actor):\n @on(interleaved=True)\n {SHOW}", "Did you mean 'interleave'?"),
        (f"class A(Actor):\n @on(idempotent=True)\n {SHOW}", "`class` line of the message"),
        (f"class A(Actor):\n @method(batch=2)\n {SHOW}", "write it as an option of @on"),
        ("class A(Actor, durabel=True): ...", "Did you mean 'durable'?"),
        ("class A(Actor, replicas=3): ...", "in the topology"),
        ("class A(Actor, version=2): ...", "beside durable=True"),
        ("class A(Actor, mailbox_size=2): ...", "in the body"),
        (
            f"class B:\n {PASSES_ON}\nclass A(Actor, B, tag=1, replicas=3): ...",
            "cannot take the option `replicas`",
        ),
        ("@Actor\nclass A: ...", "write class A(Actor)"),
        ("class A(Actor): ...\nA(total=3)", "A() takes no arguments"),
        ("class M(Message[int], idempotnt=True): ...", "Did you mean 'idempotent'?"),
        ("@dataclasses.dataclass\nclass M(Message[int]):\n n: int", "remove @dataclass"),
    ],
)
def test_a_form_that_python_refuses_names_its_fix(define, source: str, fix: str) -> None:
    with pytest.raises(TypeError, match=re.escape(fix)):
        define(source)


def test_round_brackets_at_a_message_name_their_fix_when_the_file_is_loaded(define) -> None:
    with pytest.raises(UserError, match=r"slip.py:4: .*write class Add\(Message\[int\]\), with square brackets"):
        registry._guarded("slip.py cannot be imported", None, lambda: define("class M(Message(int)): ..."))


HANDLES_M = "\nclass A(Actor):\n @on\n def take(self, message: M) -> int: ..."


@pytest.mark.parametrize(
    ("source", "fix"),
    [
        ("class A(Actor):\n durable = True", "write class A(Actor, durable=True)"),
        ("class A(Actor, abc.ABC):\n durable: bool = True", "write class A(Actor, durable=True)"),
        ("class A(Actor):\n keyed = True", "write class A(Actor, durable=True, keyed=True)"),
        platform("class A(Actor, durable=True):\n keyed = True", "write class A(Actor, durable=True, keyed=True)"),
        platform("class A(Actor, durable=True):\n version = 2", "write class A(Actor, durable=True, version=2)"),
        platform("class A(Actor, durable='no'): ...", "write durable=True or durable=False"),
        ("class A(Actor):\n durable = True\n def on_start(self): print(self.durable)", "durable=True"),
        ("class A(Actor):\n @method(interleave='no')\n async def add(self) -> int: ...", "interleave=False"),
        ("class A(Actor):\n @method(idempotent='no')\n def add(self) -> int: ...", "idempotent=False"),
        ("class M(Message[int]):\n idempotent = True" + HANDLES_M, "write class M(Message[...], idempotent=True)"),
        ("class M(Message[int]):\n wire = 'm'" + HANDLES_M, "write class M(Message[...], wire='m')"),
    ],
)
def test_an_option_that_would_have_no_effect_or_the_reverse_is_refused(define, source: str, fix: str) -> None:
    with pytest.raises(TypeError, match=rf"slip.py:\d+: .*{re.escape(fix)}"):
        define(source)


@pytest.mark.parametrize(
    ("source", "fix"),
    [
        ("class A(Actor):\n @method\n def add(amount: int) -> int: ...", "write def add(self, amount, ...)"),
        ("class A(Actor):\n @method\n def add(amount) -> int: return self.n", "write def add(self, amount, ...)"),
    ],
)
def test_a_form_that_python_accepts_gets_a_warning_which_check_shows(define, source: str, fix: str) -> None:
    with pytest.warns(UserWarning, match=rf"slip.py:\d+: .*{re.escape(fix)}") as caught:
        kind = define(source).A

    assert list(idle_settings(kind, NodeConfig("a", {}, {}, {}))) == [str(caught[0].message)]


@pytest.mark.parametrize(
    "source",
    [
        "class A(Actor):\n durable: bool = True\n def on_start(self): print(self.durable)",
        "class A(Actor):\n durable = False\n version = 2",
        platform("class A(Actor, durable=True, keyed=True, version=2):\n durable = keyed = True\n version = 2"),
        *[
            f"class A(Actor):\n @method\n def add({first}, n: int) -> int: ..."
            for first in ("this", "this: 'A'", "this: Actor", "_: typing.Any", "_: object", "this: typing.Self")
        ],
        "class M(Message[int], frozen=False):\n repeated: bool = True",
        "class B:\n def __new__(cls, size): return super().__new__(cls)\nclass A(Actor, B): ...\nA(3)",
        "class A(Actor):\n def __init__(self, kind=None): ...\nA(int)",
    ],
)
def test_a_right_form_gets_no_warning(define, source: str) -> None:
    with warnings.catch_warnings(record=True, action="always") as caught:
        define(source)

    assert caught == []
