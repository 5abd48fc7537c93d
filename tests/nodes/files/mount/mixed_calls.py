"""Several processes mix plain calls, mappings, truncations and renames on the same files of one folder.

    python -m tests.nodes.files.mount.mixed_calls FOLDER SEED STEPS

Each worker owns some slices of each file, whose borders lie within pages, and checks all that it reads there. The last
worker also owns the ends of the files, and their names. So the outcome does not depend on the order of the workers: the
program prints the same checksums on each file system that works as a local disk does.
"""

from __future__ import annotations

import fcntl
import mmap
import multiprocessing
import os
import sys
import zlib
from pathlib import Path
from random import Random

WORKERS = 4
FILES = 2
SLICE_SIZES = (1, 700, 3_001, 9_000, 40_003, 300_007)
FIXED_SIZE = WORKERS * sum(SLICE_SIZES)
TAIL_SIZE_MAX = 20_000
SOURCE = Random(0).randbytes(max(SLICE_SIZES))


def slices_of(worker: int) -> list[range]:
    """Return the bytes that a worker owns in each file."""
    found = []
    start = 0
    for size in SLICE_SIZES:
        found.append(range(start + worker * size, start + (worker + 1) * size))
        start += WORKERS * size
    return found


class SharedFile:
    """One file as one worker has it open, and the bytes that the worker expects in its own slices."""

    def __init__(self, path: Path, early_writer: int | None) -> None:
        self.path = path  # a name that stays
        self.early_writer = early_writer  # only for writing, and opened before any other descriptor
        self.descriptor = os.open(path, os.O_RDWR)
        self.mapping = mmap.mmap(self.descriptor, FIXED_SIZE)
        self.expected = bytearray(FIXED_SIZE)
        self.moving_name = path.with_suffix(".0")


class Worker:
    def __init__(self, folder: Path, number: int, seed: int, early_writers: dict[int, int]) -> None:
        self.rng = Random(f"{seed} {number}")
        self.slices = slices_of(number)
        self.files = [SharedFile(folder / str(index), early_writers.get(index)) for index in range(FILES)]
        self.source = os.open(folder / "source", os.O_RDONLY)
        self.verbs = [self.write, self.write, self.write, self.check, self.check, self.sync, self.map_again]
        if number == WORKERS - 1:
            self.verbs += [self.change_end, self.rename]

    def run(self, steps: int) -> None:
        for _ in range(steps):
            file = self.rng.choice(self.files)
            owned = self.rng.choice(self.slices)
            start = self.rng.choice((owned.start, self.rng.choice(owned)))
            end = self.rng.choice((owned.stop, self.rng.randint(start + 1, owned.stop)))
            self.rng.choice(self.verbs)(file, start, end)
        for file in self.files:
            for owned in self.slices:
                self.check(file, owned.start, owned.stop)
            file.mapping.close()
            os.close(file.descriptor)

    def write(self, file: SharedFile, start: int, end: int) -> None:
        at = self.rng.randint(0, len(SOURCE) - (end - start))
        content = SOURCE[at : at + end - start]
        how = self.rng.choice(("pwrite", "early writer", "new writer", "mapping", "read into the mapping"))
        if how == "pwrite":
            assert os.pwrite(file.descriptor, content, start) == len(content)
        elif how == "early writer":
            assert os.pwrite(file.early_writer or file.descriptor, content, start) == len(content)
        elif how == "new writer":
            writer = os.open(file.path, os.O_WRONLY)
            assert os.pwrite(writer, content, start) == len(content)
            os.close(writer)
        elif how == "mapping":
            file.mapping[start:end] = content
        else:
            with memoryview(file.mapping)[start:end] as target:
                assert os.preadv(self.source, [target], at) == len(content)
        file.expected[start:end] = content
        if self.rng.random() < 0.5:
            self.check(file, start, end, f"after a write by {how}")

    def check(self, file: SharedFile, start: int, end: int, when: str = "later") -> None:
        how = self.rng.choice(("pread", "mapping", "new reader", "new mapping"))
        if how == "pread":
            found = os.pread(file.descriptor, end - start, start)
        elif how == "mapping":
            found = file.mapping[start:end]
        else:
            with file.path.open("rb") as reader:
                if how == "new reader":
                    found = os.pread(reader.fileno(), end - start, start)
                else:
                    with mmap.mmap(reader.fileno(), FIXED_SIZE, access=mmap.ACCESS_READ) as mapping:
                        found = mapping[start:end]
        is_right = found == file.expected[start:end]
        assert is_right, f"{how} gives wrong bytes from {start} to {end} of {file.path}, {when}"

    def sync(self, file: SharedFile, start: int, end: int) -> None:
        how = self.rng.choice(("msync", "fsync", "lock", "stat", "utime"))
        if how == "msync":
            file.mapping.flush()
        elif how == "fsync":
            os.fsync(file.descriptor)
        elif how == "lock":
            fcntl.lockf(file.descriptor, fcntl.LOCK_EX, end - start, start)
            self.write(file, start, end)
            fcntl.lockf(file.descriptor, fcntl.LOCK_UN, end - start, start)
        elif how == "stat":
            assert file.path.stat().st_size >= FIXED_SIZE
        else:
            os.utime(file.path)

    def map_again(self, file: SharedFile, _start: int, _end: int) -> None:
        file.mapping.close()
        os.close(file.descriptor)
        file.descriptor = os.open(file.path, os.O_RDWR)
        file.mapping = mmap.mmap(file.descriptor, FIXED_SIZE)

    def change_end(self, file: SharedFile, _start: int, _end: int) -> None:
        content = self.rng.randbytes(self.rng.randint(1, 5_000))
        size = FIXED_SIZE + self.rng.randint(0, TAIL_SIZE_MAX)
        how = self.rng.choice(("ftruncate", "truncate", "pwrite", "append"))
        if how in ("ftruncate", "truncate"):
            os.truncate(file.descriptor if how == "ftruncate" else file.path, size)
            file.expected = file.expected[:size].ljust(size, b"\0")
        elif how == "pwrite":
            os.pwrite(file.descriptor, content, size)
            file.expected = file.expected.ljust(size, b"\0")
            file.expected[size : size + len(content)] = content
        else:
            with file.path.open("ab") as log:
                log.write(content)
            file.expected += content
        size = len(file.expected)
        assert os.fstat(file.descriptor).st_size == size, f"{file.path} has the wrong size after {how}"
        with mmap.mmap(file.descriptor, size) as whole:
            for found in (whole[FIXED_SIZE:], os.pread(file.descriptor, size, FIXED_SIZE)):
                is_right = found == file.expected[FIXED_SIZE:]
                assert is_right, f"{file.path} has the wrong end after {how}"
            if size > FIXED_SIZE:
                whole[size - 1] = file.expected[size - 1] = self.rng.randrange(2)

    def rename(self, file: SharedFile, _start: int, _end: int) -> None:
        file.moving_name = file.moving_name.rename(file.path.with_suffix(f".{self.rng.randrange(9)}"))


def work(folder: Path, number: int, seed: int, steps: int, early_writers: dict[int, int]) -> None:
    Worker(folder, number, seed, early_writers).run(steps)


def main(folder: Path, seed: int, steps: int) -> None:
    folder.mkdir()
    (folder / "source").write_bytes(SOURCE)
    for index in range(FILES):
        (folder / str(index)).write_bytes(bytes(FIXED_SIZE))
        os.link(folder / str(index), folder / f"{index}.0")
    early_writers = {index: os.open(folder / str(index), os.O_WRONLY) for index in range(FILES)}
    context = multiprocessing.get_context("fork")
    workers = [context.Process(target=work, args=(folder, each, seed, steps, early_writers)) for each in range(WORKERS)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    for writer in early_writers.values():
        os.close(writer)
    if any(worker.exitcode for worker in workers):
        sys.exit(f"the workers have ended with {[worker.exitcode for worker in workers]}")
    for path in sorted(folder.iterdir()):
        print(path.name, zlib.crc32(path.read_bytes()))


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]))
