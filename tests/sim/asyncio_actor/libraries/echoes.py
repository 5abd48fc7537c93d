"""The client of the trials in which a library's server sends back what the library's client has sent."""

import asyncio

from zactor import AsyncioActor, Workload


class EchoClient(AsyncioActor, Workload):
    """A subclass has the coroutine `echo`, and names the errors by which its library reports a broken connection."""

    def errors(self):
        return ()

    async def run(self):
        while True:
            text = self.rng.randbytes(self.rng.choice([1, 30, 400])).hex()
            operation = self.invoke("echo", len(text))
            try:
                if await self.call(asyncio.wait_for(self.echo(text), 3)) != text:
                    self.bad_answer("the echo differs from the text")
                self.answered(operation)
            except (OSError, *self.errors()) as error:
                self.unknown(operation, error)
            await self.sleep(0.4)
