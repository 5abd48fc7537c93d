"""An app on a stage has the variables of its node, and an answer that breaks live breaks there, too."""

from __future__ import annotations

import os
from pathlib import Path

import httpx
import pytest
from fastapi import FastAPI, Response

from nodes.gateway.asgi.actor import AsgiGateway, application_of
from zactor.errors import UserError
from zactor.testing import Stage
from zactor.testing.stage import in_virtual_time

pytestmark = pytest.mark.costly

TOPOLOGY = """
name: variables
env_file: variables
nodes:
  greeter: {kind: hello.greeter}
  web: {kind: gateway.asgi, env: {SHOP_REGION: eu}, links: {nodes: greeter}, settings: {app: "MODULE:app"}}
  other:
    kind: gateway.asgi
    env: {SHOP_REGION: us}
    links: {nodes: greeter}
    settings: {app: "MODULE:app", listen: "127.0.0.1:0"}
"""

app = FastAPI()


@app.get("/variables")
async def variables() -> list[str | None]:
    return [os.environ.get(f"SHOP_{name}") for name in ("REGION", "NAME", "DATABASE")]


@app.api_route("/answer", methods=["GET", "HEAD"])
async def answer(name: str = "x", value: str = "", status: int = 200) -> Response:
    return Response("abc", status, {name: value})


@pytest.fixture
def web(virtual: Stage) -> httpx.Client:
    virtual.add("web", AsgiGateway, app=f"{__name__}:app", nodes=[virtual.probe()])
    return virtual.asgi("web")


def test_an_app_gets_the_variables_that_the_test_has_not_set(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "topology.yaml").write_text(TOPOLOGY.replace("MODULE", __name__))
    (tmp_path / "variables").write_text("SHOP_NAME=teas\nSHOP_DATABASE=real\n")
    monkeypatch.setenv("SHOP_DATABASE", "test")

    with in_virtual_time() as stage:
        stage.add_topology(tmp_path / "topology.yaml")
        assert stage.asgi("web").get("/variables").json() == ["eu", "teas", "test"]
        with pytest.raises(ValueError, match=r"other and an app .* need different values for SHOP_REGION"):
            stage.asgi("other")

    assert "SHOP_REGION" not in os.environ
    assert os.environ["SHOP_DATABASE"] == "test"


@pytest.mark.parametrize(
    ("name", "value"), [("content-length", "1"), ("content-length", "9"), ("x", "a\nb"), ("x y", "")]
)
def test_an_answer_that_breaks_the_rules_of_http_fails(
    virtual: Stage, web: httpx.Client, name: str, value: str
) -> None:
    with pytest.raises(httpx.RemoteProtocolError):
        web.get("/answer", params={"name": name, "value": value})

    assert name in virtual.logged("app_failed")[0]["traceback"].splitlines()[-1]


def test_some_answers_have_no_body(web: httpx.Client) -> None:
    assert [web.get(f"/answer?status={status}").text for status in (200, 204, 304)] == ["abc", "", ""]
    assert web.head("/answer?name=content-length&value=9").text == ""


def test_only_an_app_that_is_not_found_gets_the_hint_at_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "app_with_typo.py").write_text("import fastpai")
    monkeypatch.syspath_prepend(tmp_path)

    with pytest.raises(UserError, match=r"No module named 'fastpai'$"):
        application_of("app_with_typo:app")
    with pytest.raises(UserError, match=r"write \./nowhere/web\.py:app"):
        application_of("nowhere.web:app")
