"""The names of `Actor`: new ones yield to a kind's own, former ones go on working, and its calls are type-checked."""

from __future__ import annotations

from pathlib import Path

import msgspec
import mypy.api
import pytest

from zactor.actor import COMMON_NAMES, Actor, NodeConfig, describe, on
from zactor.context import Udp, ZeroMQPort
from zactor.message import Message
from zactor.sim.virtual import Virtual

ROOT = Path(__file__).parents[2]
NODE = NodeConfig("node", {}, {}, {})


class Former(Actor):
    @classmethod
    def misplaced(cls, placed):
        yield "former", cls.__name__

    @classmethod
    def room_on_disk(cls, placed):
        return 1


class Present(Former):
    inherits_state = True

    @classmethod
    def check_config(cls, node):
        yield from super().check_config(node)
        yield "present", cls.__name__

    @classmethod
    def disk_bytes(cls, node):
        return super().disk_bytes(node) + 2


class Mixed(Present):
    @classmethod
    def misplaced(cls, placed):
        yield from super().misplaced(placed)
        yield "mixed", cls.__name__


def test_hooks_of_both_names_extend_each_other():
    expected = [(name, "Mixed") for name in ("former", "present", "mixed")]

    assert list(Mixed.misplaced(NODE)) == list(Mixed.check_config(NODE)) == expected
    assert (Mixed.room_on_disk(NODE), Mixed.inherits, Former.inherits) == (3, True, False)
    assert (Udp.hear, Udp.say, ZeroMQPort.hear, ZeroMQPort.say) == (
        Udp.recv,
        Udp.send,
        ZeroMQPort.recv,
        ZeroMQPort.send,
    )


@pytest.mark.parametrize("base", [Actor, Former])
@pytest.mark.parametrize("name", [*COMMON_NAMES, "inherits_state"])
def test_a_new_name_yields_to_a_setting(base, name):
    required = type("Required", (base,), {"__annotations__": {name: bool}})
    optional = type("Optional", (base,), {"__annotations__": {name: bool}, name: True})

    assert [describe(kind).settings[name].default for kind in (required, optional)] == [msgspec.UNSET, True]
    assert (optional.room_on_disk(NODE), optional.inherits) == (base.room_on_disk(NODE), False)


class Check(Message[int]):
    pass


def test_a_new_name_yields_to_a_handler_and_to_a_mixin():
    class Mixin:
        disk_bytes = 7

    class Own(Actor, Mixin):
        @on
        def check_config(self, message: Check) -> int:
            return self.disk_bytes

    virtual = Virtual()
    own = virtual.add("a").life.spawn(Own, "own")

    assert virtual.result(virtual.outside("a").ask(own, Check())) == 7
    assert (Own.misplaced(NODE), Own.room_on_disk(NODE)) == ((), 0)


@pytest.mark.extra
def test_a_wrong_call_of_the_kernel_in_actor_fails_mypy(tmp_path, monkeypatch):
    monkeypatch.chdir(ROOT)
    source, planted = "zactor/actor.py", tmp_path / "actor.py"
    text = Path(source).read_text().replace("kernel.waits.sleep(", "kernel.waits.no_such_method(")
    planted.write_text(text.replace("kernel.life.watch(self._cell, target)", "kernel.life.watch(self._cell, 7)"))

    report, _, _ = mypy.api.run(["--cache-dir", str(tmp_path), "--shadow-file", source, str(planted), source])

    assert '"Waits" has no attribute "no_such_method"' in report
    assert 'Argument 2 to "watch" of "Lifecycle" has incompatible type "int"' in report
