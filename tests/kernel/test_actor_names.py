"""The names of `Actor`: common ones yield to a kind's own, former hooks are refused, and its calls are type-checked."""

from __future__ import annotations

from pathlib import Path

import msgspec
import mypy.api
import pytest

from zactor.actor import COMMON_NAMES, Actor, NodeConfig, describe, on
from zactor.declarations import hook_of
from zactor.message import Message
from zactor.sim.virtual import Virtual

ROOT = Path(__file__).parents[2]
NODE = NodeConfig("node", {}, {}, {})


class Sized(Actor):
    @classmethod
    def disk_bytes(cls, node):
        return 1


@pytest.mark.parametrize("decorator", [classmethod, staticmethod])
@pytest.mark.parametrize(("former", "present"), [("misplaced", "check_config"), ("room_on_disk", "disk_bytes")])
def test_a_class_with_a_former_hook_is_refused_also_if_a_mixin_has_it(former, present, decorator):
    members = {former: decorator(lambda *_: ())}
    text = rf"test_actor_names.py:\d+: Old defines `{former}`, .*; rename that method to `{present}`"

    with pytest.raises(TypeError, match=text):
        type("Old", (Actor,), members)
    with pytest.raises(TypeError, match=text):
        type("Old", (type("Mixin", (), members), Actor), {})


def test_a_setting_may_have_the_name_of_a_former_hook():
    class Shelf(Actor):
        misplaced: int = 0

    assert list(describe(Shelf).settings) == ["misplaced"]


@pytest.mark.parametrize("base", [Actor, Sized])
@pytest.mark.parametrize("name", [*COMMON_NAMES, "inherits_state"])
def test_a_new_name_yields_to_a_setting(base, name):
    required = type("Required", (base,), {"__annotations__": {name: bool}})
    optional = type("Optional", (base,), {"__annotations__": {name: bool}, name: True})

    assert [describe(kind).settings[name].default for kind in (required, optional)] == [msgspec.UNSET, True]
    assert (hook_of(optional, "disk_bytes")(NODE), optional.inherits) == (base.disk_bytes(NODE), False)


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
    assert (hook_of(Own, "check_config")(NODE), hook_of(Own, "disk_bytes")(NODE)) == ((), 0)


@pytest.mark.extra
def test_a_wrong_call_of_the_kernel_in_actor_fails_mypy(tmp_path, monkeypatch):
    monkeypatch.chdir(ROOT)
    source, planted = "zactor/actor.py", tmp_path / "actor.py"
    text = Path(source).read_text().replace("kernel.waits.sleep(", "kernel.waits.no_such_method(")
    planted.write_text(text.replace("kernel.life.watch(self._cell, target)", "kernel.life.watch(self._cell, 7)"))

    report, _, _ = mypy.api.run(["--cache-dir", str(tmp_path), "--shadow-file", source, str(planted), source])

    assert '"Waits" has no attribute "no_such_method"' in report
    assert 'Argument 2 to "watch" of "Lifecycle" has incompatible type "int"' in report
