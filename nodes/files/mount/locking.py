"""The locks of a mount: flock(2) and fcntl(2), held by the mount's session at the metadata server.

As with NFS, a lock orders what its holders see. Taking a lock moves the descriptor to the newest version, and giving it
up or weakening it first stores the file. The server never lets a request wait, so a blocked program is served by polls.

If the session ends, others may take the locks, and the former holder must change nothing: not even another file, such
as the journal of a database. So the mount fails all changes until each descriptor that had a lock is closed
(`Remote.guard`). A request about a lock that gets no answer has the same effect, since its outcome is unknown.

SQLite's WAL mode counts on a file of shared memory, which two mounts do not share. It would then lose transactions
without an error. So the lock with which SQLite begins to use that file is refused.

The owner of a lock of flock(2) or `F_OFD_SETLK` is a hash of the address of its descriptor in the kernel. The next
`open` may get that address, and lock the file, before the mount hears that the earlier descriptor is closed. So the
release of a descriptor leaves the bytes that the same owner has locked through another descriptor.
"""

from __future__ import annotations

import asyncio
import errno
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from msgspec.structs import replace

from zactor.backoff import Backoff

from ..messages import TooMany
from ..metaserver.locks import LockTable
from ..operations import LOCK_END, Done, DropLocks, FileLock, GetLock, Guard, LockState, SetLock
from .filesystem import MountedFiles
from .mappings import has_writable_mapping
from .nodes import Node
from .open_file import Descriptor, OpenFile
from .remote import LockLease, Seen, refusal

POLLS_S = Backoff(0.005, 0.1)
"""The pauses between the questions of a program that waits for a lock."""

RELEASE_S = 0.1
"""Seconds for which a lock on a whole file waits for another mount, even if it must not block.

A lock of flock(2) or `F_OFD_SETLK` ends with its descriptor, and a mount hears of that only after the `close`.
"""

DROP_AGAIN_S = 1.0
"""Seconds between two attempts to give up the locks that the servers may still have."""

WAL_SUFFIX = "-shm"
WAL_BYTE = 128
"""Each user of SQLite's shared memory locks this byte of the file with this suffix (sqlite.org/walformat.html)."""


class MountLocks:
    """Takes and gives up locks, and closes descriptors, which may have some.

    Args:
        refresh: Makes the kernel drop all that it knows of a node, and cache the node's newest version.
        collect: Makes the kernel send what programs have written into mappings of some files.
        process_of: Returns the process of a thread, if that is known.
    """

    def __init__(
        self,
        files: MountedFiles,
        refresh: Callable[[Node], Awaitable[None]],
        collect: Callable[[list[OpenFile]], Awaitable[object]],
        process_of: Callable[[int], int | None],
    ) -> None:
        self._files = files
        self._remote = files.remote
        self._refresh = refresh
        self._collect = collect
        self._process_of = process_of
        self._is_local = files.options.has_local_locks
        self._held = files.held_locks
        self._holders: dict[Descriptor, set[FileLock]] = {}  # what gives up all that was locked through a descriptor
        self._taken: dict[Descriptor, LockTable] = {}  # the bytes that were locked through each open descriptor
        self._dropping: asyncio.Task[None] | None = None

    def is_holder(self, descriptor: Descriptor) -> bool:
        """Return whether the owner of a lock that was taken through a descriptor still has a lock in its file."""
        return descriptor in self._holders

    # --- taking and giving up
    async def conflict(self, handle: int, lock: FileLock) -> FileLock | None:
        """Return a lock that is in the way of `lock`, as F_GETLK does. One of another mount has the process 0."""
        self._refuse_wal(self._files.descriptors[handle].node, lock)
        file = self._files.descriptors[handle].file
        conflict = self._held.conflict(file.stat.id, lock)
        if conflict is not None or self._is_local or file.place is not None:
            return conflict
        remote = self._remote
        question = GetLock(file.era, file.stat.id, replace(lock, session=remote.metadata.session))
        async with remote.calling(file.node):
            conflict = (await remote.metadata.query(question, LockState)).conflict
        return None if conflict is None else replace(conflict, process=0)

    async def set(self, handle: int, lock: FileLock, is_interrupted: Callable[[], bool] | None = None) -> None:
        """Take, change or give up a lock. Raises EAGAIN; or with `is_interrupted` waits, and raises EINTR."""
        descriptor = self._files.descriptors[handle]
        if lock.kind != "exclusive":
            await self._fetch_pages(descriptor, lock)
        if lock.kind == "none":
            await self._give_up(descriptor, lock)
            return
        self._refuse_wal(descriptor.node, lock)
        began_s = time.monotonic()
        is_whole_file = (lock.start, lock.end) == (0, LOCK_END)
        pauses_s = iter(POLLS_S)
        descriptor.lacks_lock = True
        conflict = await self._try(descriptor, lock)
        if conflict is not None and lock.is_flock and is_interrupted is not None:
            await self._give_up(descriptor, _whole(lock))  # as Linux does, or two readers would wait for each other
        while conflict is not None:
            is_elsewhere = not conflict.process  # `conflict` and `_try` give a lock of another mount the process 0
            may_be_closed = is_whole_file and is_elsewhere and time.monotonic() - began_s < RELEASE_S
            if is_interrupted is None and not may_be_closed:
                raise refusal(errno.EAGAIN, descriptor.node)
            if is_interrupted is not None and is_interrupted():
                raise refusal(errno.EINTR, descriptor.node)
            await asyncio.sleep(next(pauses_s))
            conflict = await self.conflict(handle, lock) or await self._try(descriptor, lock)
        descriptor.lacks_lock = False

    def _refuse_wal(self, node: Node, lock: FileLock) -> None:
        if lock.start == lock.end == WAL_BYTE and node.name.endswith(WAL_SUFFIX):
            fix = "PRAGMA locking_mode=EXCLUSIVE; PRAGMA journal_mode=DELETE"
            self._remote.say(
                f"{node}: SQLite's WAL mode is refused, since mounts share no memory; turn it off with: {fix}"
            )
            raise refusal(errno.ENOLCK, node)

    async def _fetch_pages(self, descriptor: Descriptor, lock: FileLock) -> None:
        """Make the kernel send what was written into mappings under the locks that `lock` weakens or ends.

        A program seldom writes under a shared lock, so there a mapping must have shown itself.
        """
        file = descriptor.file
        held = self._held.replaced_by(file.stat.id, lock)
        if not held or self._is_local:
            return
        is_exclusive = any(each.kind == "exclusive" for each in held)
        if is_exclusive or (lock.kind == "none" and await has_writable_mapping(descriptor.node)):
            await self._collect(self._files.versions(file.era, file.stat.id))

    async def _try(self, descriptor: Descriptor, lock: FileLock) -> FileLock | None:
        """Take a lock, and show the newest version. Return what is in the way, if anything."""
        moved: list[Node] = []
        async with descriptor.file.lock:
            file = descriptor.file
            if not self._is_local:
                self._remote.check_era(file.era, file.node)
                if file.place is not None:  # other mounts can lock only a file that they know
                    await self._files.store_now(file, descriptor)
            conflict = self._held.conflict(file.stat.id, lock)
            if conflict is not None:
                return conflict
            if self._is_local:
                self._note(descriptor, lock)
                return None
            held = self._held.replaced_by(file.stat.id, lock)
            if lock.kind == "shared" and any(each.kind == "exclusive" for each in held):
                for changed in self._changed_under(descriptor, lock):
                    await self._files.store_now(changed, descriptor)
            changes = self._remote.changes
            state = await self._request(descriptor, lock)
            if state.conflict is not None:
                return replace(state.conflict, process=0)
            if file.node.parent is not None:
                file.node.parent.has_locks = True  # `names.py` then stops caching the names in that folder
            moved = await self._show_newest(descriptor, lock, Seen(state.found, changes))
        if descriptor.node.has_other_pages and descriptor.node not in moved:  # it has lent the kernel's cache
            moved.append(descriptor.node)
        for node in moved:  # the kernel may read meanwhile, which needs the file's lock
            await self._refresh(node)
        return None

    def _can_give_up(self, descriptor: Descriptor, lock: FileLock) -> bool:
        return bool(self._held.replaced_by(descriptor.file.stat.id, lock)) and not self._remote.has_lost_locks

    async def _give_up(self, descriptor: Descriptor, lock: FileLock) -> None:
        """Store the file, and give up the bytes of `lock`. Those are given up also if the store fails."""
        if self._can_give_up(descriptor, lock):
            async with descriptor.file.lock:
                await self._give_up_now(descriptor, lock)

    async def _give_up_now(self, descriptor: Descriptor, lock: FileLock) -> None:
        """Do the work of `_give_up`. The caller holds the file's lock."""
        if self._is_local:
            self._note(descriptor, lock)
            return
        first_error = None
        for file in self._changed_under(descriptor, lock):
            error = await self._files.store_or_discard(file)
            first_error = first_error or error
        await self._request(descriptor, lock)
        if first_error is not None:
            raise first_error

    def _changed_under(self, descriptor: Descriptor, lock: FileLock) -> list[OpenFile]:
        """Return the versions that must be stored before `lock` replaces what its owner holds."""
        lasting_id = descriptor.file.stat.id
        is_exclusive = any(each.kind == "exclusive" for each in self._held.replaced_by(lasting_id, lock))
        holders = [each for each, owners in self._holders.items() if _whole(lock) in owners]
        same_file = [each for each in (descriptor, *holders) if each.file.stat.id == lasting_id]
        writers = [each for each in same_file if is_exclusive or each.has_changes]
        return list({each.file: None for each in writers if each.file.change})

    async def _request(self, descriptor: Descriptor, lock: FileLock) -> LockState:
        """Ask the metadata server to set a lock, and note the outcome."""
        remote = self._remote
        file = descriptor.file
        change = SetLock(remote.guard(file.era), file.stat.id, lock)
        is_sent = False
        try:
            async with remote.calling(file.node, is_patient=lock.kind == "none"):
                is_sent = True
                state = await remote.metadata.change(change, LockState)
        except OSError as error:
            if error.errno == errno.ENFILE:
                raise OSError(errno.ENOLCK, error.strerror) from error
            if error.errno == errno.EIO and is_sent:
                # The descriptor may have the lock, so `release` starts `_drop_all` only after its close.
                self._holders.setdefault(descriptor, set())
                remote.lose_locks()
            raise
        if state.conflict is None:
            lease = LockLease(state.session, state.found.era)
            self._note(descriptor, lock)
            if remote.lease not in (None, lease):
                remote.lose_locks()
            remote.lease = (remote.lease or lease) if self._held else None
        return state

    def _note(self, descriptor: Descriptor, lock: FileLock) -> None:
        """Enter a lock that was set into the mount's own table."""
        lasting_id = descriptor.file.stat.id
        whole = _whole(lock)
        try:
            self._held.set(lasting_id, lock)
        except TooMany as error:
            raise OSError(errno.ENOLCK, str(error)) from error
        if lock.kind != "none" or descriptor in self._taken:
            with suppress(TooMany):  # only a process, which may unlock through other descriptors, gets so many
                self._taken.setdefault(descriptor, LockTable()).set(lasting_id, lock)
        if lock.kind != "none":
            self._holders.setdefault(descriptor, set()).add(whole)
        elif not self._held.replaced_by(lasting_id, whole):
            for holder, owners in list(self._holders.items()):
                if holder.file.stat.id == lasting_id:
                    owners.discard(whole)
                if not owners and not self._remote.has_lost_locks:
                    del self._holders[holder]

    # --- what a lock shows
    async def _show_newest(self, descriptor: Descriptor, lock: FileLock, seen: Seen) -> list[Node]:
        """Move a descriptor to the version in `seen`. Return the nodes that the kernel must read again.

        A lock of fcntl(2) belongs to a process, so all descriptors of that process move. SQLite counts on that.
        """
        files = self._files
        stat = seen.found.stat
        files.answers.learn(seen, 0.0)  # 0.0: it may drop kept answers, but confirms none
        descriptor.follows_locks = True
        descriptor.is_displaced = False
        if stat is None:
            return []
        movers = []
        for file in files.versions(descriptor.file.era, stat.id):
            for each in file.descriptors:
                is_behind = file.stat.inode != stat.inode
                if (is_behind or each.is_displaced) and (each is descriptor or self._has_same_process(each, lock)):
                    each.is_displaced = False
                    if is_behind:
                        movers.append(each)
        for file in {each.file: None for each in movers}:
            if file.change == "append":
                await files.store_or_discard(file)
            elif file.change == "rewrite" and not file.size:  # `O_TRUNC` came before the store of the last holder
                file.discard()
                await file.store()  # sends nothing after `discard`, but clears `has_changes` of the descriptors
        movers = [each for each in movers if each.file.change is None]  # a rewrite stays, and its store will fail
        if not movers:
            return [descriptor.node] if descriptor.node.size != descriptor.node.longest.file.size else []
        try:
            newest, _ = await files.newest(descriptor.node, needs_content=True)
        except FileNotFoundError:
            return []
        for mover in movers:
            if mover.file is not newest:
                await files.move(mover, newest)
        return list({mover.node: None for mover in movers})

    def _has_same_process(self, descriptor: Descriptor, lock: FileLock) -> bool:
        """Return whether the process that takes `lock` has opened a descriptor. In doubt it has."""
        return not lock.is_flock and self._process_of(descriptor.opener) in (None, lock.process)

    # --- closing
    async def flush(self, handle: int, owner: int, thread: int = 0) -> None:
        """Serve close(2): store the file, and give up all that the closing process has locked in it by fcntl(2)."""
        descriptor = self._files.descriptors[handle]
        try:
            await self._files.flush(handle, thread)
        finally:
            await self._give_up(descriptor, FileLock(owner, "none"))

    async def release(self, handle: int) -> None:
        """Forget a descriptor, and give up the locks that it still has."""
        descriptor = self._files.descriptors[handle]
        self._taken.pop(descriptor, None)  # at once, or two closed descriptors would leave a lock to each other
        for whole in list(self._holders.get(descriptor, ())):
            async with descriptor.file.lock:  # so that no later descriptor locks a byte meanwhile
                for lock in self._not_taken_by_others(descriptor, whole):
                    if self._can_give_up(descriptor, lock):
                        with suppress(OSError):
                            await self._give_up_now(descriptor, lock)
        was_holder = self._holders.pop(descriptor, None) is not None
        if was_holder and self._remote.has_lost_locks:
            await self._discard_drafts_of(descriptor.opener)
        if self._remote.has_lost_locks and not self._holders and self._dropping is None:
            self._dropping = asyncio.create_task(self._drop_all())
        await self._files.release(handle)
        if descriptor.is_locked_out:  # the file may have its content again
            for node in {each.node for each in descriptor.file.descriptors if each.may_read}:
                await self._refresh(node)
        await self.settle()

    def _not_taken_by_others(self, descriptor: Descriptor, whole: FileLock) -> list[FileLock]:
        """Return the parts of `whole` that its owner has not locked through a descriptor that is still open."""
        lasting_id = descriptor.file.stat.id
        versions = self._files.versions(descriptor.file.era, lasting_id)
        tables = [self._taken[each] for file in versions for each in file.descriptors if each in self._taken]
        kept = [lock for table in tables for lock in table.replaced_by(lasting_id, whole)]
        parts = []
        start = 0
        for lock in sorted(kept, key=lambda each: each.start):
            if start < lock.start:
                parts.append(replace(whole, start=start, end=lock.start - 1))
            start = max(start, lock.end + 1)
        return parts if start > LOCK_END else [*parts, replace(whole, start=start)]

    async def settle(self) -> None:
        """Wait a moment for the end of lost locks. A program that has closed its file may change others at once."""
        if self._dropping is not None:
            await asyncio.wait((self._dropping,), timeout=DROP_AGAIN_S)

    async def _discard_drafts_of(self, thread: int) -> None:
        """Discard what the process of a former holder has written. It might be stored once changes work again."""
        process = self._process_of(thread)
        for each in list(self._files.descriptors.values()):
            is_same = each.opener == thread or (process is not None and self._process_of(each.opener) == process)
            if is_same and each.has_changes:
                async with each.file.lock:
                    if each.has_changes and each.file.has_name:
                        self._files.discard(
                            each.file, OSError(errno.EIO, "the program that made them has lost its file locks")
                        )

    async def _drop_all(self) -> None:
        """Let changes work again, once the servers surely have no lock of this mount."""
        remote = self._remote
        is_over = remote.lease is not None and remote.lease != (remote.metadata.session, remote.era)
        while not is_over:
            try:
                async with remote.calling("/"):
                    await remote.metadata.change(DropLocks(Guard()), Done)
                is_over = True
            except OSError:
                await asyncio.sleep(DROP_AGAIN_S)
        self._held.clear()
        remote.lease = None
        remote.has_lost_locks = False
        self._dropping = None

    def stop(self) -> None:
        """End the attempts to give up lost locks. The end of the session does that."""
        if self._dropping is not None:
            self._dropping.cancel()


def _whole(lock: FileLock) -> FileLock:
    """Return the request that gives up all locks of the owner of `lock` in a file."""
    return FileLock(lock.owner, "none", is_flock=lock.is_flock)
