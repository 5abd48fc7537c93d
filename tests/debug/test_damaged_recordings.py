"""Of a damaged recording, the tools show what is sound, and call the rest unknown."""

from __future__ import annotations

import json
import random
from itertools import pairwise

import pytest

from tests.view.runs import Go, record
from tests.view.test_request_data import part
from zactor.cli.commands.diagram import diagram
from zactor.cli.commands.trace import trace
from zactor.debug.request.listing import requests_in
from zactor.debug.runs.run import RunFolder
from zactor.debug.runs.trace import Traces
from zactor.recording.file import read

pytestmark = pytest.mark.costly


@pytest.mark.parametrize("harm", ["flip", "zeros", "cut"])
def test_damage_changes_no_message_and_invents_no_fate(tmp_path, capsys, harm):
    run = str(record(tmp_path, Go(count=2), Go(count=0), as_requests=True))
    first, _ = (each["id"] for each in part(RunFolder(tmp_path), "requests")["requests"])
    path = tmp_path / "q.1.rec"
    content = path.read_bytes()
    starts = list(dict(read(path).records))[2:]

    def rows():
        capsys.readouterr()
        trace(first, run=run, as_json=True)
        found = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
        return [(row["id"], row["target"], row["fields"], row["answer"]) for row in found], found

    messages, whole = rows()
    changed = set()
    lot = random.Random(harm)
    for start, end in pairwise(starts[:11]):
        at = lot.randrange(start + 9, end)
        flipped = content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]
        zeroed = content[:start] + bytes(16) + content[start + 16 :]
        path.write_bytes({"flip": flipped, "zeros": zeroed, "cut": content[:at]}[harm])

        shown, found = rows()
        trace(first, run=run)
        diagram(first, run=run)

        assert shown == messages
        assert "problem" not in part(RunFolder(tmp_path), f"request/{first}")
        assert "failed" not in {each.outcome for each in requests_in(Traces([path]), "Item")}
        changed |= {row["fate"] for row, true in zip(found, whole, strict=True) if row["fate"] != true["fate"]}
    assert changed == {"unknown"}


def test_a_recording_whose_heads_are_both_damaged_is_left_out(tmp_path, capsys):
    path = record(tmp_path, Go(count=1), as_requests=True) / "q.1.rec"
    path.write_bytes(path.read_bytes().replace(b"instances", b"instancez"))

    trace("Go", run=str(tmp_path))

    shown = capsys.readouterr()
    assert "answered 1" in shown.out
    assert "cannot read the list of recorded nodes" in shown.err
