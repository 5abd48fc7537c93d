"""The XML documents of S3, written and read. Texts of users stay texts, and a document may declare nothing."""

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
"""The one owner of all buckets and objects."""

ELEMENTS_MAX = 100_000
"""The list of 10,000 parts has at most 80,000."""

_SPECIAL = re.compile("[&<>\x00-\x1f\ud800-\udfff\ufffe\uffff]")
_ENTITIES = {"&": "&amp;", "<": "&lt;", ">": "&gt;", "\t": "&#9;", "\n": "&#10;", "\r": "&#13;"}


def escaped(text: str) -> str:
    """Return a text as XML has it. A character that XML cannot have is replaced."""
    return _SPECIAL.sub(lambda found: _ENTITIES.get(found[0], "\ufffd"), text)


def can_show(text: str) -> bool:
    """Return whether XML can have all characters of a text."""
    return text.isprintable() or all(each in _ENTITIES for each in _SPECIAL.findall(text))


def fields(**values: str | int | None) -> str:
    """Return an element for each value that is not None."""
    texts = {name: str(value).lower() if isinstance(value, int) else value for name, value in values.items()}
    return "".join(f"<{name}>{escaped(text)}</{name}>" for name, text in texts.items() if text is not None)


def group(name: str, *inner: str) -> str:
    """Return an element with others in it."""
    return f"<{name}>{''.join(inner)}</{name}>"


def document(name: str, *inner: str) -> bytes:
    """Return a whole document."""
    namespace = "" if name == "Error" else f' xmlns="{NAMESPACE}"'
    return f'<?xml version="1.0" encoding="UTF-8"?>\n<{name}{namespace}>{"".join(inner)}</{name}>'.encode()


def error_document(error: S3Error, resource: str = "", request_id: str = "") -> bytes:
    """Return the document of an error."""
    where = fields(Resource=resource or None, RequestId=request_id or None, HostId=OWNER_ID)
    return document("Error", fields(Code=error.code, Message=str(error), **error.details), where)


def moment(time_ns: int) -> str:
    """Return a time in whole seconds, as `Last-Modified` has it, too."""
    return _second(time_ns // 10**9)


@lru_cache(1024)
def _second(time_s: int) -> str:
    return f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%dT%H:%M:%S}.000Z"


def parsed(content: bytes, name: str) -> Element:
    """Read a document with this root, and leave out namespaces. Raises `S3Error`."""

    def refuse(*_about: object) -> None:
        raise S3Error("MalformedXML", "a document may not have a DOCTYPE or entities")

    if content.count(b"<") > 2 * ELEMENTS_MAX:
        raise S3Error("MalformedXML", f"a document has at most {ELEMENTS_MAX} elements")
    builder, parser = TreeBuilder(), expat.ParserCreate()
    parser.StartDoctypeDeclHandler = refuse
    parser.StartElementHandler = lambda tag, _attributes: builder.start(tag.rpartition(":")[2], {})
    parser.EndElementHandler = lambda tag: builder.end(tag.rpartition(":")[2])
    parser.CharacterDataHandler = builder.data
    try:
        parser.Parse(content, True)
    except (expat.ExpatError, ValueError, LookupError) as problem:
        raise S3Error("MalformedXML", f"the body is no XML: {problem}") from None
    root = builder.close()
    if root.tag != name:
        raise S3Error("MalformedXML", f"expected <{name}>, found <{root.tag[:50]}>")
    return root
