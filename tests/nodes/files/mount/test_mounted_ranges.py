"""Writes in place on real mounts: sparse files, loops of a shell, SQLite, and a mount or a server that is killed."""

from __future__ import annotations

import pytest

from tests.nodes.files.mount.test_mounted import run_story

pytestmark = [pytest.mark.live, pytest.mark.linux, pytest.mark.extra]

IN_PLACE = r"""
stored() { zactor fs du --json "$1" | grep -o '"stored":[0-9]*' | cut -d: -f2; }
is_below() { [ "$(stored "$1")" -lt "$2" ]; }
both() { for top in a plain; do (cd $top && eval "$1"); done; }
mkdir plain
mount_on b
mount_on a
head -c 3M /dev/urandom > plain/piece

both 'truncate -s 100G sparse; dd if=../plain/piece of=sparse bs=1M seek=70000 conv=notrunc status=none'
cp b/sparse a/copied
tar cS -C b sparse | tar x --transform s/sparse/unpacked/ -C a
for name in sparse copied unpacked; do
    [ "$(stat -c '%s %b' b/$name)" = "$((100 << 30)) 6144" ]
    [ "$(stored /$name)" = $((3 << 20)) ]
    cmp -i $((69999 << 20)) -n 5M plain/sparse b/$name
done
rm a/sparse a/copied a/unpacked

both 'for _ in $(seq 8); do cat ../plain/piece; done > loop; for _ in 1 2 3; do cat ../plain/piece >> loop; done'
cmp plain/loop b/loop
both 'truncate -s 1000001 loop; truncate -s 2M loop; echo end >> loop'
cmp plain/loop b/loop
soon is_below /loop 1400000

python - <<'END'
import os, random, sqlite3, subprocess
with sqlite3.connect("a/db") as database:
    database.execute("CREATE TABLE items (id INTEGER PRIMARY KEY, count, content)")
    database.executemany("INSERT INTO items VALUES (?, 0, randomblob(999))", [(each,) for each in range(9_000)])
both = [database, sqlite3.connect("b/db")]
for number in range(120):
    with both[number // 10 % 2] as database:
        database.execute("UPDATE items SET count = count + 1 WHERE id = ?", (random.randrange(9_000),))
    if number == 50:
        subprocess.run(["zactor", "kill", "store/0", "metadata/0"], check=True)
for database in both:
    assert database.execute("SELECT sum(count) FROM items").fetchall() == [(120,)]
    assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
END

python - $mounted <<'END'
import os, signal, sys
for top in ("plain", "a"):
    file = os.open(f"{top}/loop", os.O_RDWR)
    os.pwrite(file, b"synced", 9)
    os.fsync(file)
os.pwrite(file, b"lost", 11)
os.kill(int(sys.argv[1]), signal.SIGKILL)
os._exit(0)
END
cmp plain/loop b/loop
zactor fs save - /loop | zactor fs restore - /restored
cmp plain/loop b/restored/loop
truncate -s 1G b/hole
zactor fs stat /hole | grep -x 'range at 0  1073741824 bytes  hole'
zactor fs stat --json /hole | grep -F '"ranges":[{"start":0,"size":1073741824,"chunk":null,"offset":0}]'
soon zactor fs fsck --verify
"""


def test_sparse_files_loops_and_sqlite_are_written_in_place_while_servers_and_a_mount_are_killed(tmp_path):
    run_story(tmp_path, IN_PLACE, replicas=3, capacity="1GiB")
