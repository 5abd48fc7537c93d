"""Times with named zones. Their text has only the offset of one moment, so the name is kept beside it."""

from __future__ import annotations

import datetime
from typing import Any, TypeAlias

Time: TypeAlias = datetime.datetime | datetime.time

Zone: TypeAlias = tuple[str, Any]
"""The library of a time zone with its name there; or `fixed` with microseconds; or `none`."""

_MICROSECOND = datetime.timedelta(microseconds=1)


def zone_of(time: Time) -> Zone | None:
    """Return the zone of a time, or None if it has no name by which it could be found again."""
    zone: Any = time.tzinfo
    if zone is None:
        return "none", None
    library = zone.__class__.__module__.partition(".")[0]
    if isinstance(getattr(zone, "key", None), str):
        return library if library in ("dateutil", "pendulum") else "zoneinfo", zone.key
    if (offset := zone.utcoffset(None)) is not None:
        return "pendulum" if library == "pendulum" else "fixed", offset // _MICROSECOND
    if library == "pytz":
        return library, (zone.zone, zone._utcoffset // _MICROSECOND, zone._tzname)
    if library == "dateutil" and "/zoneinfo/" in getattr(zone, "_filename", ""):
        return library, zone._filename.rpartition("/zoneinfo/")[2]
    return None


def has_text(time: Time) -> bool:
    """Return whether the text of RFC 3339 says all about a time."""
    if time.tzinfo is None or time.tzinfo is datetime.UTC:
        return not time.fold
    zone = zone_of(time)
    return zone is not None and zone[0] == "fixed" and zone[1] % 60_000_000 == 0 and not time.fold


def time_of(text: str, fold: int, library: str, name: Any) -> Time:
    """Return the time with this local text in a zone. Raises ValueError and LookupError."""
    local = (datetime.datetime if "T" in text else datetime.time).fromisoformat(text)
    return local.replace(tzinfo=_zone(library, name), fold=fold)


def _zone(library: str, name: Any) -> Any:
    if library == "none":
        return None
    if library == "fixed":
        return datetime.timezone(name * _MICROSECOND)
    if library == "pytz":  # it has an object for each offset of a zone
        zone = __import__(library).timezone(name[0])
        offsets = {(each._utcoffset // _MICROSECOND, each._tzname): each for each in zone._tzinfos.values()}
        return offsets[name[1], name[2]]
    if library == "pendulum":  # its times take no other zones
        return __import__(library).timezone(name if isinstance(name, str) else name // 10**6)
    import zoneinfo  # most processes never need it

    zone = zoneinfo.ZoneInfo(name)  # which refuses a name that leads to another file
    return __import__("dateutil.tz").tz.gettz(name) if library == "dateutil" else zone
