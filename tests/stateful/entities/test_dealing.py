"""A restore deals the rows of a node only if its shards or processes differ from the save, and its keys fit."""

from types import SimpleNamespace

import pytest

from zactor.kernel.addresses import Sharding
from zactor.launchers.backup.archive import SavedFile
from zactor.launchers.state.files import FoundState, StateSurvey
from zactor.stateful.entities import dealing
from zactor.topology.model import NodeSpec


@pytest.mark.parametrize(
    ("kinds", "file", "is_keyed", "is_dealt"),
    [
        (["@keyed:2"], "", True, False),
        (["@keyed:3"], "", True, True),
        (["@keyed:3"], "", False, False),
        (["@keyed:2", "@keyed:2"], "note", True, False),  # the second process had left before the save
        (["@keyed:2", "@keyed:2"], "journal.1", True, True),
        (["@keyed:2", "@keyed:3"], "journal.1", True, False),
        (["raft.peer"], "", False, False),
        ([], "", False, True),  # a durable actor gets copies
        ([], "", True, False),
    ],
)
def test_rows_are_dealt_for_other_shards_or_processes(tmp_path, monkeypatch, kinds, file, is_keyed, is_dealt):
    plain = {f"c/{index}": FoundState(f"c/{index}", kind) for index, kind in enumerate(kinds)}
    monkeypatch.setattr(dealing, "states_in", lambda _state: StateSurvey("", plain=plain, durable={"c": None}))
    monkeypatch.setattr(dealing, "check_sharding_fits", lambda *_given: None)
    node = NodeSpec("c", "Cart", 1, {}, {}, None, sharding=Sharding(shards=2), keyed=is_keyed)
    head = SimpleNamespace(topology="shop", nodes={"c/0": "Cart", "front": "Front"})
    wanted = SimpleNamespace(name="shop", nodes={"c": node})
    files = [SavedFile(path, 0, 0) for path in ("front/notes", f"c/1/@shards/@0/{file}")]

    save = dealing.DealtSave(tmp_path, head, files, wanted, {})

    assert len(list(save.files())) == (1 if is_dealt else 2)
