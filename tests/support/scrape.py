"""Reads the metrics of a stage as Prometheus would."""

from __future__ import annotations

from prometheus_client.parser import text_string_to_metric_families

from zactor.kernel.actors.timing import time_handlers
from zactor.launchers.prometheus import exposition
from zactor.testing import Stage


class Scrape:
    """The samples in a text of metrics."""

    def __init__(self, text: str) -> None:
        self.text = text
        self._samples = [each for family in text_string_to_metric_families(text) for each in family.samples]
        series = [(each.name, *sorted(each.labels.items())) for each in self._samples]
        assert len(set(series)) == len(series), "Prometheus refuses a series that comes twice"

    def by(self, label: str, name: str, **having: str) -> dict[str, float]:
        """Return the sums of a metric by the values of one label, of the samples that have the labels `having`."""
        found: dict[str, float] = {}
        for each in self._samples:
            if each.name == name and having.items() <= each.labels.items():
                found[each.labels[label]] = found.get(each.labels[label], 0) + each.value
        return found


def time_all(stage: Stage) -> None:
    """Start a stage, and do to its processes what `--metrics` does."""
    stage.run(0)
    for cell in stage._all_cells():
        time_handlers(cell.kernel)


def scrape(stage: Stage) -> Scrape:
    """Return the metrics of the processes that run."""
    nodes = [cell for cell in stage._all_cells() if cell.parent is None and not cell.name.startswith("@")]
    rows = [{"node": name, "process": name, "state": "ready", "process_restarts": 0} for name in stage._kinds]
    return Scrape(exposition("t", rows, [kernel.inspect() for kernel in {cell.kernel for cell in nodes}]))
