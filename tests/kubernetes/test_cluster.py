"""Topologies on a real Kubernetes of three computers."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from tests.docs.pages import ROOT, examples, page_of
from tests.docs.test_sessions import steps
from tests.hosts.serving import curl, streams_are_whole, write_project
from tests.hosts.test_people import PLANTED, PROJECT
from tests.kubernetes.applied import Applied
from tests.kubernetes.cluster import Cluster, missing, until
from tests.kubernetes.images import FOREIGN, LATER, SAVING, THIS
from tests.kubernetes.load import S3_SECRET
from tests.kubernetes.test_pods import TALLIES, TALLY
from zactor.version import VERSION

pytestmark = [
    pytest.mark.live,
    pytest.mark.extra,
    pytest.mark.cluster,
    pytest.mark.skipif(bool(missing()), reason=missing()),
]

OTHERS = sorted(
    {path.stem for path in ROOT.glob("configs/*.yaml")} - {"raft-kv", "files", "bank", "quickstart", "pipeline", "s3"}
)
"""Trials are for the simulator, and six topologies have tests of their own."""

OURS = " ".join(f"app.kubernetes.io/{each}" for each in ("name=zactor", "managed-by=zactor", "instance=raft-kv"))


def open_gateway(s3: Applied) -> str:
    """Apply `configs/s3.yaml` with the key `load` and the certificate `door.crt`. Return the URL of its gateway."""
    name = f"s3-s3-gateway.{s3.space}.svc"
    made = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=t -keyout door.key -out door.crt"
    s3.cluster.sh(f"{made} -addext subjectAltName=DNS:{name}; echo 'load: {{secret: {S3_SECRET}}}' >door.yaml")
    files = {"keys": "../door.yaml", "certificate": "../door.crt", "private_key": s3.cluster.folder / "door.key"}
    s3.apply(" ".join(f"--set s3.{key}={value}" for key, value in (files | {"listen": "0.0.0.0:9000"}).items()))
    return f"https://{name}:9000"


def test_the_image_is_small_and_runs_as_any_user_on_a_read_only_root(images: list[Path], cluster: Cluster) -> None:
    assert images[0].stat().st_size <= 170e6
    with Applied(cluster, "quickstart") as one:
        cluster.sh(f"{one.export} && sed -i s/65532/4711/ {one.space}/[45]* && kubectl apply -f {one.space}")
        one.ready()
        assert one.kubectl("exec quickstart-greeter-0 -- id -u") == "4711\n"
        assert one.zactor("ask greeter Greet name=world") == "Hello, world!\n"


def test_the_lines_of_the_page_do_what_they_say(cluster: Cluster) -> None:
    (session,) = [each for each in examples(page_of("deployment")) if each.language == "shell"]
    for command, expected in steps(session.text):
        assert cluster.sh(f"timeout 120 {command}").stdout.splitlines() == expected, command

    again = "zactor export kubernetes configs/raft-kv.yaml --namespace shop -o elsewhere >/dev/null"
    assert cluster.sh(f"{again} && diff -r deploy elsewhere && kubectl diff -f elsewhere").stdout == ""
    forward = "timeout 20 kubectl -n shop port-forward service/raft-kv-launcher 9464 >/dev/null 2>&1 &"
    assert (
        "zactor_node_ready" in cluster.sh(f"{forward} curl --retry 9 --retry-connrefused 127.0.0.1:9464/metrics").stdout
    )
    inside = "curl -s raft-kv-launcher.shop.svc:9464/ready"
    token = "$(kubectl -n shop get secret raft-kv-keys -o jsonpath={.data.token} | base64 -d)"
    assert cluster.sh(inside).stdout.startswith("send the token")
    assert cluster.sh(f"{inside} --oauth2-bearer {token}").stdout == "ok\n"

    cluster.sh("kubectl delete -f deploy --cascade=foreground && kubectl apply -f deploy")
    cluster.sh("kubectl -n shop rollout status statefulset --timeout=120s")
    assert (
        cluster.sh("zactor kv get greeting -t kubernetes:shop/raft-kv && kubectl delete -f deploy >&2").stdout
        == "hello\n"
    )


def test_verbs_work_from_outside_and_new_code_comes_by_apply(cluster: Cluster) -> None:
    with Applied(cluster, "bank") as bank:
        bank.apply()
        bank.ready()
        bank.zactor("ask bank Transfer source=0 target=1 cents=2500")
        assert "account/1" in bank.zactor("trace Transfer")
        assert "IndexError" in bank.zactor("logs")
        bank.zactor("replay account/0")
        bank.zactor("kill account/0")
        bank.ready()
        assert "kill" in bank.zactor("why account/0")
        assert "IndexError" in bank.kubectl("logs bank-account-1")
        assert cluster.sh(f"zactor ask bank Nothing {bank.target}", check=False).returncode == 2
        assert cluster.sh(f"zactor ps {bank.target}s", check=False).returncode == 5
        assert "forbidden" in cluster.sh(f"KUBECONFIG=guest zactor ps {bank.target}", check=False).stderr

        cluster.sh("""echo 'Account.status = lambda self: "new code"' >>configs/bank.py""")
        bank.apply()
        bank.ready()
        assert "new code" in bank.kubectl("exec bank-account-1 -- cat /tmp/topology/bank.py")


def test_a_node_that_was_given_up_starts_again_in_a_new_pod(cluster: Cluster) -> None:
    text = "name: frail\nnodes:\n  one: {kind: hello.greeter, restart: {limit: 1 in 1h}}\n"
    (cluster.folder / "configs" / "frail.yaml").write_text(text)
    with Applied(cluster, "frail") as frail:
        frail.apply()
        for _ in range(2):
            frail.ready()
            frail.zactor("kill one")
        assert cluster.sh(f"curl -s frail-one-0.frail-one.{frail.space}.svc:9464/health").stdout == "failed\n"
        frail.kubectl("delete pod frail-one-0")
        frail.ready()


@pytest.mark.parametrize(
    ("name", "system", "pods"), [("raft-kv", "kv", "kv-0 kv-1 kv-2"), ("files", "files", "metadata-0 near-0 far-1")]
)
def test_nothing_is_lost_while_pods_are_deleted_and_computers_drained_and_killed(
    cluster: Cluster, name: str, system: str, pods: str
) -> None:
    with Applied(cluster, name) as store:
        store.apply()
        before = store.ready()
        with store.under_load(system) as goes_on:
            store.kubectl("delete pod -l app.kubernetes.io/component=launcher")
            assert [row["process_restarts"] for row in store.ready()] == [0] * len(before)
            for pod in pods.split():
                store.kubectl(f"delete pod {name}-{pod}")
                store.ready()
                goes_on()

            drain = f"kubectl drain --delete-emptydir-data --pod-selector=app.kubernetes.io/instance={name}"
            quorum = f"{drain},app.kubernetes.io/component={pods.partition('-')[0]}"
            cluster.sh(f"{quorum} two --timeout=90s")
            goes_on()
            second = cluster.sh(f"{quorum} three --timeout=2s", check=False)
            cluster.sh("kubectl uncordon two three")
            assert "disruption budget" in second.stderr
            store.ready()

            computer = next(pod["spec"]["nodeName"] for own, pod in store.pods().items() if "launcher" in own)
            cluster.power_off(computer)
            try:
                goes_on()
                until(lambda: "away" in cluster.sh(f"zactor ps {store.target}", check=False).stdout, every_s=3)
                goes_on()
            finally:
                cluster.power_on(computer)
            store.ready()
            goes_on()
        assert "saved" in store.zactor("save /tmp/all")
        if system == "files":
            until(lambda: "no problem" in cluster.sh(f"zactor fs fsck --verify {store.target}", check=False).stdout)
            cluster.sh(f"zactor fs put - /x {store.target} <volumes && zactor fs cat /x {store.target} | cmp - volumes")


def test_counts_are_exact_while_pods_are_deleted(cluster: Cluster) -> None:
    with Applied(cluster, "pipeline") as pipeline:
        pipeline.apply()
        pipeline.ready()
        with pipeline.under_load("pipeline") as goes_on:
            for pod in (
                "counter-0",
                "parser-0",
                "parser-1 --grace-period=1",
                "counter-0 --grace-period=1",
                "parsers-0",
            ):
                pipeline.kubectl(f"delete pod pipeline-{pod}")
                goes_on()
            pipeline.ready()


def test_objects_are_exact_while_pods_are_deleted_and_a_gateway_has_a_port_and_keys(cluster: Cluster) -> None:
    with Applied(cluster, "s3") as s3:
        s3.apply()
        s3.ready()
        s3.zactor("fs mkdir /first")
        forward = f"timeout 20 kubectl -n {s3.space} port-forward service/s3-s3 9000 >/dev/null 2>&1 &"
        assert "<Name>first</Name>" in cluster.sh(f"{forward} curl --retry 9 --retry-connrefused 127.0.0.1:9000").stdout

        url = open_gateway(s3)
        s3.ready()
        with s3.under_load("s3", url) as goes_on:
            for pod in ("s3-0", "store-0", "metadata-0", "store-2 --grace-period=1", "s3-0 --grace-period=1"):
                s3.kubectl(f"delete pod s3-{pod}")
                s3.ready()
                goes_on()
        until(lambda: "no problem" in cluster.sh(f"zactor fs fsck --verify {s3.target}", check=False).stdout)


def test_the_cron_job_writes_a_save_to_s3_that_a_computer_restores(cluster: Cluster) -> None:
    folder = cluster.folder / "configs/saved"
    folder.mkdir()
    (folder / "tally.py").write_text(TALLY)
    (folder / "saved.yaml").write_text(TALLIES.replace("name: t", "name: saved\nfiles: [door.crt]"))
    with Applied(cluster, "s3") as s3, Applied(cluster, "saved") as saved:
        variables = {
            "AWS_ENDPOINT_URL": open_gateway(s3),
            "AWS_ACCESS_KEY_ID": "load",
            "AWS_SECRET_ACCESS_KEY": S3_SECRET,
            "AWS_CA_BUNDLE": "/etc/zactor/code/door.crt",
        }
        shutil.copy(cluster.folder / "door.crt", folder)
        literals = " ".join(f"--from-literal={name}={value}" for name, value in variables.items())
        saved.kubectl(f"create secret generic saved-save {literals}")
        saved.export = saved.export.replace("configs/", "configs/saved/")
        saved.apply(f"--image {SAVING} --save-to s3://nightly/")
        s3.ready()
        s3.zactor("fs mkdir /nightly")
        saved.ready()
        assert saved.zactor("ask tally Add") == "1\n"

        saved.kubectl("create job now --from=cronjob/saved-save")
        until(lambda: saved.kubectl("get job now -o jsonpath={.status.succeeded}{.status.failed}"))
        output = saved.kubectl("logs job/now")
        assert saved.kubectl("get job now -o jsonpath={.status.succeeded},{.status.failed}") == "1,", output
        name = s3.zactor("fs ls /nightly").split()[-1]
        assert name in output
        cluster.sh(f"zactor fs cat /nightly/{name} {s3.target} >saved.tar")

    here = "-t configs/saved/saved.yaml"
    cluster.sh(f"zactor restore saved.tar --yes {here} && zactor up -d configs/saved/saved.yaml")
    assert cluster.sh(f"zactor ask tally Add {here}; zactor down {here} >&2").stdout == "2\n"
    shutil.rmtree(folder)


def test_pods_get_the_whole_project_and_a_planted_password_only_in_files_of_mode_600(cluster: Cluster) -> None:
    for name, text in PROJECT.items():
        path = cluster.folder / "configs/app" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + ("files: [prompt.txt]" if name.endswith(".yaml") else ""))
    with Applied(cluster, "app") as app:
        app.export = app.export.replace("configs/", "configs/app/deploy/")
        app.apply()
        app.ready()

        assert app.zactor("ask bot Show") == f"word prompt job far {PLANTED}-token {PLANTED}-setting\n".upper()
        assert PLANTED not in app.kubectl("get all,configmaps -o yaml") + app.story()
        for pod in app.pods():
            search = f"grep -rl {PLANTED} /tmp /var/lib/zactor | xargs stat -c %a"
            assert set(app.kubectl(f"exec {pod} -- sh -c '{search}'").split()) == {"600"}
    shutil.rmtree(cluster.folder / "configs/app")


def test_a_quorum_with_a_pod_down_is_not_changed_and_objects_that_are_gone_are_named(cluster: Cluster) -> None:
    with Applied(cluster, "raft-kv") as store:
        store.apply()
        store.ready()
        store.kubectl(f"create configmap raft-kv-code && kubectl -n {store.space} label configmap raft-kv-code {OURS}")
        cluster.sh("kubectl cordon one two three")
        try:
            store.kubectl("delete pod raft-kv-kv-0")
            same, other = (cluster.sh(f"{store.export} {flags}", check=False) for flags in ("", f"--image {LATER}"))
        finally:
            cluster.sh("kubectl uncordon one two three")

    assert (same.returncode, other.returncode) == (0, 2), same.stderr
    assert "delete configmap/raft-kv-code" in same.stderr
    assert "raft-kv-kv-0 is not ready" in other.stderr


def test_more_and_fewer_workers_break_no_stream_and_replace_no_other_pod(cluster: Cluster) -> None:
    folder = cluster.folder / "configs/serving-test"
    folder.mkdir()
    with Applied(cluster, "serving") as serving:
        name = f"serving-api-gateway.{serving.space}.svc"
        write_project(folder, f"DNS:{name}")
        serving.export = serving.export.replace("configs/", "configs/serving-test/")
        serving.apply()
        staying = {row["node"]: row["process_restarts"] for row in serving.ready() if row["node"] != "worker/1"}
        token = serving.zactor("key new app --token").strip()
        assert "401" in cluster.sh(f"{curl(folder, name, 'wrong')} --retry 9 --retry-connrefused").stdout

        with streams_are_whole(cluster.enter, folder, curl(folder, name, token)) as goes_on:
            for count in (4, 1):
                serving.apply(f"--set n={count}")
                until(lambda: len(serving.ready()) == 2 + count == len(serving.pods()) - 1)  # noqa: B023
                goes_on()

        assert {row["node"]: row["process_restarts"] for row in serving.ready()} == staying
    shutil.rmtree(folder)


def test_a_lost_volume_is_noticed_and_the_node_starts_only_when_that_is_accepted(cluster: Cluster) -> None:
    (cluster.folder / "configs/tally.py").write_text(TALLY)
    (cluster.folder / "configs/tallies.yaml").write_text(TALLIES.replace("name: t", "name: tallies"))
    with Applied(cluster, "tallies") as tallies:
        tallies.apply()
        tallies.ready()
        assert [tallies.zactor("ask tally Add") for _ in range(2)] == ["1\n", "2\n"]

        cluster.sh(f"kubectl delete -f {tallies.space} --cascade=foreground")
        tallies.kubectl("delete pvc state-tallies-tally-0")
        tallies.apply()

        until(lambda: re.search("the node tally is missing.*--adopt-state tally", tallies.story()), every_s=3)
        tallies.apply("--adopt-state tally")
        tallies.ready()
        assert tallies.zactor("ask tally Add") == "1\n"
    (cluster.folder / "configs/tally.py").unlink()


def test_replicas_spread_over_computers_without_zones(cluster: Cluster) -> None:
    (cluster.folder / "configs/web.yaml").write_text("name: web\nnodes: {web: {kind: hello.greeter, replicas: 3}}")
    with Applied(cluster, "web") as web:
        web.apply()
        web.ready()
        assert len({pod["spec"]["nodeName"] for name, pod in web.pods().items() if "launcher" not in name}) == 3


def test_images_are_replaced_under_load_and_one_that_cannot_talk_stops_at_the_first_pod(cluster: Cluster) -> None:
    with Applied(cluster, "raft-kv") as store:
        store.apply()
        store.ready()
        with store.under_load("kv") as goes_on:
            store.apply(f"--image {LATER}")
            assert {row["version"] for row in store.ready()} == {"99.0"}
            store.apply(f"--image {FOREIGN}")
            until(lambda: re.search(r"launcher.*zactor: zactor 99.0 cannot talk", store.story()))
            goes_on()
            assert [store.pods()[f"raft-kv-kv-{each}"]["spec"]["containers"][0]["image"] for each in "01"] == [
                LATER
            ] * 2
            store.apply(f"--image {THIS}")
            assert {row["version"] for row in store.ready()} == {VERSION}
            goes_on()
        assert "unknown" not in (cluster.folder / f"{store.space}.jsonl").read_text()


@pytest.mark.parametrize(
    ("node", "before", "flags", "says"),
    [
        ("", "", "--storage-class fast", "no storage class 'fast'"),
        ("resources: {memory: 9TiB}", "", "", "lower its resources"),
        ("replicas: 4", "", "", "one computer would hold 2 of 4 peers"),
        ("", "KUBECONFIG=guest", "", "ask for the role `edit`"),
        ("", "", "--namespace nowhere", 'namespaces "nowhere" not found'),
    ],
)
def test_what_cannot_work_gets_one_message_and_no_file(
    cluster: Cluster, node: str, before: str, flags: str, says: str
) -> None:
    (cluster.folder / "bad.yaml").write_text(f"include: configs/raft-kv.yaml\nnodes: {{kv: {{{node}}}}}\n")

    done = cluster.sh(f"{before} zactor export kubernetes bad.yaml -o bad {flags}", check=False)

    assert (done.returncode, len(done.stderr.splitlines())) == (2, 1), done.stderr
    assert says in done.stderr
    assert not (cluster.folder / "bad").exists()


@pytest.mark.parametrize("name", OTHERS)
def test_a_topology_is_valid_and_becomes_ready(cluster: Cluster, name: str) -> None:
    with Applied(cluster, name) as applied:
        applied.apply()
        assert applied.ready()
