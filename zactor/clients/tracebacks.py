"""Makes an `ActorFailed` show where the actor has raised, as `concurrent.futures` does for a worker process.

Only the clients of programs and commands do this. Within an actor, the cause would get into the `detail` of the actor's
own failure. In a gateway, an app's page of errors could show it to strangers.
"""

from __future__ import annotations

import re

from zactor.errors import ActorFailed, Failure
from zactor.values.texts.text import harmless

_OWN_FRAME = re.compile(r'^([ |]*)File ".*/zactor/(?:kernel|classes|live|stateful)/.*\n(?:\1  .*\n)*', re.MULTILINE)
"""A frame of the code that calls handlers. The path is that of the actor's computer."""


class ActorTraceback(Exception):
    """The cause of an `ActorFailed` in a client. Its text is the traceback of the handler."""

    def __str__(self) -> str:
        return f'\n"""\n{self.text}"""'

    @property
    def text(self) -> str:
        """The traceback without zactor's own frames, and safe to print."""
        whole: str = self.args[0]
        of_user = _OWN_FRAME.sub("", whole)
        return harmless(of_user if 'File "' in of_user else whole)


def attach_traceback(failure: Failure) -> None:
    """Give an `ActorFailed` the traceback in its `detail` as its cause, which Python shows with the error."""
    if isinstance(failure, ActorFailed) and "Traceback (most recent call last):" in failure.detail:
        failure.__cause__ = ActorTraceback(failure.detail)
