"""Finds the packages that a topology needs, and that the image of `configs/Containerfile` has only by `PACKAGES`."""

from __future__ import annotations

import importlib.metadata
import shlex

from zactor.launchers.backup.places import packages_for
from zactor.launchers.remote.sources import gathered_in
from zactor.plugins.libraries import LIBRARIES
from zactor.topology.model import Topology
from zactor.tracing.variables import asking_variable

EXTRAS = ("http", "s3")
"""The extras of zactor that the image has."""


def advice_on_image(topology: Topology, save_url: str) -> list[str]:
    """Return a line that names the packages which the image needs; none if it needs none. `save_url` may be ""."""
    needs: dict[str, list[str]] = {}
    if variable := next(filter(None, (asking_variable(each.environment) for each in topology.processes)), ""):
        needs[f"the extra otel for {variable}"] = [each.name for each in LIBRARIES if "otel" in each.extras]
    if imported := _imported_packages(topology):
        needs["what your code imports"] = imported
    if save_url:
        needs["the file system of --save-to"] = packages_for(save_url)
    if not needs:
        return []
    packages = " ".join(dict.fromkeys(each for some in needs.values() for each in some))
    return [f"the image needs {', and '.join(needs)}: build it with --build-arg PACKAGES={shlex.quote(packages)}"]


def _imported_packages(topology: Topology) -> list[str]:
    given = {each.module.partition(".")[0] for each in LIBRARIES if not each.extras or set(EXTRAS) & set(each.extras)}
    modules = gathered_in(topology).installed - given
    known = importlib.metadata.packages_distributions() if modules else {}
    return sorted({name for module in modules for name in known.get(module, ())})
