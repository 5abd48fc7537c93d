"""The limits of a topology's names and files, at the sizes of the manual."""

from __future__ import annotations

import pytest

from zactor import UserError
from zactor.deploys.watch.files import ProjectFiles
from zactor.topology.loading import GivenTopology

pytestmark = pytest.mark.extra

KINDS = """
from zactor import Actor, Secret

class Safe(Actor, durable=True):
    password: Secret | None = None

class Safes(Safe, keyed=True):
    pass
"""


def load(folder, node):
    (folder / "safes.py").write_text(KINDS)
    (folder / "t.yaml").write_text(f"name: t\nnodes:\n  {node}\n")
    return GivenTopology.of(folder / "t.yaml", ()).load_to_run()


@pytest.mark.parametrize("node", ["{kind: ./safes.py:Safes}", "{kind: ./safes.py:Safe, copies: 3}"])
def test_the_name_of_a_node_with_keys_or_copies_has_54_characters(folder, node):
    load(folder, f"{'a' * 54}: {node}")
    with pytest.raises(UserError, match=r"has 55 characters.* 54"):
        load(folder, f"{'a' * 55}: {node}")


@pytest.mark.parametrize("use", ["env_file: large", "settings: {password: {file: large}}"])
def test_an_env_file_and_a_secret_have_1_mib(folder, use):
    node = f"a: {{kind: ./safes.py:Safe, {use}}}"
    (folder / "large").write_text("#" * (1 << 20))
    load(folder, node)

    (folder / "large").write_text("#" * (1 << 20) + "#")
    with pytest.raises(UserError, match="more than 1048576 bytes"):
        load(folder, node)


def test_a_watched_project_has_5000_folders(tmp_path):
    project = tmp_path / "project"
    for number in range(4999):
        (project / str(number)).mkdir(parents=True)
    ProjectFiles(project, tmp_path / "own", 1 << 62)

    (project / "one more").mkdir()
    with pytest.raises(UserError, match="at most 5,000 folders"):
        ProjectFiles(project, tmp_path / "own", 1 << 62)
