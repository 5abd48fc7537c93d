"""A story fits two screens and has the rare changes, and a stuck run shows the state of its actors."""

import pytest

from tests.support.user_modules import forgotten_afterwards
from zactor.cli.main import run

pytestmark = pytest.mark.costly

APP = """\
from collections.abc import Mapping
from zactor import *

class Lamp(Actor):
    password: Secret = Secret("sesame")
    works: bool = True

    def on_start(self) -> None:
        self.count = 0
        self.header = "Bearer " + self.password.reveal()
        self.a = self.b = "x" * 99
        self.mode = "off"

    @method
    def press(self) -> None:
        if not self.works:
            raise Refused("no")
        self.count += 1
        self.a = self.b = f"{self.count} " * 99
        self.mode = "sparking" if self.count == 20 else ("on", "off")[self.count % 2]

class User(Workload):
    lamp: Ref[Lamp]

    async def run(self) -> None:
        while self.number == 0:
            operation = self.invoke("read")
            try:
                self.answered(operation, await self.ask(self.lamp, Lamp.press()))
            except Failure as failure:
                self.unknown(operation, failure)
            await self.sleep(0.1)

def lasts(actors: Mapping[str, Actor]) -> str | None:
    return "worn out" if any(each.count > 70 for each in actors.values()) else None
"""


@pytest.fixture
def sim(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "lamps.py").write_text(APP)

    def simulate(fault, works="true"):
        (tmp_path / "app.yaml").write_text(
            f"name: app\nnodes: {{lamp: {{kind: ./lamps.py:Lamp, settings: {{works: {works}}}}}}}\n"
            "sim: {workload: ./lamps.py:User, judges: [./lamps.py:lasts]}\nnemesis:\n"
            + "".join(f"  - {{at: {60 * at}ms, for: 50ms, do: {fault}}}\n" for at in range(100))
        )
        assert run(["sim", "app.yaml", "--seed", "1"]) == 3
        return capsys.readouterr()

    with forgotten_afterwards():
        yield simulate


def story(capsys, *flags):
    run(["sim", ".zactor/app/sim/seed-1.json", "--story", *flags])
    return capsys.readouterr().out


@pytest.mark.parametrize("fault", ["slow_disk", "stall_disk"])
def test_faults_that_nobody_noticed_are_left_out(sim, capsys, fault):
    sim(f"{fault}, node: lamp")

    told = story(capsys)

    assert "left out: 100 faults" in told
    assert fault not in told


def test_a_story_of_many_faults_and_wide_changes_fits_and_has_the_rare_step(sim, capsys):
    said = sim("slow, between: [lamp, '*'], by: 1ms")

    told = story(capsys, "--changes")

    assert 75 < len(told.splitlines()) <= 83
    assert "slow lamp" in told
    assert "faults: " in told
    assert "left out: " in told
    assert "rare step (mode: 'sparking' -> 'off')" in said.err
    for text in (said.out, told):
        assert "mode: 'off' -> 'sparking'" in text
        assert max(map(len, text.splitlines())) <= 200


def test_a_stuck_run_shows_short_attributes_without_secrets(sim):
    said = sim("slow_disk, node: lamp", works="false")

    shown = said.out.partition("\n    lamp: ")[2].splitlines()[0].split(", ")
    assert "    @client" not in said.out
    assert sorted(shown) == ["count=0", "header=***", "mode='off'", "password=***", "works=False"]
