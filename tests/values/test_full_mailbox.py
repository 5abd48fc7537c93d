"""An ask from another process to a full mailbox."""

from __future__ import annotations

import pytest

from zactor import Actor, Message, Overloaded, on
from zactor.sim.virtual import Virtual


class Work(Message[int]):
    seconds: float = 0


class Slow(Actor):
    mailbox_size = 4
    done = 0

    @on
    async def work(self, message: Work) -> int:
        await self.sleep(message.seconds)
        self.done += 1
        return self.done


@pytest.mark.parametrize("tells", [4, 6])
def test_it_is_refused_unless_it_was_in_flight_behind_tells_that_were_accepted(tells: int) -> None:
    virtual = Virtual()
    virtual.add("p").life.add("slow", Slow, {})
    virtual.add("q")
    virtual.start()
    outside = virtual.outside("q")
    outside.say("slow", Work(seconds=1))
    virtual.run(0.1)
    for _ in range(tells):
        outside.say("slow", Work())
    wait = outside.ask(outside.to("slow"), Work())

    if tells == 6:
        assert virtual.result(wait) == 8
    else:
        with pytest.raises(Overloaded, match="holds 4 messages"):
            virtual.result(wait)
