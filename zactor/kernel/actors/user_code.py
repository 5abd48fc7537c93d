"""The one way out of user code: an exception that leaves the user's code is caught here, and told to the witness.

A place that catches such an exception and forgets the witness lets a test pass a crash. So `report_raised` is the only
caller of `Witness.raised`, and there are three ways to it:

- Call the user's code within `user_code`, which catches and tells.
- Where the exception fails the actor, give it to `Life.failed`, whose log event tells. The scheduler catches by itself
  for that, since a `with` would double the Python calls of a message.
- Give an exception that a thread, an event loop or a pure core has caught to `report_raised`.

`tests/project/test_catches.py` fails for a catch that takes none of these ways, unless its reason is listed.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from zactor.kernel.cell import FAILURES, Cell

if TYPE_CHECKING:
    from zactor.kernel.hooks import Witness


@dataclass(slots=True)
class UserCall:
    """The outcome of a call of user code. `error` is the exception that has ended it, if any."""

    error: BaseException | None = None


@contextmanager
def user_code(cell: Cell, where: str) -> Iterator[UserCall]:
    """Catch the exception that ends a `with`, and tell the witness. `where` names the hook that the actor runs."""
    call = UserCall()
    try:
        yield call
    except FAILURES as error:
        call.error = error
        report_raised(cell.witness, cell.name, where, error)


def report_raised(witness: Witness | None, actor: str, where: str, error: BaseException, text: str = "") -> None:
    """Tell the witness, if there is one, that an exception has left the code of an actor."""
    if witness is not None:
        witness.raised(actor, where, error, text)
