"""`zactor fs mount` with the kernel and real programs. Each story has its own mounts, processes and network."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.rights import IS_NETWORK_ADMIN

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
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2; tail -n 8 *.log >&2' ERR
soon() { for _ in $(seq 120); do "$@" && return; sleep 0.5; done; return 1; }
fails() { local text=$1 said; shift; if said=$("$@" 2>&1); then return 1; fi; grep -q "$text" <<< "$said"; }
mount_on() {
    mkdir -p "$1" 2> /dev/null || true
    : > "$1.log"
    zactor fs mount "$@" --allow-twice >> "$1.log" 2>&1 &
    mounted=$!
    soon grep -q 'mounted on' "$1.log"
}
find_leader() { leader=$(zactor raft status --json | python -c "$LEADER") && [ -n "$leader" ]; }
kill_some() { soon find_leader; zactor kill "$1" "$leader"; }
ip link set lo up
zactor up -d disk.yaml > /dev/null
"""

REAL_PROGRAMS = r"""
used() { zactor fs df --json | grep -o '"used":[0-9]*'; }
is_as_before() { [ "$(used)" = "$used_before" ] && [ "$(df a)" = "$df_before" ]; }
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
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

def errno_of(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]

def sent(source):
    with tempfile.TemporaryFile() as copy:
        os.sendfile(copy.fileno(), source, 0, 99)
        return os.pread(copy.fileno(), 99, 0)

def mapped(source):
    return mmap.mmap(source, 0, access=mmap.ACCESS_COPY)[:]

Path("a/f").write_text("old")
reader = os.open("b/f", os.O_RDONLY)
slower = os.open("b/f", os.O_WRONLY)
assert mapped(reader) == b"old"
with open("a/f", "w") as file:
    file.write("newer")
    file.flush()
    subprocess.run(["true"], check=True)  # the child closes its duplicate
    assert Path("b/f").read_text() == "old"
with ThreadPoolExecutor() as pool:
    opening = pool.submit(open, "a/part", "w")
with opening.result() as file:  # its thread has ended
    print("part", file=file, flush=True)
    subprocess.run(["true"], check=True)
    assert not os.path.exists("b/part")
os.remove("a/part")
assert (Path("b/f").read_text(), os.read(reader, 99)) == ("newer", b"old")
newer = os.open("b/f", os.O_RDONLY)
assert (os.fstat(reader).st_size, os.fstat(newer).st_size) == (3, 5)
assert os.fstat(reader).st_ino == os.fstat(newer).st_ino == os.stat("a/f").st_ino
assert (sent(newer), sent(reader), mapped(newer), mapped(reader)) == (b"newer", b"old", b"newer", b"old")
fcntl.flock(reader, fcntl.LOCK_SH)
assert (sent(reader), mapped(reader), os.pread(reader, 9, 0)) == (b"newer",) * 3
fcntl.flock(reader, fcntl.LOCK_UN)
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
    assert (file.read(), os.fstat(file.fileno()).st_size, os.fstat(file.fileno()).st_nlink) == (b"name", 4, 0)

assert errno_of(os.chown, "a/f", 77, 77) == "EPERM"
fcntl.lockf(held, fcntl.LOCK_EX)
assert errno_of(fcntl.lockf, os.open("b/lock", os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB) == "EAGAIN"
fcntl.lockf(os.open("c/lock", os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)  # with --local-locks
assert errno_of(os.setxattr, "a/f", "trusted.a", b"") == "ENOTSUP"
fcntl.flock(os.open("c/f", os.O_RDONLY), fcntl.LOCK_EX)
assert errno_of(fcntl.flock, os.open("c/f", os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB) == "EAGAIN"
assert sorted(os.listdir("b")) == ["f", "lock"]
"""

KERNEL_CACHE = """
import errno, fcntl, itertools, mmap, os, tempfile
from pathlib import Path

def copied(call, source, start=0):
    with tempfile.TemporaryFile(dir="b") as copy:  # copy_file_range stays within a file system
        try:
            while count := call(source, copy.fileno(), start):
                start += count
        except OSError:
            return None
        return os.pread(copy.fileno(), 1 << 20, 0)

def sent(source, start=0):
    return copied(lambda source, copy, start: os.sendfile(copy, source, start, 1 << 20), source, start)

def ranged(source, start=0):
    return copied(lambda source, copy, start: os.copy_file_range(source, copy, 1 << 20, start), source, start)

def has_mapped(source, content):
    if not (child := os.fork()):
        os._exit(mmap.mmap(source, 1, access=mmap.ACCESS_COPY)[:] != content[:1])
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0

def end_of(source):
    try:
        return os.lseek(source, 0, os.SEEK_END)
    except OSError as error:
        assert error.errno == errno.ESTALE

# A lock moves one of two descriptors. Each has its version, or gets an error. Mappings have the newer one.
for old_size, new_size in [*itertools.permutations((0, 3, 9000), 2), (3, 3)]:
    old, new = b"o" * old_size, b"n" * new_size
    Path("a/split").write_bytes(old)
    locker, left = (os.open("b/split", os.O_RDONLY) for _ in range(2))
    assert sent(left) == old
    Path("a/split").write_bytes(new)
    fcntl.flock(locker, fcntl.LOCK_SH)
    assert sent(locker, 5000) in (new[5000:], None)
    assert os.fstat(locker).st_size == new_size
    for source, content in ((locker, new), (left, old), (locker, new)):
        assert end_of(source) in (len(content), None)
        os.fchmod(source, 0o644)
        os.fstat(source)
        for call, start in itertools.product((sent, ranged), (0, 5000)):
            assert call(source, start) in (content[start:], None), (old_size, new_size, call, start)
        assert os.pread(source, 1 << 20, 0) == content
    assert not (old and new) or has_mapped(locker, new)
    fcntl.flock(locker, fcntl.LOCK_UN)
    assert all(sent(left, start) in (old[start:], None) for start in (0, 5000))
    assert not (old and new) or has_mapped(left, new)
    later = os.open("b/split", os.O_RDONLY)
    assert sent(later) == new
    os.close(left)
    assert (sent(locker), end_of(locker)) == (new, new_size)
    os.close(locker)
    os.close(later)

# A descriptor that only writes is no obstacle, and its writes into the old version stay its own.
Path("a/split").write_bytes(b"old")
locker, left = os.open("b/split", os.O_RDONLY), os.open("b/split", os.O_WRONLY)
Path("a/split").write_bytes(b"newer")
fcntl.flock(locker, fcntl.LOCK_SH)
for offset in (9, 5000):
    assert (sent(locker), end_of(locker)) == (b"newer", 5)
    os.pwrite(left, b"x", offset)
os.ftruncate(left, 1)
assert sent(locker) == b"newer"

# A write reaches the pages of a descriptor that has found the file under another name.
Path("a/first").write_bytes(b"old")
reader = os.open("b/first", os.O_RDONLY)
assert sent(reader) == b"old"
os.rename("a/first", "a/second")
writer = os.open("b/second", os.O_WRONLY)
os.write(writer, b"longer")
assert sent(reader) == b"longer"
os.ftruncate(writer, 2)
assert sent(reader) == b"lo"
os.pwrite(writer, b"w", 2)
assert sent(reader) == b"low"

# Whoever opens a log gets all of it, also after this mount has appended behind another.
log = os.open("c/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
for piece in (b"aa", b"bb", b"cc"):
    with open("a/log", "ab") as other:
        other.write(b"-")
    os.write(log, piece)
    os.fsync(log)
os.write(log, b"dd")
os.fsync(log)
assert sent(os.open("c/log", os.O_RDONLY)) == b"-aa-bb-ccdd"

# Of two mounts that make the same rename, only one succeeds.
for number, make in enumerate((Path.touch, Path.mkdir, lambda path: path.symlink_to("nowhere"))):
    make(Path(f"a/job-{number}"))
    os.lstat(f"c/job-{number}")
    os.rename(f"a/job-{number}", f"a/taken-{number}")
    try:
        os.rename(f"c/job-{number}", f"c/taken-{number}")
    except FileNotFoundError:
        continue
    raise AssertionError(make)

os.makedirs("a/outer/inner")
top = os.getcwd()
os.chdir("c/outer/inner")
os.rename(f"{top}/a/outer/inner", f"{top}/a/outer/two")
os.rename(f"{top}/a/outer", f"{top}/a/one")
assert os.path.samefile(f"{top}/c/one/two", ".") and os.getcwd() == f"{top}/c/one/two"
"""

RECORDS = """
import os, sys
path, letter = sys.argv[1], sys.argv[2].encode()
size = 1 << 20
for flags, sizes in ((os.O_SYNC, [size]), (os.O_DSYNC, [16, size - 16]), (os.O_SYNC, [8] * 99 + [size - 792])):
    log = os.open(path, os.O_WRONLY | os.O_APPEND | flags)
    for _ in range(3):
        before = os.stat(sys.argv[3]).st_size
        assert os.writev(log, [letter * each for each in sizes]) == size
        assert os.stat(sys.argv[3]).st_size >= before + size
    os.close(log)
"""

SAME_AS_A_DISK = r"""
mkdir c
PATH=$PWD/c/bin:$PATH PYTHONPATH=$PWD/c mount_on c
kill $mounted
wait $mounted
mount_on a
mount_on b

: > a/log
python -c "$RECORDS" a/log a b/log &
python -c "$RECORDS" b/log b a/log
wait $!
python -c 'log = open("a/log", "rb"); assert all(len(set(log.read(1 << 20))) == 1 for _ in range(18))'

echo former > a/lock
exec 9> a/lock
flock -n 9
echo one >&9
for each in a b; do (! flock -n 8) 8> $each/lock 9>&-; (! flock -w 0.1 8) 8> $each/lock 9>&-; done
[ "$(cat b/lock)" = one ]
echo two >&9
exec 9>&-
[ "$(xargs < b/lock)" = 'one two' ]

echo old > a/report
mkdir bound
unshare --mount sh -ec 'mount --bind a bound; { cat b/report > seen; echo new; } > bound/report'
[ "$(cat seen b/report | xargs)" = 'old new' ]

python -c 'import os; os.write(f := os.open("a/new", os.O_WRONLY | os.O_CREAT), b"x"); before = os.fstat(f); os.close(f)
after = os.stat("a/new"); assert (before.st_ctime_ns, before.st_mtime_ns) == (after.st_ctime_ns, after.st_mtime_ns)'
[ -z "$(grep -hv 'mounted on' a.log b.log c.log)" ]
"""

SQLITE_WRITER = """
import sqlite3, sys
database = sqlite3.connect(sys.argv[1], timeout=600, isolation_level=None)
for _ in range(int(sys.argv[2])):
    database.execute("begin immediate")
    database.execute("create table if not exists counts (n, filler)")
    database.execute("insert into counts select count(*), randomblob(3000) from counts")
    database.execute("commit")
"""

SQLITE_CHECK = """
import sqlite3, sys
database = sqlite3.connect(sys.argv[1])
assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
assert [n for n, in database.execute("select n from counts")] == list(range(int(sys.argv[2])))
try:
    database.execute("pragma journal_mode=wal")
    database.execute("insert into counts values (0, 0)")
except sqlite3.OperationalError:
    database.close()
else:
    sys.exit("WAL was not refused")
database = sqlite3.connect(sys.argv[1])
database.executescript("pragma locking_mode=exclusive; pragma journal_mode=delete")
database.close()
assert sqlite3.connect(sys.argv[1]).execute("pragma integrity_check").fetchall() == [("ok",)]
"""

SAVES = """
import os, subprocess
saving = subprocess.Popen(["bash", "-ec", "for n in $(seq 60); do seq $n > a/.new; mv a/.new a/saved; done"])
while saving.poll() is None:
    for mount in "ab":
        with open(f"{mount}/saved") as file:
            lines = file.read().split()
        assert lines == [str(n + 1) for n in range(len(lines))] and lines
assert saving.returncode == 0
"""

SHARED_WORK = r"""
mount_on a
mount_on b
mount_on c --cache 1s

echo 1 > a/saved
python -c "$SAVES"

writers=()
for each in a a b c; do python -c "$SQLITE_WRITER" $each/counts.db 8 & writers+=($!); done
for each in "${writers[@]}"; do wait $each; done
python -c "$SQLITE_CHECK" b/counts.db 32

count() { for _ in $(seq 10); do (flock 9; echo $(($(cat $1/count) + 1)) > $1/count) 9> $1/count.lock; done; }
echo 0 > a/count
count a &
first=$!
count c
wait $first
[ "$(cat b/count)" = 20 ]
flock a/count.lock sh -c '! flock -n b/count.lock true && ! flock -w 0.3 b/count.lock true'
flock -n b/count.lock true

exec 8>> a/log
tail -s 0.1 -f b/log > followed 8>&- &
following=$!
python -uc 'import time; print("first"); print("second"); time.sleep(999)' >&8 &
soon grep -q second followed
echo third >> c/log
soon grep -q third followed
kill $! $following
exec 8>&-
[ "$(xargs < followed)" = 'first second third' ]

mkdir a/project
printf 'out: in\n\tcp in out\n' > a/project/Makefile
echo 1 > a/project/in
make -sC a/project
make -qC b/project
echo 2 > b/project/in
make -sC a/project
[ "$(cat b/project/out)" = 2 ]
python -m venv --without-pip c/venv
b/venv/bin/python -c 'import sys; assert sys.prefix.endswith("b/venv")'
cp "$(type -P echo)" a/echo
[ "$(b/echo runs)" = runs ]

PYTHONPATH=$REPOSITORY python -m tests.nodes.files.mount.model a b 1 1500 &
story=$!
soon test -d a/story-1/d
for server in store/0 store/1; do kill -0 $story; kill_some $server; sleep 3; done
wait $story
[ -z "$(grep -hv 'mounted on\|WAL mode is refused\|the changes are discarded: another writer' a.log b.log c.log)" ]
"""

USERS_AND_RESTORE = r"""
as() { setpriv --reuid "$1" --regid "$1" --clear-groups "${@:2}"; }
chmod 755 .
mount_on a --allow-other
mount_on b
mkdir -m 1777 a/tmp
fails 'Permission denied' as 1001 ls b
fails 'Permission denied' as 1001 touch a/file
as 1001 sh -c 'umask 077; echo secret > a/tmp/mine; mkfifo a/tmp/pipe'
fails 'Permission denied' as 1002 cat a/tmp/mine
fails 'not permitted' as 1002 rm -f a/tmp/mine
[ "$(stat -c '%u %F' a/tmp/mine a/tmp/pipe b/tmp/pipe | xargs)" = '1001 regular file 1001 fifo 0 fifo' ]
mknod a/null c 1 3
fails 'Permission denied' cat a/null
cp "$(type -P id)" a/id
chmod 4755 a/id
[ "$(as 1001 a/id -u)" = 1001 ]

ino=$(stat -c %i b/tmp/mine)
zactor save saved.zsave
coproc python -uc 'import os; held = os.open("b/tmp/mine", 0); print(); input(); os.read(held, 1)' 2> held.said
read -r -u "${COPROC[0]}"
zactor down
zactor restore saved.zsave -t disk.yaml --yes
zactor up -d disk.yaml > /dev/null
echo >&"${COPROC[1]}"
soon grep -q 'Stale file handle' held.said
soon cat b/tmp/mine
[ "$(stat -c %i b/tmp/mine)" = "$ino" ]
"""

WITH_A_KEY = r"""
zactor down
unshare --net sleep 999 &
other=$!
soon sh -c "[ \$(readlink /proc/$other/ns/net) != $(readlink /proc/self/ns/net) ]"
ip link add here type veth peer name there netns $other
ip address add 10.9.0.1/24 dev here
ip link set here up
nsenter -t $other -n sh -ec 'ip address add 10.9.0.2/24 dev there; ip link set there up; ip link set lo up'
echo 'hosts: {a: {address: 10.9.0.1, ports: 5000..5099}}' >> disk.yaml
zactor up -d disk.yaml > /dev/null

# The user's computer, in this story's namespace alone: a home, and the usual /dev/fuse, which udev opens to all.
mount -t tmpfs -o mode=755 home /home
mknod -m 666 /home/fuse c 10 229
mount --bind /home/fuse /dev/fuse
install -d -o 65534 -m 700 /home/ann /home/ann/disk /home/ann/run
zactor key new ann -o /home/ann/ann.key
chown 65534 /home/ann/ann.key
ann() {
    nsenter -t $other -n setpriv --reuid 65534 --regid 65534 --clear-groups \
        env -C /home/ann HOME=/home/ann XDG_RUNTIME_DIR=/home/ann/run "$@"
}
ann zactor fs mount -t ann.key disk > ann.log 2>&1 &
mounted=$!
soon grep -q 'mounted on' ann.log
ann sh -ec 'echo one > disk/f; flock disk/f sh -c "echo two >> disk/f"; mv disk/f disk/g'
[ "$(zactor fs get /g - | xargs)" = 'one two' ]
ann fusermount3 -u disk
wait $mounted

: > /home/fuse.conf
mount --bind /home/fuse.conf /etc/fuse.conf
fails user_allow_other ann zactor fs mount -t ann.key disk --allow-other
echo user_allow_other > /home/fuse.conf
chmod 755 /home/ann
zactor fs put - /older <<< older
ann zactor fs mount -t ann.key disk --allow-other > shared.log 2>&1 &
mounted=$!
soon grep -q 'mounted on' shared.log
bob() { setpriv --reuid 1002 --regid 1002 --clear-groups env -C /home/ann/disk "$@"; }
ann mkdir -m 1777 disk/tmp
bob sh -ec 'cat older > tmp/copy; mkfifo tmp/pipe'
fails 'Permission denied' bob sh -c 'echo more >> older'
[ "$(bob stat -c '%u %s' older tmp/copy | xargs)" = '65534 6 1002 6' ]
[ -z "$(zactor fs get /tmp/pipe -)" ]
ann fusermount3 -u disk
wait $mounted
"""

BAD_INPUT = r"""
mount_on b
mount_on c --local-locks
mount_on a --call-timeout 5s
fails 'is mounted already' zactor fs mount a
python -c "$SYSTEM_CALLS"

echo old > a/f
head -c 40M /dev/zero > large
fails 'No space left on device' cp large a/f
fails 'No space left on device' dd if=large of=a/f bs=40M oflag=append conv=notrunc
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
[ "$(ls a | xargs)$(cat b/exclusive)" = part ]

mkdir second
fails "$PWD/b has these files already" zactor fs mount second
[ -z "$(ls second)" ]

mount_on a
read -r < <(exec python -uc "$hold" a/f w)
echo other > b/f
kill $mounted
wait $mounted && false || [ $? = 1 ]
grep -q '/f was still open' a.log

mount_on a
fusermount3 -u a
wait $mounted
"""


def run_story(folder: Path, story: str, *, replicas: int, capacity: str) -> None:
    """Run a story by bash. When it ends, its namespaces end, with all processes and mounts."""
    if not all(map(shutil.which, ("fusermount3", "git", "rsync", "make"))):
        pytest.skip("needs FUSE: apt-get install fuse3 git make rsync")
    if not IS_NETWORK_ADMIN:
        pytest.skip("needs root with CAP_NET_ADMIN")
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
        "SQLITE_WRITER": SQLITE_WRITER,
        "SQLITE_CHECK": SQLITE_CHECK,
        "SAVES": SAVES,
        "RECORDS": RECORDS,
        "KERNEL_CACHE": KERNEL_CACHE,
    }
    command = [*APART, "timeout", "1800", "bash", "-eEc", f"{BEGINNING}{story}zactor down"]
    done = subprocess.run(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True)
    assert done.returncode == 0, (done.stdout + done.stderr)[-4000:].decode(errors="replace")


def test_git_tar_rsync_and_appends_work_while_servers_are_killed_and_a_snapshot_brings_all_back(tmp_path):
    if not (ROOT / ".git").exists():
        pytest.skip("this is no checkout of git")
    run_story(tmp_path, REAL_PROGRAMS, replicas=3, capacity="2GiB")


def test_sqlite_flock_tail_make_and_random_calls_work_from_several_mounts(tmp_path):
    run_story(tmp_path, SHARED_WORK, replicas=3, capacity="2GiB")


def test_the_caches_of_the_kernel_show_no_other_version_and_hide_no_rename(tmp_path):
    story = 'mount_on a; mount_on b; mount_on c --cache 60s; python -c "$KERNEL_CACHE"; '
    run_story(tmp_path, story, replicas=1, capacity="256MiB")


def test_large_appends_lock_files_bind_mounts_and_times_work_as_on_a_disk(tmp_path):
    run_story(tmp_path, SAME_AS_A_DISK, replicas=1, capacity="256MiB")


def test_the_kernel_enforces_the_modes_and_a_restore_makes_descriptors_stale(tmp_path):
    run_story(tmp_path, USERS_AND_RESTORE, replicas=1, capacity="256MiB")


def test_a_user_who_is_not_root_mounts_from_another_network_with_a_key(tmp_path):
    if ROOT.is_relative_to("/home") or not all(each.stat().st_mode & 0o001 for each in (ROOT, *ROOT.parents)):
        pytest.skip("needs a checkout outside of /home, which another user can read")
    run_story(tmp_path, WITH_A_KEY, replicas=1, capacity="256MiB")


def test_errors_reach_the_program_and_a_mount_outlives_its_topology_and_its_own_death(tmp_path):
    run_story(tmp_path, BAD_INPUT, replicas=1, capacity="16MiB")
