"""`configs/raft-kv.yaml` grows and shrinks under load, by changes of its file and `up` alone."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.live.running import Launched, command, eventually, private_runtime, zactor

pytestmark = pytest.mark.extra

CONFIG = (Path(__file__).parents[2] / "configs" / "raft-kv.yaml").read_text()


def test_a_store_goes_from_three_peers_to_five_and_to_one_under_load(tmp_path: Path) -> None:
    def run(*words: str) -> str:
        return zactor(*words, folder=tmp_path, timeout_s=120).stdout

    def resize(count: int) -> None:
        launched.file.write_text(CONFIG.replace("replicas: 3", f"replicas: {count}"))
        assert "restarted" not in run("up", str(launched.file))
        assert run("raft", "status").count("voter") == count
        assert load.poll() is None, "the load has ended too early"

    with private_runtime(), Launched(tmp_path, CONFIG) as launched:
        launched.ready()
        run("kv", "put", "greeting", "hello")
        pids = launched.pids()
        words = command("kv", "load", "--clients", "4", "--keys", "20", "--for", "30s", "--history", "history.jsonl")
        with subprocess.Popen(words, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as load:
            eventually(lambda: "load" in run("kv", "range"))
            resize(5)
            assert launched.pids()[:3] == pids
            resize(1)
            said = load.communicate()[0]

        assert load.returncode == 0, said
        assert launched.pids() == pids[:1]
        assert "linearizable" in run("judge", "history.jsonl")
        assert run("kv", "get", "greeting") == "hello\n"
