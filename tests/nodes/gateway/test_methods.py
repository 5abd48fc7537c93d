"""The message of a `@method` by HTTP, in a shell, in a diagram and in a replay; also by a name that it had before."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.nodes.gateway.serving import gateway, served

pytestmark = pytest.mark.extra

SOURCE = '''\
from collections.abc import AsyncIterator
from zactor import Actor, Message, method, on

class Counter(Actor):
    total: int = 0

    @method(wire="counter.Add")
    def add(self, amount: int = 1) -> int:
        """Add to the total."""
        self.total += amount
        return self.total

    @method(interleave=True)
    async def words(self, text: str) -> AsyncIterator[str]:
        for word in text.split():
            yield word

class Append(Message[str], wire="Notes.write"):
    text: str

class Notes(Actor):
    @method
    def add(self, text: str) -> list[str]:
        return [text]

    @on
    def write(self, message: Append) -> str:
        return message.text
'''


def test_a_method_is_an_ordinary_message(tmp_path: Path) -> None:
    (tmp_path / "counter.py").write_text(SOURCE)
    nodes = {
        "counter": {"kind": "./counter.py:Counter"},
        "notes": {"kind": "./counter.py:Notes"},
        "api": gateway("counter.*", "notes.*"),
    }
    with served(nodes, tmp_path / "counter.py") as running, running.connect() as http:
        assert running.zactor("ask counter add amount=2") == "2"
        assert running.zactor("ask counter Add") == "3"
        assert running.zactor("ask counter words 'text=a b'").split() == ["a", "b"]
        assert running.zactor("ask notes write text=tea") == "tea"
        assert http.post("/v1/counter/add", json={"amount": 4}).json() == 7
        assert http.post("/v1/counter/Add", json={}).json() == 8
        assert http.post("/v1/counter/add", json={"amount": "four"}).status_code == 422
        assert http.post("/v1/notes/add", json={"text": "tea"}).json() == ["tea"]
        assert http.post("/v1/notes/write", json={"text": "tea"}).json() == "tea"

        document = http.get("/openapi.json").json()
        names = ["counter/add", "counter/words", "notes/Append", "notes/add"]
        assert sorted(document["paths"]) == [f"/v1/{name}" for name in names]
        assert "Add to the total." in json.dumps(document["paths"]["/v1/counter/add"])
        for path, field in (("/v1/counter/add", "amount"), ("/v1/notes/add", "text")):
            schema = document["paths"][path]["post"]["requestBody"]["content"]["application/json"]["schema"]
            if "$ref" in schema:
                schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
            assert list(schema["properties"]) == [field]

        running.zactor("down")
        assert "8 inputs, 7 outputs as recorded" in running.zactor("replay counter -t served.yaml")
        assert 'add(text="tea")' in running.zactor("diagram -t served.yaml")
