"""The result of `query`. This module is apart from the engine, which most programs never load."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from zactor.clients.platform_calls import QueryParameters as QueryParameters


class QueryResult(list[tuple[Any, ...]]):
    """The rows of a SQL query, as a list of tuples.

    To convert a result `rows` for pandas, write `pandas.DataFrame(rows, columns=rows.columns)`.
    """

    columns: list[str]
    """The names of the columns."""
    warnings: list[str]
    """Notes on these rows, such as a NULL that stands for a setting. A result that could be wrong is an error."""

    def __init__(
        self, rows: Iterable[tuple[Any, ...]] = (), columns: Iterable[str] = (), warnings: Iterable[str] = ()
    ) -> None:
        super().__init__(rows)
        self.columns = list(columns)
        self.warnings = list(warnings)


class QueryWarning(UserWarning):
    """The Python warning that `query` issues if its result may be misleading; see `QueryResult.warnings`."""
