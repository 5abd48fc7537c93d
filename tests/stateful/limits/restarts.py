"""Restarts a node of a stage with other settings, as `up` does where other nodes go on in the same process."""

from __future__ import annotations


def restart_within_process(stage, node, down_s=0, **settings):
    kernel = stage.kernel(node)
    old = kernel.cells[node]
    given = old.given | settings  # with the links
    kernel.stopping.stop_node(node, "changed")
    stage.until(lambda: old.state == "stopped")
    if down_s:
        stage.run(down_s)
    kernel.cells.pop(node, None)
    kernel.life.add(node, old.kind, given, sharding=old.sharding)
    kernel.life.start_node(kernel.cells[node])
    stage.until(lambda: kernel.cells[node].state == "ready")
