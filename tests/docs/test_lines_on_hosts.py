"""Lines of pages that need several computers or fixed ports. They run word for word on the hosts of a lab."""

from __future__ import annotations

import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.bench.durable.rows import POSTGRES
from tests.docs.pages import ROOT, block_of, examples, page_of
from tests.docs.reader import commands, edit, fits
from tests.hosts.lab import Lab, lab, missing
from tests.stateful.limits.test_site import NGINX, Database
from tests.support.groups import installed_group

pytestmark = [pytest.mark.extra, pytest.mark.live, pytest.mark.skipif(missing() != "", reason=missing())]


@pytest.fixture
def hosts(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Iterator[Lab]:
    """Three hosts, on which the environment is active. `a` has the examples of a checkout."""
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    with lab(tmp_path_factory.mktemp("lab"), *"abc") as found:
        shutil.copytree(ROOT / "configs", found.home("a") / "configs", ignore=shutil.ignore_patterns(".zactor"))
        yield found


def run(hosts: Lab, *scripts: str) -> str:
    """Run these lines in one shell on `a`, and return their output. Each must succeed.

    The output goes to a file, since programs in the background would keep a pipe open.
    """
    done = hosts.run("a", "bash", "-c", "\n".join(["set -e; exec > said 2>&1", *scripts]), check=False)
    said = (hosts.home("a") / "said").read_text()
    assert done.returncode == 0, said
    return said


def scripts_of(example: str) -> list[str]:
    """Return the blocks of an example's README without `pip install`: the tests bring those packages."""
    blocks = examples(ROOT / "configs" / example / "README.md")
    return [re.sub(r"^pip install .*\n", "", each.text) for each in blocks]


def test_a_new_key_of_the_topology_ends_the_old_key_files(hosts):
    for example in examples(page_of("hosts")):
        edit(example, hosts.home("a"))
    run(hosts, "zactor up -d three.yaml; zactor kv put greeting hello; zactor key new report --may read --node kv")
    assert run(hosts, "zactor kv get greeting -t report.key") == "hello\n"
    (session,) = (each for each in examples(page_of("security")) if "key rotate" in each.text)

    for _, line, shown in commands(session):
        said = hosts.run("a", "sh", "-c", line).stdout
        assert fits(shown or "...", said), said

    assert run(hosts, "zactor kv get greeting") == "hello\n"
    assert hosts.zactor("a", "kv", "get", "greeting", "-t", "report.key", check=False).returncode != 0


def test_the_keys_of_a_balancer_have_the_rights_of_a_client_and_of_a_worker(hosts):
    """`tests/nodes/balancer/test_other_computers.py` connects with such keys."""
    work = "{kind: balancer.broker, settings: {listen: 'tcp://10.0.0.1:5555'}}"
    (hosts.home("a") / "far.yaml").write_text(f"name: far\nnodes:\n  work: {work}\n")
    run(hosts, "zactor up -d far.yaml")

    said = run(hosts, block_of(page_of("balancer-rules"), "key new app"))

    assert re.findall(r"^\w+\.key: .*", said, re.MULTILINE) == ["app.key: ask work", "gpu.key: work work"]


def test_the_chat_answers_after_a_kill_and_takes_another_model(hosts):
    (hosts.home("a") / "tests").symlink_to(ROOT / "tests")
    start, kill, with_other_model = scripts_of("chat")
    say = "zactor workflow start chats:{0} Open --timeout 60s; zactor send chats:{0} Say text=Hi --timeout 60s"
    leave = "zactor send chats:{0} Leave --timeout 60s; zactor workflow follow chats:{0} --timeout 120s"
    other_model = "python -m tests.stateful.workflows.agents.model_server 11434 &"

    first = run(hosts, start, "curl -sf 127.0.0.1:8760", say.format(1), kill, leave.format(1), "kill %1")
    second = run(hosts, other_model, with_other_model, say.format(2), leave.format(2))

    assert "<html" in first.lower() or "<!doctype" in first.lower()
    assert ("The end." in first, "The end." in second) == (True, True), first + second


@pytest.mark.skipif(not (POSTGRES and NGINX), reason="apt-get install nginx postgresql")
def test_the_jobs_of_the_site_start_and_are_cancelled_in_an_outage(hosts, monkeypatch):
    start, jobs, outage = scripts_of("jobs")
    packages = installed_group("jobs")
    listening = "for port in 8000 8081 8082; do until ss -ltn | grep -q :$port; do sleep 0.2; done; done"
    company = "until curl -s 127.0.0.1:8000/contacts/boss@example.org | grep Company; do sleep 1; done"
    with tempfile.TemporaryDirectory() as sockets, Database(sockets) as database:
        monkeypatch.setenv("PGHOST", sockets)
        database.start()
        variables = f"export PGHOST={sockets} PGUSER=site PGDATABASE=postgres PYTHONPATH={packages}"
        variables += f" PATH={packages}/bin:$PATH"

        said = run(hosts, variables, "cd configs/jobs", start, listening, jobs, company, "kill %1", outage)

    assert said.count('{"started": true}') == 501
    assert "cancelled" in said, said[-3000:]
