"""The kernel's page cache on real mounts: `read`, `write` and mappings agree, and no stored file lacks a page."""

from __future__ import annotations

import os
import re

import pytest

from tests.nodes.files.mount.test_mounted import run_story

pytestmark = [pytest.mark.live, pytest.mark.linux, pytest.mark.extra]

STORIES = r"""
mount_on a
mount_on b
mount_on c --no-shared-mmap
cp "$REPOSITORY/tests/nodes/files/mount/page_stories.py" .
python -m pytest -q --tb=short -p no:zactor page_stories.py
[ -z "$(grep -hv 'mounted on\|is not stored\|could lose bytes\|discarded: another writer' a.log b.log c.log)" ]
"""

MIXED = r"""
mount_on a
mount_on b
mkdir plain
mix() { PYTHONPATH=$REPOSITORY python -m tests.nodes.files.mount.mixed_calls "$1/$2" "$2" 200; }
for seed in 1 2; do
    mix plain $seed > expected
    mix a $seed | diff expected -
    diff -r plain/$seed b/$seed
done
[ -z "$(grep -hv 'mounted on' a.log b.log)" ]
"""

UNMOUNT = r"""
cat > write.py <<'END'
import ctypes, os, sys
libc = ctypes.CDLL(None)
libc.mmap.restype = ctypes.c_void_p
file = os.open("a/result", os.O_RDWR)
if sys.argv[1] == "forced":
    os.write(file, b"cut")
    os.system("true")  # the child closes a duplicate
    libc.umount2(b"a", 1 | 2)
    os._exit(0)
address = libc.mmap(None, 3, 3, 1, file, 0)
os.close(file)
ctypes.memmove(address, b"new", 3)
libc.munmap(ctypes.c_void_p(address), 3)
assert libc.umount(b"a") == 0
END
zactor fs put - /result <<< old
for how in 'forced old' 'clean new'; do
    mount_on a
    taskset -apc 0 $mounted > /dev/null  # then the unmount comes before the mount has read the release
    taskset -c 0 python write.py $how
    wait $mounted && ended=clean || ended=forced  # a mount that has lost bytes exits with 1
    [ "$ended $(zactor fs cat /result)" = "$how" ]
done

hold='import mmap, time; kept = mmap.mmap((file := open("a/result", "r+b")).fileno(), 0); kept[:3] = b"end"; print()'
mount_on a
read -r < <(exec python -uc "$hold; time.sleep(999)")
kill $mounted
wait $mounted
[ "$(zactor fs cat /result)" = end ]
"""


@pytest.fixture(autouse=True)
def _needs_shared_mappings() -> None:
    if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < (6, 6):
        pytest.skip("needs Linux 6.6")


def test_locks_appends_and_renames_work_with_the_page_cache_on_two_mounts(tmp_path):
    run_story(tmp_path, STORIES, replicas=1, capacity="256MiB")


def test_processes_that_mix_plain_calls_and_mappings_get_what_they_get_on_a_disk(tmp_path):
    run_story(tmp_path, MIXED, replicas=1, capacity="1GiB")


def test_a_clean_unmount_stores_what_was_unmapped_and_a_forced_one_no_part_of_an_open_file(tmp_path):
    run_story(tmp_path, UNMOUNT, replicas=1, capacity="256MiB")
