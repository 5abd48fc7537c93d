"""Probes need no token. They get one word, and nothing else gets past the token that way."""

import asyncio
from types import SimpleNamespace

import pytest

from zactor.kubernetes.pod import Pod
from zactor.launchers.prometheus import answering
from zactor.live.home.folders import Home
from zactor.live.monitoring.http import listening, serving

pytestmark = pytest.mark.live


def replies(answer, *heads):
    """Return the status and the text that a server gives for each head of a request."""

    async def ask_all():
        bound = listening("127.0.0.1", 0)
        found = []
        async with serving(bound, answer):
            for head in heads:
                reader, writer = await asyncio.open_connection(*bound.getsockname())
                writer.write(f"{head}\r\n\r\n".encode())
                reply = (await reader.read()).decode()
                writer.close()
                found.append((int(reply.split()[1]), reply.partition("\r\n\r\n")[2]))
        return found

    return asyncio.run(ask_all())


@pytest.mark.parametrize("token", ["made-up", ""], ids=["token", "emptied secret"])
def test_without_its_token_a_launcher_says_only_that_it_lives(tmp_path, token):
    refused = {
        "GET /metrics HTTP/1.1": 403,
        "GET /ready HTTP/1.1": 403,
        "GET /metrics?/health HTTP/1.1": 403,
        "GET /metrics HTTP/1.1\r\nAuthorization:": 403,
        "GET /metrics HTTP/1.1\r\nAuthorization: Bearer made-u": 403,
        "GET /health/../metrics HTTP/1.1": 404,
        "OPTIONS /metrics HTTP/1.1\r\nOrigin: null\r\nAccess-Control-Request-Method: GET": 405,
    }

    health, *others = replies(answering(Home(tmp_path, "probed"), token), "GET /health HTTP/1.1", *refused)

    assert health == (200, "ok\n")
    assert [status for status, _ in others] == list(refused.values())


def test_a_pod_answers_its_two_probes_with_a_word_and_keeps_the_reason_to_itself():
    pod = SimpleNamespace(
        _agent=SimpleNamespace(processes={}),
        _process=SimpleNamespace(name="a"),
        _has_tried=False,
        _is_hung=lambda: False,
        _watch_readiness=lambda: "a reason",
    )

    found = replies(Pod._probe.__get__(pod), *(f"GET {path} HTTP/1.1" for path in ("/health", "/ready", "/metrics")))

    assert found[:2] == [(200, "ok\n"), (503, "not ready\n")]
    assert found[2][0] == 404
