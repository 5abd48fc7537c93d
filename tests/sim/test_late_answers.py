"""An answer of a discarded state, which its client returns only afterwards, is no answer of the new state."""

from __future__ import annotations

from zactor.judges.history import History
from zactor.sim.faults.timelines import LostSpan, timelines


def test_only_a_late_answer_across_the_discard_counts_as_unknown() -> None:
    times = iter([1, 2, 11, 12, 13, 14])
    history = History(lambda: next(times))
    for operation in [history.invoke("ann", "create"), history.invoke("bob", "rename")]:
        history.complete(operation, False)
    history.complete(history.invoke("ann", "create"), False)

    _, after = timelines(history.operations(), [[LostSpan(0, 0, 10, is_whole=True)]], late=("create",))

    assert [each.outcome for each in after] == ["unknown", "ok", "ok"]
