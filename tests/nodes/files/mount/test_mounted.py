"""`zactor fs mount` with the kernel and real programs. Each story has its own mounts, processes and network."""

from __future__ import annotations

import importlib.util
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.live, pytest.mark.linux, pytest.mark.extra]

ROOT = Path(__file__).parents[4]

APART = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]

TOPOLOGY = """\
name: disk
nodes:
  metadata: {kind: files.metadata, replicas: REPLICAS, links: {servers: store}}
  store: {kind: files.server, replicas: 3, settings: {capacity: CAPACITY}}
"""

BEGINNING = r"""
set -o pipefail
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2; tail -n 20 *.log >&2' ERR
soon() { for _ in $(seq 120); do "$@" && return; sleep 0.5; done; return 1; }
fails() { local text=$1 said; shift; if said=$("$@" 2>&1); then return 1; fi; grep -q "$text" <<< "$said"; }
mount_on() {
    mkdir -p "$1" 2> /dev/null || true
    : > "$1.log"
    zactor fs mount "$@" >> "$1.log" 2>&1 &
    mounted=$!
    soon grep -q 'mounted on' "$1.log"
}
ip link set lo up
zactor up -d disk.yaml > /dev/null
"""

REAL_PROGRAMS = r"""
used() { zactor fs df --json | grep -o '"used":[0-9]*'; }
is_as_before() { [ "$(used)" = "$used_before" ] && [ "$(df a)" = "$df_before" ]; }
find_leader() { leader=$(zactor raft status --json | python -c "$LEADER") && [ -n "$leader" ]; }
kill_some() { soon find_leader; zactor kill "$1" "$leader"; }
append() {
    for ((number = 1; ; number++)); do
        echo "$1 $number" >> "$1/work/log"
        echo "$1 $number" >> "$1.lines"
        [ ! -e killed ] || [ $((++afterwards)) -lt 20 ] || return 0
    done
}

mount_on a
mount_on b
used_before=$(used)
df_before=$(df a)
mkdir a/work plain

git clone -q --depth 10 "file://$REPOSITORY" a/work/clone &
cloning=$!
until [ -e b/work/clone/README.md ]; do kill -0 $cloning; sleep 0.5; done
kill_some store/0
kill -0 $cloning
wait $cloning
git -C b/work/clone fsck --no-progress --no-dangling
[ -z "$(git -C b/work/clone status --porcelain)" ]

cp -a "$REPOSITORY/configs" plain/tree
ln -s ../nowhere plain/tree/link
head -c 80M /dev/urandom > plain/tree/large
touch plain/tree/empty plain/tree/$'odd \xff\n name'
chmod 750 plain/tree/large
chown -hR "$(id -u):$(id -g)" plain
tar c --format=posix -C plain tree | tar x -C a/work
diff -r --no-dereference plain/tree b/work/tree
rsync -a plain/tree/ a/work/synced
[ -z "$(rsync -ai plain/tree/ b/work/synced)" ]
[ -z "$(rsync -ai plain/tree/ b/work/tree)" ]

append a &
first=$!
append b &
second=$!
soon test -s a/work/log
kill_some store/1
touch killed
wait $first
wait $second
for each in a b; do diff <(grep "^$each " a/work/log) $each.lines; done
diff <(sort b/work/log) <(sort a.lines b.lines)

sums() { (cd "$1" && find . -type f -print0 | sort -z | xargs -0 cksum && find . -printf '%p %y %m %l\n' | sort); }
sums b/work > before
zactor fs snapshot /work kept
rm -r a/work
[ -z "$(ls -A b)" ]
cmp plain/tree/large b/.snapshots/kept/tree/large
fails 'Read-only file system' bash -c 'echo more >> a/.snapshots/kept/log'
fails 'Read-only file system' touch a/.snapshots/kept/new
fails 'Read-only file system' rm a/.snapshots/kept/log
zactor fs cp -r /.snapshots/kept /work
sums a/work | cmp before -
soon zactor fs fsck > /dev/null
zactor fs fsck --verify

zactor fs rm -r /work
zactor fs snapshot --remove kept
soon is_as_before
"""

LEADER = """
import json, sys
leaders = [row for row in map(json.loads, sys.stdin) if row.get("role") == "leader"]
print(max(leaders, key=lambda row: row["term"])["node"] if leaders else "")
"""

SYSTEM_CALLS = """
import errno, fcntl, mmap, os, shutil, subprocess, tempfile
from pathlib import Path

def errno_of(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]

Path("a/f").write_text("old")
reader = os.open("b/f", os.O_RDONLY)
slower = os.open("b/f", os.O_WRONLY)
with open("a/f", "w") as file:
    file.write("newer")
    file.flush()
    subprocess.run(["true"], check=True)  # the child closes its duplicate
    assert Path("b/f").read_text() == "old"
assert (Path("b/f").read_text(), os.read(reader, 99)) == ("newer", b"old")
newer = os.open("b/f", os.O_RDONLY)
assert errno_of(os.sendfile, os.open("copy", os.O_WRONLY | os.O_CREAT), reader, 0, 9) == "ESTALE"
assert Path(shutil.copyfile("b/f", "copy")).read_text() == "newer"
os.close(newer)
os.write(slower, b"x")
assert errno_of(os.close, slower) == "ESTALE"
open("a/f", "w").close()
assert Path("b/f").read_text() == ""

held = os.open("a/lock", os.O_RDWR | os.O_CREAT | os.O_EXCL)
assert errno_of(os.open, "b/lock", os.O_WRONLY | os.O_CREAT | os.O_EXCL) == "EEXIST"
os.write(held, b"123456")
os.ftruncate(held, 4)
os.fsync(held)
os.truncate("b/lock", 2)
assert Path("a/lock").read_text() == "12"
assert mmap.mmap(os.open("b/lock", os.O_RDONLY), 0, access=mmap.ACCESS_COPY)[:] == b"12"

with tempfile.TemporaryFile(dir="a") as file:
    file.write(b"nameless")
    file.truncate(4)
    file.seek(0)
    assert file.read() == b"name"

assert errno_of(os.link, "a/f", "a/g") == errno_of(os.mkfifo, "a/g") == errno_of(os.chown, "a/f", 77, 77) == "EPERM"
assert errno_of(fcntl.flock, held, fcntl.LOCK_EX) == errno_of(fcntl.lockf, held, fcntl.LOCK_EX) == "ENOLCK"
assert errno_of(os.setxattr, "a/f", "user.a", b"") == "ENOTSUP"
assert errno_of(mmap.mmap, os.open("a/lock", os.O_RDWR), 0) == "ENODEV"
fcntl.flock(os.open("b/f", os.O_RDONLY), fcntl.LOCK_EX)
assert errno_of(fcntl.flock, os.open("b/f", os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB) == "EAGAIN"
assert sorted(os.listdir("b")) == ["f", "lock"]
"""

BAD_INPUT = r"""
mount_on b --local-locks
mount_on a --call-timeout 5s
fails 'is mounted already' zactor fs mount a
python -c "$SYSTEM_CALLS"

echo old > a/f
head -c 40M /dev/zero > large
fails 'No space left on device' cp large a/f
fails 'No space left on device' sh -c 'cat large >> a/f'
[ "$(cat b/f)" = old ]

zactor down
fails 'no topology is running' zactor fs mount run
fails 'Input/output error' timeout 20 cat a/f
fails 'Input/output error' timeout 4 mkdir a/d
zactor up -d disk.yaml > /dev/null
soon cat a/f
echo again >> a/f

hold='import sys, time; print("part", file=(kept := open(*sys.argv[1:])), flush=True); print(); time.sleep(999)'
for how in 'a/f w' 'a/new w' 'a/exclusive x'; do read -r < <(exec python -uc "$hold" $how); done
sleep 999 > a/lock &
soon test ! -s a/lock
kill -9 $mounted
soon fails 'not connected' ls a
mount_on a
grep -q 'removed the dead mount' a.log
[ "$(ls a | xargs)" = 'f lock' ]
[ "$(cat a/f a/lock | xargs)" = 'old again 12' ]
[ -z "$(find .cache/zactor -type f)" ]

read -r < <(exec python -uc "$hold" a/exclusive x)
kill $mounted
wait $mounted
grep -q '/exclusive was still open' a.log
[ "$(ls a b | xargs)" = 'a: b: f lock' ]

mount_on a
fusermount3 -u a
wait $mounted
"""


def run_story(folder: Path, story: str, *, replicas: int, capacity: str) -> None:
    """Run a story by bash. When it ends, its namespaces end, with all processes and mounts."""
    if not all(map(shutil.which, ("fusermount3", "git", "rsync"))) or not importlib.util.find_spec("mfusepy"):
        pytest.skip("needs FUSE: apt-get install fuse3 git rsync; pip install mfusepy")
    if not os.access("/dev/fuse", os.W_OK) or subprocess.run([*APART, "true"], capture_output=True).returncode:
        pytest.skip("needs /dev/fuse, and the right to make namespaces: run it as root")
    (folder / "disk.yaml").write_text(TOPOLOGY.replace("REPLICAS", str(replicas)).replace("CAPACITY", capacity))
    (folder / "run").mkdir(0o700)
    (folder / ".gitconfig").write_text("[safe]\ndirectory = *\n")
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(folder),
        "XDG_RUNTIME_DIR": str(folder / "run"),
        "REPOSITORY": str(ROOT),
        "LEADER": LEADER,
        "SYSTEM_CALLS": SYSTEM_CALLS,
    }
    command = [*APART, "timeout", "1800", "bash", "-eEc", f"{BEGINNING}{story}zactor down"]
    done = subprocess.run(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True)
    assert done.returncode == 0, (done.stdout + done.stderr)[-4000:].decode(errors="replace")


def test_git_tar_rsync_and_appends_work_while_servers_are_killed_and_a_snapshot_brings_all_back(tmp_path):
    if not (ROOT / ".git").exists():
        pytest.skip("this is no checkout of git")
    run_story(tmp_path, REAL_PROGRAMS, replicas=3, capacity="2GiB")


def test_errors_reach_the_program_and_a_mount_outlives_its_topology_and_its_own_death(tmp_path):
    run_story(tmp_path, BAD_INPUT, replicas=1, capacity="16MiB")
