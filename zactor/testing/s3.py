"""The server behind the fixture `s3_server`: a file system and its S3 gateway, in a thread of the test's process."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Any

from zactor.actor import describe
from zactor.launchers.launch import launch
from zactor.topology.build import Node, Topology
from zactor.topology.plugins import registry

KIND = "files.s3"


class S3Server:
    """An S3 server at `url`, which accepts any credentials."""

    def __init__(self, folder: Path) -> None:
        self.url = "http://127.0.0.1:0"
        self._folder = folder
        self._running = ExitStack()
        self.start()

    def start(self) -> None:
        """Start the server again after `stop`, at the same address and with the same files."""
        nodes = {
            "metadata": Node("files.metadata", links={"servers": "store"}, settings={"copies": 1}, record="off"),
            "store": Node("files.server", record="off"),
            "s3": Node(KIND, links={"files": "metadata"}, settings={"listen": self.url}, record="off"),
        }
        launched = launch(Topology(name="s3-server", nodes=nodes), inline=True, folder=self._folder, quiet=True)
        self._client = self._running.enter_context(launched)
        self.url = self._ask("Endpoint")

    def stop(self) -> None:
        """Stop the server. New connections are refused."""
        self._running.close()

    def restart(self) -> None:
        """Stop the server, and start it again with the same files."""
        self.stop()
        self.start()

    def fail(self, times: int = 1, *, call: str = "", code: str = "InternalError") -> None:
        """Make the next `times` requests fail with the S3 error `code`.

        If `call` names an S3 operation, such as `"PutObject"`, only requests for that operation fail.
        """
        self._ask("Fail", times=times, call=call, code=code)

    def _ask(self, name: str, **fields: Any) -> Any:
        messages = {each.__name__: each for each in describe(registry.find(KIND, None)).messages.values()}
        return self._client.ask("s3", messages[name](**fields))
