"""`ScanState` and its pages: the stored values that a SQL query needs, with the shapes that explain the values."""

from __future__ import annotations

import msgspec

from zactor.message import BUILT_IN, Message
from zactor.values.storing.changes import Shape, Shapes


class ScanState(Message[tuple[bytes, int]], wire=f"{BUILT_IN}ScanState", idempotent=True):
    """Asks a shard or a durable actor for the encoded `ScanPage` at `start`, in pieces as `GetCopy` does.

    `columns` are the wanted attributes in lower case; None means all. With `table`, only the rows of that `Table` are
    wanted. `scan` tells apart the queries of one client.
    """

    columns: tuple[str, ...] | None = None
    table: str = ""
    start: bytes = b""
    scan: int = 0
    offset: int = 0


class ClassOutline(msgspec.Struct, frozen=True):
    """The attributes of a durable class, as far as the code shows them."""

    version: int = 0
    columns: tuple[str, ...] = ()
    tables: tuple[str, ...] = ()
    started: tuple[str, ...] = ()  # each start sets these
    may_be_started: tuple[str, ...] = ()
    has_hidden_start: bool = False  # a start gives `self` to other code, which may set any attribute
    is_of_save: bool = False
    has_upgrade: bool = False
    kept_by_upgrade: tuple[str, ...] = ()  # it may change all others
    settings: tuple[str, ...] = ()
    unchanged: dict[str, bytes] = {}  # the values of settings and class attributes, until an object stores its own

    def may_start(self, name: str) -> bool:
        """Return whether a start may set an attribute."""
        return name in self.may_be_started or self.has_hidden_start


class PresentClass(msgspec.Struct, frozen=True):
    """A class of stored values as the code has it now, with the encoded defaults that are constant."""

    shape: Shape
    defaults: dict[str, bytes] = {}


class EntityForm(msgspec.Struct, frozen=True):
    """The facts that the entities of a page have in common, if the same code has stored the same attributes."""

    version: int
    columns: tuple[str, ...]
    tables: tuple[str, ...]
    sent: tuple[str, ...]
    deleted: tuple[str, ...]
    shapes: Shapes
    present: dict[str, PresentClass]  # by the names in `shapes`


class ScannedEntity(msgspec.Struct, array_like=True, gc=False):
    """An entity with the stored values for `EntityForm.sent`. `rows` has chunks of rows for each table in these."""

    key: str
    form: int
    values: msgspec.Raw
    rows: dict[int, list[bytes]] | None = None


class ScanPage(msgspec.Struct):
    """Whole entities. An empty `start` means the end. A page from a save has no `outline`.

    `is_busy` says that the process has handled other messages since the page before.
    """

    outline: ClassOutline | None
    forms: list[EntityForm] = []
    entities: list[ScannedEntity] = []
    start: bytes = b""
    shards: int = 1
    is_busy: bool = False
