"""Releases on hosts: a crash changes no code, also after a takeover by a computer that lacks the release."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.deploys.project import until
from tests.deploys.test_live import FILES
from tests.hosts.lab import lab, missing

pytestmark = [pytest.mark.extra, pytest.mark.skipif(missing() != "", reason=missing())]

TOPOLOGY = """name: told
hosts: {a: {address: 10.0.0.1}, b: {address: 10.0.0.2}}
nodes:
  teller: {kind: ./teller.py:Teller, host: b}
  other: {kind: ./other.py:Other, host: a}
"""


def test_a_host_runs_the_accepted_code_and_goes_back(tmp_path: Path) -> None:
    with lab(tmp_path, "a", "b", "c") as hosts:
        for name, text in (FILES | {"topology.yaml": TOPOLOGY}).items():
            (hosts.home("a") / name).parent.mkdir(exist_ok=True)
            (hosts.home("a") / name).write_text(text)
        teller = hosts.home("a") / "teller.py"

        def zactor(words: str, host: str = "a") -> str:
            return hosts.zactor(host, *words.split()).stdout

        def said(message: str = "Say", host: str = "a") -> str:
            return json.loads(zactor(f"ask teller {message} --json", host))

        def crash(host: str = "a") -> None:
            zactor("kill teller", host)
            until(lambda: json.loads(zactor("ps teller --json", host))["state"] == "ready")

        zactor("up -d")
        teller.write_text(teller.read_text().replace('"one"', '"two"'))
        assert "differ from the running code: teller.py" in zactor("ps")
        (archive,) = hosts.home("b").glob(".zactor/told/code/*.zip")
        archive.write_bytes(archive.read_bytes().replace(b'"one"', b'"bad"'))
        crash()
        assert (said(), f"{archive.name}, is damaged" in zactor("logs")) == ("one", True)

        assert "1 restarted" in zactor("up --code")
        (hosts.home("a") / "late.py").write_text('WORD = "late"')
        assert "no node had to restart" in zactor("up --code")
        assert (said(), said("Late")) == ("two", "latea")
        for _ in range(2):
            zactor("up --back")
        assert (said(), said("Late")) == ("one", "earlya")

        for name in (*FILES, "topology.yaml"):
            (hosts.home("c") / name).parent.mkdir(exist_ok=True)
            shutil.copy(hosts.home("a") / name, hosts.home("c") / name)
        zactor("up -d --take", "c")
        crash("c")
        assert said(host="c") == "one"
        zactor("down", "c")
