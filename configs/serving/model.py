"""A language model that streams its tokens. It only repeats the prompt: put your own library into `tokens_of`."""

import time
from collections.abc import AsyncIterator, Iterator

from zactor import Actor, Stream, on


class Generate(Stream[str]):
    """Continue a prompt, token by token."""

    prompt: str
    tokens: int = 20


def tokens_of(prompt: str, count: int, seconds: float) -> Iterator[str]:
    words = prompt.split() or ["..."]
    for number in range(count):
        time.sleep(seconds)
        yield words[number % len(words)]


class Model(Actor):
    pause_ms: int

    @on(concurrency=2)  # the balancer gives a worker two streams at a time
    async def generate(self, message: Generate) -> AsyncIterator[str]:
        async for token in self.iterate(tokens_of, message.prompt, message.tokens, self.pause_ms / 1000):
            yield token
