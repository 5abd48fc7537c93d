"""Examples of the framework's guides and rules that no session of their page runs."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.cli.transcript import TIMEOUT_S, Place
from tests.docs.pages import ROOT, examples, page_of
from zactor.testing import load

pytestmark = pytest.mark.extra


def block(page: str, section: str, language: str = "text") -> str:
    return next(each.text for each in examples(page_of(page)) if (each.section, each.language) == (section, language))


SYSTEM = """\
name: fragment
hosts: {a: {address: 10.0.0.1}, b: {address: 10.0.0.2}, c: {address: 10.0.0.3}}
nodes:
  kv: {kind: raft.peer, replicas: 3, hosts: [a, b, c], settings: {machine: kv.store}}
  replica: {kind: ./replica.py:Replica, replicas: 3}
  store: {kind: hello.greeter, replicas: 2}
  metadata: {kind: hello.greeter}
"""


@pytest.mark.parametrize(
    ("page", "section"),
    [
        ("simulation-rules", "allow-a-trouble"),
        ("simulation-rules", "limit-the-crashes"),
        ("simulation-rules", "long-and-narrow-paths"),
        ("simulation-rules", "operators"),
        ("simulation-rules", "tiny-bounds"),
        ("topologies", "faults"),
    ],
)
def test_the_keys_of_a_trial_are_valid_in_a_whole_topology(page, section, tmp_path):
    module = tmp_path / f"replica_{section.replace('-', '_')}.py"  # a process imports only one module of a name
    module.write_text("from zactor import Actor\nclass Replica(Actor):\n    is_recovering = False\n")
    keys = block(page, section).replace("sim:\n", "sim:\n  workload: kv.workload\n")
    (tmp_path / "fragment.yaml").write_text(SYSTEM.replace("replica.py", module.name) + keys)

    assert load(tmp_path / "fragment.yaml").name == "fragment"


def test_the_trial_of_the_register_passes_in_pytest(pytester):
    for each in examples(page_of("simulation")):
        if each.name:
            (pytester.path / each.name).write_text(each.text)

    pytester.runpytest_subprocess().assert_outcomes(passed=1)


def test_the_set_up_of_sentry_turns_the_reports_of_failures_on():
    """Without `SENTRY_DSN`, Sentry sends nothing."""
    call = "setup()\nassert logging.getLogger('zactor.failures').level == logging.ERROR\n"
    program = block("tracing", "set-up-each-process") + call

    subprocess.run([sys.executable, "-c", program], env={}, check=True, timeout=TIMEOUT_S)


SUBSCRIBER = """\
import sys
from pipeline import Reading
from zactor import Client

def print(reading):
    sys.exit(0 if reading.key.startswith("room.") else 1)

"""
"""Ends the page's endless loop at its first reading."""


@pytest.mark.live
@pytest.mark.platform
def test_a_program_gets_the_readings_of_rooms():
    place = Place()
    try:
        for name in ("pipeline.py", "pipeline.yaml"):
            (place.folder / name).write_text((ROOT / "configs" / name).read_text())
        (place.folder / "subscriber.py").write_text(SUBSCRIBER + block("topics", "subscribe-in-a-program", "python"))
        assert place.run("zactor up -d pipeline.yaml").code == 0

        ran = place.shell(f"{sys.executable} subscriber.py")

        assert (ran.code, ran.err) == (0, "")
    finally:
        place.close()
