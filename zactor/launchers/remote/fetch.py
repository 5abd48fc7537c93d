"""Fetches the logs, recordings and vital signs of a run from other hosts into the run's folder on this computer.

The request has the checksums of the blocks that are here, and the answer has only the blocks that differ. So all
commands that read a run's folder also work with several hosts, and a second fetch costs little.

    python -m zactor.launchers.hand NAME FOLDER --files    reads one request, and writes the answer
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO

import msgspec

from zactor.errors import UserError
from zactor.launchers.remote import ssh
from zactor.launchers.remote.connection import words_for
from zactor.launchers.remote.protocol import FILES
from zactor.live.home.runfiles import folder_identity
from zactor.recording import vitals
from zactor.topology.model import Host, Topology

BLOCK_BYTES = 1 << 20
SUFFIXES = LOG, RECORDING, VITALS = ".jsonl", ".rec", vitals.SUFFIX

OWN = "@launcher"
"""The prefix of a launcher's log file. Several hosts may have such a log, all with the same name."""


class FetchRequest(msgspec.Struct, frozen=True):
    """A request for the files of a run. `known` has the checksums of the blocks that the requester has, by file.

    `folder` identifies the requester's own folder of the run, since an ssh may lead back to that folder.
    """

    run: str
    known: dict[str, list[str]]
    only_logs: bool = False
    folder: str = ""
    with_vitals: bool = True  # a host of 0.9.0 sends the vital signs only on request


class FilePart(msgspec.Struct, frozen=True):
    """The header of a block in the answer: `length` bytes follow, for `offset` in a file of `size` bytes."""

    name: str
    size: int
    offset: int
    length: int


_decode_request = msgspec.json.Decoder(FetchRequest).decode
_decode_part = msgspec.json.Decoder(FilePart).decode


def answer(folder: Path, request: bytes, out: IO[bytes]) -> None:
    """Write the blocks of a run's folder that the requester does not have."""
    wanted = _decode_request(request)
    if Path(wanted.run).name != wanted.run:
        raise UserError(f"{wanted.run!r} is not the name of a run")
    if wanted.folder and wanted.folder == folder_identity(folder / "runs" / wanted.run):
        return
    for path in sorted(_files(folder / "runs" / wanted.run, wanted.only_logs)):
        known = wanted.known.get(path.name, [])
        size = path.stat().st_size
        for index, block in enumerate(_blocks(path)):
            if known[index : index + 1] != [_digest(block)]:
                part = FilePart(path.name, size, index * BLOCK_BYTES, len(block))
                out.write(msgspec.json.encode(part) + b"\n" + block)
    out.flush()


def fetch(topology: Topology, own: Path, run: Path, *, only_logs: bool = False) -> dict[str, str]:
    """Fetch the files of a run from all hosts into the folder `run`. Return the hosts that failed, with the reasons.

    `own` is the folder where this computer keeps its topologies.
    """

    def ask(name: str, host: Host) -> str:
        words = words_for(host, topology.name, own, FILES)
        if words[-3:] == [topology.name, str(own), FILES]:
            return ""  # the run's folder itself
        return _fetch_from(words, run, name, known, only_logs)

    with ThreadPoolExecutor(max_workers=len(topology.hosts) or 1) as pool, _alone(run):
        known = {path.name: [_digest(block) for block in _blocks(path)] for path in _files(run, only_logs)}
        answers = pool.map(ask, topology.hosts.keys(), topology.hosts.values())
        return {host: because for host, because in zip(topology.hosts, answers, strict=True) if because}


@contextlib.contextmanager
def _alone(run: Path) -> Iterator[None]:
    """Lock the folder against other fetches, whose older blocks could replace newer blocks."""
    folder = os.open(run, os.O_RDONLY)
    try:
        with contextlib.suppress(OSError):  # a file system without locks
            fcntl.flock(folder, fcntl.LOCK_EX)
        yield
    finally:
        os.close(folder)


def _fetch_from(words: list[str], run: Path, host: str, known: dict[str, list[str]], only_logs: bool = False) -> str:
    """Fetch the files of one host. Return why that failed, or ""."""
    there = {_there(name, host): blocks for name, blocks in known.items()}
    try:
        pipes = ssh.HostPipes(words)
    except UserError as problem:
        return str(problem)
    with contextlib.closing(pipes):
        with contextlib.suppress(BrokenPipeError), pipes.sink:  # the other side says why it has ended
            request = FetchRequest(run.name, there, only_logs, folder_identity(run))
            pipes.sink.write(msgspec.json.encode(request) + b"\n")
        try:
            for line in pipes.source:
                part = _decode_part(line)
                _keep(run / _here(part.name, host), part, pipes.source.read(part.length))
        except (msgspec.MsgspecError, ValueError, OSError) as problem:
            pipes.process.kill()
            return str(problem)
        because = pipes.failure()
    return because if pipes.process.returncode else ""


def _keep(path: Path, part: FilePart, block: bytes) -> None:
    """Write a block to its place in a file. Raises `ValueError` for a short block, or a file that no run has.

    A local file that is longer than the host's is begun again.
    """
    if path.suffix not in SUFFIXES or len(block) != part.length:
        raise ValueError(f"the file {part.name!r} arrived incomplete, or is not a type of file that a run writes")
    if path.exists() and path.stat().st_size > part.size:
        path.unlink()  # a new file: readers of the old file must not find other content there
    with os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600), "r+b") as file:
        file.seek(part.offset)
        file.write(block)


def _here(name: str, host: str) -> str:
    """Return the local name for a host's file. Folders are stripped, so that the file stays in the run's folder."""
    name = os.path.basename(name)
    return f"{OWN}.{host}{name.removeprefix(OWN)}" if name.startswith(OWN) else name


def _there(name: str, host: str) -> str:
    """Return the name that a local file has on a host."""
    return name.replace(f"{OWN}.{host}.", f"{OWN}.")


def _files(folder: Path, only_logs: bool) -> list[Path]:
    is_wanted = {LOG: True, RECORDING: not only_logs, VITALS: not only_logs}
    return [path for path in folder.glob("*") if is_wanted.get(path.suffix)]


def _blocks(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        while block := file.read(BLOCK_BYTES):
            yield block


def _digest(block: bytes) -> str:
    return hashlib.blake2b(block, digest_size=16).hexdigest()


def main(folder: Path) -> None:
    """Read a `FetchRequest` from standard input, and write the missing blocks of the run's files to standard output."""
    answer(folder, sys.stdin.buffer.readline(), sys.stdout.buffer)
