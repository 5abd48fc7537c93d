"""Writes and parses the XML documents of S3.

Every text of a user is escaped, so it cannot become markup. The parser refuses a DOCTYPE, and so all entities that
could expand without bound.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime
from functools import lru_cache
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers import expat

from .errors import S3Error

NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"
XML = "application/xml"

OWNER_ID = "zactor"
OWNER = f"<ID>{OWNER_ID}</ID><DisplayName>{OWNER_ID}</DisplayName>"
"""The XML for the owner of all buckets and objects. The gateway has only one owner."""

ELEMENTS_MAX = 100_000
"""The most elements in a parsed document. A list of 10,000 parts has at most 80,000."""

_SPECIAL = re.compile("[&<>\x00-\x1f\ud800-\udfff\ufffe\uffff]")
_ENTITIES = {"&": "&amp;", "<": "&lt;", ">": "&gt;", "\t": "&#9;", "\n": "&#10;", "\r": "&#13;"}


def escaped(text: str) -> str:
    """Escape a text for XML. A character that XML cannot represent becomes U+FFFD."""
    return _SPECIAL.sub(lambda found: _ENTITIES.get(found[0], "\ufffd"), text)


def can_show(text: str) -> bool:
    """Return whether XML can represent all characters of a text."""
    return text.isprintable() or all(each in _ENTITIES for each in _SPECIAL.findall(text))


def fields(**values: str | int | None) -> str:
    """Return the XML `<NAME>VALUE</NAME>` for each keyword argument that is not None. Values are escaped."""
    texts = {name: str(value).lower() if isinstance(value, int) else value for name, value in values.items()}
    return "".join(f"<{name}>{escaped(text)}</{name}>" for name, text in texts.items() if text is not None)


def group(name: str, *inner: str) -> str:
    """Return the XML element `name` around the XML texts `inner`."""
    return f"<{name}>{''.join(inner)}</{name}>"


def document(name: str, *inner: str) -> bytes:
    """Return a complete XML document in UTF-8, whose root `name` contains the XML texts `inner`."""
    namespace = "" if name == "Error" else f' xmlns="{NAMESPACE}"'
    return f'<?xml version="1.0" encoding="UTF-8"?>\n<{name}{namespace}>{"".join(inner)}</{name}>'.encode()


def error_document(error: S3Error, resource: str = "", request_id: str = "") -> bytes:
    """Return the XML body of an error answer: the code, the message, the details, and the id of the request."""
    where = fields(Resource=resource or None, RequestId=request_id or None, HostId=OWNER_ID)
    return document("Error", fields(Code=error.code, Message=str(error), **error.details), where)


def moment(time_ns: int) -> str:
    """Format a time for an XML document, in ISO 8601. It is cut to whole seconds, to agree with `Last-Modified`."""
    return _format_second(time_ns // 10**9)


@lru_cache(1024)
def _format_second(time_s: int) -> str:
    return f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%dT%H:%M:%S}.000Z"


def parsed(content: bytes, name: str) -> Element:
    """Parse an XML document whose root must be `name`. Namespace prefixes are dropped. Raises `S3Error`."""

    def refuse(*_about: object) -> None:
        raise S3Error("MalformedXML", "the XML body may not have a DOCTYPE or entities")

    if content.count(b"<") > 2 * ELEMENTS_MAX:
        raise S3Error("MalformedXML", f"the XML body may have at most {ELEMENTS_MAX} elements")
    builder = TreeBuilder()
    parser = expat.ParserCreate()
    parser.StartDoctypeDeclHandler = refuse
    parser.StartElementHandler = lambda tag, _attributes: builder.start(tag.rpartition(":")[2], {})
    parser.EndElementHandler = lambda tag: builder.end(tag.rpartition(":")[2])
    parser.CharacterDataHandler = builder.data
    try:
        parser.Parse(content, True)
    except (expat.ExpatError, ValueError, LookupError) as problem:
        raise S3Error("MalformedXML", f"the body is not valid XML: {problem}") from None
    root = builder.close()
    if root.tag != name:
        raise S3Error("MalformedXML", f"expected <{name}>, found <{root.tag[:50]}>")
    return root
