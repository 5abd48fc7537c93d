"""Feeds the parsers and the counter of pipeline.yaml for some seconds, and checks their counts: feed.py [SECONDS].

Kill them meanwhile. The client repeats unanswered asks in its session, so nothing here knows of failures.
"""

from __future__ import annotations

import asyncio
import secrets
import sys
import time

from pipeline import Parse, Total

from zactor import AsyncClient, UserError


async def main(seconds: float) -> bool:
    place, end = secrets.token_hex(4), time.monotonic() + seconds  # a place that nobody else has lines of
    async with AsyncClient("pipeline") as client:
        parsers = client.names("parser")

        async def feed(parser: str) -> int:
            lines = 0
            while time.monotonic() < end:
                lines += 1
                reading = await client.ask(parser, Parse(line=f"{lines} {place} 20.5"), 60)
                await client.ask("counter", reading, 60)
            return lines

        fed = sum(await asyncio.gather(*map(feed, parsers * 4)))
        parsed = sum([await client.ask(parser, Total(place=place), 60) for parser in parsers])
        counted = await client.ask("counter", Total(place=place), 60)
    print(f"fed {fed}, parsed {parsed}, counted {counted}")
    return fed == parsed == counted


if __name__ == "__main__":
    try:
        sys.exit(not asyncio.run(main(float(sys.argv[1]) if sys.argv[1:] else 60)))
    except (UserError, ValueError) as problem:
        sys.exit(f"feed.py: {problem}")
    except KeyboardInterrupt:
        sys.exit(130)
