"""A debugger may open its files in a simulation."""

from __future__ import annotations

import io
import pdb

from zactor.sim.guards.escapes import guarded


def test_pdb_stops_in_a_simulation_and_is_no_escape() -> None:
    shown = io.StringIO()

    with guarded() as escapes:
        pdb.Pdb(stdin=io.StringIO("p 6 * 7\nc\n"), stdout=shown, nosigint=True).set_trace()

    assert ("42" in shown.getvalue(), escapes) == (True, [])
