"""Windows that the transfers of one client share, so that a hundred at a time need little more memory than a few."""

from __future__ import annotations

from typing import Self


class SharedWindow:
    """Each transfer enters it by `with`. One may have `most` pieces in flight; all together `total`, or one each."""

    def __init__(self, most: int, total: int) -> None:
        self._most, self._total = most, total
        self._transfers = 0

    def __enter__(self) -> Self:
        self._transfers += 1
        return self

    def __exit__(self, *_error: object) -> None:
        self._transfers -= 1

    @property
    def size(self) -> int:
        """The pieces that a transfer may have in flight now."""
        return max(1, min(self._most, self._total // self._transfers))
