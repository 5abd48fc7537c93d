"""The assistant of a shop. Each chat is one run, and all that the page shows is in its feed."""

import os

from pydantic_ai import Agent, AgentRunError, ModelMessage, capture_run_messages
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider

from zactor import Limit, Message, Workflow
from zactor.workflows.agents import Approval, ZactorDurability, current_attempt, model_steps

provider = OpenAIProvider(os.environ["MODEL_URL"], api_key=os.environ.get("MODEL_KEY", "none"))
agent = Agent(
    OpenAIChatModel(os.environ["MODEL_NAME"], provider=provider),
    name="assistant",
    instructions="You help the customers of a tea shop. Be brief.",
    capabilities=[ZactorDurability()],
)


@agent.tool_plain(requires_approval=True)
def refund(order: int) -> str:
    """Pay back the price of an order."""
    return pay_back(order, idempotency_key=current_attempt().key)


def pay_back(order: int, idempotency_key: str) -> str:
    return f"order {order} is paid back, receipt {idempotency_key[-8:]}"  # here you call your payment service


class Open(Message[None]):
    """Begins a chat."""


class Say(Message[None]):
    """A question of the customer."""

    text: str


class Stop(Message[None]):
    """Ends the answer that is being written."""


class Leave(Message[None]):
    """Ends the chat."""


class Answered(Message[None]):
    """The end of an answer. `note` says why it is not whole."""

    note: str


def has_called_tools(messages: list[ModelMessage]) -> bool:
    """Return whether the last answer of a conversation has called a tool."""
    return any(each.kind == "response" and each.tool_calls and each.run_id == messages[-1].run_id for each in messages)


class Chat(Workflow):
    llm: Limit
    signals = (Approval,)

    async def run(self, _: Open) -> None:
        self.conversation: list[ModelMessage] = []
        while not isinstance(signal := await self.receive(Say | Stop | Leave), Leave):
            if isinstance(signal, Say):
                self.emit(signal)
                index, note = await self.first(self.answer(signal.text), self.receive(Stop))
                self.emit(Answered(note=note if index == 0 else "Stopped."))

    async def answer(self, question: str) -> str:
        with capture_run_messages() as messages, model_steps(limit=self.llm):
            try:
                await agent.run(question, message_history=self.conversation)
            except (AgentRunError, TimeoutError) as error:
                if not has_called_tools(messages):  # a question that is too long would fail each later one, too
                    messages.clear()
                return f"The model has failed: {type(error).__name__}."
            finally:  # also after a Stop: the model has to know of a refund that was paid
                self.conversation = messages or self.conversation
        return ""
