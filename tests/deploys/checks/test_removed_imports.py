"""A deploy removes a module that only an unused function imports."""

from __future__ import annotations

import pytest

from tests.deploys.project import project_with

pytestmark = [pytest.mark.live, pytest.mark.extra]

CODE = """
from zactor import Actor, method

def unused():
    import legacy

class Teller(Actor):
    @method
    def say(self) -> int:
        return 1
"""
TOPOLOGY = "name: told\nnodes:\n  teller: {kind: ./teller.py:Teller}\n"


def test_restart_changed_refuses_the_import_as_a_deploy_does() -> None:
    with project_with("told", {"teller.py": CODE, "legacy.py": "", "topology.yaml": TOPOLOGY}) as project:
        project.zactor("up -d")
        (project.folder / "legacy.py").unlink()
        project.edit("teller.py", "return 1", "return 2")

        assert "the imported module legacy no longer exists" in project.zactor("restart --changed", 1).err
        assert project.ask("teller say") == 1
