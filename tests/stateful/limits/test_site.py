"""`configs/jobs` with gunicorn, PostgreSQL and nginx, while the workers, the limit and the database are restarted."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import httpx
import pytest

from tests.bench.durable.rows import POSTGRES
from tests.support.ports import free_port
from zactor import Client

EXAMPLE = Path(__file__).parents[3] / "configs" / "jobs"
NGINX = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")
JOBS = int(os.environ.get("ZACTOR_TEST_JOBS", "500"))
PATIENCE_S = 300


def test_the_example_has_at_most_15_lines_of_plumbing():
    assert 0 < sum(path.read_text().count("# plumbing") for path in EXAMPLE.rglob("*.py")) <= 15


def wait_for(condition):
    deadline_s = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.2)


def listens(port):
    with socket.socket() as probe:
        return not probe.connect_ex(("127.0.0.1", port))


@contextlib.contextmanager
def serving(*words, end=signal.SIGTERM, **options):
    with subprocess.Popen(words, **options) as process:
        try:
            yield
        finally:
            process.send_signal(end)


class Database(contextlib.ExitStack):
    """PostgreSQL at a socket in a folder of its own. `close` stops it, and ends its connections."""

    def __init__(self, folder):
        super().__init__()
        self.place = {"cwd": folder, "user": None if os.getuid() else "nobody"}  # it refuses to run as root
        if not os.getuid():
            shutil.chown(folder, "nobody")
        self.tool("initdb", "-U", "site", "-A", "trust", "-E", "UTF8", "--no-sync", "files").check_returncode()

    def tool(self, name, *words):
        return subprocess.run([Path(POSTGRES).with_name(name), *words], capture_output=True, text=True, **self.place)

    def start(self):
        words = "-D", "files", "-k", self.place["cwd"], "-h", ""
        self.enter_context(serving(POSTGRES, *words, end=signal.SIGINT, **self.place))
        wait_for(lambda: not self.tool("pg_isready").returncode)

    def count(self, rows):
        return int(self.tool("psql", "-Atc", f"select count(*) from {rows}").stdout)


class Site:
    """All programs of the example's README, at free ports. The site runs once with threads, and once under gevent."""

    def __init__(self, stack, folder, monkeypatch):
        self.folder = shutil.copytree(EXAMPLE, folder / "site")
        sockets = stack.enter_context(tempfile.TemporaryDirectory())
        front, back, *self.ports = (free_port() for _ in range(4))
        variables = {
            "PGHOST": sockets,
            "PGUSER": "site",
            "PGDATABASE": "postgres",
            "CRM_URL": f"http://127.0.0.1:{front}",
        }
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        self.edit("nginx.conf", ":8081;", f":{front};")
        self.edit("nginx.conf", ":8082;", f":{back};")
        self.edit("jobs.yaml", "shards: 1}", "shards: 1, settings: {at: {line: '*/20 * * * * *'}}}")
        self.database = stack.enter_context(Database(sockets))
        self.database.start()
        self.python("django", "migrate", "--run-syncdb", "--settings", "contacts.settings")
        stack.enter_context(serving(NGINX, "-p", self.folder, "-e", "stderr", "-c", "nginx.conf"))
        gunicorn = partial(serving, sys.executable, "-m", "gunicorn", "--no-control-socket", cwd=self.folder)
        stack.enter_context(gunicorn("--threads=16", f"--bind=127.0.0.1:{back}", "crm"))
        self.folder.joinpath("patched.py").write_text("import gevent.monkey\ngevent.monkey.patch_all()\n")
        under_gevent = ("--worker-class=gevent", "--config=patched.py")  # before Django is loaded, as gevent asks
        for port, how in zip(self.ports, (("--threads=4",), under_gevent), strict=True):
            stack.enter_context(gunicorn("--preload", "--workers=2", *how, f"--bind=127.0.0.1:{port}", "contacts.wsgi"))
        self.zactor("up", "-d", "jobs.yaml", "--timeout", f"{PATIENCE_S}s")
        stack.callback(self.zactor, "down", "-t", "jobs")
        wait_for(lambda: all(map(listens, (front, back, *self.ports))))
        self.http = stack.enter_context(httpx.Client(timeout=PATIENCE_S, trust_env=False))

    def edit(self, name, before, after):
        (self.folder / name).write_text((self.folder / name).read_text().replace(before, after))

    def python(self, *words):
        return subprocess.check_output([sys.executable, "-m", *words], cwd=self.folder, text=True)

    def zactor(self, *words):
        return self.python("zactor", *words)

    def url(self, number):
        return f"http://127.0.0.1:{self.ports[number % 2]}/contacts/user{number}@tenant{number % 3}.example"

    def enrich(self, number, query=""):
        response = self.http.post(f"{self.url(number)}/enrich{query}", headers={"Idempotency-Key": str(number)})
        return response.raise_for_status().json()["started"]

    def calls(self):
        """Return the status and the contact of each call that nginx has seen."""
        lines = map(str.split, (self.folder / "calls.log").read_text().splitlines())
        return [(int(status), int(path.rpartition("/")[2])) for _, _, status, path in lines]

    def let_some_end(self):
        count = min(JOBS, len(self.calls()) + JOBS // 50)
        wait_for(lambda: len(self.calls()) >= count)


@pytest.mark.extra
@pytest.mark.live
@pytest.mark.skipif(not (POSTGRES and NGINX), reason="apt-get install nginx postgresql")
def test_all_jobs_end_through_restarts_and_nginx_refuses_none(web_packages, tmp_path, monkeypatch):
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path, monkeypatch)
        site.zactor("stop", "crm")  # so that all jobs wait, however slowly they come
        with ThreadPoolExecutor(8) as pool:
            assert all(pool.map(site.enrich, range(1, JOBS)))
        assert site.http.get(site.url(1)).json()["waits_for"] == "limit crm: look_up"
        assert site.calls() == []
        site.zactor("start", "crm")
        site.let_some_end()

        assert site.enrich(JOBS, "?urgent")
        before = len(site.calls())
        wait_for(lambda: (200, JOBS) in site.calls())
        assert site.calls().index((200, JOBS)) <= before + 15
        assert site.enrich(JOBS, "?urgent")  # the same request again

        site.database.close()
        site.let_some_end()
        site.database.start()
        for words in (("kill", "enrich/0"), ("kill", "crm"), ("restart", "crm"), ("restart", "enrich")):
            print(f"{len(site.calls())} calls before {' '.join(words)}")
            site.zactor(*words)
            site.let_some_end()
        with Client("jobs") as client:
            results = [client.result(f"enrich:{number}", PATIENCE_S) for number in range(1, JOBS + 1)]

        assert results == [f"Company {number}" for number in range(1, JOBS + 1)]
        assert site.database.count("contacts_contact where company = 'Company ' || id") == JOBS
        assert {status for status, _ in site.calls()} <= {200, 499}  # 499: the caller was killed
        assert site.calls().count((200, JOBS)) == 1
        wait_for(lambda: site.database.count("contacts_dailyreport"))
