"""What scripts around the command `zactor` rely on: repeated flags, the path of a README, and the hash seed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import zactor
from zactor.cli.commands.key import _rights
from zactor.cli.common import OK
from zactor.cli.main import run


def test_a_later_flag_narrows_the_rights_of_a_key(capsys):
    assert _rights("ann", ["ask,tell,erase", "watch"], ()).granted == ("watch",)
    assert "only the last flag counts: --may watch" in capsys.readouterr().err


@pytest.mark.costly
def test_the_readme_of_a_gateway_is_a_file(capsys):
    assert run(["kinds", "gateway.http", "--json"]) == OK

    readme = json.loads(capsys.readouterr().out)["readme"]
    assert "gateway.http" in (Path(zactor.__file__).parents[1] / readme).read_text()
