"""With real processes: a stop works off what was accepted, and a cancelled handler's queued call never runs."""

import signal

import pytest

from tests.live.running import Launched, eventually, private_runtime, tried, zactor

pytestmark = [pytest.mark.costly, pytest.mark.live]

SOURCE = """
import threading
from zactor import Actor, Ref, method

RELEASED = threading.Event()
CHARGED = []


class Mailer(Actor):
    thread_pool_size: int = 1

    @method
    async def deliver(self) -> None:
        await self.sleep(1.0)
        self.log.info("mail_sent")

    @method(interleave=True)
    async def block(self) -> None:
        await self.in_thread(RELEASED.wait)

    @method(interleave=True)
    async def bill(self) -> None:
        first, second = self.in_thread(CHARGED.append, 1), self.in_thread(CHARGED.append, 2)
        await first
        await second

    @method
    async def charged(self) -> list[int]:
        RELEASED.set()
        return await self.in_thread(list, CHARGED)


class Shop(Actor):
    mailer: Ref[Mailer]

    @method
    def order(self, count: int) -> None:
        for _ in range(count):
            self.tell(self.mailer, Mailer.deliver())
"""

TOPOLOGY = """\
name: work
nodes:
  shop: {kind: './work.py:Shop', links: {mailer: %s}}
  pool: {kind: balancer.broker, links: {workers: mailer}}
  mailer: {kind: './work.py:Mailer'}
"""


@pytest.fixture(autouse=True)
def source(tmp_path):
    (tmp_path / "work.py").write_text(SOURCE)
    with private_runtime():
        yield


def sent(folder) -> int:
    return zactor("logs", "-t", "t.yaml", "--event", "mail_sent", folder=folder).stdout.count("mail_sent")


def test_the_queued_calls_of_a_cancelled_handler_are_dropped_and_that_replays(tmp_path):
    with Launched(tmp_path, TOPOLOGY % "mailer") as launched:
        launched.ready()
        zactor("send", "mailer", "block", folder=tmp_path)
        assert tried("ask", "mailer", "bill", "--timeout", "500ms", folder=tmp_path).returncode != 0

        assert zactor("ask", "mailer", "charged", "--json", folder=tmp_path).stdout.strip() == "[]"
        zactor("replay", "mailer", folder=tmp_path)


@pytest.mark.extra
@pytest.mark.parametrize(
    ("target", "words"), [("mailer", "down"), ("mailer", "restart mailer"), ("pool", "restart pool")]
)
def test_a_command_waits_for_all_accepted_messages_and_shows_its_progress(tmp_path, target, words):
    with Launched(tmp_path, TOPOLOGY % target) as launched:
        launched.ready()
        zactor("ask", "shop", "order", "count=40", folder=tmp_path)
        eventually(lambda: sent(tmp_path))

        done = zactor(*words.split(), folder=tmp_path, timeout_s=120)

        assert (sent(tmp_path), f"{target} is stopping: " in done.stderr) == (40, True)


@pytest.mark.extra
def test_a_signal_keeps_the_bound_and_the_launcher_fails(tmp_path):
    with Launched(tmp_path, TOPOLOGY % "mailer") as launched:
        launched.ready()
        zactor("ask", "shop", "order", "count=100", folder=tmp_path)
        eventually(lambda: sent(tmp_path))

        launched.process.send_signal(signal.SIGTERM)

        assert (launched.wait(), "unfinished: " in launched.text()) == (1, True)
