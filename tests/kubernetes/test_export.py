"""`export kubernetes`: pods get what was checked here, secrets stay secret, and a change harms nothing that runs."""

from __future__ import annotations

import copy
import io
import json
import os
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any

import pytest

from tests.docs.pages import ROOT
from tests.kubernetes.exported import Project
from zactor.cli import pods
from zactor.cli.main import run
from zactor.kubernetes import checks
from zactor.kubernetes.kubectl import Declined, Kubectl
from zactor.kubernetes.manifests import Manifests, Options
from zactor.topology.read import read

pytestmark = pytest.mark.costly

PASSWORD = "open-sesame-${x}-\u0085-é\"'"
PLANTED = "open-sesame"

VAULT = """\
from zactor import Actor, Secret
class Vault(Actor):
    password: Secret
    more: dict[str, Secret] = {}
    url: str = ""
"""

DOOR = f"include: {ROOT}/configs/s3.yaml\nname: t\nnodes: {{s3: {{settings: %s}}}}"
STORE = f"include: {ROOT}/configs/raft-kv.yaml\nname: t\n"


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    return Project(tmp_path, monkeypatch)


@pytest.mark.extra
def test_a_planted_password_reaches_the_pods_and_only_files_of_mode_600(project: Project) -> None:
    project.put("vault.py", VAULT)
    project.put("token", f"{PLANTED}-of-a-file\n", 0o600)
    project.put("all.env", f"TOP={PLANTED}-top\nBOTH=file\nREF=${{TEST_WORD}}\n", 0o600)
    project.put("own.env", f"TOP={PLANTED}-own\n", 0o600)
    project.put(
        "t.yaml",
        f"""# {PLANTED}-written
        name: t
        vars: {{word: none}}
        files: [token]
        env_file: all.env
        env: {{BOTH: plain, COPY: "${{word}}"}}
        nodes:
          plain: {{kind: hello.greeter}}
          written: {{kind: ./vault.py:Vault, settings: {{password: {PLANTED}-written, more: {{a: {{file: token}}}}}}}}
          taken: {{kind: ./vault.py:Vault, settings: {{password: {{env: TEST_WORD}}}}, env_file: own.env}}
          set: {{kind: ./vault.py:Vault, settings: {{password: "${{word}}", url: "db://me:${{word}}@db"}}}}
        try: ["login ${{word}}"]
        """.replace("\n        ", "\n"),
        0o600,
    )
    project.patch.setenv("TEST_WORD", PASSWORD)
    project.patch.setenv("ZACTOR_SET", f"word={PLANTED}-set")

    said = project.export()

    assert said.code == 0, said.err
    assert PLANTED not in str(said)
    assert project.holders(PLANTED) == {
        (name, 0o600) for name in ("t.yaml", "token", "all.env", "own.env", "out/1-secrets.yaml")
    }
    assert Path("out/.gitignore").read_text() == "1-keys.yaml\n1-secrets.yaml\n"
    there = project.in_pod("t-taken")
    assert {name: node.settings for name, node in there.nodes.items()} == {
        "plain": {},
        "written": {"password": f"{PLANTED}-written", "more": {"a": f"{PLANTED}-of-a-file"}},
        "taken": {"password": PASSWORD},
        "set": {"password": f"{PLANTED}-set", "url": f"db://me:{PLANTED}-set@db"},
    }
    usual = {"TOP": f"{PLANTED}-top", "BOTH": "plain", "REF": PASSWORD, "COPY": f"{PLANTED}-set"}
    assert [(each.name, each.environment) for each in there.processes] == [
        (name, usual | ({"TOP": f"{PLANTED}-own"} if name == "taken" else {}))
        for name in ("plain", "written", "taken", "set")
    ]


@pytest.mark.extra
def test_a_new_secret_replaces_its_pods_alone_by_a_checksum_that_needs_the_key(project: Project) -> None:
    project.put("vault.py", VAULT)
    project.put("t.yaml", "name: t\nnodes: {vault: {kind: ./vault.py:Vault}, other: {kind: hello.greeter}}")
    found = []
    for password in ("first", "other", "other"):
        assert project.export("t.yaml", f"--set=vault.password={password}").code == 0
        found.append([project.template(name) for name in ("t-vault", "t-other")])
        if len(found) == 2:
            Path("out/1-keys.yaml").unlink()

    assert [before == after for before, after in zip(found[0], found[1], strict=True)] == [False, True]
    assert found[1][0] != found[2][0]


@pytest.mark.extra
def test_pods_get_code_from_elsewhere_and_data_byte_for_byte(project: Project) -> None:
    tabs = "".join(f"def step_{number}():\r\n\treturn {number**3}\r\n" for number in range(400)) + "# \u0085 no end"
    files = {
        "src/bot.py": b"import common.words, far\nfrom zactor import Actor\nclass Bot(Actor): ...\n",
        "src/tabs.py": tabs.replace("\u0085", "").encode(),
        "src/odd.py": tabs.encode(),
        "common/words.py": b"",
        "deploy/data/a b/1": bytes(range(256)),
        "deploy/data/on": b"  indented\n\n",
        "deploy/tool.sh": b"#!/bin/sh\n",
    }
    for name, content in files.items():
        project.put(name, content, 0o755 if name.endswith(".sh") else 0o644)
    project.put("../elsewhere/far.py", "FAR = 1\n")
    project.put("unused/other.py", "")
    project.put("deploy/t.yaml", "name: t\nfiles: [data, '*.sh']\nnodes: {bot: {kind: ../src/bot.py:Bot}}")
    project.patch.setenv("PYTHONPATH", "../elsewhere")
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(project.folder.parent / "elsewhere")
        assert project.export("deploy/t.yaml")[::2] == (0, [])

    root = Path(project.in_pod("t-bot").folder).parent
    there = {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("[!.]*") if path.is_file()}
    assert {name: there[name] for name in there if "__pycache__" not in name and "topology" not in name} == files | {
        "far.py": b"FAR = 1\n"
    }
    assert os.access(root / "deploy/tool.sh", os.X_OK)


@pytest.mark.extra
def test_changed_data_replaces_the_pods_that_may_read_it(project: Project) -> None:
    project.put("bot.py", "from zactor import Actor\nclass Bot(Actor): ...")
    project.put("t.yaml", "name: t\nfiles: [a]\nnodes: {bot: {kind: ./bot.py:Bot}, ours: {kind: hello.greeter}}")
    found = []
    for content in "12":
        project.put("a", content)
        project.export()
        found.append([project.template(name) for name in ("t-bot", "t-ours")])

    assert [before == after for before, after in zip(*found, strict=True)] == [False, True]


def test_plain_values_that_look_like_variables_or_line_ends_stay_themselves(project: Project) -> None:
    project.put("t.yaml", 'name: t\nvars: {}\nnodes: {a: {kind: hello.greeter, settings: {salutation: "$${x} \\N."}}}')
    assert project.export().code == 0

    assert project.in_pod("t-a").nodes["a"].settings == {"salutation": "${x} \x85."}


def test_each_problem_has_a_line_and_nothing_is_written(project: Project) -> None:
    project.put("prompt.txt", "")
    project.put("model.bin", "")
    project.put(
        "bot.py",
        "import os, pathlib\nfrom zactor import Actor\nTOKEN = os.getenv('TEST_TOKEN')\nclass Bot(Actor):\n"
        "  model: pathlib.Path\n  def prompt(self): return open('prompt.txt').read()\n",
    )
    long = "x" * 60
    nodes = f"{{bot: {{kind: ./bot.py:Bot, settings: {{model: model.bin}}}}, {long}: {{kind: hello.greeter}}}}"
    project.put("t.yaml", f"name: t\nfiles: [none/*]\nnodes: {nodes}")
    project.patch.setenv("TEST_TOKEN", "1")
    before = set(os.listdir())

    for said in (project.export(), project.zactor("export", "kubernetes", "t.yaml", "--offline")):
        assert (said.code, said.out, len(said.err)) == (2, "", 5), said.err
        for line, name in zip(said.err, (long, "none/*", "model.bin", "prompt.txt", "TEST_TOKEN"), strict=True):
            assert name in line
    assert set(os.listdir()) - {"__pycache__"} == before


@pytest.mark.extra
def test_a_gateway_has_a_port_and_its_pods_alone_have_its_keys(project: Project) -> None:
    project.put("keys.yaml", f"admin: {{secret: {PLANTED}-of-the-door}}", 0o600)
    project.put("../tls.pem", "pem")
    pem = project.folder.parent / "tls.pem"
    project.put("t.yaml", DOOR % f"{{listen: '0.0.0.0:9000', keys: keys.yaml, certificate: {pem}}}")

    assert project.export()[::2] == (0, [])

    objects, port = project.objects(), {"port": 9000, "protocol": "TCP"}
    assert objects["Service", "t-s3-gateway"]["spec"]["ports"] == [{"name": "tcp-9000"} | port]
    assert objects["Service", "t-s3"]["spec"]["ports"][-1] == {"name": "tcp-9000"} | port
    assert port in objects["NetworkPolicy", "t"]["spec"]["ingress"][-1]["ports"]
    assert project.holders(PLANTED) == {("keys.yaml", 0o600), ("out/1-secrets.yaml", 0o600)}
    there = project.in_pod("t-s3")
    keys, certificate = (Path(there.folder, there.nodes["s3"].settings[name]) for name in ("keys", "certificate"))
    assert (keys.stat().st_mode & 0o777, certificate.read_text()) == (0o600, "pem")
    assert "t-secrets" not in str(project.template("t-store"))


@pytest.mark.parametrize(
    ("settings", "code", "says"),
    [
        ("{}", 0, "kubectl port-forward service/t-s3 9000"),
        ("{keys: none.yaml}", 2, "there is no file"),
        ("{listen: '10.1.2.3:9000', keys: t.yaml, certificate: t.yaml}", 2, "write 0.0.0.0:9000"),
        ("{listen: '[::]:5000', keys: t.yaml, certificate: t.yaml}", 2, "choose another"),
    ],
)
def test_a_gateway_that_cannot_serve_is_named(project: Project, settings: str, code: int, says: str) -> None:
    project.put("t.yaml", DOOR % settings)

    said = project.export()

    assert said.code == code
    assert says in said.err[-1]


@pytest.mark.parametrize("flags", [("-o", "out"), ()])
def test_objects_that_an_export_no_longer_has_are_named(project: Project, flags: tuple[str, ...]) -> None:
    nodes = "metadata: {kind: files.metadata, links: {servers: [%s]}}, near: {kind: files.server, replicas: 3}"
    project.put("one.yaml", f"name: t\nnodes: {{{nodes % 'near'}, old: {{kind: hello.greeter}}}}")
    project.put("two.yaml", f"name: t\nnodes: {{{nodes % 'near, far'}, far: {{kind: files.server, replicas: 2}}}}")

    said = [project.zactor("export", "kubernetes", name, "--offline", *flags) for name in ("one.yaml", "two.yaml")]

    assert [line.rpartition("kubectl ")[2] for line in said[1].err if "kubectl" in line] == [
        "delete statefulset,service,pdb -l app.kubernetes.io/instance=t,app.kubernetes.io/component=old",
        "delete poddisruptionbudget/t-near",
    ]


def test_printed_manifests_have_the_code_in_utf_8_whatever_the_locale(project: Project) -> None:
    project.put("bot.py", "from zactor import Actor\nclass Bot(Actor):\n    sign: str = 'né ☂'\n")
    project.put("t.yaml", "name: t\nnodes: {bot: {kind: ./bot.py:Bot}}")
    printed = io.BytesIO()
    stream = io.TextIOWrapper(printed, encoding="latin-1", errors="replace", write_through=True)

    with redirect_stdout(stream):
        assert run(["export", "kubernetes", "t.yaml", "--offline"]) == 0

    assert "'né ☂'".encode() in printed.getvalue()


def pod(name: str, *, is_ready: bool = True, revision: str = "old") -> dict[str, Any]:
    conditions = [{"type": "Ready", "status": str(is_ready)}]
    labels = {"controller-revision-hash": revision, "app.kubernetes.io/instance": "t"}
    return {"metadata": {"name": name, "labels": labels}, "status": {"conditions": conditions}}


@pytest.mark.parametrize(
    ("down", "stuck", "flags", "says"),
    [
        ("", "", "--image=new", ""),
        ("0", "", "", ""),
        ("0", "", "--image=new", "t-kv-0 is not ready"),
        ("2", "", "--image=new", "t-kv-2 is not ready"),
        ("0", "", "--image=new --yes", ""),
        ("2", "2", "--image=new", ""),
        ("02", "2", "--image=new", "t-kv-0 is not ready"),
    ],
)
def test_a_quorum_with_a_pod_down_is_not_changed(
    project: Project, down: str, stuck: str, flags: str, says: str
) -> None:
    project.put("t.yaml", STORE)
    project.export()
    applied = copy.deepcopy(project.objects())
    applied["StatefulSet", "t-kv"]["spec"]["template"]["spec"]["dnsPolicy"] = "ClusterFirst"
    applied["StatefulSet", "t-kv"]["status"] = {"currentRevision": "old", "updateRevision": "new" if stuck else "old"}
    found = {
        "statefulsets": list(applied.values()),
        "pods": [pod(f"t-kv-{n}", is_ready=n not in down, revision="new" if n in stuck else "old") for n in "012"],
    }

    def answer(_kubectl: Kubectl, *words: str, given: str = "") -> str:
        return json.dumps({"items": found.get(words[1].partition(",")[0], [])})

    project.patch.setattr(Kubectl, "run", answer)
    project.patch.setattr(checks, "of_volumes", lambda *_given: ())
    project.patch.setattr(checks, "of_nodes", lambda *_given: ())

    said = project.zactor("export", "kubernetes", "t.yaml", "-o", "again", *flags.split())

    assert (said.code, Path("again").exists()) == ((2, False) if says else (0, True)), said.err
    assert says in "".join(said.err)


def test_an_export_says_what_it_has_not_seen(project: Project, capsys: pytest.CaptureFixture[str]) -> None:
    project.put("t.yaml", STORE)
    said = []
    for _ in range(2):
        assert run(["export", "kubernetes", "t.yaml", "--offline", "-o", "out"]) == 0
        said.append(capsys.readouterr().err)

    assert ["did not look at the cluster" in each for each in said] == [True, True]
    assert ["nothing to compare with" in each for each in said] == [True, False]


@pytest.mark.extra
def test_a_state_that_would_leave_its_volume_is_refused_unless_it_is_discarded(project: Project) -> None:
    project.put("t.yaml", f"include: {ROOT}/configs/pipeline.yaml")
    assert project.export().code == 0
    before = project.objects()
    project.put("t.yaml", f"include: {ROOT}/configs/pipeline.yaml\nprocesses: {{both: {{nodes: [counter, alarm]}}}}")

    refused = project.export()

    assert (refused.code, project.objects()) == (2, before)
    assert "--discard-state counter" in refused.err[-1]
    assert project.export("t.yaml", "--discard-state", "counter").code == 0


def test_each_reason_of_the_cluster_has_a_line_without_the_object(project: Project) -> None:
    lines = [
        "Error from server (Invalid): error when applying patch:",
        f'{{"data":{{"a":"{PLANTED}"}}}}',
        'for: "STDIN": error when patching "STDIN": Secret "a" is invalid',
        *['Error from server (NotFound): error when creating "STDIN": namespaces "n" not found'] * 2,
    ]
    project.put("bin/kubectl", "#!/bin/sh\ncat >&2 <<END\n" + "\n".join(lines) + "\nEND\nexit 1", 0o755)
    project.patch.setenv("PATH", f"{project.folder}/bin:{os.environ['PATH']}")

    with pytest.raises(Declined) as declined:
        Kubectl("n").run("apply")

    assert str(declined.value).splitlines() == ['Secret "a" is invalid', 'namespaces "n" not found']


def test_replicas_spread_over_computers_without_zones_and_get_their_time_to_stop(project: Project) -> None:
    project.put("t.yaml", "name: t\nnodes: {web: {kind: hello.greeter, replicas: 3, stop_timeout: 2m}}")
    project.export()

    spec = project.template("t-web")["spec"]

    assert [each["topologyKey"] for each in spec["topologySpreadConstraints"]] == ["topology.kubernetes.io/zone"]
    (rule,) = spec["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert rule["podAffinityTerm"]["topologyKey"] == "kubernetes.io/hostname"
    assert spec["terminationGracePeriodSeconds"] > 122


def test_older_default_classes_and_volumes_made_by_hand_count(tmp_path: Path) -> None:
    made = Manifests(read(STORE, tmp_path / "t.yaml"), Options(image="i"))
    older = {"metadata": {"name": "ssd", "annotations": {checks.OLDER_DEFAULT_CLASS: "true"}}}

    assert not list(checks.of_volumes(made, [older]))
    assert not list(checks.of_volumes(made, [], [{"spec": {}}]))
    assert not list(checks.of_volumes(made, [], [{"spec": {"claimRef": {"name": "state-t-kv-0"}}}]))
    assert list(checks.of_volumes(made, [], [{"spec": {"claimRef": {"name": "other"}}}]))


@pytest.mark.parametrize(
    ("line", "reads"), [("kv get a", False), ("logs -o -", False), ("kv put a -", True), ("ask a B text=@-", True)]
)
def test_a_verb_in_a_cluster_takes_input_only_if_it_names_it(line: str, reads: bool, project: Project) -> None:
    called: list[str] = []
    project.patch.setattr(Kubectl, "get", lambda *_words: [pod("t-launcher")])
    project.patch.setattr(os, "execvp", lambda _program, words: called.extend(words))

    pods.run_there("t", line.split())

    assert ("--stdin" in called) == reads


@pytest.mark.extra
def test_more_peers_and_a_released_state_replace_no_pod_but_the_launcher(project: Project) -> None:
    project.put("t.yaml", STORE)
    project.export()
    before = project.template("t-kv")
    project.put("t.yaml", STORE + "nodes: {kv: {replicas: 5}}")

    assert project.export("t.yaml", "--adopt-state", "kv/1").code == 0

    assert project.template("t-kv")["metadata"] == before["metadata"]
    assert list(json.loads(project.objects()["ConfigMap", "t-topology"]["data"]["released"])) == ["kv/1 kv/1"]
    for flag in ("--adopt-state", "--discard-state"):
        assert "there is no node 'vk'" in project.export("t.yaml", flag, "vk").err[0]
