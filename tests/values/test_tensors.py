"""Tensors with the real torch, in an environment of its own that has zactor's wheel. No other test needs torch."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from tests.docs.pages import ROOT, examples, page_of
from tests.project.test_installing import empty_place, pip_in, run, said, wheel_by
from tests.support.ports import free_port

pytestmark = [pytest.mark.extra, pytest.mark.live]

TORCH = "torch==2.13.0"

CALLERS = '''

class Probe(Message[Any], idempotent=True):
    value: Any


class Worker(Normalizer):
    @on
    def probe(self, message: Probe) -> Any:
        return {"sum": torch.tensor(message.value).add_(1)}


def pictures_of(number: int, length: int) -> torch.Tensor:
    return torch.arange(length * 3.0).remainder(251).add(number).reshape(length, 3)


def is_right(answer: torch.Tensor, pictures: torch.Tensor) -> bool:
    """Check an answer, and then write into it."""
    found = answer.dtype == torch.bfloat16 and torch.equal(answer, (pictures / 255).to(torch.bfloat16))
    answer.zero_()
    return found


class User(Workload):
    pool: Ref[Normalize]

    async def run(self) -> None:
        for number in itertools.count():
            pictures = pictures_of(number, 4 if number % 10 else 20_000)
            asking = self.invoke("normalize", number)
            try:
                answer = await self.ask(self.pool, Normalize(pictures=pictures))
            except Failure as failure:
                self.failed(asking, failure)
            else:
                assert is_right(answer, pictures)
                self.answered(asking)
            await self.sleep(0.2)
'''

CLIENT = """
import asyncio

from models import Normalize, is_right, pictures_of
from zactor import AsyncClient, Client

inputs = [pictures_of(number, 200_000) for number in range(10)]
with Client() as client:
    right = [is_right(client.ask("pool", Normalize(pictures=each), 60), each) for each in inputs]
    answers = client.map("pool", (Normalize(pictures=each) for each in inputs))
    right += map(is_right, answers, inputs)


async def main() -> None:
    async with AsyncClient() as client:
        for each in inputs:
            right.append(is_right(await client.ask("pool", Normalize(pictures=each), 60), each))


asyncio.run(main())
print(right.count(True))
"""

TOPOLOGY = """
name: models
peer_timeout: 60s
nodes:
  pool: {kind: balancer.broker, links: {workers: worker}}
  worker: {kind: ./models.py:Worker, replicas: 2, record: full}
sim:
  workload: ./models.py:User
  judges: []
  clients: 3
"""

GATEWAY = """\
  api:
    kind: gateway.http
    links: {nodes: [pool]}
    settings: {listen: "127.0.0.1:%d", expose: [pool.Normalize, pool.Probe]}
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the environment `venv`, which has torch and no numpy."""
    made = tmp_path_factory.mktemp("torch")
    pip = pip_in(sys.executable, made)
    run(*pip, "install", f"{wheel_by(pip, made)}[http]", TORCH)
    return made


def test_a_pool_changes_tensors_in_place_under_up_replay_and_sim(folder: Path) -> None:
    (example,) = (each for each in examples(page_of("arrays")) if each.section == "tensors")
    imports = "import itertools\nfrom typing import Any\n\nfrom zactor import Failure, Ref, Workload\n"
    port = free_port()
    with empty_place(folder) as place:
        place.environment["PYTHONWARNINGS"] = "ignore:Failed to initialize NumPy"
        (place.folder / "models.py").write_text(imports + example.text + CALLERS)
        (place.folder / "client.py").write_text(CLIENT)
        (place.folder / "simulated.yaml").write_text(TOPOLOGY.replace("peer_timeout: 60s\n", ""))
        (place.folder / "topology.yaml").write_text(TOPOLOGY.replace("sim:\n", GATEWAY % port + "sim:\n"))

        said(place, "zactor up -d --timeout 120s")
        assert said(place, "python client.py") == "30\n"
        assert json.loads(said(place, "zactor ask pool Normalize 'pictures=[[0.0, 255.0]]' --json")) == [[0, 1]]
        post = f"curl -s localhost:{port}/v1/pool"
        assert json.loads(said(place, f"""{post}/Normalize --json '{{"pictures": [510.0]}}'""")) == [2]
        assert json.loads(said(place, f"""{post}/Probe --json '{{"value": [1, 2]}}'""")) == {"sum": [2, 3]}
        pids = {row["node"]: row["pid"] for row in map(json.loads, said(place, "zactor ps --json").splitlines())}
        with_torch = {node for node, pid in pids.items() if "libtorch" in Path(f"/proc/{pid}/maps").read_text()}
        assert with_torch == {"worker/0", "worker/1"}
        for worker in sorted(with_torch):
            assert "as recorded" in said(place, f"zactor replay {worker}")
        said(place, "zactor down")

        assert "ok" in said(place, "zactor sim simulated.yaml --seed 1")


def test_tensors_in_each_place_and_the_recipes_for_tables(folder: Path) -> None:
    python = folder / "venv" / "bin" / "python"
    libraries = ("hypothesis", "pandas", "pillow", "pyarrow", "pydantic", "pytest", "pytest-timeout", "pytest-xdist")
    run(python, "-m", "pip", "install", "--quiet", "--no-compile", *libraries)
    cases = Path(__file__).with_name("tensor_cases.py"), ROOT / "tests" / "stateful/durable/class_tensor_cases.py"

    run(python, "-m", "pytest", "-q", "-p", "no:cacheprovider", *cases, cwd=ROOT)
