"""Saves on a schedule: the CronJob, its main, and the launcher's part.

Only the launcher's pod can read the state of all pods. A job could run `zactor save` there by `kubectl exec`, but the
right to do so would cover every pod of the namespace. So the job asks the launcher's status port with the topology's
token, and the launcher runs the save. The target is the launcher's own setting, which no request can change.

    python3 -m zactor.kubernetes.saves

asks for `/save/JOB` until that save has ended, prints its output, and exits with 1 if it has failed.
"""

from __future__ import annotations

import asyncio
import hmac
import os
import sys
import time
import urllib.error
import urllib.request
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from zactor.errors import UserError
from zactor.kubernetes.layout import LAUNCHER, STATUS_PORT
from zactor.live.monitoring.http import Answer, Reply

if TYPE_CHECKING:
    from zactor.launchers.backup.schedule import SaveSchedule
    from zactor.live.home.folders import Home

TARGET = "ZACTOR_SAVE_TO"
"""The launcher's variable with the URL of the folder for saves."""

PATH = "/save/"
JOB_FILE = "6-save.yaml"

NAME_LENGTH_MAX = 52
"""The most characters in the name of a CronJob."""

JOBS_MAX = 16
"""The saves whose outcome the launcher remembers."""

POLL_S = 1.0
AWAY_S = 120.0
"""Seconds for which a job waits for a launcher that does not answer: its pod may be replaced."""

SAVE_S_MAX = 12 * 3600
"""Seconds after which a save is ended. A target that hangs would otherwise prevent all later saves."""

JOB_S_MIN = 3600
"""The least seconds for a job. Otherwise a job has until the next one is due, or a little more than `SAVE_S_MAX`."""


# --- the manifests
def add_cron_job(
    files: dict[str, list[dict[str, Any]]], schedule: SaveSchedule, keys: str, labels: dict[str, str] | None = None
) -> str:
    """Add the CronJob to the objects of an export, and tell the launcher where saves go. Raises `UserError`.

    `keys` names the Secret with the token, and the job's pod gets the `labels`. Return the name of the Secret from
    which the launcher takes credentials.
    """
    if schedule.url.startswith(("file://", "local://")):
        raise UserError(
            "--save-to: cannot store backups in a local folder on Kubernetes: local files are lost when the "
            "launcher's pod ends; name a URL such as s3://backups/shop/"
        )
    launcher = next(each for objects in files.values() for each in objects if each["kind"] == "Deployment")
    service = launcher["metadata"]["name"]
    name = f"{service.removesuffix(LAUNCHER)}save"
    if len(name) > NAME_LENGTH_MAX:
        raise UserError(
            f"the name of the backup CronJob, '{name}', is too long: Kubernetes allows at most {NAME_LENGTH_MAX} "
            "characters"
        )
    pod = launcher["spec"]["template"]["spec"]
    (own,) = pod["containers"]
    own["env"].append({"name": TARGET, "value": schedule.url.replace("$", "$$")})
    own["envFrom"] = [{"secretRef": {"name": name, "optional": True}}]
    container = {
        "name": "save",
        "image": own["image"],
        "command": ["python3", "-P", "-m", __name__],
        "env": [
            {"name": "ZACTOR_LAUNCHER", "value": service},
            {"name": "ZACTOR_POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
            {"name": "ZACTOR_TOKEN", "valueFrom": {"secretKeyRef": {"name": keys, "key": "token"}}},
        ],
        **{key: own[key] for key in ("resources", "securityContext", "terminationMessagePolicy")},
    }
    shared = {key: pod[key] for key in ("automountServiceAccountToken", "enableServiceLinks", "securityContext")}
    # The pod has none of the topology's labels: it is no member, and needs only the status port.
    template = {"spec": {**shared, "restartPolicy": "Never", "containers": [container]}}
    if labels:
        template["metadata"] = {"labels": labels}
    # A pod that never starts has not failed, so only a deadline lets the later jobs begin.
    deadline_s = max(JOB_S_MIN, min(60 * schedule.minutes, SAVE_S_MAX + JOB_S_MIN))
    spec = {
        "schedule": schedule.cron,
        "concurrencyPolicy": "Forbid",
        "jobTemplate": {"spec": {"backoffLimit": 2, "activeDeadlineSeconds": deadline_s, "template": template}},
    }
    metadata = {key: value for key, value in launcher["metadata"].items() if key != "annotations"} | {"name": name}
    files[JOB_FILE] = [{"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec}]
    return name


# --- in the launcher's pod
class SaveJobs:
    """Runs one save for each job that asks, and passes all other requests on to `others`."""

    def __init__(self, home: Home, token: str, others: Answer) -> None:
        self._home = home
        self._token = token
        self._others = others
        self._saves: dict[str, asyncio.Task[Reply]] = {}

    async def answer(self, path: str, shown: str) -> Reply:
        """Answer a request: 202 while the job's save runs, and then 200 or 500 with the output of the save."""
        if not path.startswith(PATH):
            return await self._others(path, shown)
        if not (shown and hmac.compare_digest(self._token.encode(), shown.encode())):
            return HTTPStatus.FORBIDDEN, "send the token of the topology's Secret: Authorization: Bearer TOKEN\n"
        if TARGET not in os.environ:
            return HTTPStatus.NOT_FOUND, (
                "no destination for backups is configured: export with --save-to, or delete this CronJob\n"
            )
        if path not in self._saves and all(each.done() for each in self._saves.values()):
            self._saves[path] = asyncio.create_task(self._save(os.environ[TARGET]))
            if len(self._saves) > JOBS_MAX:
                del self._saves[next(iter(self._saves))]
        save = self._saves.get(path)
        return save.result() if save is not None and save.done() else (HTTPStatus.ACCEPTED, "a save runs\n")

    async def _save(self, url: str) -> Reply:
        words = ["-P", "-m", "zactor.cli.main", "save", url, "-t", self._home.name, f"--dir={self._home.folder.parent}"]
        pipes = asyncio.subprocess
        try:
            process = await asyncio.create_subprocess_exec(
                sys.executable, *words, stdin=pipes.DEVNULL, stdout=pipes.PIPE, stderr=pipes.STDOUT
            )
        except OSError as problem:
            return HTTPStatus.INTERNAL_SERVER_ERROR, f"the backup cannot be started: {problem}\n"
        try:
            output, _ = await asyncio.wait_for(process.communicate(), SAVE_S_MAX)
        except TimeoutError:
            process.kill()
            await process.wait()
            output = f"the backup has not ended in {SAVE_S_MAX // 3600} hours\n".encode()
        status = HTTPStatus.INTERNAL_SERVER_ERROR if process.returncode else HTTPStatus.OK
        return status, output.decode(errors="replace")


# --- in the job's pod
def ask_for_save(launcher: str, job: str, token: str) -> int:
    """Have the launcher at `HOST:PORT` save, print the output, and return the exit code."""
    request = urllib.request.Request(f"http://{launcher}{PATH}{job}", headers={"Authorization": f"Bearer {token}"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # the token is for no proxy
    heard_s = time.monotonic()
    while True:
        try:
            with opener.open(request, timeout=AWAY_S) as reply:
                if reply.status == HTTPStatus.OK:
                    sys.stdout.write(reply.read().decode())
                    return 0
            heard_s = time.monotonic()
        except urllib.error.HTTPError as problem:
            with problem:
                sys.stderr.write(problem.read().decode())
            return 1
        except OSError as problem:
            if time.monotonic() - heard_s >= AWAY_S:
                sys.stderr.write(f"zactor: the launcher at {launcher} does not answer: {problem}\n")
                return 1
        time.sleep(POLL_S)


if __name__ == "__main__":
    _address = f"{os.environ['ZACTOR_LAUNCHER']}:{STATUS_PORT}"
    sys.exit(ask_for_save(_address, os.environ["ZACTOR_POD"], os.environ["ZACTOR_TOKEN"]))
