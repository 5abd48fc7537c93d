"""`configs/jobs` on a bad day: its CRM answers 429, and then goes down. The operator has only the commands."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

import pytest

from tests.bench.durable.rows import POSTGRES
from tests.stateful.limits.test_site import EXAMPLE, PATIENCE_S, Database, wait_for

pytestmark = pytest.mark.extra

TENANTS = ("acme", "wrong", "zenith")
JOBS = 45
RETRY_AFTER_S = 3

START_JOBS = f"""
from contacts.jobs import Contact, EnrichContact
from zactor import Client
with Client("jobs") as client:
    for number in range({JOBS}):
        tenant = {TENANTS}[number % 3]
        contact = Contact.objects.create(email=f"user{{number}}@{{tenant}}")
        client.start(f"enrich:{{contact.pk}}", EnrichContact(id=contact.pk, tenant=tenant), 60)
"""


class Call(NamedTuple):
    at_s: float
    contact: int
    status: int


class Crm(ThreadingHTTPServer):
    """Answers with `status`, and logs each call. The status 0 hangs up."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), CrmHandler)
        self.status = 429
        self.calls = []

    def count(self, status):
        return sum(call.status == status for call in self.calls)


class CrmHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        call = Call(time.monotonic(), int(self.path.rpartition("/")[2]), self.server.status)
        self.server.calls.append(call)
        if call.status:
            self.send_response(call.status)
            self.send_header("Retry-After", str(RETRY_AFTER_S))
            self.end_headers()
            self.wfile.write(f"Company {call.contact}".encode())

    def log_message(self, *_values):
        pass


class Site:
    def __init__(self, stack, folder, monkeypatch):
        self.folder = shutil.copytree(EXAMPLE, folder / "site")
        self.crm = stack.enter_context(Crm())
        threading.Thread(target=self.crm.serve_forever, daemon=True).start()
        stack.callback(self.crm.shutdown)
        sockets = stack.enter_context(tempfile.TemporaryDirectory())
        url = f"http://127.0.0.1:{self.crm.server_port}"
        for name, value in {"PGHOST": sockets, "PGUSER": "site", "PGDATABASE": "postgres", "CRM_URL": url}.items():
            monkeypatch.setenv(name, value)
        self.database = stack.enter_context(Database(sockets))
        self.database.start()
        self.python("-m", "django", "migrate", "--run-syncdb", "--settings", "contacts.settings")
        self.up()
        stack.callback(self.zactor, "down", "-t", "jobs")

    def python(self, *words):
        done = subprocess.run([sys.executable, *words], cwd=self.folder, capture_output=True, text=True)
        print(words[2:], done.stdout[:1500], done.stderr, sep="\n")
        assert not done.returncode
        return done

    def zactor(self, *words):
        return self.python("-m", "zactor", *words)

    def up(self):
        return self.zactor("up", "-d", "jobs.yaml", "--timeout", f"{PATIENCE_S}s").stdout

    def limit(self):
        return json.loads(self.zactor("ps", "crm", "--json").stdout)


@pytest.mark.live
@pytest.mark.skipif(not POSTGRES, reason="apt-get install postgresql")
def test_the_operator_finds_the_cause_pauses_deploys_cancels_and_resumes(web_packages, tmp_path, monkeypatch):
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path, monkeypatch)
        crm = site.crm
        site.python("-c", START_JOBS)
        wait_for(lambda: crm.count(429) >= 6)
        assert "after RetryAfter: the CRM answers 429" in site.zactor("workflow", "list").stdout
        crm.status = 0
        wait_for(lambda: crm.count(0) >= 10)
        listed = site.zactor("workflow", "list", "--error", "disconnected")
        assert "after RemoteProtocolError: Server disconnected" in listed.stdout
        assert listed.stderr.endswith(" runs found\n")

        assert site.zactor("workflow", "pause", "crm").stdout.startswith("crm: paused")
        paused_s = time.monotonic()
        crm.status = 200
        os.kill(site.limit()["pid"], 9)
        for name, before, after in (("jobs.yaml", "10/s", "20/s"), ("contacts/jobs.py", "timeout=10", "timeout=20")):
            (site.folder / name).write_text((site.folder / name).read_text().replace(before, after))
        assert "~ enrich" in site.up()
        wait_for(
            lambda: site.limit().get("pauses") == [{"key": None, "waiting": JOBS, "until_ns": None}] or time.sleep(2)
        )
        shown = [line.split() for line in site.zactor("ps").stdout.splitlines()]
        assert ["crm", str(JOBS), "resume"] in shown
        assert any(words[:2] == ["reports", "daily"] and "T06:00:00" in words[-1] for words in shown)

        cancel = "workflow", "cancel", "enrich", "--sql", "message ->> 'tenant' = 'wrong'"
        assert site.zactor(*cancel).stderr.splitlines() == ["zactor: 15 runs to cancel", "zactor: 15 cancelled"]
        assert "no run of enrich" in site.zactor(*cancel).stderr
        resumed_s = time.monotonic()
        assert site.zactor("workflow", "resume", "crm").stdout == "crm: resumed\n"
        wait_for(lambda: site.database.count("contacts_contact where company = 'Company ' || id") == 30)
        wait_for(lambda: "no run" in site.zactor("workflow", "list", "enrich", "--status", "running").stderr)
        runs = map(json.loads, site.zactor("workflow", "list", "enrich", "--json").stdout.splitlines())

        assert Counter(run["status"] for run in runs) == {"done": 30, "cancelled": 15}
        assert "differs" not in site.zactor("replay", "crm").stdout + site.zactor("replay", "enrich:1").stdout
    others = [contact for contact in range(1, JOBS + 1) if TENANTS[(contact - 1) % 3] != "wrong"]
    assert sorted(call.contact for call in crm.calls if call.status == 200) == others
    assert not [call for call in crm.calls if paused_s < call.at_s < resumed_s]
    for refused in (call for call in crm.calls if call.status == 429):
        again = [call.at_s - refused.at_s for call in crm.calls if call.contact == refused.contact]
        assert not [after_s for after_s in again if 0 < after_s < RETRY_AFTER_S]
