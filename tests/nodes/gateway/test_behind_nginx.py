"""A FastAPI app in Chromium, behind nginx with TLS and with the lines that the manual gives for it."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess

import pytest

from tests.docs.pages import page_of
from tests.live.running import eventually
from tests.nodes.gateway.serving import HERE, make_certificate, served
from tests.support.ports import free_port
from tests.view.browser import FLAGS, MISSING, PROGRAM, TIMEOUT_MS

NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")

pytestmark = [
    pytest.mark.live,
    pytest.mark.extra,
    pytest.mark.skipif(not NGINX, reason="needs nginx: apt-get install nginx"),
    pytest.mark.skipif(not PROGRAM, reason=MISSING),
]

CONFIGURATION = """
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http {
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    server {
        listen 127.0.0.1:%d ssl;
        ssl_certificate tls.pem; ssl_certificate_key tls.key;
        %s
    }
}
"""

NODES = {
    "rooms": {"kind": "./lobby.py:Room", "shards": 1},
    "api": {
        "kind": "gateway.asgi",
        "links": {"nodes": "rooms"},
        "settings": {"app": "./lobby.py:app", "listen": "127.0.0.1:0", "domains": "shop.example", "root_path": "/shop"},
    },
}

OPENS = """(url) => new Promise((resolve) => {
    const socket = new WebSocket(url);
    socket.onopen = () => resolve(true);
    socket.onclose = () => resolve(false);
})"""


@contextlib.contextmanager
def nginx(folder, app_url):
    """Run nginx before an app, and yield its port."""
    (location,) = re.findall(r"```nginx\n(.*?)```", page_of("apps").read_text(), re.DOTALL)
    make_certificate(folder)
    port = free_port()
    (folder / "nginx.conf").write_text(CONFIGURATION % (port, location.replace("http://127.0.0.1:8000", app_url)))
    process = subprocess.Popen([NGINX, "-p", f"{folder}/", "-c", "nginx.conf", "-e", "stderr"])
    try:
        eventually((folder / "nginx.pid").exists)  # it listens before it writes this
        yield port
    finally:
        process.terminate()
        process.wait()


@contextlib.contextmanager
def browser_page():
    from playwright.sync_api import sync_playwright

    flags = [each.replace("=MAP *", "=MAP *.example 127.0.0.1, MAP *") for each in FLAGS]
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=PROGRAM, args=flags) as browser:
        page = browser.new_page(ignore_https_errors=True)
        page.set_default_timeout(TIMEOUT_MS)
        yield page


def test_a_redirect_a_form_events_and_a_websocket_work_through_a_restart(tmp_path):
    with served(NODES, HERE / "lobby.py") as topology, nginx(tmp_path, topology.url()) as port, browser_page() as page:
        room = f"https://shop.example:{port}/shop/rooms/blue"

        def zactor(line):  # by a shell, since the browser has the event loop of this thread
            done = topology.place.shell(f"zactor {line}")
            assert done.code == 0, done.err
            return done.out

        def say(text, subscribed):
            page.wait_for_function(f"seen.subscribed == {subscribed} && socket.readyState == WebSocket.OPEN")
            page.evaluate("(text) => socket.send(text)", text)
            page.wait_for_function(f"seen.heard.length == {subscribed} && seen.counts.length == {subscribed}")

        page.goto(room)
        assert page.url == f"{room}/"

        page.fill("input", "by the form")
        page.click("button")
        page.wait_for_url(f"{room}/?count=1")

        say("before", 1)
        zactor("restart api --timeout 60s")
        say("after", 2)

        assert page.evaluate("seen") == {
            "heard": ["before", "after"],
            "counts": [2, 3],
            "closes": [1012],
            "subscribed": 2,
        }
        assert not re.search("requests_cancelled|request_refused", zactor("logs"))

        socket = f"wss{room[5:]}/socket"
        assert page.evaluate(OPENS, socket)
        page.goto(f"https://foreign.example:{port}/elsewhere")
        assert not page.evaluate(OPENS, socket)
        assert "foreign.example" in zactor("logs --event request_refused --json")
