"""A FastAPI app for `gateway.asgi`."""

from contextlib import asynccontextmanager
from pathlib import Path

from fastapi import FastAPI, Request
from fastapi.responses import StreamingResponse
from shop import Count, Fail, Greet


@asynccontextmanager
async def lifespan(app):
    yield {"first": await app.state.zactor.ask("shop", Greet(name="start"), 60)}
    Path(__file__).with_name("stopped").write_text(await app.state.zactor.ask("shop", Greet(name="end"), 60))


app, part = FastAPI(lifespan=lifespan), FastAPI()
app.mount("/part", part)


@part.get("/hello/{name}")
async def hello(name: str, request: Request):
    return [request.state.first, await request.state.zactor.ask("shop", Greet(name=name), 60)]


@app.get("/fail")
async def fail(request: Request):
    return await request.state.zactor.ask("shop", Fail(how="raise"), 60)


@app.get("/count")
async def count(request: Request):
    async def lines():
        async with request.state.zactor.stream("shop", Count(count=2, pause=50), 60) as items:
            async for item in items:
                yield item + "\n"

    return StreamingResponse(lines())


@asynccontextmanager
async def failing(app):
    raise OSError("no database")
    yield


broken = FastAPI(lifespan=failing)
