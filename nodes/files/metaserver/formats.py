"""The formats of the stored state, and the outcomes of changes as format 4 encodes them.

Sessions store outcomes, and replicas compare their sessions. So until `AllowFormat`, a replica leaves out each field of
an outcome that format 4 does not have. Clients then get the defaults of those fields.
"""

from __future__ import annotations

from typing import Any

import msgspec

from ..operations import Content, Found, Stat

FORMAT = 5
"""The highest format that this version reads, and the format from `AllowFormat` on.

Format 5 adds ranges and holes, hard links, extended attributes, and the ctime that a mount has shown.
"""

FORMAT_WITHOUT_RANGES = 4
"""The format from `AllowIds` on. Format 4 adds ids, owners and locks."""

FORMAT_WITHOUT_IDS = 3
"""The format until `AllowIds`. Format 3 adds shared content."""

FORMAT_WITHOUT_SHARING = 2
"""The format until shared content is used. Format 1 only had shorter records of folders."""

_FIELDS_OF_FORMAT_4: dict[type, int] = {
    kind: kind.__struct_fields__.index(first_new)
    for kind, first_new in ((Stat, "hole_size"), (Content, "ranges"), (Found, "ranges"))
}
"""How many fields the structs have in format 4, if format 5 gives them more."""


def in_format_4(value: Any) -> Any:
    """Return outcomes, or any value in them, as lists that have only the fields of format 4."""
    if isinstance(value, msgspec.Struct):
        fields = msgspec.structs.astuple(value)[: _FIELDS_OF_FORMAT_4.get(type(value))]
        tag = value.__struct_config__.tag
        value = fields if tag is None else (tag, *fields)
    elif not isinstance(value, list | tuple):
        return value
    return [each if each.__class__ in (int, str, bool) else in_format_4(each) for each in value]
