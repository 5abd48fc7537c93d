"""What `zactor view` finds out about a running topology."""

from types import SimpleNamespace

import pytest

from zactor.cli.commands.view import _ViewedRun


@pytest.mark.parametrize(("are_workflows", "has_runs"), [([False, True], True), ([False, False], False)])
def test_one_workflow_among_the_nodes_gives_the_page_a_list_of_runs(are_workflows, has_runs):
    nodes = {number: SimpleNamespace(is_workflow=each) for number, each in enumerate(are_workflows)}
    home = SimpleNamespace(read_run=lambda _name: SimpleNamespace(nodes=nodes))
    viewed = SimpleNamespace(_home=home, where=SimpleNamespace(name="1"), is_live=lambda: True)

    assert _ViewedRun.has_runs(viewed) == has_runs
