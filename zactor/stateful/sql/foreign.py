"""Recognizes the syntax of PostgreSQL, MySQL and DuckDB in a statement, and suggests SQLite's syntax. Pure.

Nothing is translated. If SQLite refuses a form, `fix_for` adds a hint to the error. If SQLite accepts a form with
another meaning, the query is refused: by this module, or by `comparisons.py` if the meaning depends on the types
of values.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from zactor.stateful.sql.statement import SqlToken, token_at

_NOW = "the present time is datetime('now'), and an earlier one datetime('now', '-7 days')"
_PARTS = "for a part of a time, write date(time), strftime('%Y-%m', time) or cast(strftime('%m', time) as integer)"
_ZONES = "for a time zone, write local_time(time, 'Europe/Berlin')"
_SECONDS = "write unixepoch(time) for seconds, and datetime(seconds, 'unixepoch') for a time"
_ITEMS = "for the items of a list, write: x in (select value from json_each(list))"
_PATHS = "for a part of a nested value, write value ->> '$.address.zip' or value ->> '$.tags[0]'"

_FIXES = {
    "now curdate sysdate getdate today utc_timestamp interval date_add date_sub dateadd": _NOW,
    "date_trunc date_part extract date_format to_char year month day hour week dayofweek time_bucket": _PARTS,
    "timezone convert_tz zone": _ZONES,
    "datediff date_diff timestampdiff age epoch unix_timestamp from_unixtime to_timestamp": _SECONDS,
    "to_date str_to_date strptime timestamp timestamptz": "write a time as '2026-03-02' or '2026-03-02T10:30:00Z'",
    "any unnest array json_contains list_contains json_array_elements jsonb_array_elements @": _ITEMS,
    "json_unquote json_value json_extract_string json_extract_path_text #": _PATHS,
    "json_length jsonb_array_length array_length cardinality": "write json_array_length(list)",
    "ilike": "write like, which ignores the case of ASCII letters",
    "concat": "join texts with ||",
    "string_agg array_agg": "write group_concat(text, ', ') or json_group_array(value)",
    "greatest least": "write max(a, b) or min(a, b)",
}
_FIX_BY_WORD = {word: fix for words, fix in _FIXES.items() for word in words.split()}
_NAMED = re.compile(r'no such (?:function|column|table): (\w+)|unrecognized token: "(.)"|near "(.*)": syntax error')
_BEFORE_A_NAME = ("select", "distinct", "from", "join", "as", "by", "where", "and", "or", "on", "not", "when", "then")


def fix_for(error: str, tokens: Sequence[SqlToken]) -> str:
    """Return a hint with SQLite's syntax, if the syntax of another database has caused `error`. Else return ""."""
    if error == "malformed JSON" or "JSON path" in error:
        return f"{_PATHS}; beside || it needs brackets, and `from table, json_each(list)` gives all items"
    found = _NAMED.fullmatch(error)
    if found is None:
        return ""
    name, sign, near = found.groups()
    if name or sign:
        return _FIX_BY_WORD.get((name or sign).lower(), "")
    for index, token in enumerate(tokens):
        if token.text == near:  # SQLite stumbles at the word, or up to three tokens later: `extract(year from`
            words = [token_at(tokens, index + distance).keyword for distance in (0, -1, -2, -3, 1)]
            if token.sort == "text" and words[1] == "date":
                return _FIX_BY_WORD["timestamp"]
            for word in words:
                if word in ("interval", "extract", "ilike", "zone", "any", "timestamp", "timestamptz", "array"):
                    return _FIX_BY_WORD[word]
    return ""


def warnings_for(tokens: Sequence[SqlToken]) -> Iterator[str]:
    """Yield a warning for each form that SQLite accepts with another meaning than other databases."""
    for index, token in enumerate(tokens):
        before = token_at(tokens, index - 1)
        follows_a_value = before.text == ")" or (before.name and before.keyword not in _BEFORE_A_NAME)
        if follows_a_value and re.fullmatch(r"\[\s*(-?[0-9:]+|'.*')\s*\]", token.text):
            yield f"{token.text:.40} only names a column in SQLite; {_PATHS}"
        is_pattern = before.keyword == "like" and token.sort == "text"
        if (
            is_pattern
            and re.search(r"\\[_%]", token.text)
            and token_at(tokens, index + 1).keyword not in ("escape", "||")
        ):
            yield f"the backslash in {token.text:.40} is a plain character in SQLite; add: escape '\\'"
