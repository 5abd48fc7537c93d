"""The part of a shard that serves `zactor state upgrade`: writes stored entities again, with today's classes.

Opening an entity fits the entity to new classes. So an upgrade only opens the entities that no message has opened yet,
a page at a time. A cursor in the shard's memory would be lost in a failover, so the command has the cursor. When a page
comes a second time, the rewritten entities are passed over.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.actor import Handler
from zactor.errors import Corrupt, Failure, Refused
from zactor.kernel.runtime import class_of
from zactor.message import BUILT_IN, Message
from zactor.stateful.durable.entries import Entries
from zactor.stateful.entities import rows
from zactor.stateful.entities.messages import RewriteEntities, RewrittenPage, SharedList
from zactor.stateful.entities.store import ENTITY, DamagedRows, NotCached
from zactor.stateful.sql.shard_pages import lacks_a_default

if TYPE_CHECKING:
    from zactor.stateful.entities.entity import Entity
    from zactor.stateful.entities.shard import Shard

PAGE_ROWS = 1024
"""Rows that are looked through in one turn."""

OPENED_MAX = 64
OPENED_SIZE_MAX = 1 << 20
"""The most entities and bytes that one turn opens. Calls to the shard wait meanwhile."""

REWRITE_RUN = f"{BUILT_IN}RewriteRun"
"""The message by which a workflow rewrites the history of a run. Opening a run does not do that."""

BECAUSE_LENGTH_MAX = 1000


def list_shared(shard: Shard) -> SharedList:
    """Return the classes, versions and shapes with which entities of a shard were ever written."""
    entries = {rows.SHARED + name: content for name, content in shard.entries.of(rows.SHARED)}
    return SharedList(entries, tuple(name for name in entries if not _is_current(shard, name)))


def _is_current(shard: Shard, shared: str) -> bool:
    return shard.runtime.is_current(shared, Entries(shard.shared.named(shared)))


class PageRewriter:
    """Rewrites the entities of one page."""

    def __init__(self, shard: Shard, message: RewriteEntities) -> None:
        self._shard = shard
        self._message = message
        # The handlers in `cell.wires` only pass a message on to the shell; these are the ones that an entity runs.
        handlers = class_of(shard.cell.kind).handlers.values()
        self._rewrite_run = next((each for each in handlers if each.message.wire == REWRITE_RUN), None)
        self._seen = 0
        self._rewritten = 0
        self._opened = 0
        self._opened_size = 0
        self._failures: dict[str, str] = {}

    def run(self) -> RewrittenPage:
        """Rewrite one page. Raises `NotCached` only before anything has changed."""
        start = max(self._message.start, ENTITY)
        try:
            found, reached = self._shard.scan(start, rows.ENTITIES_END, PAGE_ROWS)
        except DamagedRows as block:
            if block.first <= start:
                key = rows.key_in(start) if start > ENTITY else ""
                return RewrittenPage(0, 0, {key: str(block)}, block.last + b"\0")
            found, reached = self._shard.scan(start, block.first, PAGE_ROWS)
        for row, head in found:
            if not rows.is_head(row):
                continue
            key = rows.key_in(row)
            if self._opened >= OPENED_MAX or self._opened_size >= OPENED_SIZE_MAX:
                return self._page(row)
            try:
                if self._rewrite_run is not None or self._is_outdated(head):
                    self._visit(key)
            except NotCached:
                if not self._opened:
                    raise
                return self._page(row)
            self._seen += 1
        return self._page(b"" if reached == rows.ENTITIES_END else reached)

    def _is_outdated(self, head: bytes) -> bool:
        return not _is_current(self._shard, rows.shared_name_in(head)) or lacks_a_default(self._shard, head)

    def _page(self, start: bytes) -> RewrittenPage:
        return RewrittenPage(self._seen, self._rewritten, self._failures, start)

    def _visit(self, key: str) -> None:
        shard = self._shard
        was_active = key in shard.runtime.active
        try:
            entity = shard.entity(key)
        except Corrupt as damage:
            self._failures[key] = str(damage)
            return
        self._opened += 1
        self._opened_size += entity.size
        record = entity.record
        error = self._rewrite(entity) if entity.is_stored else None
        if error is not None:
            self._failures[key] = str(error).removeprefix(f"{entity.name}: ")[:BECAUSE_LENGTH_MAX]
        elif entity.record != record:
            self._rewritten += 1
        if not was_active:  # else it would push the entities that are in use out of the memory
            entity.release()
        shard.leave()

    def _rewrite(self, entity: Entity) -> Failure | None:
        """Open an entity with today's classes. Return the failure, if any."""
        runtime = self._shard.runtime
        if not runtime.strikes.mark_unless_killer(f"upgrade {entity.key}", self._message.command):
            return Refused("it killed or blocked its process twice")
        if self._rewrite_run is None:
            error = entity.open()
        else:
            kernel = runtime.cell.kernel
            mail = runtime.feed(entity, self._rewrite_run.message(), kernel.current.root, kernel.current.id)
            error = kernel.run_for(mail, _open_and_handle, entity, self._rewrite_run, mail.message)
        runtime.strikes.crash_marker[-1] = 0
        return error


def _open_and_handle(entity: Entity, handler: Handler, message: Message[object]) -> Failure | None:
    error = entity.open()
    if error is None:
        _, _, error = entity.handle(handler, message)
    return error
