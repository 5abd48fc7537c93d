"""The handlers that Restate calls in `bench entities`: the same as in `tests/bench/entities/actors.py`."""

import restate

counter = restate.VirtualObject("counter")


@counter.handler()
async def add(context: restate.ObjectContext, amount: int) -> int:
    total = (await context.get("total", type_hint=int) or 0) + amount
    context.set("total", total)
    return total


async def one() -> int:
    return 1


@counter.handler()
async def steps(context: restate.ObjectContext, count: int) -> int:
    return sum([await context.run_typed("step", one) for _ in range(count)])


@counter.handler()
async def asks(context: restate.ObjectContext, count: int) -> int:
    total = 0
    for _ in range(count):
        total = await context.object_call(add, key=f"of {context.key()}", arg=1)
    return total


app = restate.app(services=[counter])
