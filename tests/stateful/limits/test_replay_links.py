"""A replay with code whose links or settings are not the recorded ones."""

from __future__ import annotations

import pytest

from tests.live.running import Launched, tried, zactor

pytestmark = pytest.mark.costly

CODE = """\
from zactor import Actor, Message, Ref, on


class Ping(Message[None]):
    pass


class Plain(Actor):
    crm: Ref[Ping]

    @on
    def ping(self, message: Ping) -> None:
        self.is_pinged = True


class Entity(Plain, durable=True, keyed=True):
    pass
"""
TOPOLOGY = """\
name: relinked
nodes:
  plain: {kind: ./relinked.py:Plain, links: {crm: other}}
  other: {kind: ./relinked.py:Plain, links: {crm: plain}}
  entity: {kind: ./relinked.py:Entity, shards: 1, links: {crm: plain}}
"""
CHANGES = {
    "service: Ref[Ping]": "has no setting or link 'crm' any more",
    "crm: Ref[Ping]\n    size: int": "needs the setting or link 'size', which the recording does not have",
}


@pytest.mark.live
def test_a_replay_names_a_link_that_is_gone_and_a_setting_that_is_new(tmp_path):
    code = tmp_path / "relinked.py"
    code.write_text(CODE)
    with Launched(tmp_path, TOPOLOGY) as launched:
        launched.ready()
        zactor("ask", "entity:1", "Ping", "--timeout", "50s", folder=tmp_path)
        zactor("down", folder=tmp_path)

    for line, text in CHANGES.items():
        code.write_text(CODE.replace("crm: Ref[Ping]", line))
        for target in ("plain", "entity:1"):
            done = tried("replay", target, "-t", str(launched.file), folder=tmp_path)
            assert done.returncode
            assert f"{text}. Replay {target} with the code that made the recording" in done.stderr
            assert "Traceback" not in done.stderr
