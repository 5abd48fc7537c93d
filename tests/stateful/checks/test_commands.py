"""`restart --changed`, `state upgrade` and retries on real processes."""

from __future__ import annotations

import json
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.live.running import eventually
from tests.nodes.gateway.serving import served

pytestmark = [pytest.mark.live, pytest.mark.costly]

FILE = Path(__file__).with_name("depot.py")
BOXES = 1200
"""More than a sample."""

DOOR = """
from depot import Greet
from zactor import Actor, on

class Door(Actor):
    @on
    def greet(self, message: Greet) -> str:
        import words
        return words.HELLO
"""
WEB = """
async def app(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"one"})
"""
NODES = {
    "boxes": {"kind": "./depot.py:Box", "shards": 2, "active": 50},
    "clerk": {"kind": "./depot.py:Clerk", "links": {"boxes": "boxes", "door": "door"}},
    "shipping": {"kind": "./depot.py:Shipping", "shards": 1},
    "door": {"kind": "./door.py:Door"},
    "web": {"kind": "gateway.asgi", "settings": {"app": "./web.py:app", "listen": "127.0.0.1:0"}},
}
BOXES_AND_CLERK = {name: NODES[name] for name in ("boxes", "clerk", "door")}


@contextmanager
def started(nodes):
    with served(None, FILE) as running:
        folder = running.place.folder
        (folder / "door.py").write_text(DOOR)
        (folder / "words.py").write_text("HELLO = 'hello'\n")
        (folder / "web.py").write_text(WEB)
        running.up(nodes)
        yield running


@pytest.fixture(scope="module")
def depot():
    """The topology of the tests that leave `depot.py` as it was."""
    with started(NODES) as running:
        yield running


@pytest.fixture
def own_depot():
    with started(BOXES_AND_CLERK) as running:
        yield running


@pytest.fixture
def full_depot(own_depot):
    own_depot.zactor(f"ask clerk Fill boxes={BOXES}")
    eventually(lambda: len(own_depot.zactor("state list boxes").split()) == BOXES)
    return own_depot


def change(depot, name, old, new):
    file = depot.place.folder / name
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def refusal(depot, line):
    done = depot.place.run(f"zactor {line}")
    assert done.code in (1, 2), done
    return done.err


def pids(depot):
    return {row["node"]: row["pid"] for row in map(json.loads, depot.zactor("ps --json").splitlines())}


@pytest.mark.extra
def test_a_typo_in_one_file_restarts_nothing_and_then_only_changed_nodes_restart(depot):
    assert depot.zactor("ask door Greet") == "hello"
    assert depot.zactor("restart --changed") == "nothing to restart: no code has changed"
    before = pids(depot)
    change(depot, "words.py", "hello", "good day")  # a handler has imported it
    change(depot, "web.py", 'b"one"})', 'b"second"')

    for line in ("restart --changed", "restart web"):
        assert "nothing was changed: web.py cannot be imported" in refusal(depot, line)
    assert pids(depot) == before

    change(depot, "web.py", 'b"second"', 'b"second"})')
    assert "door, web: still running the old code. To load the new code, run `zactor restart --changed" in depot.zactor(
        "up served.yaml"
    )
    assert depot.zactor("restart --changed --dry-run").endswith("nothing was done: 2 to restart")
    assert depot.zactor("restart --changed").splitlines() == [
        "~ door: new code in words.py",
        "~ web: new code in web.py",
        "door: restarted",
        "web: restarted",
    ]
    assert [node for node, pid in pids(depot).items() if pid != before[node]] == ["door", "web"]
    assert depot.zactor("ask door Greet") == "good day"
    with depot.connect("web") as http:
        assert http.get("/").text == "second"


@pytest.mark.extra
@pytest.mark.parametrize(
    ("name", "old", "new", "line", "text"),
    [
        ("depot.py", "Keyed[Put]", "Keyed[Put | Note]", "restart clerk", "Note, for which the running node boxes"),
        ("depot.py", "Keyed[Put]", "Keyed[Put | Note]", "restart --changed", "new code of the node boxes has no"),
        ("door.py", "    @on\n", "", "restart --changed", "Greet, for which the new code of the node door has no"),
        ("door.py", "(Actor):", "(Actor):\n    width: int", "restart door", "settings.width: missing"),
        ("depot.py", "    door: Ref[Greet]\n", "", "restart --changed", "Clerk no longer has the link `door`"),
    ],
)
def test_code_that_does_not_fit_what_runs_is_refused(depot, name, old, new, line, text):
    file = depot.place.folder / name
    source = file.read_text()
    before = pids(depot)
    change(depot, name, old, new)
    try:
        assert text in refusal(depot, line)
    finally:
        file.write_text(source)
    assert pids(depot) == before


@pytest.mark.extra
def test_an_old_name_can_go_after_state_upgrade_and_not_before(full_depot):
    change(full_depot, "depot.py", "qty: int", 'quantity: int = field(was="qty")')
    change(full_depot, "depot.py", "line.qty", "line.quantity")
    full_depot.zactor("restart boxes")
    assert full_depot.zactor("ask boxes:7 Get") == "7"
    change(full_depot, "depot.py", ' = field(was="qty")', "")

    said = refusal(full_depot, "restart --changed")
    assert "(1,199 of its 1,200 entities fail): " in said
    assert "Line.qty is stored" in said
    assert "`zactor state upgrade boxes`" in said

    assert full_depot.zactor("state upgrade boxes") == "boxes: 1,200 stored, 1,199 rewritten"
    full_depot.zactor("restart boxes")
    assert full_depot.zactor("ask boxes:1100 Get") == "1100"


@pytest.mark.extra
def test_one_entity_among_many_decides_whether_a_type_may_change(full_depot):
    change(full_depot, "depot.py", "qty: int", "qty: int | None")
    change(full_depot, "depot.py", "Line(message.count)", "Line(message.count or None)")
    full_depot.zactor("restart boxes")
    full_depot.zactor("ask boxes:1200 Put count=0")
    change(full_depot, "depot.py", "qty: int | None", "qty: int")

    assert "boxes:1200 (1 of its 1,200 entities fail)" in refusal(full_depot, "restart boxes")
    full_depot.zactor("ask boxes:1200 Put count=1200")
    full_depot.zactor("restart boxes")


@pytest.mark.extra
def test_the_entities_of_a_node_that_does_not_run_are_counted_too(full_depot):
    change(full_depot, "depot.py", "qty", "amount")
    full_depot.zactor("stop boxes")
    assert "1,200 of its 1,200 entities" in refusal(full_depot, "start boxes")
    assert "is stopped" in refusal(full_depot, "state upgrade boxes")
    full_depot.zactor("down")
    said = refusal(full_depot, "up -d served.yaml")
    assert "1,200 of its 1,200 entities" in said
    assert "Line.qty is stored" in said
    change(full_depot, "depot.py", "amount", "qty")
    full_depot.up(BOXES_AND_CLERK)


@pytest.mark.extra
def test_state_upgrade_says_what_it_is_for(depot):
    assert "nothing to do" in depot.zactor("state upgrade clerk")
    assert "door is not durable" in refusal(depot, "state upgrade door")
    assert "only a part of boxes" in refusal(depot, "state upgrade boxes:7")
    assert "Did you mean 'boxes'" in refusal(depot, "state upgrade boxs")


def test_parked_runs_are_listed_and_retried(depot):
    for key in "ab":
        depot.zactor(f"workflow start shipping:{key} Ship gate={depot.place.folder / key}")
    eventually(lambda: len(depot.zactor("workflow list --status parked").splitlines()) == 2)
    assert "FileNotFoundError" in depot.zactor("workflow list shipping --limit 1")
    eventually(lambda: "lost retry --all NODE" in depot.zactor("lost"))

    (depot.place.folder / "a").touch()
    depot.zactor("workflow retry shipping:a")
    eventually(lambda: depot.zactor("workflow list --status done") == "shipping:a: done")
    assert "no step waits for its next attempt: it is done" in refusal(depot, "workflow retry shipping:a")
    assert "there is no run shipping:c" in refusal(depot, "workflow retry shipping:c")
    assert "add --all" in refusal(depot, "workflow retry shipping")

    (depot.place.folder / "b").touch()
    assert depot.zactor("workflow retry shipping --all").startswith("shipping:b: ")
    eventually(lambda: json.loads(depot.zactor("workflow list --prefix b --json"))["status"] == "done")


@pytest.mark.extra
def test_a_retry_of_all_finds_the_message_that_its_sender_has_parked(own_depot):
    assert "nothing is parked" in own_depot.zactor("lost retry boxes --all")
    own_depot.zactor("ask clerk Note")
    eventually(lambda: "1 parked" in own_depot.zactor("lost"))
    handler = "    @on\n    def note(self, _message: Note) -> None:\n        self.line = Line(99)\n\n"
    change(own_depot, "depot.py", "    @on\n    def put(", handler + "    @on\n    def put(")
    own_depot.zactor("restart boxes")

    assert own_depot.zactor("lost retry boxes --all") == "clerk:1: given back"
    eventually(lambda: own_depot.zactor("ask boxes:1 Get") == "99")


@pytest.mark.extra
@pytest.mark.parametrize("how", ["up", "restart", "start", "down"])
def test_a_lower_retention_erases_runs_only_with_yes(how):
    with started({"shipping": NODES["shipping"]}) as depot:
        for key in "12":
            depot.zactor(f"ask shipping:{key} Ship gate=served.yaml")
        change(depot, "depot.py", "class Shipping(Workflow):", "class Shipping(Workflow):\n    retention = 1\n")
        line = {"restart": "restart --changed", "start": "start shipping"}.get(how, "up -d served.yaml")
        if how == "restart":
            depot.zactor("workflow export -o runs.jsonl")
            assert "erases 2 ended runs" in depot.place.run("zactor workflow check served.yaml --runs runs.jsonl").err
        if how in ("start", "down"):
            depot.zactor("stop shipping" if how == "start" else "down")

        said = refusal(depot, line)
        assert "the lower retention of shipping, 1ns, erases 2 ended runs at once" in said
        assert f"zactor {line.removesuffix(' -d served.yaml')} --yes" in said

        if how == "down":
            done = depot.place.shell(f"NOTIFY_SOCKET=./absent zactor {line}")
            assert (done.code, "erases 2 ended runs at once" in done.err) == (1, True), done.err
        depot.zactor(f"{line} --yes")
        eventually(lambda: not depot.zactor("state list shipping --json"))
