"""The functions for times in a query: `local_time`, and the reason why a function of SQLite has given NULL.

SQLite gives NULL for each time, modifier and format that it does not know. Any of these may be computed, so the text of
the statement cannot tell. `StatementWriter` therefore writes `date(x)` as `coalesce(date(x), "$no date"(x))`. Python is
called only for a NULL, and that NULL stays.
"""

from __future__ import annotations

import difflib
import functools
import re
import sqlite3
import zoneinfo
from datetime import UTC, datetime

from zactor.errors import UserError
from zactor.stateful.sql.cells import moment_in
from zactor.stateful.sql.numbers import SqlValue

TIME_FUNCTIONS = ("date", "time", "datetime", "julianday", "unixepoch", "strftime")

NULLS_EXPLAINED = 10
"""The most distinct calls whose NULL is explained. Without a bound, each row could add a warning."""

_ANY_TIME = "2000-01-01"
_MODIFIERS = "write a modifier as '-7 days', '+3 months' or 'start of month'; there are no weeks and no quarters"
_ZONES = "for a time zone, write local_time(time, 'Europe/Berlin')"
_LIKE_A_ZONE = re.compile(r"\w+/[\w/+-]+|[A-Z]{1,5}([-+][0-9:]+)?")


class TimeFunctions:
    """Registers the SQL functions for times, for one query.

    `error` keeps the exception of a function that has failed, since SQLite discards the exception.
    """

    def __init__(self, database: sqlite3.Connection, helper: sqlite3.Connection) -> None:
        self.warnings: dict[tuple[object, ...], str] = {}  # by the call, without its time
        self.error: UserError | None = None
        self._helper = helper
        self._now = datetime.now(UTC)
        self._zone = functools.lru_cache(maxsize=1024)(_zone_named)  # `ZoneInfo` keeps only eight
        database.create_function("local_time", 2, self._local_time, deterministic=True)
        for name in TIME_FUNCTIONS:
            database.create_function(f"$no {name}", -1, functools.partial(self._note_null, name), deterministic=True)

    def _local_time(self, time: SqlValue, zone: SqlValue) -> str | None:
        if time is None or zone is None:
            return None
        try:
            return self._moment(time).astimezone(self._zone(str(zone))).replace(tzinfo=None).isoformat(" ")
        except OverflowError:  # `datetime.max` or `datetime.min`
            return str(time)
        except UserError as problem:
            self.error = problem
            raise

    def _moment(self, time: SqlValue) -> datetime:
        if time == "now":
            return self._now
        text = moment_in(time) if isinstance(time, str) else None
        if text is None:
            hint = "convert Unix seconds first, as in local_time(datetime(seconds, 'unixepoch'), 'Europe/Berlin')"
            raise UserError(f"local_time got {time!r:.60}, which is not a date and time in text form; {hint}")
        return datetime.fromisoformat(text).replace(tzinfo=UTC)

    def _note_null(self, name: str, *arguments: SqlValue) -> None:
        if None in arguments or len(self.warnings) >= NULLS_EXPLAINED:
            return
        place = 1 if name == "strftime" else 0  # of the time
        call = (name, *arguments[:place], *arguments[place + 1 :])
        if name == "strftime" and "%" not in str(arguments[0]):  # the arguments are swapped
            call = (name,)
        if call not in self.warnings:
            shown = ", ".join(f"{each!r:.40}" for each in arguments)
            self.warnings[call] = f"{name}({shown}) is NULL; {self._fix_for(name, arguments)}"

    def _fix_for(self, name: str, arguments: tuple[SqlValue, ...]) -> str:
        if name == "strftime":
            form = str(arguments[0])
            arguments = arguments[1:] or ("now",)
            if "%" not in form:
                return "the format comes first: strftime('%Y-%m', time)"
            for code in re.findall("%.?", form):
                if self._is_null("strftime(?, ?)", code, _ANY_TIME):
                    return f"this SQLite has no {code}; every version has %Y %m %d %H %M %S %f %j %w %W %s"
        time, *modifiers = arguments
        for each in modifiers:
            if each in ("unixepoch", "julianday", "auto"):
                if not isinstance(time, int | float) and not str(time).isdecimal():
                    return f"{each!r} is for numbers; leave it out"
            elif self._is_null("date(?, ?)", _ANY_TIME, each):
                return _ZONES if _LIKE_A_ZONE.fullmatch(str(each)) else _MODIFIERS
        if isinstance(time, int | float) or str(time).isdecimal():
            return "for seconds write datetime(seconds, 'unixepoch'), and divide milliseconds by 1e3 and wall_ns by 1e9"
        return "write a time as '2026-03-02', '2026-03-02T10:30:00Z' or 'now', and an earlier one as 'now', '-7 days'"

    def _is_null(self, call: str, *values: SqlValue) -> bool:
        return self._helper.execute(f"select {call}", values).fetchall() == [(None,)]


def _zone_named(name: str) -> zoneinfo.ZoneInfo:
    try:
        return zoneinfo.ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        near = difflib.get_close_matches(name[:80], zoneinfo.available_timezones(), 1)
    hint = f" Did you mean {near[0]!r}?" if near else ""
    raise UserError(
        f"there is no time zone {name!r:.80}; give a zone's name, as in local_time(time, 'Europe/Berlin').{hint}"
    )
