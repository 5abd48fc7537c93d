"""Programs that use the kernel's page cache on the mounts `a` and `b` of one file system, in the current folder.

`test_mounted_pages.py` runs this file with pytest. The mount `c` has `--no-shared-mmap`.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
import shutil
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

ROWS = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 200) SELECT n, zeroblob(500) FROM c"


@pytest.fixture
def both():
    """The same new folder on each mount."""
    name = Path(tempfile.mkdtemp(dir="a")).name
    return Path("a", name), Path("b", name)


def connect(path, mmap_size=0, mode="rwc"):
    database = sqlite3.connect(f"file:{path}?mode={mode}", 60, isolation_level=None, uri=True)
    database.execute(f"PRAGMA mmap_size={mmap_size}")
    return closing(database)


def total(database):
    return database.execute("SELECT sum(n) FROM items").fetchone()[0]


def elsewhere(program, *arguments):
    return subprocess.Popen([sys.executable, "-S", "-c", program, *map(str, arguments)], 0, stdin=-1, stdout=-1)


READER = """
import os, sys, zlib
file = open(sys.argv[1], sys.argv[2], 0)
first = zlib.crc32(file.read())
print(flush=True)
for _ in sys.stdin:
    print(zlib.crc32(os.pread(file.fileno(), 1 << 24, 0)) == first, flush=True)
"""


# --- what a lock shows, and what a reader without one keeps
@pytest.mark.parametrize("mmap_size", [0, 1 << 28])
@pytest.mark.parametrize(
    ("mode", "reader_mode", "opens"),
    [("rw", "rb", "first"), ("rw", "rb", "second"), ("rw", "rb", "last"), ("rw", "r+b", "last"), ("ro", "rb", "last")],
)
def test_sqlite_gets_fresh_pages_beside_a_reader_that_keeps_its_version(both, mmap_size, mode, reader_mode, opens):
    a, b = both
    with connect(b / "db") as other:
        other.execute(f"CREATE TABLE items AS {ROWS}")
        readers = []

        def open_reader(moment):
            if moment == opens:
                readers.append(elsewhere(READER, a / "db", reader_mode))
                readers[0].stdout.readline()

        open_reader("first")
        with connect(a / "db", mmap_size, mode) as database:
            open_reader("second")
            assert total(database) == 20_100
            open_reader("last")
            for change in ("UPDATE items SET n = n + 1", f"INSERT INTO items {ROWS}", "DELETE FROM items WHERE n > 9"):
                other.executescript(f"{change}; VACUUM")
                for _ in range(2):
                    assert total(database) == total(other)
                    readers[0].stdin.write(b"\n")
                    assert readers[0].stdout.readline() == b"True\n"
                if mode == "rw":
                    database.execute("UPDATE items SET n = n + 1")
            assert total(database) == total(other)
        readers[0].communicate()
        assert other.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


@pytest.mark.parametrize("new", [b"new" * 3_000, b"n"], ids=["longer", "shorter"])
@pytest.mark.parametrize(("locker_mode", "reader_mode"), [("r+b", "r+b"), ("rb", "r+b"), ("r+b", "rb")])
def test_a_reader_keeps_its_version_while_a_lock_is_held_on_a_later_one(both, locker_mode, reader_mode, new):
    a, b = both
    old = b"old" * 2_000
    (b / "f").write_bytes(old)
    with (a / "f").open(locker_mode, 0) as locker, (a / "f").open(reader_mode, 0) as reader:
        assert reader.read() == old
        (b / "f").write_bytes(new)
        fcntl.flock(locker, fcntl.LOCK_SH)
        for file, content in ((locker, new), (reader, old), (locker, new), (reader, old)):
            assert os.pread(file.fileno(), 1 << 20, 0) == content
        with mmap.mmap(locker.fileno(), len(new), access=mmap.ACCESS_READ) as mapping:
            assert mapping[:] == new


@pytest.mark.parametrize("size", [70_001, 1 << 17, 300_000])
def test_a_reader_that_borrows_the_cache_ends_at_its_own_size(both, size):
    a, b = both
    old = b"o" * size
    (b / "f").write_bytes(old)
    with (a / "f").open("r+b", 0) as locker, (a / "f").open("r+b", 0) as reader:
        (b / "f").write_bytes(b"n" * 900_000)
        for _ in range(3):
            fcntl.flock(locker, fcntl.LOCK_SH)
            fcntl.flock(locker, fcntl.LOCK_UN)
            assert len(os.pread(reader.fileno(), 1 << 20, 0)) == size


# --- appends
@pytest.mark.parametrize("mode", ["rb", "r+b", "a+b"])
def test_a_reader_sees_appends_and_no_other_change(both, mode):
    a, b = both
    (b / "log").write_bytes(b"one")
    with (a / "log").open(mode, 0) as reader:
        reader.seek(0)
        assert reader.read() == b"one"
        for top, line in ((b, b"two"), (a, b"three"), (b, b"four" * 2_000), (a, b"five")):
            with (top / "log").open("ab") as log:
                log.write(line)
            assert reader.read() == line
        content = (b / "log").read_bytes()
        (b / "log").write_bytes(b"other")
        assert (os.pread(reader.fileno(), 1 << 20, 0), reader.seek(0, os.SEEK_END)) == (content, len(content))


APPENDER = """
import fcntl, os, sys
file = os.open(sys.argv[1], os.O_RDWR | (os.O_APPEND if sys.argv[3] == "open" else 0))
fcntl.fcntl(file, fcntl.F_SETFL, os.O_APPEND)
for _ in range(6):
    os.write(file, sys.argv[2].encode() * 600_001)
    assert len(set(os.pread(file, 600_001, 0))) == 1
"""


@pytest.mark.parametrize("set_by", ["open", "fcntl"])
def test_the_appends_of_descriptors_that_also_read_stay_whole(both, set_by):
    (both[0] / "log").touch()
    writers = [elsewhere(APPENDER, top / "log", top.parts[0], set_by) for top in both]
    for writer in writers:
        writer.communicate()

    assert [writer.returncode for writer in writers] == [0, 0]
    with (both[0] / "log").open("rb") as log:
        records = [set(record) for record in iter(lambda: log.read(600_001), b"")]
    assert sorted(map(bytes, records)) == [b"a"] * 6 + [b"b"] * 6


def test_a_write_behind_an_append_of_another_mount_leaves_no_zeros_in_the_cache(both):
    a, b = both
    (a / "f").write_bytes(b"old")
    with (a / "f").open("r+b", 0) as file, mmap.mmap(file.fileno(), 0) as mapping:
        assert mapping[:] == b"old"
        with (b / "f").open("ab") as log:
            log.write(b"more")
        os.pwrite(file.fileno(), b"!", 7)
        mapping[:] = b"new"
        assert file.read() == b"newmore!"
    assert (b / "f").read_bytes() == b"newmore!"


# --- what stores a file has its pages
@pytest.mark.parametrize("mode", ["r+b", "a+b"])
@pytest.mark.parametrize("call", ["rename", "rename of the folder", "link", "unlock", "shared unlock", "fsync"])
def test_a_call_that_publishes_a_file_has_its_mapped_pages(both, call, mode):
    a, b = both
    (a / "d").mkdir()
    (a / "d/f").write_bytes(b"old" * 9_000)
    with (
        (a / "d/f").open(mode) as file,
        mmap.mmap(file.fileno(), 0) as mapping,
    ):
        if "unlock" in call:
            fcntl.flock(file, fcntl.LOCK_SH if "shared" in call else fcntl.LOCK_EX)
        mapping[:] = b"new" * 9_000
        name = {"rename": "d/g", "rename of the folder": "e/f", "link": "g", "fsync": "g"}.get(call, "d/f")
        if call == "rename":
            (a / "d/f").rename(a / name)
        elif call == "rename of the folder":
            (a / "d").rename(a / "e")
        elif call == "link":
            os.link(a / "d/f", a / name)
        elif call == "fsync":
            (b / "d/f").rename(b / name)  # so the kernel has a second node for the file
            with (a / name).open("rb") as other:
                os.fsync(other)
        else:
            fcntl.flock(file, fcntl.LOCK_UN)

        assert (b / name).read_bytes() == b"new" * 9_000


def test_a_page_that_was_changed_before_utime_keeps_that_time(both):
    a, b = both
    (a / "f").write_bytes(b"old")
    with (a / "f").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[:] = b"new"
        os.utime(a / "f", (5, 5))

    assert ((b / "f").read_bytes(), (b / "f").stat().st_mtime, (a / "f").stat().st_mtime) == (b"new", 5, 5)


OPENER = """
import mmap, os, select, sys
count = 0
while not select.select([0], [], [], 0)[0]:
    for name in "xy":
        try:
            with open(f"{sys.argv[1]}/{name}", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
                mapping[int(sys.argv[2])] = count = count % 255 + 1
        except (FileNotFoundError, ValueError):  # the second: an empty file that is about to be replaced
            pass
print(count)
"""


def test_mappings_share_their_pages_while_their_file_is_renamed(both):
    a, b = both
    (a / "x").write_bytes(bytes(3))
    with (a / "x").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        openers = [elsewhere(OPENER, a, index) for index in (1, 2)]
        for number in range(60):
            old, new = (a / "x", a / "y") if number % 2 == 0 else (a / "y", a / "x")
            mapping[0] = number
            if number % 3:
                new.touch()
            old.rename(new)
        expected = bytes([number, *(int(opener.communicate()[0]) for opener in openers)])
        assert mapping[:] == expected
    assert (b / "x").read_bytes() == expected


# --- the cache shows nothing that is gone
def test_the_next_open_has_none_of_the_earlier_pages(both):
    a, b = both
    for content in (b"one", b"two"):
        (b / "f").write_bytes(content)
        with (a / "f").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
            assert mapping[:] == file.read() == content


def test_a_log_that_stays_open_keeps_no_pages_of_a_replaced_version(both):
    a, b = both
    (b / "log").write_bytes(b"one")
    with (a / "log").open("ab"):
        for content in (b"one", b"two"):
            (b / "log").write_bytes(content)
            with (a / "log").open("r+b") as file:
                assert file.read() == content


def test_a_writer_under_a_new_name_keeps_no_pages_that_lack_a_write_under_the_old_name(both):
    a, b = both
    (b / "f").write_bytes(b"old")
    with (a / "f").open("r+b", 0) as writer:
        (b / "f").rename(b / "g")
        with (a / "g").open("ab"):
            for content in (b"one", b"two"):
                os.pwrite(writer.fileno(), content, 0)
                with (a / "g").open("r+b") as file:
                    assert file.read() == content
                (b / "g").stat()  # meanwhile mount a gets the release


def test_fstat_shows_the_time_of_each_cached_write(both):
    with (both[0] / "f").open("w+b", 0) as file:
        os.utime(file.fileno(), (5, 5))
        assert os.fstat(file.fileno()).st_mtime == 5
        file.write(b"new")
        assert os.fstat(file.fileno()).st_mtime == (both[0] / "f").stat().st_mtime > 5


def test_a_discarded_write_leaves_the_cache(both):
    a, b = both
    (b / "f").write_bytes(b"old")
    with (a / "f").open("r+b", 0) as reader:
        writer = os.open(a / "f", os.O_RDWR)
        assert reader.read() == b"old"
        os.write(writer, b"new")
        (b / "f").write_bytes(b"put")
        with pytest.raises(OSError, match="Stale"):
            os.close(writer)

        assert os.pread(reader.fileno(), 9, 0) == b"old"


SHRINKER = """
import os, select, sys
while not select.select([0], [], [], 0)[0]:
    for size in (1 << 23, 1 << 22):
        os.truncate(sys.argv[1], size + 4096)
"""


def test_a_read_into_a_mapping_survives_a_truncation_of_the_unmapped_end(both):
    a, b = both
    size = 1 << 22
    (a / "source").write_bytes(b"x" * size)
    (a / "target").write_bytes(bytes(size))
    with (a / "target").open("r+b") as target, (a / "source").open("rb", 0) as source:
        shrinker = elsewhere(SHRINKER, a / "target")
        with mmap.mmap(target.fileno(), size) as mapping:
            for _ in range(10):
                mapping[:] = bytes(size)
                source.seek(0)
                assert source.readinto(mapping) == size
                assert mapping.find(b"\0", 0) == -1
        shrinker.communicate()
    assert (b / "target").read_bytes()[:size] == b"x" * size


# --- refusals
@pytest.mark.parametrize("mode", ["rb", "a+b"])
def test_a_direct_read_is_refused_only_into_a_mapping(both, mode):
    a, _ = both
    (a / "source").write_bytes(b"new")
    (a / "target").write_bytes(b"old")
    with (a / "source").open(mode, 0) as source, (a / "target").open("r+b") as target:
        source.seek(0)
        with mmap.mmap(target.fileno(), 0) as mapping:
            with pytest.raises(OSError, match=os.strerror(errno.EINVAL)):
                source.readinto(mapping)
            assert (source.read(), mapping[:]) == (b"new", b"old")


def test_the_flag_refuses_shared_mappings_only():
    Path("c/refused").write_bytes(b"old")
    with open("c/refused", "r+b") as file:
        for access in (mmap.ACCESS_WRITE, mmap.ACCESS_READ):
            with pytest.raises(OSError, match=os.strerror(errno.ENODEV)):
                mmap.mmap(file.fileno(), 0, access=access)
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as mapping:
            assert mapping[:] == b"old"


def test_a_copy_goes_on_without_an_attribute_that_is_too_large(both):
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as file:
        try:
            os.setxattr(file.name, "user.large", bytes(6_000))
        except OSError:
            pytest.skip("needs a tmpfs with extended attributes, as from Linux 6.6 on")
        os.setxattr(file.name, "user.small", b"1")
        shutil.copy2(file.name, both[0] / "copy")

    assert os.listxattr(both[1] / "copy") == ["user.small"]
    assert "user.large is not stored" in Path("a.log").read_text()
