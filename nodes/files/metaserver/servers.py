"""The namespace's table of file servers: which are up, how much free space each has, and which chunks each should have.

Each server gets a permanent number, and the records of files store that number instead of the name.

A server reports its free space only every few seconds, and puts in between must not overfill the server. So the table
subtracts the space that open puts have reserved, and the bytes that were committed since the report.

The chunks that a server should have are summed up in a digest for each bucket: the XOR of `held_digest`. Every change
updates the digests, so a survey compares 64 numbers instead of all chunks.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from ..messages import BUCKETS, NoRoom, NotFound, WrongVolume, chunk_id, held_digest
from ..operations import Drain, Report, ServerSpace
from .placement import ServerCandidate, choose, footprint, lot_of
from .tables import StoredChunk

LISTED_MAX = 8
"""The most file servers that a list in an error names."""


class ServerRecord(msgspec.Struct, array_like=True):
    """The stored record of a file server: its last `Report`, and its state since."""

    name: str
    store: int  # the number that identifies the server's folder
    zone: str
    capacity: int
    used: int
    room: int
    is_up: bool = True
    fresh: int = 0  # the bytes that were committed to the server since the report
    is_leaving: bool = False  # the server is being drained, and gets nothing new


class ServerLoad(msgspec.Struct):
    """The totals of a file server that follow from open puts and from files. No snapshot stores these totals."""

    reserved: int  # bytes, for open puts
    chunks: int  # how many chunks the server should have
    digests: list[int]  # of those chunks, by bucket


class ServerTable:
    """All file servers that have ever reported. A server's number is its index in `table` and in `loads`."""

    def __init__(self, table: Iterable[ServerRecord] = ()) -> None:
        self.table = list(table)
        self.together_count = 0
        """How many chunks were committed with two copies in a zone while another zone got none. Not in snapshots."""
        self.placements: dict[tuple[int, ...], int] = {}
        """The number of chunks on each combination of servers. Like `loads`, this follows from the files."""
        self.stored = 0
        """The bytes of all chunks, without their further copies. This also follows from the files."""
        self.loads = [ServerLoad(0, 0, [0] * BUCKETS) for _ in self.table]
        self.numbers = {server.name: number for number, server in enumerate(self.table)}

    # --- the servers and their states
    def report(self, report: Report) -> None:
        """Add or update a server from its report, and mark the server as up.

        Raises `WrongVolume` if the server has the folder of another server, or an unknown folder that is not empty.
        """
        number = self.numbers.get(report.server)
        for other, server in enumerate(self.table):
            if server.store == report.store and other != number:
                raise WrongVolume(
                    f"the file server {report.server} was started with the wrong data folder. That folder (id "
                    f"{report.store:#x}) belongs to {server.name}. Give each server its original folder"
                )
            if server.store != report.store and other == number and report.used:
                raise WrongVolume(
                    f"the file server {report.server} was started with the wrong data folder. That folder has the id "
                    f"{report.store:#x} instead of {server.store:#x}; give the server its original folder, or an "
                    "empty one"
                )
        known = ServerRecord(report.server, report.store, report.zone, report.capacity, report.used, report.room)
        if number is not None:
            known.is_leaving = self.table[number].is_leaving
            self.table[number] = known
            return
        self.numbers[report.server] = len(self.table)
        self.table.append(known)
        self.loads.append(ServerLoad(0, 0, [0] * BUCKETS))

    def lost(self, name: str) -> None:
        """Mark a server as down, so that the server gets no new chunk. Raises `NotFound`."""
        self.table[self.number(name)].is_up = False

    def drain(self, drain: Drain) -> None:
        """Mark a server as leaving, or as staying after all. Raises `NotFound`."""
        self.table[self.number(drain.server)].is_leaving = drain.is_leaving

    def mark_all_down(self) -> None:
        """Mark all servers as down, until each reports to the new leader."""
        for server in self.table:
            server.is_up = False

    def number(self, name: str) -> int:
        """Return the number of the server with this name. Raises `NotFound` if that server has never reported."""
        number = self.numbers.get(name)
        if number is None:
            raise NotFound(f"there is no file server {name}, or it has never connected")
        return number

    def record(self, name: str) -> ServerRecord | None:
        """Return the record of the server with this name, or None if that server has never reported."""
        number = self.numbers.get(name)
        return None if number is None else self.table[number]

    def names(self, numbers: Iterable[int]) -> tuple[str, ...]:
        """Return the names of the servers with these numbers, in the same order."""
        table = self.table
        return tuple([table[number].name for number in numbers])

    def up(self, numbers: Iterable[int]) -> list[int]:
        """Return the numbers, among the given, of the servers that are up."""
        return [number for number in numbers if self.table[number].is_up]

    # --- free space
    def free(self, number: int) -> int:
        """Return the bytes that can still be reserved on a server: 0 if the server is leaving."""
        server = self.table[number]
        if server.is_leaving:
            return 0
        return max(0, server.room - self.loads[number].reserved - server.fresh)

    def place(self, chunk: int, room: int, count: int, have: Sequence[int], avoid: Iterable[int]) -> tuple[int, ...]:
        """Choose `count` more servers for a chunk, and return their numbers. Reserves nothing. Raises `NoRoom`.

        Each is up, has `room` free bytes, and is not in `avoid`. `have` lists the servers that keep a copy already,
        whose zones are avoided.
        """
        unfit = {*have, *avoid}
        candidates = [
            ServerCandidate(number, server.zone, self.free(number))
            for number, server in enumerate(self.table)
            if server.is_up and number not in unfit and self.free(number) >= room
        ]
        chosen = choose(candidates, count, lot_of(chunk, room), [self.table[number].zone for number in have])
        if len(chosen) < count:
            raise self.no_room(count, room)
        return chosen

    def place_copy(self, chunk: int, size: int, have: Sequence[str]) -> str | None:
        """Choose a server for another copy of a chunk that is on `have`; None if no server fits. Reserves nothing."""
        numbers = [self.numbers[name] for name in have if name in self.numbers]
        try:
            (chosen,) = self.place(chunk, footprint(size), 1, numbers, ())
        except NoRoom:
            return None
        return self.table[chosen].name

    def no_room(self, count: int, size: int) -> NoRoom:
        """Return the error for `count` copies of `size` bytes that have no place, with the state of each server."""
        lost = [server.name for server in self.table if not server.is_up]
        leaving = [server.name for server in self.table if server.is_up and server.is_leaving]
        rooms = [
            f"{server.name} {self.free(number)}"
            for number, server in enumerate(self.table)
            if server.is_up and not server.is_leaving
        ]
        text = f"{count} file servers with {size} free bytes are needed; free: {_listed(rooms)}; lost: {_listed(lost)}"
        if leaving:
            text += f"; leaving: {_listed(leaving)}"
        return NoRoom(text)

    def reserve(self, numbers: Iterable[int], size: int) -> None:
        """Reserve `size` bytes on each of these servers. A negative size releases a reservation."""
        for number in numbers:
            self.loads[number].reserved += size

    # --- the chunks that each server should have
    def expected(self, name: str) -> tuple[int, ...]:
        """Return the digests, by bucket, that a server reports if it has exactly the chunks that it should have."""
        number = self.numbers.get(name)
        return tuple(self.loads[number].digests) if number is not None else (0,) * BUCKETS

    def expect(self, inode: int, chunks: Iterable[StoredChunk], sign: int, first: int = 0) -> None:
        """Add chunks to the totals and digests of their servers (`sign` 1), or take the chunks out (`sign` -1).

        The chunks are consecutive chunks of the file `inode`, from the index `first` on.
        """
        bucket = inode % BUCKETS
        chunk = chunk_id(inode, first)
        for stored in chunks:
            digest = held_digest(chunk, stored.size, stored.crc)
            chunk += 1
            if not stored.servers:  # it was freed
                continue
            self.stored += sign * stored.size
            count = self.placements.pop(stored.servers, 0) + sign
            if count:
                self.placements[stored.servers] = count
            for number in stored.servers:
                load = self.loads[number]
                load.digests[bucket] ^= digest
                load.chunks += sign

    def committed(self, chunks: Iterable[StoredChunk]) -> None:
        """Subtract new copies from the free space that their servers have reported, and count badly spread chunks."""
        for stored in chunks:
            zones = {self.table[number].zone for number in stored.servers}
            if len(zones) < len(stored.servers) and any(server.zone not in zones for server in self.table):
                self.together_count += 1
            for number in stored.servers:
                self.table[number].fresh += footprint(stored.size)

    def space(self) -> tuple[ServerSpace, ...]:
        """Return the state and the space of each server, in the form for clients."""
        return tuple(
            ServerSpace(
                server=server.name,
                zone=server.zone,
                is_up=server.is_up,
                capacity=server.capacity,
                used=server.used + server.fresh,
                reserved=load.reserved,
                room=self.free(number) if server.is_up else 0,
                chunks=load.chunks,
                is_leaving=server.is_leaving,
            )
            for number, (server, load) in enumerate(zip(self.table, self.loads, strict=True))
        )


def _listed(texts: list[str]) -> str:
    """Join up to `LISTED_MAX` texts with commas, and count the rest. An empty list is "none"."""
    more = [f"and {len(texts) - LISTED_MAX} more"] if len(texts) > LISTED_MAX else []
    return ", ".join(texts[:LISTED_MAX] + more) or "none"
