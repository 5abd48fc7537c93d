"""Kubernetes: `-t kubernetes:NAMESPACE/NAME` runs a command in the launcher's pod; `up --pods` is that launcher."""

from __future__ import annotations

import asyncio
import itertools
import os
import re
import sys
from pathlib import Path
from typing import NoReturn

from zactor.cli.common import catch_signals, say
from zactor.errors import UserError
from zactor.kubernetes.kubectl import KUBECTL, Kubectl, is_ready
from zactor.live.home.folders import Home, NotRunning

_TARGET = re.compile(r"(?:([a-z0-9][a-z0-9-]*)/)?([a-z0-9][a-z0-9_-]*)")

ELSEWHERE = {
    "down": "Kubernetes would start the pods again; stop them with: kubectl delete -f DIR",
    "restore": (
        "the state is on the volumes of the pods, which this command cannot replace. Use `zactor kv restore`, "
        "`zactor fs restore`, or snapshots of the volumes"
    ),
}
"""Commands that cannot work in a cluster, and what to do instead."""


def run_there(target: str, words: list[str]) -> NoReturn:
    """Replace this process by a `kubectl exec` of `words` in the launcher's pod. Raises `UserError`, `NotRunning`."""
    matched = _TARGET.fullmatch(target)
    if matched is None:
        raise UserError(f"-t: expected kubernetes:NAMESPACE/NAME, found {'kubernetes:' + target!r}")
    if words and words[0] in ELSEWHERE:
        raise UserError(f"{words[0]} does not work for a topology in a Kubernetes cluster: {ELSEWHERE[words[0]]}")
    kubectl = Kubectl(matched[1] or "")
    launchers = kubectl.get("pods", "--selector=app.kubernetes.io/name=zactor,app.kubernetes.io/component=launcher")
    running = {
        pod["metadata"]["labels"]["app.kubernetes.io/instance"]: pod["metadata"]["name"]
        for pod in launchers
        if is_ready(pod)
    }
    pod = running.get(matched[2].replace("_", "-").rstrip("-"))
    if pod is None:
        others = ", ".join(running) or "none"
        raise NotRunning(
            f"{target} has no running launcher (the pod that manages the topology). Topologies running in this "
            f"namespace: {others}. To check the pods, run: {' '.join(kubectl.words)} get pods"
        )
    terminal = ["--tty"] if sys.stdin.isatty() and sys.stdout.isatty() else []
    # With `--stdin`, kubectl reads all input, even the input of a shell loop around this command.
    given = ["--stdin"] if sys.stdin.isatty() or _reads_input(words) else []
    looks = [f"{name}={os.environ[name]}" for name in ("NO_COLOR", "COLUMNS") if name in os.environ]
    there = ["exec", *given, *terminal, pod, "--container=zactor", "--", "env", *looks, "zactor", *words]
    os.execvp(KUBECTL, [*kubectl.words, *there])  # noqa: S606 - no shell reads the arguments


def _reads_input(words: list[str]) -> bool:
    """Return whether a command line names standard input, as in `fs put - /x`, `--body=-` or `text=@-`."""
    pairs = itertools.pairwise(["", *words])
    return any(before != "-o" and re.fullmatch(r"(.*=)?@?(-|/dev/stdin)", word) for before, word in pairs)


def run_launcher(file: Path) -> None:
    """Run the launcher of a topology's pods, with its status port, until SIGTERM."""
    from zactor.kubernetes.inside import inside
    from zactor.kubernetes.launcher import launch
    from zactor.kubernetes.layout import STATUS_PORT
    from zactor.kubernetes.saves import SaveJobs
    from zactor.launchers.launcher import occupied
    from zactor.launchers.prometheus import LOOPBACK, answering
    from zactor.live.monitoring.http import listening, serving

    given = inside(file)
    home = Home(given.folder, given.topology.name)

    async def serve() -> None:
        asked = asyncio.Event()
        saves = SaveJobs(home, given.keys.token, answering(home, given.keys.token))
        catch_signals(lambda _number: asked.set())
        async with (
            serving(listening(given.address, STATUS_PORT), saves.answer),
            serving(listening(LOOPBACK, STATUS_PORT), answering(home)),  # for `kubectl port-forward`
        ):
            await launch(
                given, home, lambda event, name, state, because: say(f"{event} {name} {state}: {because}"), asked
            )

    with occupied(home, given.topology, run=given.keys.run):
        asyncio.run(serve())
