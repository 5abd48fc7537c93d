"""Nodes of several sorts that answer with the set fields of a model, and an app that passes such a model on."""

from fastapi import FastAPI, Request
from pydantic import BaseModel

from zactor import Actor, Message, Workflow, on


class Change(BaseModel):
    name: str | None = None
    city: str | None = None


class Update(Message[list[str]]):
    change: Change


def set_fields(change: Change) -> list[str]:
    return list(change.model_dump(exclude_unset=True))


class Worker(Actor):
    @on
    def update(self, message: Update) -> list[str]:
        return set_fields(message.change)


class Review(Workflow):
    async def run(self, message: Update) -> list[str]:
        return await self.step(set_fields, message.change)


app = FastAPI()


@app.patch("/{node}")
async def update(node: str, change: Change, request: Request) -> list[str]:
    return await request.state.zactor.ask(node, Update(change=change), 30)
