"""Messages of users to the roles of the lesson."""

from __future__ import annotations

from zactor.message import Message


class Propose(Message[str]):
    """Asks a proposer to get a value chosen. The answer is the chosen value, which may be another one."""

    value: str


class WhatChosen(Message[str | None]):
    """Asks a learner which value is chosen; None: it knows of none."""


class AskAgain(Message[None]):
    """A timer message of a learner that knows of no chosen value yet."""
