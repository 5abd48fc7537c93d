"""The manifests of a node with keys and copies, and an export with fewer pods."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.kubernetes.exported import Project
from zactor.kubernetes import checks
from zactor.kubernetes.kubectl import Declined, Kubectl
from zactor.kubernetes.manifests import Manifests, Options
from zactor.topology.read import read

TOPOLOGY = """
name: t
vars: {n: 3, copies: 3}
nodes:
  counters: {kind: ./keyed_kind.py:Counter, replicas: "${n}", copies: "${copies}"}
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    project = Project(tmp_path, monkeypatch)
    project.put("keyed_kind.py", "from zactor import Actor\nclass Counter(Actor, durable=True, keyed=True): pass\n")
    project.put("t.yaml", TOPOLOGY)
    return project


@pytest.mark.parametrize(("copies", "counts"), [(3, (3, 7)), (1, (1, 2))])
def test_a_node_is_one_set_with_a_budget_of_one_and_more_pods_replace_none(project, copies, counts):
    templates = []
    for count in counts:
        assert project.export("t.yaml", f"--set=n={count}", f"--set=copies={copies}").code == 0
        assert project.objects()["StatefulSet", "t-counters"]["spec"]["replicas"] == count
        assert project.objects()["PodDisruptionBudget", "t-counters"]["spec"]["maxUnavailable"] == 1
        templates.append(project.template("t-counters"))

    assert templates[0] == templates[1]


def test_a_pod_that_was_not_drained_is_not_removed(project):
    project.export("t.yaml", "--set=n=5")
    applied, drained = project.objects()["StatefulSet", "t-counters"], set()

    def answer(_kubectl, *words, given=""):
        if words[0] == "exec" and not drained.issuperset(words[words.index("--check") + 1 :]):
            raise Declined("command terminated with exit code 2")
        return json.dumps({"items": [applied] if words[1] == "statefulsets" and "t-counters" in words else []})

    assert "state drain counters/4" in "\n".join(project.export().err)
    project.patch.setattr(Kubectl, "run", answer)
    project.patch.setattr(checks, "of_volumes", lambda *_given: ())
    project.patch.setattr(checks, "of_nodes", lambda *_given: ())
    drained.add("counters/4")
    refused = project.zactor("export", "kubernetes", "t.yaml", "-o", "again")
    assert (refused.code, Path("again").exists()) == (2, False)
    assert "state drain counters/3 counters/4 -t kubernetes:t" in refused.err[0]
    drained.add("counters/3")
    assert project.zactor("export", "kubernetes", "t.yaml", "-o", "again").code == 0


def test_the_copies_need_computers_and_the_pods_do_not(project):
    node = {"status": {"allocatable": {"cpu": "4", "memory": "8Gi"}}, "spec": {}}
    made = Manifests(read(TOPOLOGY.replace("n: 3", "n: 8"), project.folder / "t.yaml"), Options(image="zactor"))

    assert [len(list(checks.of_nodes(made, [node] * computers))) for computers in (2, 3)] == [1, 0]
