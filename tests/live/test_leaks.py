"""A secret that is planted in errors by drawn ways is in no byte that a run or its commands write."""

import base64
import gzip
import itertools
import random
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.live.running import Launched, private_runtime, tried, zactor
from zactor.values.secrets.masking import ERRORS_MAX

pytestmark = [pytest.mark.costly, pytest.mark.live, pytest.mark.platform]

TOPOLOGY = """\
name: leaks
nodes:
  front: {kind: './leaky.py:Front', links: {back: back}, restart: {limit: 100 in 1s}}
  pool: {kind: balancer.broker, links: {workers: back}}
  back: {kind: './leaky.py:Leaky', settings: {password: {env: PASSWORD}}, restart: {limit: 100 in 1s}}
"""

PLANTED = {"setting": "walnut-sesame", "token": "pecan-sesame", "card": "1111222233334444"}
WAYS = ["raises", "refuses", "thread raises", "thread refuses", "subprocess"]
ROUTES = [("ask", "back"), ("send", "back"), ("ask", "pool"), ("send", "pool"), ("ask", "front"), ("send", "front")]


def unpacked(content: bytes) -> bytes:
    parts = re.findall(rb'application/gzip"[^>]*>([^<]*)', content)
    return content + b"".join(gzip.decompress(base64.b64decode(each)) for each in parts)


@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.extra) for each in range(1, 6))])
def test_no_copy_of_an_error_has_a_secret_or_what_the_redactor_removes(tmp_path, monkeypatch, seed):
    rng = random.Random(seed)
    shutil.copy(Path(__file__).with_name("leaks") / "leaky.py", tmp_path)
    monkeypatch.setenv("PASSWORD", PLANTED["setting"])
    written = {}

    def keep(*words: str) -> None:
        result = tried(*words, folder=tmp_path)
        written[len(written), *words] = (result.stdout + result.stderr).encode()

    with private_runtime(), Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()
        for what, way in rng.sample(list(itertools.product(PLANTED, WAYS)), 15):
            verb, node = rng.choice(ROUTES)
            fields = [f"what={what}", f"way={way}", f"token={PLANTED['token']}"]
            if node == "front":
                fields.append(f"wraps={rng.choice(['true', 'false'])}")
            answer = tried(verb, node, "leak", *fields, folder=tmp_path).stderr
            assert PLANTED[what] in answer or verb == "send" or "refuses" not in way, "the caller's answer is whole"
            keep("ps")
        for words in (["why"], ["why", "back"], ["lost"], ["down"], ["logs"], ["trace", "leak", "--json"]):
            keep(*words, "-t", "t.yaml")
        launched.wait()
        written["launcher"] = launched.text().encode()
        zactor("view", "t.yaml", "--html", "page.html", folder=tmp_path)
        replayed = tried("replay", "back", "-t", "t.yaml", folder=tmp_path)

    files = (each for each in tmp_path.rglob("*") if each.is_file() and each.name not in ("run.json", "memory.json"))
    written |= {each: unpacked(each.read_bytes()) for each in files}
    forms = [form for each in PLANTED.values() for form in (each.encode(), each.encode().hex().encode())]
    assert [(place, form) for place, content in written.items() for form in forms if form in content] == []
    assert b"db://r:[card]@" in b"".join(written.values())
    assert replayed.returncode == 0
    if seed == 0:  # it draws a call of `back` that raises
        assert "the text of an error was masked: a call raised" in replayed.stdout + replayed.stderr


DURABLE = """\
name: leaks
nodes:
  accounts: {kind: './leaky.py:Account', settings: {password: {env: PASSWORD}}}
  till: {kind: './leaky.py:Till', settings: {password: {env: PASSWORD}}, restart: {backoff: 10ms..10ms}}
  payments: {kind: './leaky.py:Payment', settings: {password: {env: PASSWORD}}}
processes:
  shop: {nodes: [accounts, till]}
"""

REFUSALS = f"""\
import contextlib
from leaky import Pay
from zactor import Client, Refused
with Client("t.yaml") as client:
    for number in range({ERRORS_MAX + 1}):
        with contextlib.suppress(Refused):
            client.ask("till", Pay(is_refused=True, number=number + 1), timeout_s=30)
"""


def test_the_errors_of_entities_and_runs_and_an_old_last_error_are_masked_too(tmp_path, monkeypatch):
    shutil.copy(Path(__file__).with_name("leaks") / "leaky.py", tmp_path)
    monkeypatch.setenv("PASSWORD", PLANTED["setting"])

    with private_runtime(), Launched(tmp_path, DURABLE) as launched:
        launched.ready()
        assert PLANTED["setting"] in tried("ask", "accounts:ada", "Pay", "is_refused=true", folder=tmp_path).stderr
        tried("ask", "till", "open_drawer", folder=tmp_path)  # a page reads on into the restart that follows
        for words in (["accounts:ada", "Pay"], ["till", "Pay"], ["payments:1", "Pay", "is_refused=true"]):
            tried("ask", *words, folder=tmp_path)
        subprocess.run([sys.executable, "-c", REFUSALS], cwd=tmp_path, check=True)
        shown = tried("ps", "--json", folder=tmp_path).stdout
        zactor("down", folder=tmp_path)
        launched.wait()
        zactor("view", "t.yaml", "--html", "page.html", folder=tmp_path)
        replayed = tried("replay", "accounts:ada", "-t", "t.yaml", folder=tmp_path)

    # The recording of a run has its history, which stays whole.
    files = [*tmp_path.rglob("shop.*.rec"), *tmp_path.rglob("*.jsonl")]
    written = shown.encode() + b"".join(map(Path.read_bytes, files))
    assert [each for each in PLANTED.values() if each.encode() in written] == []
    assert "db://r:***[card]@" in shown
    assert b"run_refused" in written
    assert replayed.returncode == 0
    assert "2 that could not be compared" in replayed.stdout
