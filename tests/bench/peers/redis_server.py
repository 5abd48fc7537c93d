"""Redis as a peer. It syncs each write before it answers, and listens only at a socket in a folder of its own."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

SERVER = shutil.which("redis-server")


@contextmanager
def redis() -> Iterator[str]:
    """Run Redis, and yield its URL."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "redis.sock")
        durable = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        words = [SERVER, "--port", "0", "--unixsocket", path, *durable]
        with subprocess.Popen(words, cwd=folder, stdout=subprocess.DEVNULL) as server:
            try:
                while server.poll() is None and not path.exists():
                    time.sleep(0.05)
                yield f"unix://{path}"
            finally:
                server.terminate()
