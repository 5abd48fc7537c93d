"""What the agent of a pod tells Kubernetes, and what it keeps on its volume. Without ports or processes."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.launchers.story import life
from tests.launchers.test_hosts import assigned
from tests.launchers.virtual_runs import built, node, now_s, virtual
from zactor.kubernetes import pod as pod_module
from zactor.kubernetes.inside import Inside, Keys
from zactor.kubernetes.layout import IMPORT_S_MAX, in_pods
from zactor.kubernetes.pod import Pod
from zactor.launchers.local import HOST_LOST
from zactor.launchers.remote.protocol import AgentEvent
from zactor.live.book import Book
from zactor.live.home.folders import AgentHome
from zactor.live.monitoring.pulse import PulseListener, PulseSender


@pytest.fixture(autouse=True)
def closed_listeners(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Close the socket for the pulse of each pod, as the end of `serve` does."""
    made: list[PulseListener] = []

    def new_listener() -> PulseListener:
        made.append(PulseListener())
        return made[-1]

    monkeypatch.setattr(pod_module, "PulseListener", new_listener)
    yield
    for listener in made:
        listener.close()


@pytest.fixture
def new_pod(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that makes the next pod of the process `shared`, on one volume."""
    monkeypatch.setattr(pod_module, "TunnelCaller", lambda *_given, **_named: SimpleNamespace(answer=b""))
    nodes = node("a", to="w", follows=("to",), settings={"of": "the pod"}), node("b", to="w"), node("w")
    topology = in_pods(built(*nodes, shared="ab"), "space")
    given = Inside("t-shared-0", "127.0.0.1", "127.0.0.1", tmp_path, Keys("", "", "r"), topology)
    return lambda: Pod(given, AgentHome(tmp_path, "t"), SimpleNamespace())


@pytest.mark.parametrize(
    ("state", "degraded", "code", "is_healthy", "is_ready"),
    [
        ("ready", "", None, True, True),
        ("starting", "", None, True, False),
        ("ready", "it lacks its state", None, True, False),
        ("ready", "", 0, True, False),
        ("ready", "", HOST_LOST, True, False),
        ("ready", "", 1, False, False),
    ],
)
@virtual
async def test_a_pod_is_ready_only_while_all_its_nodes_run_with_their_states(
    new_pod: Any, state: str, degraded: str, code: int | None, is_healthy: bool, is_ready: bool
) -> None:
    pod = new_pod()
    pod._agent.state.began("shared", "r", 1)
    for report in (life("a", "ready"), msgspec.structs.replace(life("b", state), degraded=degraded)):
        pod._agent.state.say(AgentEvent("shared", report=report, code=code))

    assert [(await pod._probe(path, ""))[0] == 200 for path in ("/health", "/ready")] == [is_healthy, is_ready]


@virtual
async def test_a_pod_whose_process_cannot_be_started_is_not_healthy(new_pod: Any, tmp_path: Path) -> None:
    pod = new_pod()
    assert (await pod._probe("/health", ""))[0] == 200

    pod._agent.state.began("shared", "r", 1)
    pod._own(assigned(tmp_path, pod._process.instances[0]))
    pod._agent.state.say(AgentEvent("shared", failed="No space left on device"))

    assert (await pod._probe("/health", ""))[0] == 503


@virtual
async def test_a_pod_without_a_book_answers_the_order_to_reach_others(new_pod: Any) -> None:
    agent = new_pod()._agent
    said: list[AgentEvent] = []
    agent._say = said.append

    await agent._reach(("tcp://127.0.0.1:1",))

    assert said == [AgentEvent(reached={})]


@virtual
async def test_a_pod_runs_its_own_settings_and_its_successor_knows_its_incarnation_and_stamps(
    new_pod: Any, tmp_path: Path
) -> None:
    pod = new_pod()
    (process, *_) = built(node("a", to="w"), node("b", to="w"), node("w", 1), shared="ab").processes
    order = msgspec.structs.replace(
        assigned(tmp_path, process.instances[0]), incarnation=4, instances=process.instances
    )
    pod._agent.state.memory.learn({"w w": 7})

    a, b = pod._own(order).instances
    await pod._write_memory()

    assert (a.settings, a.links, b.links) == ({"of": "the pod"}, {"to": ("w/0",)}, {"to": ("w",)})
    later = new_pod()._agent.state
    assert (later.processes["shared"].incarnation, later.processes["shared"].runs) == (4, False)
    assert later.memory.stamps == {"w w": 7}


@virtual
async def test_each_incarnation_with_shards_is_ready_only_after_a_look_at_its_copies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pod_module, "TunnelCaller", lambda *_given, **_named: SimpleNamespace(answer=b""))
    monkeypatch.setattr(pod_module, "time", SimpleNamespace(monotonic=now_s, time_ns=lambda: 1))
    topology = in_pods(built(node("s", 1, copies=1)), "space")
    given = Inside("t-s-0", "127.0.0.1", "127.0.0.1", tmp_path, Keys("", "", "r"), topology)
    pod = Pod(given, AgentHome(tmp_path, "t"), SimpleNamespace())

    for incarnation in (1, 2):
        pod._agent.state.began("s/0", "r", incarnation)
        pod._agent.state.say(AgentEvent("s/0", report=life("s/0", "ready")))
        answers = []
        for _ in range(3):
            answers.append((await pod._probe("/ready", ""))[0])
            await asyncio.sleep(0.6 * pod_module.COPIES_S)
        assert answers == [503, 503, 200]


class Watched:
    """A pod in virtual time whose node `s/0` is ready. The test plays the pulse of its process."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch, liveness_s: int = 0, **keys: Any) -> None:
        patch.setattr(pod_module, "TunnelCaller", lambda *_given, **_named: SimpleNamespace(answer=b""))
        patch.setattr(pod_module, "time", SimpleNamespace(monotonic=now_s, time_ns=lambda: 1))
        topology = in_pods(built(node("s", 3, **keys)), "space")
        topology = msgspec.structs.replace(topology, liveness_timeout_ns=liveness_s * 10**9)
        given = Inside("t-s-0", "127.0.0.1", "127.0.0.1", folder, Keys("", "", "r"), topology)
        self.pod = Pod(given, AgentHome(folder, "t"), SimpleNamespace())
        self._order = assigned(folder, topology.processes[0].instances[0])
        self.start(1)

    def start(self, incarnation: int) -> None:
        self.pod._agent.state.began("s/0", "r", incarnation)
        self._address = self.pod._own(self._order).pulse
        self.pod._agent.state.say(AgentEvent("s/0", pid=7, report=life("s/0", "ready")))

    async def after(self, seconds: float, *, has_pulse: bool = False) -> tuple[int, int]:
        """Let time pass, and return the statuses of `/ready` and `/health`."""
        sender = PulseSender(self._address) if has_pulse else None
        for _ in range(10):
            await asyncio.sleep(seconds / 10)
            self.pod._show()
        if sender is not None:
            sender.close()
        return (await self.pod._probe("/ready", ""))[0], (await self.pod._probe("/health", ""))[0]


def warnings_in(printed: str) -> list[str]:
    return [line["because"] for line in map(json.loads, printed.splitlines()) if line["event"] == "process_silent"]


@pytest.mark.parametrize(("keys", "patience_s"), [({}, 5), ({"copies": 1}, 5), ({"copies": 3}, 30)])
@virtual
async def test_a_silent_process_is_not_ready_and_without_a_liveness_timeout_only_warned_of(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], keys: Any, patience_s: int
) -> None:
    watched = Watched(tmp_path, monkeypatch, **keys)

    for _ in range(2):
        assert await watched.after(2 * patience_s, has_pulse=True) == (200, 200)
        assert await watched.after(patience_s - 1) == (200, 200)
        assert await watched.after(2) == (503, 200)
        assert await watched.after(120) == (503, 200)

    first, second = warnings_in(capsys.readouterr().out)
    assert first == second
    assert f"silent for {patience_s}s" in first
    assert "liveness_timeout: " in first


@pytest.mark.parametrize(("keys", "before"), [({}, 503), ({"copies": 3}, 200)])
@virtual
async def test_silence_for_the_liveness_timeout_fails_both_probes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], keys: Any, before: int
) -> None:
    watched = Watched(tmp_path, monkeypatch, 20, **keys)

    assert await watched.after(60, has_pulse=True) == (200, 200)
    assert await watched.after(19) == (before, 200)
    assert await watched.after(2) == (503, 503)
    assert warnings_in(capsys.readouterr().out)[-1].endswith("/health fails, so Kubernetes restarts it")
    assert await watched.after(1, has_pulse=True) == (200, 200)


@virtual
async def test_a_stopped_process_is_not_hung_and_a_new_one_has_time_for_its_imports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    watched = Watched(tmp_path, monkeypatch, 20)
    await watched.after(1, has_pulse=True)

    watched.pod._agent.state.say(AgentEvent("s/0", code=0))
    assert await watched.after(60) == (503, 200)

    watched.pod._agent.state.began("s/0", "r", 2)
    assert await watched.after(1) == (503, 200)
    watched.start(2)
    assert (await watched.after(IMPORT_S_MAX + 19))[1] == 200
    assert (await watched.after(2))[1] == 503


@pytest.mark.parametrize(("is_gateway", "fails"), [(False, False), (True, False), (False, True)])
@virtual
async def test_a_pod_leaves_its_service_and_is_drained_before_its_process_stops(
    new_pod: Any, monkeypatch: pytest.MonkeyPatch, is_gateway: bool, fails: bool
) -> None:
    steps = []

    async def drain(*_given: object) -> str:
        steps.append(("drain", now_s()))
        await asyncio.sleep(1)
        if fails:
            raise OSError("no socket")
        return ""

    pod = new_pod()
    monkeypatch.setattr(pod_module, "drain", drain)
    monkeypatch.setattr(pod_module, "gateways_of", lambda *_given: [SimpleNamespace(is_open=is_gateway)])
    pod._agent.leave = lambda _because: steps.append(("stop", now_s()))
    pod._agent.state.began("shared", "r", 1)
    pod._agent.state.book = Book(1, "r", {}, {})
    terminated = asyncio.Event()
    terminated.set()

    await asyncio.gather(pod._leave(terminated), return_exceptions=True)

    began_s = pod_module.SERVICE_S * is_gateway
    assert steps == [("drain", pytest.approx(began_s)), ("stop", pytest.approx(began_s + 1))]
