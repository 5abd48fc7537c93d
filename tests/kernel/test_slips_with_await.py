"""A forgotten `await`, and a method that is called on a `Ref`, are explained."""

import warnings

import pytest

from zactor import Actor, ActorFailed, Ref, method


class Box(Actor):
    @method
    async def forgets(self) -> str:
        self.sleep(3600)
        return "done"

    @method
    async def awaits_later(self) -> None:
        pace = self.sleep(0.01)
        self.then(self.sleep(0.01), lambda _value, _error: None)
        await self.sleep(0.02)
        await pace

    @method
    async def calls(self) -> None:
        await Ref("other").get()


@pytest.mark.parametrize("action", ["always", "error"])
def test_only_a_discarded_sleep_gets_a_warning_which_has_its_line_and_fails_nothing(virtual, action):
    box = virtual.add("box", Box)
    with warnings.catch_warnings(record=True, action=action, category=RuntimeWarning) as caught:
        for _ in range(20):  # Python rewrites the instructions of code that runs often
            virtual.ask(box, Box.awaits_later())
            assert virtual.ask(box, Box.forgets()) == "done"

    assert [(each.filename, each.lineno) for each in caught] == [(__file__, 13)] * 20


def test_a_method_call_on_a_ref_is_told_to_ask(virtual):
    with pytest.raises(ActorFailed) as raised:
        virtual.ask(virtual.add("box", Box), Box.calls())
    assert "await self.ask(ref, TheClass.get(...))" in raised.value.detail
