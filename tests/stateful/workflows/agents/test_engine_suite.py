"""The suite of pydantic-ai runs in a process of its own, since its cases are collected from the imported library."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.extra


def test_zactor_passes_the_suite_for_durable_engines():
    words = [sys.executable, "-m", "pytest", "-q", Path(__file__).with_name("engine_suite.py")]
    done = subprocess.run(words, capture_output=True, text=True, timeout=600)

    assert done.returncode == 0, done.stdout
