"""New code is refused if it would lose unfinished work, also while nothing runs. The tests share one topology."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.live.running import eventually
from tests.nodes.gateway.serving import served

pytestmark = [pytest.mark.live, pytest.mark.costly]

FILE = Path(__file__).with_name("office.py")
NODES = {
    "clerk": {"kind": "./office.py:Clerk"},
    "customer": {"kind": "./office.py:Customer"},
    "ledger": {"kind": "./office.py:Ledger", "copies": 1},
    "audits": {"kind": "./office.py:Audit", "shards": 1},
}
NO_FUNCTION = ("def post()", "def send()", "step(post", "step(send")
ADVICE = 'the step post is unfinished, but there is no function office:post any more: write @renamed(was="office.post")'


@pytest.fixture(scope="module")
def office():
    """`clerk` is stopped with an unfinished step. `ledger` has one, too, and a message for it, and a kept answer."""
    with served(NODES, FILE) as running:
        running.zactor("ask clerk Begin")
        running.zactor("ask customer Begin --timeout 60s")
        for key in ("parked", "waiting"):
            running.zactor(f"workflow start audits:{key} Begin")
        eventually(lambda: running.zactor("workflow list --status parked"))
        running.refusal_of_a_restart = run_with(running, NO_FUNCTION, "restart clerk")
        running.zactor("stop clerk")
        running.refusal_of_a_start = run_with(running, NO_FUNCTION, "start clerk")
        running.zactor("ask ledger Begin")
        running.zactor("down")
        yield running


def run_with(office, edit, line="up served.yaml --dry-run"):
    source = FILE.read_text()
    for old, new in zip(edit[::2], edit[1::2], strict=True):
        assert old in source
        source = source.replace(old, new)
    (office.place.folder / FILE.name).write_text(source)
    try:
        return office.place.run(f"zactor {line}")
    finally:
        (office.place.folder / FILE.name).write_text(FILE.read_text())


def test_a_durable_actor_is_not_started_again_without_the_function_of_its_step(office):
    for done in (office.refusal_of_a_restart, office.refusal_of_a_start):
        assert (done.code, "nothing was changed" in done.err, ADVICE in done.err) == (1, True, True), done


@pytest.mark.extra
@pytest.mark.parametrize(
    ("edit", "node", "text"),
    [
        (NO_FUNCTION, "clerk", ADVICE),
        (("Posted", "Sent"), "clerk", "Posted, which no longer has a handler"),
        (("def file()", "def keep()", "step(file", "step(keep"), "ledger", "no function office:file any more"),
        (("street", "road"), "ledger", "ledger keeps 1 message until clerk takes it"),
        (("cents", "amount"), "ledger", "ledger keeps 1 answer for idempotency keys"),
    ],
    ids=["function", "then", "function with copies", "outbox", "answer"],
)
def test_up_refuses_code_that_would_lose_work(office, edit, node, text):
    done = run_with(office, edit)

    assert (done.code, "nothing was started" in done.err, text in done.err) == (1, True, True), done
    assert f"up --adopt-state {node}" in done.err


@pytest.mark.extra
def test_the_advice_works_and_a_parked_run_that_differs_only_warns(office):
    edit = (
        *("def post()", '@renamed(was="office.post")\ndef send()', "step(post", "step(send"),
        *("Posted", "Sent", "class Filed", "Posted = Sent\n\nclass Filed"),
        *("street", "road", "road: str", 'road: str = field(was="street")'),
        *("cents", "amount", "amount: int", 'amount: int = field(was="cents")'),
        *("step(int)", "step(float)"),
    )
    done = run_with(office, edit)

    assert done.code == 0, done
    assert "these runs are parked, and cannot go on with this code" in done.err
    assert "audits:parked" in done.err


@pytest.mark.extra
def test_a_parked_run_does_not_excuse_a_waiting_one(office):
    done = run_with(office, ("step(str)", "step(float)"))

    assert (done.code, "nothing was started" in done.err) == (1, True), done
