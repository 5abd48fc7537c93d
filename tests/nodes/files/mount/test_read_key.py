"""`zactor fs mount` with a key that has the right `read`, with the kernel and real programs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.nodes.files.mount.test_mounted import run_story

pytestmark = [pytest.mark.live, pytest.mark.linux, pytest.mark.costly]

READING = r"""
zactor down
echo 'hosts: {a: {address: 127.0.0.1, ports: 5000..5099}}' >> disk.yaml
zactor up -d disk.yaml > /dev/null
head -c 3000000 /dev/urandom > large
zactor fs put large /large
zactor fs put - /small <<< small
zactor key new reader --may read
before=$(zactor fs ls / --json)

mount_on a -t reader.key
cmp large a/large
[ "$(cat a/small)" = small ]
refused='Read-only file system'
for change in 'touch a/new' 'mkdir a/new' 'rm -f a/small' 'mv a/small a/new' 'chmod 600 a/small' 'cp large a/small'; do
    fails "$refused" $change
done
fails "$refused" bash -c 'echo more >> a/small'
fails "$refused" dd if=large of=a/small count=1 oflag=append conv=notrunc
cmp large a/large
[ "$(cat a/small)" = small ]
fusermount3 -u a
wait $mounted

mount_on a -t reader.key --local-locks
flock -s a/small true
fusermount3 -u a
wait $mounted
[ "$(zactor fs ls / --json)" = "$before" ]
"""


def test_a_mount_reads_files_of_any_size_and_changes_nothing(tmp_path: Path) -> None:
    run_story(tmp_path, READING, replicas=1, capacity="1GiB")
