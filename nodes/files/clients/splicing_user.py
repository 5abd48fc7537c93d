"""The writes in place of a simulated user, for trials. `workload.py` calls them among its operations.

The user splices as a mount does. All users change a few shared texts, each time against the version that they have
read, and the model `files.names` judges those. Each user also lives through a private story, in which a file of several
chunks is overwritten, cut and grown while it is joined, copied, linked and read.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from io import BytesIO
from typing import TYPE_CHECKING, NamedTuple

from zactor.errors import Failure
from zactor.replication.clients.client import OutcomeUnknown

from ..messages import BadCommit, NotFound, OtherVersion, Replaced
from ..operations import Guard, Settings, Span, SpliceFile, Stat
from .client import FilesClient, IdClient

if TYPE_CHECKING:
    from zactor.judges.workload import Workload

TEXTS = ("spliced-a", "spliced-b")
"""The shared files. They are never renamed, so a name leads to the id that was read under it, or to a later file."""

KEY = "spliced"
"""The key under which the judge has the `TEXTS`, as a folder of their own."""

STORY_SPLICES = 4

PAUSES_S = (0.0, 0.0, 1.25, 1.5)
"""The pauses between the splices of a story. A join begins 1.25 to 1.5 s after a change."""


class TrialSplice(NamedTuple):
    """A change of a file: it is cut to `kept_size`, grows to `size`, and gets each of `writes` at its start."""

    kept_size: int
    size: int
    writes: Sequence[tuple[int, bytes]]

    def applied(self, old: bytes) -> bytes:
        """Return what the change makes of a content."""
        content = bytearray(old[: self.kept_size].ljust(self.size, b"\0"))
        for start, piece in self.writes:
            content[start : start + len(piece)] = piece
        return bytes(content)

    async def store(self, files: FilesClient, old: Stat) -> Stat:
        """Make the change to the version `old`."""
        spans = tuple([Span(start, len(piece)) for start, piece in self.writes])
        change = SpliceFile(Guard(), old.id, None, Settings(), old.inode, None, False, self.kept_size, self.size, spans)
        content = b"".join([piece for _, piece in self.writes])
        return await IdClient(files).store(content, len(content), change, Guard, lambda _done: None)


class SplicingUser:
    """The writes in place of one workload. `new_content` returns bytes that no other put has."""

    def __init__(self, workload: Workload, files: FilesClient, new_content: Callable[[], bytes]) -> None:
        self._workload = workload
        self._files = files
        self._new_content = new_content
        self._count = 0  # of this user's operations; makes words and paths unique

    async def do_one(self, *, is_judged: bool) -> None:
        """Change a shared text, or sometimes live through a story. Where states are restored, leave a spliced file."""
        self._count += 1
        origin = self._files.origin
        path = f"/spliced-{self._workload.number}-{self._count}"
        try:
            if not await IdClient(self._files).metadata.has_format():
                return
            if not is_judged:
                await self._leave_file(path)
            elif self._workload.rng.getrandbits(3):
                await self._change_text()
            else:
                await self._story(path)
        except (NotFound, OtherVersion, BadCommit) as error:
            if is_judged and origin == self._files.origin:
                self._workload.bad_answer(f"nobody else changes {path}, and yet {type(error).__name__}: {error}")
        except Failure as error:
            self._workload.log.info("splicing_left", because=str(error))

    def _draw(self, old_size: int, pieces: Sequence[bytes]) -> TrialSplice:
        """Return a random change that writes some of these pieces, and may cut the file or leave holes."""
        rng = self._workload.rng
        kept_size = old_size if rng.getrandbits(2) else rng.randint(old_size // 2, old_size)
        writes = []
        end = 0
        for piece in pieces[: rng.getrandbits(2)]:
            start = end + rng.randint(0, old_size // 2 + 2)
            writes.append((start, piece))
            end = start + len(piece)
        return TrialSplice(kept_size, max(kept_size, end) + rng.choice((0, 0, 0, 1 + old_size // 16)), writes)

    # --- the shared texts
    async def _change_text(self) -> None:
        """Read a text, and then splice it. Sometimes put it anew, so that it stays short."""
        workload = self._workload
        name = workload.rng.choice(TEXTS)
        word = f"<{workload.number}.{self._count}>"
        found = await self._get_text(name)
        if found is None or len(found[1]) > 200 or not workload.rng.getrandbits(4):
            operation = workload.invoke("put", name, word * 4, key=KEY)
            storing = self._files.put(word.encode() * 4, f"/{name}")
        else:
            stat, old = found
            splice = self._draw(len(old), [word.encode()] * 2)
            writes = tuple([(start, word) for start, _ in splice.writes])
            operation = workload.invoke("splice", name, old, splice.kept_size, splice.size, writes, key=KEY)
            storing = splice.store(self._files, stat)
        try:
            workload.answered(operation, (await storing).id or None)
        except (OtherVersion, NotFound):
            workload.answered(operation, False)
        except OutcomeUnknown as error:
            workload.unknown(operation, error)
        except Failure as error:
            workload.failed(operation, error)

    async def _get_text(self, name: str) -> tuple[Stat, str] | None:
        operation = self._workload.invoke("get", name, key=KEY)
        sink = BytesIO()
        try:
            stat = await self._files.get(f"/{name}", sink)
        except NotFound:
            self._workload.answered(operation, None)
            return None
        except Failure as error:
            self._workload.failed(operation, error)
            raise
        text = sink.getvalue().decode(errors="replace")
        self._workload.answered(operation, (text, stat.id or None))
        return stat, text

    # --- private files
    async def _leave_file(self, path: str) -> None:
        """Make a file with ranges that nobody touches again, unless this user has made some.

        A recovery may roll back the splice, or the join after it. The file then needs its old chunks again. So the user
        copies each version, which keeps those chunks from being deleted.
        """
        if self._count <= 2:
            stat = await self._files.put(self._new_content(), path)
            await self._files.copy(path, f"{path}-whole")
            await self._draw(stat.size, [self._new_content()]).store(self._files, stat)
            await self._files.copy(path, f"{path}-ranges")

    async def _story(self, path: str) -> None:
        """Splice a file a few times. A copy and a reader from the middle of that must keep their versions.

        A hard link must follow each splice, and keep the content when the first name has gone.
        """
        files = self._files
        rng = self._workload.rng
        content = self._new_content() * rng.choice((1, 1, 3))
        stat = await files.put(content, path)
        stat, content = await self._splice(path, stat, content)
        copied = content
        await files.copy(path, f"{path}-copy")
        await files.hard_link(path, f"{path}-link")
        async with await files.open(path) as reader:
            for _ in range(STORY_SPLICES):
                await self._workload.sleep(rng.choice(PAUSES_S))
                stat, content = await self._splice(path, stat, content)
            self._expect(f"{path}-copy", await files.read(f"{path}-copy"), copied)
            await files.remove(f"{path}-copy")
            self._expect(path, await files.read(path), content)
            await files.remove(path)
            self._expect(f"{path}-link", await files.read(f"{path}-link"), content)
            await files.remove(f"{path}-link")
            try:
                self._expect(path, await reader.read(0, len(copied)), copied)
            except Replaced:  # the pin has ended with the session
                return
        self._workload.log.info("splices_read")

    async def _splice(self, path: str, stat: Stat, content: bytes) -> tuple[Stat, bytes]:
        splice = self._draw(len(content), [self._new_content(), self._new_content()[:99]])
        stored = await splice.store(self._files, stat)
        if stored.size != splice.size or stored.origin == stat.origin:
            self._workload.bad_answer(f"{path} was {stat}, and a splice to {splice.size} bytes has made it {stored}")
        return stored, splice.applied(content)

    def _expect(self, path: str, found: bytes, expected: bytes) -> None:
        if found != expected:
            self._workload.bad_answer(f"{path}: {len(found)} bytes that are not the {len(expected)} that were written")
