"""The errors of a run whose history does not fit the code. Pure.

Such an error parks a run, and makes the check of new code refuse a deploy. Its text is stored in the header of the
parked run. The user's code never gets the error.
"""

from __future__ import annotations

from zactor.stateful.workflows.python_marks import THIS_VERSION
from zactor.values.storing import droppable_fields


class RunDiffers(Exception):
    """The code goes another way than the history. `did` describes the history, and `does` the code.

    `advice` is a fix for this difference alone, and `needs_patch` says that `self.patched` is one.
    """

    needs_patch = True

    def __init__(
        self, did: str, old_place: str, does: str, new_place: str, targets: str = "", *, advice: str = ""
    ) -> None:
        super().__init__(did, old_place, does, new_place)
        self.place = new_place or old_place  # the user's line at which the run is parked
        self.targets = targets  # a text that follows the places
        self.advice = advice
        self.sort = did, does.partition(":")[0], new_place  # the same for all runs that differ in this way

    def name_pythons(self, others: tuple[str, ...], because: str = "may compute other values") -> None:
        """Add that other versions of Python have written the history, if there are any, and the way on."""
        if others:
            self.targets += f"; Python {' and '.join(others)} wrote this history, and Python {THIS_VERSION} {because}"
            way_on = f"if the code is the same, let these runs end on Python {others[-1]}"
            self.advice = f"{way_on}\n{self.advice}".rstrip()

    def __str__(self) -> str:
        did, old_place, does, new_place = self.args
        now = f" ({new_place})" if new_place else ""
        tried, former = ("earlier", "later") if droppable_fields.is_counting() else ("new", "old")
        before = f"; the {former} line was {old_place}" if old_place else ""
        return f"{did} here; the {tried} code {does}{now}{before}{self.targets}"


class UnreadableRun(RunDiffers):
    """A change of a class would drop a value of a run, or give the value another meaning."""

    def __init__(self, because: str) -> None:
        super().__init__("stored a value", "", f"cannot read it: {because}", "")
        self.sort = "value", because, ""
        self.needs_patch = False
