"""A trace shows the fields of each message by the layout that its recording has."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from zactor.debug.display.formatting import Contents
from zactor.debug.request.sentences import message_text
from zactor.debug.runs.run_message import RunMessage
from zactor.kernel.formats.layouts import layout_of
from zactor.message import Message, Ref, encode
from zactor.recording.scan import RecordingFacts


class Join(Message[None]):
    member: Ref[Any]
    folder: Path


def test_refs_and_paths_are_shown_like_other_fields() -> None:
    body = encode(Join(member=Ref("store/0"), folder=Path("new")))
    message = RunMessage(1, 0, 1, Join.wire, "caller", "store", body=body)
    contents = Contents()
    contents.add(RecordingFacts(layouts={Join.wire: layout_of(Join)}))

    assert message_text(message, contents) == 'Join(member="store/0", folder="new")'
