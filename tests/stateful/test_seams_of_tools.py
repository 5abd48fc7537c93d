"""Commands, readers, gateways and stages import the platform only when they need it, and say when it is missing."""

from __future__ import annotations

import subprocess
import sys

import pytest

from zactor import AnswerErased, IdempotencyKeyReused, NoSuchEntity, RunNotReplayable, RunParked, seams
from zactor.cli import main, node_reports
from zactor.debug.display import envelopes
from zactor.debug.display.formatting import Contents
from zactor.message import Message, encode
from zactor.stateful.workflows.messages import start_of

pytestmark = pytest.mark.costly

PLAIN_WORK = """
import sys

from nodes.gateway import catalog, service
from nodes.gateway.errors import error_of
from nodes.gateway.http import feeds
from nodes.hello import Greet, Greeter
from zactor.cli.commands import lost, ps, replay, trace, view, why
from zactor.cli.main import stand_ins
from zactor.clients.platform_calls import CLIENT_CALLS
from zactor.debug.display.formatting import Contents
from zactor.errors import Failure, Refused
from zactor.testing.stage import in_virtual_time

assert "workflow" in stand_ins()
Contents().text("shop.Buy", b"\\x90")
assert error_of(Refused("sold out"), {}).status == 409
with in_virtual_time() as stage:
    stage.ask(stage.add("greeter", Greeter), Greet(name="Ada"))
    stage.story()
print([name for name in sys.modules if name.startswith(("zactor.stateful", "nodes.entities"))])

CLIENT_CALLS.find()  # as each client does when its book has a durable node
for wire in sys.argv[1:]:
    error = error_of(Failure.from_wire(wire, "its own text", ""), {})
    print(error.name, error.status, "its own text" in str(error))
"""


class Buy(Message[None]):
    count: int


@pytest.fixture
def without_platform(monkeypatch):
    monkeypatch.setattr(seams, "PLUGINS", ("zactor.deleted",))
    for seam in (envelopes.ENVELOPE_FORMS, node_reports.PARKED_COMMANDS):
        monkeypatch.setattr(seam, "_provider", None)


def test_plain_work_imports_no_platform_and_a_gateway_still_knows_its_failures():
    failures = (RunParked, RunNotReplayable, NoSuchEntity, AnswerErased, IdempotencyKeyReused)
    command = [sys.executable, "-c", PLAIN_WORK, *(each.wire for each in failures)]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.stdout.splitlines() == [
        "[]",
        "RunParked 409 False",
        "RunNotReplayable 409 False",
        "NoSuchEntity 404 True",
        "AnswerErased 410 True",
        "IdempotencyKeyReused 422 True",
    ], done.stderr


@pytest.mark.usefixtures("without_platform")
@pytest.mark.parametrize("words", ["state get carts:ada", "workflow --help", "lost retry counter:1"])
def test_a_command_of_the_platform_says_what_is_missing(words, capsys):
    assert main.run(words.split()) == 2
    assert "needs zactor's platform" in capsys.readouterr().err
    assert {"state", "workflow"}.isdisjoint(main.stand_ins())


def test_an_envelope_is_shown_by_its_own_name_without_the_platform(request):
    start = start_of(Buy(count=2))
    assert Contents().text(start.wire, encode(start)) == "Buy(count=2)"

    request.getfixturevalue("without_platform")

    assert Contents().text(start.wire, encode(start)).startswith("StartRun(")
