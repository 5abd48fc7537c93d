"""Lets `Traced` set the hooks of each kernel of a stage, as a live process does at its start."""

from __future__ import annotations

import pytest

from zactor.testing import Stage


@pytest.fixture(autouse=True)
def _kernels_take_hooks(monkeypatch):
    fill = Stage.fill

    def connect_and_fill(stage, kernel, process):
        for name, hook in getattr(stage, "hooks_of_tracing", {}).items():
            setattr(kernel.hooks, name, hook)
        fill(stage, kernel, process)

    monkeypatch.setattr(Stage, "fill", connect_and_fill)
