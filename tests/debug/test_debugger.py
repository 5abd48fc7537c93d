"""The debugger of a replay stays in the user's code."""

from __future__ import annotations

import io
import pdb
import sys

from zactor.debug.replays.alone import break_at


def refuse():
    raise LookupError("no answer")


def handler():
    try:
        refuse()
    except LookupError:
        return "caught"


def test_next_goes_on_in_the_handler_after_a_call_has_raised():
    shown, tracer = io.StringIO(), sys.gettrace()
    debugger = pdb.Pdb(stdin=io.StringIO("n\nn\nn\nn\nc\n"), stdout=shown, readrc=False, nosigint=True)

    try:
        break_at(debugger, handler)
        handler()
    finally:
        sys.settrace(tracer)

    assert '-> return "caught"' in shown.getvalue()
    assert "-> raise LookupError" not in shown.getvalue()
