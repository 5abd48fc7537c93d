"""Hosts as people have them: with other shells and master connections, with projects of several folders, and off."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.lab import PATIENCE_S, Lab, lab, missing
from tests.hosts.test_lab import HOSTS, all_are_ready, states
from tests.hosts.topologies import store_on
from tests.live.running import eventually

pytestmark = [pytest.mark.extra, pytest.mark.skipif(missing() != "", reason=missing())]

PLANTED = "open-sesame"

BOT = """
import os, subprocess, sys, time
from common.words import WORD
from zactor import Actor, Message, Secret, on

class Show(Message[str]):
    pass

class Bot(Actor):
    password: Secret

    @on
    def show(self, message: Show) -> str:
        job = subprocess.check_output([sys.executable, "tools/job.py"], text=True).strip()
        found = (WORD, open("prompt.txt").read(), job, os.environ["MODE"], os.environ["TOKEN"], self.password.reveal())
        return " ".join(found).upper()

    def on_stop(self) -> None:
        time.sleep(3)
        open(os.path.expanduser("~/stopped"), "w").close()
"""

PROJECT = {
    "src/bot.py": BOT,
    "common/words.py": "WORD = 'word'",
    "deploy/prompt.txt": "prompt",
    "deploy/tools/job.py": "import beside",
    "deploy/tools/beside.py": "print('job')",
    "deploy/.env": f"TOKEN={PLANTED}-token",
    "deploy/password": f"{PLANTED}-setting",
    "deploy/app.yaml": """
name: app
hosts: {b: {address: 10.0.0.2}}
env: {MODE: far}
env_file: .env
nodes: {bot: {kind: ../src/bot.py:Bot, settings: {password: {file: password}}}}
""",
}


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Lab]:
    with lab(tmp_path, "a", "b", "c") as found:
        (found.home("a") / "three.yaml").write_text(store_on("three", HOSTS, "a, b, c"))
        yield found


@pytest.mark.skipif(not all(map(shutil.which, ("fish", "tcsh"))), reason="apt-get install fish tcsh")
def test_shells_that_print_behind_a_master_and_a_jump_host(hosts: Lab) -> None:
    for name, shell, first in (("b", "fish", ".config/fish/config.fish"), ("c", "tcsh", ".tcshrc")):
        users = hosts.home(name).with_name("passwd")
        users.write_text(users.read_text().replace(":/bin/sh\n", f":{shutil.which(shell)}\n", 1))
        (hosts.home(name) / first).parent.mkdir(parents=True, exist_ok=True)
        (hosts.home(name) / first).write_text("echo Welcome; printf back\n")
    config = hosts.home("a") / ".ssh/config"
    own = "ControlMaster auto\nControlPath /run/%h\nControlPersist 600\nRequestTTY force\n"
    config.write_text(f"{own}Host 10.0.0.3\n  ProxyJump 10.0.0.2\n{config.read_text()}")
    hosts.run("a", "sh", "-c", "ssh -fN 10.0.0.3 >/dev/null 2>&1")
    config.write_text(f"Host 10.0.0.3\n  RemoteCommand tmux attach\n{config.read_text()}")
    hosts.zactor("a", "up", "-d", "three.yaml")
    hosts.zactor("a", "kv", "put", "greeting", "hello")

    assert "kv/2" in hosts.zactor("a", "logs").stdout
    assert "saved" in hosts.zactor("a", "save", "saved").stdout
    hosts.power_off("c")
    eventually(lambda: states(hosts, "a")["kv/2"] == "away", PATIENCE_S)
    hosts.power_on("c")
    eventually(all_are_ready(hosts, "a"), PATIENCE_S)
    hosts.zactor("a", "down")


def test_a_host_gets_the_whole_project_and_a_planted_password_only_in_files_of_mode_600(hosts: Lab) -> None:
    for name, text in PROJECT.items():
        path = hosts.home("a") / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o600 if PLANTED in text else 0o644)
    refused = hosts.zactor("a", "up", "-d", "deploy/app.yaml", check=False)
    assert (refused.returncode, refused.stderr.count("prompt.txt")) == (2, 1), refused.stderr
    (hosts.home("a") / "deploy/app.yaml").write_text(PROJECT["deploy/app.yaml"] + "files: [prompt.txt]\n")

    hosts.zactor("a", "up", "-d", "deploy/app.yaml")

    expected = f"word prompt job far {PLANTED}-token {PLANTED}-setting\n".upper()
    assert hosts.zactor("a", "ask", "bot", "Show").stdout == expected
    assert PLANTED not in hosts.zactor("a", "logs").stdout
    assert not any(PLANTED in hosts.run(name, "ps", "-eww", "-o", "args").stdout for name in "ab")
    hosts.zactor("a", "down")
    assert (hosts.home("b") / "stopped").exists()
    files = [path for name in "ab" for path in hosts.home(name).rglob("*") if path.is_file()]
    modes = {path: path.stat().st_mode & 0o777 for path in files if PLANTED.encode() in path.read_bytes()}
    assert set(modes.values()) == {0o600}, modes


@pytest.mark.parametrize("has_run_on", [False, True], ids=["off", "cut"])
def test_after_a_boot_it_starts_what_it_reaches_and_the_rest_when_that_answers(hosts: Lab, has_run_on: bool) -> None:
    hosts.zactor("a", "up", "-d", "three.yaml")
    hosts.zactor("a", "kv", "put", "before", "the night")
    if has_run_on:
        hosts.cut("c")
    for name in "ab" if has_run_on else "abc":
        hosts.power_off(name)
    for name in "ab":
        hosts.power_on(name)

    hosts.zactor("a", "up", "--take", "--yes", "-d", "three.yaml")

    assert hosts.zactor("a", "kv", "get", "before").stdout == "the night\n"
    assert states(hosts, "a")["kv/2"] == "away"
    (hosts.heal if has_run_on else hosts.power_on)("c")
    eventually(all_are_ready(hosts, "a"), PATIENCE_S)
    rows = map(json.loads, hosts.zactor("a", "ps", "--json").stdout.splitlines())
    assert hosts.run("c", "ps", "-eo", "args").stdout.count("zactor.live.main kv/2") == 1, list(rows)
    assert hosts.zactor("c", "kv", "get", "before").stdout == "the night\n"
    hosts.zactor("a", "down")
