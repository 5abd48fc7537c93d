"""The thread that watches for stalls leaves the user's signals and threads alone."""

import sys

import pytest

from tests.live.running import Launched, zactor

pytestmark = [pytest.mark.live, pytest.mark.skipif(sys.platform != "linux", reason="only Linux has signal 61")]

APP = """\
import faulthandler, os, signal, tempfile, threading
from zactor import Actor, method
dump = tempfile.TemporaryFile()
faulthandler.register(61, dump)
class Owner(Actor):
    @method
    def look(self) -> str:
        signal.raise_signal(61)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
        os.kill(os.getpid(), signal.SIGUSR1)
        return f"{dump.tell() > 0} {signal.sigwait([signal.SIGUSR1]).name} {threading.active_count()}"
"""


def test_an_actor_keeps_its_signals_and_sees_no_further_thread(tmp_path):
    (tmp_path / "app.py").write_text(APP)
    with Launched(tmp_path, "name: signals\nnodes:\n  owner: {kind: ./app.py:Owner}\n") as launched:
        launched.ready()

        assert zactor("ask", "owner", "look", folder=tmp_path).stdout == "True SIGUSR1 1\n"
