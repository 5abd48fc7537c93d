"""A `Secret` reaches the actors, and no log, recording, page or report."""

from __future__ import annotations

import dataclasses
import random
from pathlib import Path
from typing import Any

import pydantic
import pytest

from tests.cli.transcript import Place
from zactor import Message, Secret
from zactor.debug.runs.run import RunFolder
from zactor.recording import file as recording
from zactor.recording import tape
from zactor.values.input.words import WrongValueError, to_json, typed
from zactor.values.secrets.secret import blanked
from zactor.values.wire.codec import decoder, encode, packed
from zactor.view.parts import Parts

WORD = "hunter2"


class Account(pydantic.BaseModel, frozen=True):
    key: Secret


@dataclasses.dataclass(frozen=True)
class Pair:
    key: Secret | None


class Everywhere(Message[None]):
    parts: tuple[Secret, Account, Pair]
    anything: Any


def is_clean(content: bytes) -> bool:
    return WORD.encode() not in content and WORD.encode().hex().encode() not in content


def test_a_secret_travels_in_any_value_and_is_shown_in_none() -> None:
    key = Secret(WORD)
    message = Everywhere(parts=(key, Account(key=key), Pair(key)), anything={"key": key})
    body = encode(packed(message, Everywhere))

    assert decoder(Everywhere)(body) == message
    assert decoder(Everywhere)(blanked(body)).anything["key"].reveal() == "***"
    assert is_clean(f"{message} {key} {to_json(message)}".encode() + blanked(body))
    assert [Secret(text).reveal() for text in ("", "é" * 16, "***")] == ["", "é" * 16, "***"]
    with pytest.raises(WrongValueError, match=r"put it in quotes, found \*\*\*"):
        typed(1234, Secret)


@pytest.mark.parametrize("new_tape", [tape.new_tape, tape.PythonTape], ids=["best", "python"])
def test_no_tape_writes_one_wherever_it_stands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, new_tape: Any) -> None:
    monkeypatch.setattr(recording, "new_tape", new_tape)
    chance, sink = random.Random(1), recording.Mapped(tmp_path / "p.rec", 0, 1 << 16)
    for _ in range(500):
        entries = ((9, bytes(chance.choices(b"\xf4\x8f\xbfs", k=chance.randrange(99))), Secret(WORD)),)
        assert not sink.keep(entries)
        cut = chance.choice([1, 999])
        sink.append(encode(entries)[:cut], encode(entries)[cut:])
    sink.close()

    found = recording.read(tmp_path / "p.rec")
    assert (len(found.records), found.damage) == (500, [])
    assert is_clean((tmp_path / "p.rec").read_bytes())


VAULT = """
from zactor import Actor, Message, Secret, on

class Login(Message[Secret]):
    password: Secret
    size: int

async def measure(text):
    return len(text)

class Vault(Actor):
    key: Secret

    @on
    async def login(self, message: Login) -> Secret:
        self.log.info("login", message=message, key=self.key)
        print(message, self.key)
        assert await self.call(measure, self.key.reveal() + message.password.reveal()) == message.size, message
        return self.key
"""

TOPOLOGY = f"""
name: vault
nodes:
  front: {{kind: balancer.broker, links: {{workers: vault}}}}
  vault: {{kind: ./vault.py:Vault, settings: {{key: {WORD}}}}}
"""


@pytest.mark.live
@pytest.mark.extra
def test_no_file_of_a_run_has_it_also_behind_a_balancer() -> None:
    place = Place()
    (place.folder / "vault.py").write_text(VAULT)
    (place.folder / "topology.yaml").write_text(TOPOLOGY)
    ask = f"zactor ask front Login password={WORD} --timeout 50s"
    try:
        said = place.shell(f"zactor up -d > /dev/null; {ask} size=14; {ask} size=0")
        changed = place.shell(f"zactor up -d --yes --set vault.key={WORD}b; zactor down; zactor why vault")
        (run,) = place.folder.glob(".zactor/vault/runs/2*")
        page = Parts(RunFolder(run), (0, 2**63 - 1), "zactor")

        assert (said.out.strip('"\n'), "settings.key changes" in changed.out) == ("***", True), (said, changed)
        assert is_clean(
            f"{said} {changed}".encode() + b"".join(each for name in page.names() for each in page.get(name))
        )
        assert [path.name for path in run.rglob("*.*") if not is_clean(path.read_bytes())] == ["run.json"]
        assert "Login(password=***, size=0)" in next(run.glob("crashes/*.txt")).read_text()
        assert place.shell("zactor replay vault").code == 0
    finally:
        place.close()


@pytest.mark.live
@pytest.mark.extra
def test_a_worker_in_the_process_of_its_balancer_is_replayed_and_shown() -> None:
    place = Place()
    (place.folder / "vault.py").write_text(VAULT)
    (place.folder / "topology.yaml").write_text(TOPOLOGY)
    try:
        place.shell(f"zactor up -d --inline; zactor ask front Login password={WORD} size=14 --timeout 50s; zactor down")
        said = place.shell("zactor replay vault")

        assert said.code == 0, said
        assert "Login(password=***, size=14)" in place.shell("zactor diagram -n vault").out
    finally:
        place.close()
