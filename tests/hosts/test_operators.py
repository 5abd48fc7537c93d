"""Commands on hosts say what they cannot do: a restart whose code lacks a file, and a `down` that has to kill."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.lab import Lab, lab, missing

pytestmark = [pytest.mark.extra, pytest.mark.skipif(missing() != "", reason=missing())]

BOT = """
import time
from zactor import Actor, Secret
class Bot(Actor):
    password: Secret
    def on_stop(self) -> None:
        time.sleep(600)
"""

TOPOLOGY = """
name: app
hosts: {b: {address: 10.0.0.2}}
nodes: {bot: {kind: ./bot.py:Bot, stop_timeout: 200ms}, greeter: {kind: hello.greeter}}
"""


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Lab]:
    with lab(tmp_path, "a", "b") as found:
        yield found


def test_no_secret_is_in_a_command_line_and_a_missing_file_and_a_kill_are_named(hosts: Lab) -> None:
    home = hosts.home("a")
    (home / "bot.py").write_text(BOT)
    (home / "app.yaml").write_text(TOPOLOGY)

    hosts.zactor("a", "up", "-d", "--set", "bot.password=open-sesame", "--set=greeter.salutation=sesame", "app.yaml")

    shown = hosts.run("a", "ps", "-eww", "-o", "args").stdout
    assert "--set bot.password=* --set=greeter.salutation=* app.yaml" in shown
    assert "sesame" not in shown

    (home / "prompt.txt").touch()
    (home / "bot.py").write_text(BOT + "    def on_start(self) -> None:\n        open('prompt.txt').close()\n")
    before = hosts.run("b", "pgrep", "-f", "zactor.live.main bot").stdout
    refused = hosts.zactor("a", "restart", "bot", check=False)
    assert (refused.returncode, "prompt.txt, which is not shipped" in refused.stderr) == (2, True), refused.stderr
    assert hosts.run("b", "pgrep", "-f", "zactor.live.main bot").stdout == before

    down = hosts.zactor("b", "down", check=False)
    assert (down.returncode, "bot: it was killed" in down.stderr, "greeter" in down.stderr) == (1, True, False), down
