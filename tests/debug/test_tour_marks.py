"""No healthy request of the tour has a mark of failure or loss, while the tour runs and after `down`."""

from __future__ import annotations

import shutil
import time
from collections import Counter
from pathlib import Path

import pytest

from tests.cli.transcript import Place
from tests.support.ports import free_port
from zactor.debug.display.formatting import short_name
from zactor.debug.request.reading import read_request
from zactor.debug.runs.run import RunFolder

pytestmark = pytest.mark.extra

CONFIGS = Path(__file__).parents[2] / "configs"

TRACED_MAX = 4
"""The most requests of one type that are traced."""

REQUESTS = """
zactor ask newspaper Publish section=news text=Hello --timeout 40s
zactor balancer status
zactor paxos status
zactor kv get latest -n learner
zactor kv get news -n kv
zactor fs ls /news
zactor workflow start review:1 Submit author=ada section=sport text=Goal
zactor send review:1 Approve
zactor workflow result review:1
zactor ask author:ada Articles
zactor raft transfer kv/0 -n kv
zactor raft transfer kv/2 -n kv
zactor ask newspaper Read section=news
zactor ask tally Count section=news
curl -sf localhost:{port}/v1/newspaper/Read --json '{{"section": "news"}}'
zactor time status
zactor time exchange
zactor workflow start review:2 Submit author=ada section=sport text=Waits
"""


def marks_in(folder: Path, *, down_ns: int | None) -> list[object]:
    """Return the marks in the diagram of all messages, and in the traces of the requests from outside.

    From `down_ns` on, a message that a protocol repeats may really be dropped, since its receiver has stopped first.
    """
    run = RunFolder(folder, is_running=down_ns is None)
    messages = run.messages
    traces = run.traces
    marks: list[object] = []
    traced: Counter[str] = Counter()
    for row in range(len(messages)):
        outcome, text = messages.ending_of(row)
        if _is_mark(outcome, messages.sent.item(row), down_ns):
            marks.append((messages.text(row), text, messages.answer(row)))
        name = short_name(messages.names[messages.kind[row]])
        root = traces.root_of(messages.id.item(row)) if _is_request(run, row) and traced[name] < TRACED_MAX else None
        if root is not None:
            traced[name] += 1
            request = read_request(traces, root, messages.id.item(row))
            marks += [(each.wire, each.note) for each in request.messages if _is_mark(each.fate, each.sent_ns, down_ns)]
    assert {"Publish", "Read", "Submit", "Approve", "Articles", "Count", "Query", "GetResult"} <= traced.keys()
    return marks


def _is_mark(fate: str, sent_ns: int | None, down_ns: int | None) -> bool:
    is_cut_off = down_ns is not None and sent_ns is not None and sent_ns >= down_ns
    return fate in ("failed", "refused", "crashed") or (fate == "lost" and not is_cut_off)


def _is_request(run: RunFolder, row: int) -> bool:
    return run.messages.names[run.messages.sender[row]].startswith("@")


@pytest.mark.live
@pytest.mark.platform
def test_no_healthy_request_has_a_mark() -> None:
    place = Place()
    port = free_port()
    try:
        for name in ("tour.yaml", "tour.py"):
            shutil.copy(CONFIGS / name, place.folder)
        up = f"zactor up -d tour.yaml --set http_port={port} --set zeromq_port={free_port()}"
        for line in (up, *REQUESTS.format(port=port).strip().splitlines()):
            done = place.shell(line)
            assert done.code == 0, (line, done.err)
        (folder,) = (each for each in (place.folder / ".zactor/tour/runs").iterdir() if not each.is_symlink())
        waiting = place.start("zactor workflow result review:2")
        assert place.shell("zactor trace Publish --json").code == 0
        running = marks_in(folder, down_ns=None)
        place.shell("zactor send review:2 Approve")
        waiting.communicate(timeout=60)
        down_ns = time.time_ns()
        place.shell("zactor down")

        assert running == []
        assert marks_in(folder, down_ns=down_ns) == []
        assert place.shell("zactor lost -t tour.yaml").out == "dead letters: none\n"
    finally:
        place.close()
