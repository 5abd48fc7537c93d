"""File servers whose disk operations a test can see, and whose readings it can spoil."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from nodes.files.chunks import content_crc
from nodes.files.messages import SMALL_SIZE_MAX, CopyChunk, chunk_id
from tests.nodes.files.servers import CHUNK, NAMES, Stage
from zactor.errors import Corrupt
from zactor.world import Read

A, B, C = NAMES


class WatchedStage(Stage):
    """A stage that notes each disk operation after its start. Each reading passes through `misread`."""

    def __init__(self, servers: int = 1, **settings: Any) -> None:
        super().__init__(servers, **settings)
        self.operations: list[Any] = []
        self.misread: Callable[[Read, bytes], bytes] = lambda _read, content: content
        perform = self.disk.perform

        def watched(operation: Any) -> Any:
            self.operations.append(operation)
            result = perform(operation)
            return self.misread(operation, result) if isinstance(operation, Read) else result

        self.disk.perform = watched  # type: ignore[method-assign]

    def done(self, kind: type, ending: str = "") -> list[Any]:
        """Return the operations of a kind, on the files with this ending."""
        found = [each for each in self.operations if isinstance(each, kind)]
        return [each for each in found if not ending or each.file.endswith(ending)]

    def fill(self, *contents: bytes, name: str = A, first: int = 10) -> list[int]:
        """Store a chunk for each content, small or large, and return their ids."""
        chunks = [chunk_id(first, index) for index in range(len(contents))]
        for chunk, content in zip(chunks, contents, strict=True):
            (self.store if len(content) <= SMALL_SIZE_MAX else self.put)(content, [name], chunk)
        return chunks

    def damage(self, content: bytes, first: int = 10) -> int:
        """Store a chunk, and misread it until the server takes it for damaged. Its bytes on the disk stay right."""
        (chunk,) = self.fill(content, first=first)
        self.misread = lambda _read, found: bytes(len(found))
        with pytest.raises(Corrupt):
            self.read(A, SMALL_SIZE_MAX, chunk)
        self.misread = lambda _read, found: found
        return chunk

    def copying(self, content: bytes, *sources: str, chunk: int = CHUNK) -> CopyChunk:
        return CopyChunk(chunk=chunk, size=len(content), crc=content_crc(content), sources=self.chain(sources))

    def leave_free(self, size: int) -> None:
        """Let the disk have exactly so many free bytes."""
        self.disk.capacity_bytes = sum(map(len, self.disk.files.values())) + size

    def reboot(self, name: str = A) -> None:
        self.kill(name)
        self.restart(name)

    def tend(self, after_s: float = 0.0) -> None:
        """Send a survey after some time, and let the server seal and merge."""
        self.run(after_s)
        self.survey(A)
        self.run(0.1)

    def has_text(self, text: bytes) -> bool:
        return any(text in content for (folder, _), content in self.disk.files.items() if folder == A)
