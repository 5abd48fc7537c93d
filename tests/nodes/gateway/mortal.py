"""A publisher that kills its process, and a worker that never finishes."""

import os
import signal

from zactor import Actor, Message, Topic, on


class Toil(Message[None]):
    pass


class Die(Message[None]):
    pass


class News(Message[None]):
    pass


class Mortal(Actor):
    news: Topic[News]

    @on
    def die(self, message: Die) -> None:
        self.publish(self.news, News())
        os.kill(os.getpid(), signal.SIGKILL)


class Toiler(Actor):
    @on
    async def toil(self, message: Toil) -> None:
        await self.sleep(3600)
