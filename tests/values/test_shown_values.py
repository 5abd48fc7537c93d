"""People and recordings get all of a stored value, except its secrets."""

from __future__ import annotations

import json
from decimal import Decimal

import pydantic
import pytest

from tests.support.core_alone import HAS_PLATFORM
from tests.values.samples import module
from zactor.values.input import words
from zactor.values.secrets.secret import blanked, holds_secret
from zactor.values.storing import stored

if HAS_PLATFORM:
    from tests.stateful.durable.harness import Ground
    from zactor.stateful.durable.export import attributes_of


def test_a_secret_of_pydantic_is_blanked_in_recordings_and_hidden_from_people() -> None:
    value = [pydantic.SecretStr("x" * 40), pydantic.SecretBytes(b"hunter2")]
    content = blanked(stored.dumps(value))

    assert b"xxx" not in content
    assert b"787878" not in content
    assert [each.get_secret_value() for each in stored.loads(content)] == ["***", "***"]
    assert blanked(stored.dumps(stored.loads(content)[:1])) == blanked(stored.dumps(value[:1]))
    assert words.to_json(words.plain(value)) == words.to_json(stored.loads(stored.dumps(value), for_people=True))
    assert holds_secret({"a": value})
    assert not holds_secret({"a": [1]})


def test_a_replay_writes_blanked_secret_bytes_as_they_were_recorded() -> None:
    content = blanked(stored.dumps(pydantic.SecretBytes(b"hunter2")))

    assert blanked(stored.dumps(stored.loads(content))) == content


@pytest.mark.platform
def test_keys_with_the_same_text_are_all_shown() -> None:
    ground = Ground()
    ground.ask("self.table.update({1: 'a', '1': 'b', None: 'c'}); self.seen.append({'2': 'a', 2: 'b'})")
    state = words.plain(attributes_of(ground.cell("a").durable.entries))

    assert state["table"] == {"1 (int)": "a", "1": "b", "None": "c"}
    assert state["seen"] == [{"2 (str)": "a", "2": "b"}]
    assert words.to_json(words.plain({Decimal(1): "a", "1": "b"})) == '{"1 (Decimal)":"a","1":"b"}'


def test_a_stored_model_is_shown_as_pydantic_dumps_it_with_what_that_hides() -> None:
    made = module("""
class Waits(pydantic.RootModel[list[timedelta]]): ...
class Job(BaseModel):
    waits: Waits
    note: bytes
    token: SecretStr
    hidden: int = Field(1, exclude=True)
job = Job(waits=[90], note=b"text", token="abc")
""")
    content = stored.dumps(made.job)
    shown = json.loads(words.to_json(words.plain(stored.loads(content, for_people=True))))

    assert shown == made.job.model_dump(mode="json") | {"hidden": 1}
    assert stored.loads(content) == made.job
