"""The simulated users of a file system, for trials: they put, get, list, rename and remove a few shared files.

A judge must know which put each read has seen. So every put has a unique size, and the content follows from the size
(`content_of`). A size then names the version, also in a listing, and bytes that do not match their size are damage that
the file system has missed. Each answer also has the file's id (`clients/trial_model.py`). Each user also has private
files, where every change must succeed exactly once.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from hashlib import blake2b
from io import BytesIO
from itertools import repeat

from zactor.actor import on
from zactor.errors import Corrupt, Failure, Overloaded, Refused
from zactor.judges.workload import Workload
from zactor.message import Message, Refs
from zactor.replication.clients.client import OutcomeUnknown
from zactor.replication.messages import WINDOW, EndSession, OpenSession, Query, Renew, Submit

from .clients import slips
from .clients.client import FilesClient
from .clients.sharing_user import SharingUser
from .clients.splicing_user import SplicingUser
from .messages import (
    BLOCK_SIZE,
    AlreadyExists,
    BadCommit,
    BadPath,
    IsAFolder,
    Loop,
    MissingChunk,
    NotAFolder,
    NotEmpty,
    NotFound,
)
from .operations import SetMode, Stat

CLIENTS_MAX = 64
PUTS_MAX = 900
"""How many puts of a client get different sizes. With `CLIENTS_MAX`, the sizes of a class span 57,600 bytes."""

SIZES = (0, 66_000, 200_000, 400_000)
"""The lowest size of each class of puts: a record of a segment; a few blocks; about a frame; several frames.

The last class needs more than a chunk if chunks have at most 384 KiB.
"""

_NOISE = b"".join(blake2b(index.to_bytes(4, "little")).digest() for index in range(2 * BLOCK_SIZE // 64))

TEXTS = ("text-a", "text-b", "text-c")
"""The shared files in the root that users also copy, link and append to. The judge gets their whole content."""

LIVES_LONG_AFTER = 8
"""Every eighth private operation of a client is `_fill_session_window`, which makes more changes than all others."""

FOR_GOOD = 3
"""How many files a client puts at its start and never touches again, in trials with operators."""

AT_ONCE = 64
"""The most changes that `_fill_session_window` begins together."""

BEYOND_WINDOW = 4
"""The most of those changes that find no place in the session's window. They are sent one after another."""

LOOKS = 20
"""How often an unreadable file is tried again before the file counts as lost."""

LOOK_S = 0.5
"""The pause before a retry."""

STALLED_S = 1_000_000.0
"""How long a client that plays dead in a put stays silent: longer than any trial."""

NEVER_OF_ONES_OWN = (NotFound, AlreadyExists, NotEmpty, NotAFolder, IsAFolder, BadPath, Loop, BadCommit)
"""The refusals that cannot occur in a private folder, unless a change was made twice or was lost."""


class DieInPut(Message[None]):
    """A workload's message to itself: begin a put, and fall silent in the middle, as a crashed client does."""

    path: str
    size: int


def content_of(size: int) -> bytes:
    """Return the bytes of the put that has this size. No two blocks are equal, within a put or between puts."""
    return b"".join(map(_block, repeat(size), range(-(-size // BLOCK_SIZE))))[:size]


def _block(size: int, index: int) -> bytes:
    word = (size << 20 | index) * 0x9E3779B97F4A7C15 & 0xFFFFFFFFFFFFFFFF
    start = word >> 48
    return word.to_bytes(8, "little") + _NOISE[start : start + BLOCK_SIZE - 8]


def _id_of(stat: Stat) -> int | None:
    """Return the id of a file for the judge, or None if the replicas have not allowed ids yet."""
    return stat.id or None


class FilesWorkload(Workload):
    """A simulated user of a file system, who shares `folders` folders of two names each with the other users.

    The user rests up to `rest_ms` between two operations. `rewinds`: operators of this trial restore older states. The
    user then never reads private files, which may be gone, and removes a file that has come back without content, as
    the manual advises. `slips`: the user also gives wrong commands, and checks that no file is lost. `shares`: the user
    also copies, links, appends, writes in place and takes snapshots.
    """

    metadata: Refs[Submit | Query | OpenSession | Renew | EndSession]
    folders: int = 3
    rest_ms: int = 100
    rewinds: bool = False
    slips: bool = False
    shares: bool = False

    _late_answers = ("create", "get")
    model = "files.names"

    _origin: int | None = None
    _puts = 0
    _own = 0  # counts the private operations, and makes their paths unique
    _words = 0  # counts what this user has written to `TEXTS`, and makes each word unique

    async def run(self) -> None:
        """Run random operations for ever: mostly puts and gets, and sometimes each of the others."""
        self._files = FilesClient(self, self.metadata)
        sharing = SharingUser(self, self._files, lambda: content_of(self._size()))
        splicing = SplicingUser(self, self._files, lambda: content_of(self._size()))
        await self._make_folders()
        if self.rewinds:
            for _ in range(FOR_GOOD):
                await self._put_permanent_file()
        while True:
            if self._is_replaced:
                self.log.info("group_replaced")
                await self._make_folders()
            dice = self.rng.getrandbits(8)
            folder = f"/{self.rng.getrandbits(16) % self.folders}"
            name, other = ("a", "b") if self.rng.getrandbits(1) else ("b", "a")
            if self.slips and dice < 24:
                await self._slip()
            elif self.shares and not self.rng.getrandbits(2):
                await (sharing.keep_for_good() if self.rewinds else sharing.do_one())
            elif self.shares and not self.rewinds and not self.rng.getrandbits(3):
                await self._use_text()
            elif self.shares and not self.rng.getrandbits(3):
                await splicing.do_one(is_judged=not self.rewinds)
            elif dice < 76:
                await self._put(folder, name)
            elif dice < 90:
                await self._create(folder, name)
            elif dice < 140:
                await self._get(folder, name)
            elif dice < 156:
                await self._read_slowly(folder, name)
            elif dice < 184:
                await self._list(folder)
            elif dice < 216:
                await self._rename(folder, name, other)
            elif dice < 240:
                await self._remove(folder, name)
            elif dice < 246:
                self.tell(self.ref, DieInPut(path=f"{folder}/{name}", size=self._size()))
            elif dice < 248:
                await self._end_session()
            elif self.rewinds:
                await self._put_permanent_file()
            else:
                self._own += 1
                if self._own % LIVES_LONG_AFTER:
                    await self._use_private_folder()
                else:
                    await self._fill_session_window(folder)
            await self.sleep((self.rng.getrandbits(16) * self.rest_ms >> 16) / 1000)

    @property
    def _is_replaced(self) -> bool:
        """Whether the file system was begun again since this user has made the folders. Then any file may be gone."""
        return self._origin != self._files.origin

    async def _make_folders(self) -> None:
        for index in range(self.folders):
            while True:
                try:
                    await self._files.mkdir(f"/{index}", parents=True)
                except Failure:
                    await self.sleep(LOOK_S)
                else:
                    break
            if index == 0:
                self._origin = self._files.origin

    async def _end_session(self) -> None:
        """End the client's session, so that the next operation opens a new session."""
        try:
            await self._files.close()
        except Failure as error:
            self.log.info("session_left", because=str(error))

    # --- operations on the shared files
    async def _put(self, folder: str, name: str) -> None:
        size = self._size()
        operation = self.invoke("put", name, size, key=folder)
        source = BytesIO(content_of(size))
        await self._record(operation, lambda: self._files.put(source, f"{folder}/{name}", size=size))

    async def _create(self, folder: str, name: str) -> None:
        """Put a file only if the name is free, without announcing the size."""
        size = self._size()
        operation = self.invoke("create", name, size, key=folder)
        await self._record(
            operation, lambda: self._files.put(self._pieces(size), f"{folder}/{name}", replace=False), AlreadyExists
        )

    async def _get(self, folder: str, name: str) -> None:
        operation = self.invoke("get", name, key=folder)
        sink = BytesIO()
        try:
            stat = await self._files.get(f"{folder}/{name}", sink)
        except NotFound:
            self.answered(operation, None)
        except (Corrupt, MissingChunk) as error:
            self.failed(operation, error)
            if self.rewinds:
                await self._remove(folder, name)
            else:
                await self._read_again(f"{folder}/{name}", str(error))
        except Failure as error:
            self.failed(operation, error)
        else:
            content = sink.getvalue()
            self._check(f"{folder}/{name}", len(content), 0, len(content), content)
            self.answered(operation, (len(content), _id_of(stat)))

    async def _read_again(self, path: str, because: str) -> None:
        """Retry a file that could not be read. A disk may err once, but a file that stays unreadable is lost."""
        for _ in range(LOOKS):
            await self.sleep(LOOK_S)
            try:
                await self._files.get(path, BytesIO())
            except (Corrupt, MissingChunk):
                continue
            except Failure:
                return
            else:
                return
        self.bad_answer(f"{path} is lost: {because}")

    async def _read_slowly(self, folder: str, name: str) -> None:
        """Read random ranges of an open file, with pauses. All must be of one version, even after a replacement."""
        operation = self.invoke("get", name, key=folder)
        try:
            reader = await self._files.open(f"{folder}/{name}")
        except NotFound:
            self.answered(operation, None)
            return
        except Failure as error:
            self.failed(operation, error)
            return
        whole = reader.stat.size
        self.answered(operation, (whole, _id_of(reader.stat)))
        try:
            for _ in range(1 + self.rng.getrandbits(2)):
                offset = self.rng.getrandbits(24) % (whole + 1)
                size = self.rng.getrandbits(18)
                content = await reader.read(offset, size)
                self._check(f"{folder}/{name}", whole, offset, size, content)
                await self.sleep(self.rng.getrandbits(9) / 1000)
            await reader.close()
        except Failure as error:
            self.log.info("reading_ended", path=f"{folder}/{name}", because=str(error))
            if self.rewinds:  # the reader's pin would keep a file that has come back without content
                with suppress(Failure):
                    await reader.close()

    async def _list(self, folder: str) -> None:
        """List a shared folder. The sizes tell the judge which version each name had at the same moment."""
        operation = self.invoke("list", key=folder)
        try:
            found = [(item.name, item.size, _id_of(item)) async for item in self._files.list(folder)]
        except Failure as error:
            self.failed(operation, error)
        else:
            self.answered(operation, found)

    async def _rename(self, folder: str, name: str, other: str) -> None:
        operation = self.invoke("rename", name, other, key=folder)
        await self._record(operation, lambda: self._files.rename(f"{folder}/{name}", f"{folder}/{other}"), NotFound)

    async def _remove(self, folder: str, name: str) -> None:
        operation = self.invoke("delete", name, key=folder)
        await self._record(operation, lambda: self._files.remove(f"{folder}/{name}"), NotFound)

    async def _use_text(self) -> None:
        """Put, append to, copy, link, rename, remove or read one of the `TEXTS`."""
        files = self._files
        name, other = self.rng.sample(TEXTS, 2)
        self._words += 1
        word = f"{self.number}.{self._words} "
        dice = self.rng.getrandbits(4)
        if dice < 2:
            operation = self.invoke("put", name, word, key="/")
            await self._record(operation, lambda: files.put(word.encode(), f"/{name}"))
        elif dice < 6:
            operation = self.invoke("append", name, word, key="/")
            await self._record(operation, lambda: files.append(word.encode(), f"/{name}"))
        elif dice < 8:
            operation = self.invoke("copy", name, other, key="/")
            await self._record(operation, lambda: files.copy(f"/{name}", f"/{other}"), NotFound)
        elif dice < 10:
            operation = self.invoke("rename", name, other, key="/")
            await self._record(operation, lambda: files.rename(f"/{name}", f"/{other}"), NotFound)
        elif dice < 11:
            operation = self.invoke("delete", name, key="/")
            await self._record(operation, lambda: files.remove(f"/{name}"), NotFound)
        elif dice < 13:
            operation = self.invoke("link", name, other, key="/")
            await self._record(operation, lambda: files.hard_link(f"/{name}", f"/{other}", replace=True), NotFound)
        else:
            await self._get_text(name)

    async def _get_text(self, name: str) -> None:
        operation = self.invoke("get", name, key="/")
        sink = BytesIO()
        try:
            stat = await self._files.get(f"/{name}", sink)
        except NotFound:
            self.answered(operation, None)
        except Failure as error:
            self.failed(operation, error)
        else:
            self.answered(operation, (sink.getvalue().decode(errors="replace"), _id_of(stat), stat.links))

    async def _record(
        self, operation: int, change: Callable[[], Awaitable[Stat | None]], *refusals: type[Refused]
    ) -> None:
        """Make a change, and record its answer: the id of the file that it stored, or True; False for `refusals`."""
        try:
            stat = await change()
        except refusals:
            self.answered(operation, False)
        except OutcomeUnknown as error:
            self.unknown(operation, error)
        except Failure as error:
            self.failed(operation, error)
        else:
            self.answered(operation, True if stat is None else _id_of(stat))

    # --- operations on private files
    async def _use_private_folder(self) -> None:
        """Make, fill, rename and remove a folder that no other client uses.

        Report a refusal as a lost or repeated change.
        """
        first = f"/own-{self.number}-{self._own}"
        try:
            await self._private_folder_steps(first, f"{first}-moved")
        except Refused as error:
            if isinstance(error, NEVER_OF_ONES_OWN) and not self._is_replaced:
                self.bad_answer(f"{first}: nobody else is there, and yet {type(error).__name__}: {error}")
        except Failure as error:
            self.log.info("house_left", path=first, because=str(error))

    async def _slip(self) -> None:
        """Give a wrong command in a private folder. The command must be refused, and no file may be lost."""
        self._own += 1
        top = f"/slip-{self.number}-{self._own}"
        contents = {f"{top}/{folder}/log": content_of(self._size()) for folder in slips.FOLDERS}
        try:
            await slips.prepare(self._files, top, contents)
            name, was_refused = await slips.make_one(self._files, top, self.rng)
            missing = await slips.missing_files(self._files, top, contents)
        except Failure as error:
            self.log.info("slip_left", path=top, because=str(error))
            return
        if self._is_replaced:
            return
        if missing:
            self.bad_answer(f"{name} has lost {', '.join(missing)}")
        elif was_refused:
            self.log.info("slip_refused", slip=name)
        else:
            self.bad_answer(f"{name} was not refused")

    async def _put_permanent_file(self) -> None:
        """Put a file that nobody touches again. The invariants check that the file survives all that operators do."""
        self._own += 1
        size = self._size()
        path = f"/kept-{self.number}-{self._own}"
        try:
            await self._files.put(content_of(size), path, size=size)
        except Failure as error:
            self.log.info("put_left", path=path, because=str(error))

    async def _private_folder_steps(self, first: str, then: str) -> None:
        """Make the folder `first`, fill it, rename it to `then`, read through a link, and remove everything."""
        files = self._files
        size = self._size()
        await files.mkdir(first)
        made = await files.create(f"{first}/file")
        await files.put(BytesIO(content_of(size)), f"{first}/file", size=size)
        await files.symlink(f"{first}/link", "file")
        await files.rename(first, then)
        found = {item.name: item async for item in files.list(then)}
        kinds = {name: item.kind for name, item in found.items()}
        if kinds != {"file": "file", "link": "link"}:
            if not self._is_replaced:
                self.bad_answer(f"{then} has {kinds}, and nobody else was there")
        elif made.id not in (0, found["file"].id):  # 0: the replicas had not allowed ids yet
            self.bad_answer(f"{then}/file had the id {made.id}, and has {found['file'].id} after a put and a rename")
        content = await files.read(f"{then}/link")
        self._check(f"{then}/link", size, 0, size, content)
        for path in (f"{then}/link", f"{then}/file", then):
            await files.remove(path)

    async def _fill_session_window(self, folder: str) -> None:
        """Put a private file, change its mode more often than a session's window has places, and remove the file.

        `Overloaded` counts as a bad answer, since each change is awaited. The changes can take a minute and are not
        judged, so the user lists `folder` between them. That shows the trial that the user is not stuck. A tiny window
        gets smaller rounds, since each change that has to wait for a place can take a second on a slow network.
        """
        path = f"/long-{self.number}-{self._own}"
        at_once = min(AT_ONCE, WINDOW + BEYOND_WINDOW)
        try:
            await self._files.put(self._pieces(SIZES[2]), path)
            for _ in range(0, WINDOW + at_once, at_once):
                in_flight = []
                for mode in range(at_once):
                    in_flight.append(self._files.change((SetMode(path, mode),)))
                    await self.sleep(0)  # else the client would send all changes in a single request
                for change in in_flight:
                    await change
                await self._list(folder)
            await self._files.remove(path)
        except Overloaded as error:
            self.bad_answer(f"{path}: all that was begun is awaited, and yet: {error}")
        except Failure as error:
            self.log.info("long_life_left", path=path, because=str(error))

    @on(interleave=True)
    async def die_in_put(self, message: DieInPut) -> None:
        """Begin a put with a separate client, which stalls after two thirds of the bytes. The put must never end."""
        dying = FilesClient(self, self.metadata)
        try:
            await dying.put(self._pieces(message.size, message.size * 2 // 3), message.path, size=message.size)
        except Failure as error:
            self.log.info("dying_put_failed", because=str(error))
        else:
            self.bad_answer(f"a put of {message.size} bytes to {message.path} was done, and it never came to its end")

    async def _pieces(self, size: int, stop_at: int | None = None) -> AsyncIterator[bytes]:
        """Yield the content of a put in pieces. With `stop_at`, stall for ever after that many bytes."""
        content = content_of(size)
        end = size if stop_at is None else stop_at
        for start in range(0, end, 100_000):
            yield content[start : min(start + 100_000, end)]
        if stop_at is not None:
            await self.sleep(STALLED_S)

    # --- sizes and contents
    def _size(self) -> int:
        """Return a size for the next put that no other client uses, and this client only after `PUTS_MAX` puts."""
        self._puts += 1
        dice = self.rng.getrandbits(5)
        if dice == 0:
            base = SIZES[3]
        elif dice < 3:
            base = SIZES[2]
        elif dice < 9:
            base = SIZES[1]
        else:
            base = SIZES[0]
        return base + self._puts % PUTS_MAX * CLIENTS_MAX + self.number

    def _check(self, path: str, whole: int, offset: int, size: int, content: bytes) -> None:
        """Report a bad answer unless `content` is the requested range of the put whose size is `whole`."""
        expected = content_of(whole)[offset : offset + size]
        if content != expected:
            self.bad_answer(f"{path}: {len(content)} bytes at {offset} of {whole} that nobody put")
