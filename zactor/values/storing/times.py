"""Stores times with named zones. The text of a time has only the offset at that moment, so the name is stored, too."""

from __future__ import annotations

import datetime
from typing import Any, TypeAlias

Time: TypeAlias = datetime.datetime | datetime.time

Zone: TypeAlias = tuple[str, Any]
"""A time zone as it is stored: a library and the zone's name there, or "fixed" and microseconds, or "none" and None."""

_MICROSECOND = datetime.timedelta(microseconds=1)


def zone_of(time: Time) -> Zone | None:
    """Return the time zone of a time in its stored form, or None if the zone has no name by which it can be found."""
    zone: Any = time.tzinfo
    if zone is None:
        return "none", None
    library = zone.__class__.__module__.partition(".")[0]
    if isinstance(getattr(zone, "key", None), str):
        return (library if library in ("dateutil", "pendulum") else "zoneinfo"), zone.key
    if (offset := zone.utcoffset(None)) is not None:
        return ("pendulum" if library == "pendulum" else "fixed"), offset // _MICROSECOND
    if library == "pytz":
        return library, (zone.zone, zone._utcoffset // _MICROSECOND, zone._tzname)  # `_zone` finds the object by these
    if library == "dateutil" and "/zoneinfo/" in getattr(zone, "_filename", ""):
        return library, zone._filename.rpartition("/zoneinfo/")[2]
    return None


def has_text(time: Time) -> bool:
    """Return whether a time survives as a text of RFC 3339: no `fold`, and at most a fixed offset of whole minutes."""
    if time.tzinfo is None or time.tzinfo is datetime.UTC:
        return not time.fold
    zone = zone_of(time)
    if zone is None or time.fold:
        return False
    library, offset_us = zone
    return library == "fixed" and offset_us % 60_000_000 == 0


def time_of(text: str, fold: int, library: str, name: Any) -> Time:
    """Rebuild a stored time from its local ISO text and its `Zone`. Raises ValueError and LookupError."""
    local = (datetime.datetime if "T" in text else datetime.time).fromisoformat(text)
    return local.replace(tzinfo=_zone(library, name), fold=fold)


def _zone(library: str, name: Any) -> Any:
    if library == "none":
        return None
    if library == "fixed":
        return datetime.timezone(name * _MICROSECOND)
    if library == "pytz":  # pytz has an object for each offset of a zone
        key, offset_us, abbreviation = name
        zone = __import__(library).timezone(key)
        offsets = {(each._utcoffset // _MICROSECOND, each._tzname): each for each in zone._tzinfos.values()}
        return offsets[offset_us, abbreviation]
    if library == "pendulum":  # the times of pendulum take only pendulum's zones
        return __import__(library).timezone(name if isinstance(name, str) else name // 10**6)
    import zoneinfo  # most processes never need it

    zone = zoneinfo.ZoneInfo(name)  # also for dateutil: this refuses a name that leads to an arbitrary file
    return __import__("dateutil.tz").tz.gettz(name) if library == "dateutil" else zone
