"""A real fork server imports only shipped code, and ends when that code changes. Its forks fail for lack of memory."""

import errno
import socket
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.live.running import PATIENCE_S
from zactor.live.prepared import ANSWER_BYTES_MAX, SHARDS

pytestmark = [pytest.mark.live, pytest.mark.linux, pytest.mark.costly]

SERVER = """\
import errno, os, socket
from zactor.live import prepared

def fork():
    raise OSError(errno.ENOMEM, "no memory")

os.fork = fork
{setup}
prepared.serve(socket.socket(fileno=os.dup(0)), os.getppid())
"""

NOTES_ITS_IMPORT = "open('imported', 'w').close()\n"

NO_MEMORY = b"-%d" % errno.ENOMEM


@contextmanager
def serving(folder, setup=""):
    """Yield a fork server that has `folder` first on its import path, and its channel."""
    channel, its_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    channel.settimeout(PATIENCE_S)
    program = f"import sys; sys.path.insert(0, {str(folder)!r})\n{SERVER.format(setup=setup)}"
    with channel, subprocess.Popen([sys.executable, "-P", "-c", program], stdin=its_end, cwd=folder) as server:
        its_end.close()
        try:
            yield server, channel
        finally:
            server.kill()


def answer(channel, packages):
    channel.send(f"process never-started {packages}".encode())
    return channel.recv(ANSWER_BYTES_MAX)


def test_a_fork_server_ends_when_a_shipped_file_that_it_has_imported_changes(tmp_path):
    file = tmp_path / "fresh.py"
    file.write_text(NOTES_ITS_IMPORT)

    with serving(tmp_path, "import nodes; nodes.__path__.append(os.getcwd())") as (server, channel):
        assert answer(channel, f"nodes.fresh {SHARDS}") == NO_MEMORY
        assert (tmp_path / "imported").exists()
        assert answer(channel, "nodes.fresh") == NO_MEMORY

        file.write_text("# another version\n")

        assert answer(channel, "nodes.fresh") == b""
        assert server.wait(PATIENCE_S) == 1


def test_a_fork_server_runs_no_code_of_a_users_package_named_nodes(tmp_path):
    (tmp_path / "nodes").mkdir()
    (tmp_path / "nodes" / "__init__.py").write_text(NOTES_ITS_IMPORT)

    with serving(tmp_path) as (_server, channel):
        assert answer(channel, f"nodes.hello {SHARDS}") == NO_MEMORY

    assert not (tmp_path / "imported").exists()
