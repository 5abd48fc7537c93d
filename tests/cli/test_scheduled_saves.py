"""`export --save-to` writes a timer for systemd, and a CronJob whose job has the launcher save."""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import nullcontext
from http import HTTPStatus
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.kubernetes.exported import Project
from tests.launchers.virtual_runs import built, node, settled, virtual
from zactor.deploys.releases.store import ReleaseStore
from zactor.errors import UserError
from zactor.kubernetes import checks, saves
from zactor.launchers.backup.schedule import schedule_of
from zactor.live.home.folders import Home
from zactor.live.monitoring.http import listening, serving

pytestmark = pytest.mark.costly

GREETER = "name: t\nnodes: {greeter: {kind: hello.greeter}}"


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    project = Project(tmp_path, monkeypatch)
    project.put("t.yaml", GREETER)
    return project


@pytest.mark.parametrize(
    ("every", "cron", "calendar"),
    [
        ("1d", "0 3 * * *", "*-*-* 03:00:00"),
        ("6h", "0 */6 * * *", "*-*-* 00/6:00:00"),
        ("1h", "0 */1 * * *", "*-*-* 00/1:00:00"),
        ("15m", "*/15 * * * *", "*-*-* *:00/15:00"),
    ],
)
def test_both_schedulers_get_the_same_times(every: str, cron: str, calendar: str) -> None:
    schedule = schedule_of("s3://b/shop", every)

    assert (schedule.url, schedule.cron, schedule.calendar) == ("s3://b/shop/", cron, calendar)


@pytest.mark.parametrize(
    ("target", "every", "text"),
    [
        *(
            ("saves", each, "an interval that divides an hour or a day")
            for each in ("7m", "90m", "5h", "2d", "61s", "0s")
        ),
        ("-", "1d", "expected a folder"),
        ("sftp://me:hunter2@host/saves", "1d", r"sftp://me:\*\*\*@host/saves contains a secret"),
    ],
)
def test_a_schedule_that_would_not_work_is_refused(target: str, every: str, text: str) -> None:
    with pytest.raises(UserError, match=text):
        schedule_of(target, every)


def test_a_relative_file_url_is_taken_from_the_present_folder() -> None:
    assert schedule_of("file://saves", "1d") == schedule_of("saves", "1d")


def test_the_timer_starts_a_save_whose_keys_only_its_user_can_read(project: Project) -> None:
    project.patch.setenv("AWS_SECRET_ACCESS_KEY", "planted-key")

    said = project.zactor("export", "systemd", "t.yaml", "-o", "units", "--save-to", "zactor://100%/saves")

    assert "systemctl --user enable --now zactor-t.save.timer" in said.out
    assert project.holders("planted-key") == {("units/zactor-t.save.env", 0o600)}
    assert "OnCalendar=*-*-* 03:00:00" in Path("units/zactor-t.save.timer").read_text()
    (line,) = re.findall("^ExecStart=(.*)", Path("units/zactor-t.save.service").read_text(), re.MULTILINE)
    assert shlex.split(line)[4:8] == ["save", "zactor://100%%/saves/", "-t", "t"]


def setting(unit: str, name: str) -> str:
    (value,) = re.findall(f"^{name}=(.*)", Path("units", unit).read_text(), re.MULTILINE)
    return value


def test_the_timer_saves_only_its_own_topology_of_a_file_also_while_that_is_down(project: Project) -> None:
    def has_run(stage: str) -> None:
        project.put(f".zactor/shop-{stage}/state/greeter/log", stage)
        topology = replace(built(node("greeter")), name=f"shop-{stage}")
        ReleaseStore(Home(Path(".zactor", topology.name), topology.name), pytest.fail).accept(topology)

    project.put("t.yaml", GREETER.replace("name: t", "name: shop-${stage}\nvars: {stage: test}"))
    project.zactor(*shlex.split("export systemd t.yaml --set stage=prod -o units --save-to saves"))
    save = shlex.split(setting("zactor-shop-prod.save.service", "ExecStart"))[4:]

    has_run("test")
    assert project.zactor(*save).code == 5
    has_run("prod")
    project.put("t.yaml", "an edit that is not finished")
    assert project.zactor(*save).out.startswith("shop-prod: saved")


@pytest.mark.parametrize("every", ["1m", "15m", "1d"])
def test_a_save_waits_for_the_network_and_is_repeated_a_few_times_before_the_next(project: Project, every: str) -> None:
    project.zactor(
        *shlex.split(f"export systemd t.yaml --system nobody -o units --save-to zactor://s --save-every {every}")
    )
    pause_s, attempts, window_s = (
        int(setting("zactor-t.save.service", name))
        for name in ("RestartSec", "StartLimitBurst", "StartLimitIntervalSec")
    )

    assert setting("zactor-t.save.service", "Wants") == "network-online.target"
    assert setting("zactor-t.save.service", "Restart") == "on-failure"
    assert 0 < pause_s * attempts < window_s < 60 * schedule_of("saves", every).minutes


@pytest.mark.parametrize(("flags", "least_s"), [((), 600), (("--timeout", "1h"), 3600)])
def test_up_has_the_time_of_its_unit_and_gives_up_first(project: Project, flags, least_s: int) -> None:
    project.zactor("export", "systemd", "t.yaml", "-o", "units", *flags)

    for command in ("ExecStart", "ExecReload"):
        (timeout_s,) = re.findall(r"--timeout=(\d+)s", setting("zactor-t.service", command))
        assert least_s < int(timeout_s) < int(setting("zactor-t.service", "TimeoutStartSec"))


@pytest.mark.parametrize(("every", "hours"), [("15m", 1), ("6h", 6), ("1d", 13)])
def test_a_job_that_never_starts_ends_so_that_later_ones_begin(project: Project, every: str, hours: int) -> None:
    project.export("t.yaml", "--save-to", "s3://nightly/t", "--save-every", every)

    assert (
        project.objects()["CronJob", "t-save"]["spec"]["jobTemplate"]["spec"]["activeDeadlineSeconds"] == 3600 * hours
    )


@pytest.mark.parametrize(
    ("more", "imports", "flags", "packages"),
    [
        ("", "import msgspec, uvicorn", (), ""),
        ("env: {OTEL_TRACES_EXPORTER: otlp}", "", (), "'opentelemetry-sdk opentelemetry-exporter-otlp-proto-http'"),
        ("", "def later():\n    import pydantic_ai", (), "pydantic-ai-slim"),
        ("", "", ("--save-to", "sftp://backup/t"), "'fsspec paramiko'"),
    ],
)
def test_an_export_names_the_packages_that_the_image_lacks(project: Project, more, imports, flags, packages) -> None:
    project.put("own.py", f"from zactor import Actor\n{imports}\nclass Own(Actor): ...\n")
    project.put("t.yaml", f"name: t\n{more}\nnodes: {{own: {{kind: ./own.py:Own}}}}")

    said = project.export("t.yaml", *flags)

    assert said.code == 0
    assert [line.partition("PACKAGES=")[2] for line in said.err if "PACKAGES" in line] == [packages] * bool(packages)


def test_the_export_of_a_unit_names_the_extra_that_its_python_lacks(project: Project) -> None:
    for module in ("live.output.telemetry", "topology.plugins.libraries"):
        project.patch.setattr(f"zactor.{module}.installed_version", lambda each: None if each.extras else "")
    project.put("t.yaml", f"{GREETER}\nenv: {{OTEL_TRACES_EXPORTER: otlp}}")

    said = project.zactor("export", "systemd", "t.yaml")

    assert said.code == 0
    assert any(line.startswith("zactor: the unit cannot start yet: t asks for spans") for line in said.err)


def test_the_advice_knows_the_extras_of_the_image() -> None:
    assert f'"/source[{",".join(checks.EXTRAS)}]"' in (Path(__file__).parents[2] / "configs/Containerfile").read_text()


@pytest.mark.extra
def test_systemd_accepts_the_units_and_a_system_unit_may_write_its_folder(project: Project) -> None:
    analyze = shutil.which("systemd-analyze") or pytest.skip("systemd-analyze is missing: apt-get install systemd")
    project.zactor(*shlex.split("export systemd t.yaml -o units --system nobody --save-to saves --save-every 15m"))

    done = subprocess.run(
        [analyze, "verify", *project.folder.glob("units/*.[st]*[er]")], capture_output=True, text=True
    )

    assert done.returncode == 0, done.stderr
    assert [line for line in done.stderr.splitlines() if "zactor" in line and "nobody" not in line] == []
    assert f"ReadWritePaths=-{project.folder}/saves\n" in Path("units/zactor-t.save.service").read_text()


def test_the_cron_job_asks_the_launcher_which_alone_knows_the_target(project: Project) -> None:
    assert "are lost when the launcher's pod ends" in project.export("t.yaml", "--save-to", "saves").err[0]
    assert project.export("t.yaml", "--save-to", "s3://nightly/t").code == 0

    objects = project.objects()
    job = objects["CronJob", "t-save"]["spec"]
    (asking,) = job["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    (launcher,) = objects["Deployment", "t-launcher"]["spec"]["template"]["spec"]["containers"]
    assert (job["schedule"], job["concurrencyPolicy"]) == ("0 3 * * *", "Forbid")
    assert asking["command"][-1] == "zactor.kubernetes.saves"
    assert ("Service", asking["env"][0]["value"]) in objects
    assert "token" in objects["Secret", asking["env"][2]["valueFrom"]["secretKeyRef"]["name"]]["data"]
    assert {"name": saves.TARGET, "value": "s3://nightly/t/"} in launcher["env"]
    assert "delete cronjob/t-save" in "".join(project.export().err)


@pytest.mark.parametrize(
    ("token", "code", "text"), [("right", 0, "saved"), ("right", 1, "full"), ("wrong", 1, "token")]
)
def test_a_job_ends_as_its_one_save_does(token, code, text, tmp_path, monkeypatch, capsys) -> None:
    program = tmp_path / "python"
    program.write_text(f'#!/bin/sh\necho "$5" >> {tmp_path}/calls; echo {text}; exit {code}')
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))
    monkeypatch.setattr(saves, "POLL_S", 0.001)
    monkeypatch.setenv(saves.TARGET, "s3://nightly/t/")

    async def others(_path: str, _token: str) -> tuple[HTTPStatus, str]:
        raise AssertionError

    async def main() -> int:
        bound = listening("127.0.0.1", 0)
        async with serving(bound, saves.SaveJobs(Home(tmp_path / "t", "t"), "right", others).answer):
            return await asyncio.to_thread(saves.ask_for_save, f"127.0.0.1:{bound.getsockname()[1]}", "job-1", token)

    assert asyncio.run(main()) == code
    assert text in "".join(capsys.readouterr())
    calls = (tmp_path / "calls").read_text() if (tmp_path / "calls").exists() else ""
    assert calls == ("s3://nightly/t/\n" if token == "right" else "")


def test_a_save_to_a_folder_gets_no_keys_and_a_system_unit_may_write_there(project: Project) -> None:
    project.patch.setenv("AWS_SECRET_ACCESS_KEY", "planted-key")

    said = project.zactor(*shlex.split("export systemd t.yaml -o units --system nobody --save-to saves"))

    lines = Path("units/zactor-t.save.service").read_text().splitlines()
    assert {"User=nobody", f"ReadWritePaths=-{project.folder}/saves", "After=zactor-t.service"} <= set(lines)
    assert f"install -d -m 700 -o nobody {project.folder}/saves" in said.out
    assert project.holders("planted-key") == set()


class PlayedSave:
    """The process of a save, which ends when the test sets `ended`."""

    def __init__(self) -> None:
        self.ended = asyncio.Event()
        self.returncode = 0

    async def communicate(self) -> tuple[bytes, None]:
        await self.ended.wait()
        return b"saved", None

    def kill(self) -> None:
        self.returncode = -9

    async def wait(self) -> None: ...


@virtual
async def test_the_launcher_runs_one_save_at_a_time_and_one_for_each_job(tmp_path, monkeypatch) -> None:
    async def start(*_words: str, **_pipes: int) -> PlayedSave:
        started.append(PlayedSave())
        return started[-1]

    async def others(_path: str, _token: str) -> tuple[HTTPStatus, str]:
        return HTTPStatus.NO_CONTENT, ""

    async def asks(*names: str) -> list[int]:
        await settled()
        return [(await jobs.answer(f"/save/{name}", "right"))[0] for name in names]

    started: list[PlayedSave] = []
    monkeypatch.setattr(asyncio, "create_subprocess_exec", start)
    monkeypatch.setattr(saves, "SAVE_S_MAX", 100)
    monkeypatch.setattr(saves, "JOBS_MAX", 2)
    monkeypatch.delenv(saves.TARGET, raising=False)
    home = Home(tmp_path / "t", "t")
    jobs = saves.SaveJobs(home, "right", others)
    assert await asks("a") == [404]
    monkeypatch.setenv(saves.TARGET, "s3://nightly/t/")
    assert (await jobs.answer("/ready", ""))[0] == 204
    assert (await saves.SaveJobs(home, "", others).answer("/save/a", ""))[0] == 403

    assert (await asks("a", "b"), await asks("a", "b"), len(started)) == ([202, 202], [202, 202], 1)
    started[0].ended.set()
    assert (await asks("a", "b", "c"), await asks("a", "c"), len(started)) == ([200, 202, 202], [200, 202], 2)
    await asyncio.sleep(100)  # the second save hangs
    assert await asks("a", "b", "c", "a", "b") == [200, 500, 202, 202, 500]
    await settled()


@pytest.mark.parametrize(("silent_polls", "code"), [(2, 0), (3, 1)])
def test_a_job_waits_for_a_launcher_for_a_bounded_time_after_its_last_answer(silent_polls, code, monkeypatch) -> None:
    def open_url(_request: object, timeout: float) -> nullcontext:
        if (status := statuses.pop(0)) is None:
            raise ConnectionRefusedError
        return nullcontext(SimpleNamespace(status=status, read=bytes))

    statuses = [202] * 5 + [None] * silent_polls + [200]
    slept: list[float] = []
    monkeypatch.setattr(saves, "AWAY_S", 3 * saves.POLL_S)
    monkeypatch.setattr(saves, "time", SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append))
    monkeypatch.setattr("urllib.request.build_opener", lambda *_handlers: SimpleNamespace(open=open_url))

    assert saves.ask_for_save("127.0.0.1:1", "job", "token") == code
