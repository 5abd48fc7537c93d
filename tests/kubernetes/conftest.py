"""The images and the cluster that all tests with the mark `cluster` share."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kubernetes.cluster import CGROUPS, Cluster, started
from tests.kubernetes.images import Builder


@pytest.fixture(scope="session")
def images(tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    return Builder(tmp_path_factory.mktemp("images")).archives()


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory, images: list[Path]) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("cluster")
    with started(folder, images) as found:
        yield found
    assert not folder.exists()
    assert not list(CGROUPS.glob(f"*/{found._cgroup}"))  # one with a process in it cannot be removed
    assert str(folder) not in Path("/proc/mounts").read_text()
