"""A real Kubernetes of three computers on this machine: API server, controllers, scheduler, kubelets and containerd.

All of it lives in namespaces of its own, whose network leads nowhere. A namespace lasts as long as the standard input
of its first process, so the cluster ends with the tests, however they end. It takes root, cgroup v1, and `NEEDED`.
"""

from __future__ import annotations

import fcntl
import json
import os
import secrets
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from tests.support.rights import IS_NETWORK_ADMIN

NEEDED = {
    "apt-get install buildah containerd debootstrap iproute2 nftables": "buildah containerd debootstrap ip nft",
    "micromamba create -p DIR -c conda-forge kubernetes=1.34 etcd coredns cni-plugins, and put DIR/bin into PATH": (
        "kube-apiserver kubelet kubectl etcd coredns cnitool"
    ),
}

NODES = {"one": "10.98.0.1", "two": "10.98.0.2", "three": "10.98.0.3"}
FIRST = NODES["one"]
PODS = "10.97.0.0/24"
VOLUMES_EACH = 70
"""Volumes on each computer. None is used twice, and all tests share them."""

PATIENCE_S = 180.0
CGROUPS = Path("/sys/fs/cgroup")

KERNEL = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1}
"""Settings that a kubelet wants. It sees files with them, and the machine keeps its own."""

RUNTIME = """\
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "/var/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
disable_apparmor = true
restrict_oom_score_adj = true
cni = {{bin_dir = "{plugins}", conf_dir = "{folder}/cni"}}
"""


def missing() -> str:
    """Return why there can be no cluster here, or ""."""
    if not IS_NETWORK_ADMIN or not (CGROUPS / "memory").is_dir():
        return "a cluster takes root with CAP_NET_ADMIN and cgroup v1"
    for path in (__file__, *map(shutil.which, " ".join(NEEDED.values()).split())):
        if path and Path(path).resolve().parts[1] in ("run", "var"):
            return f"move {path} out of /run and /var, because the cluster has its own folders there"
    return "; ".join(mend for mend, names in NEEDED.items() if not all(map(shutil.which, names.split())))


def until(condition: Callable[[], object], otherwise: Callable[[], str] = str, every_s: float = 0.5) -> None:
    """Wait for a condition."""
    deadline_s = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline_s, otherwise()
        time.sleep(every_s)


class Cluster:
    """The cluster. Commands run beside it, in `folder`, with its network, its DNS and its administrator's rights."""

    def __init__(self, folder: Path, images: list[Path], stack: ExitStack) -> None:
        self.folder, self._images, self._stack = folder, images, stack
        self._cgroup = f"zactor-test-{secrets.token_hex(4)}"
        self._nodes: dict[str, subprocess.Popen[str]] = {}
        self._configure()
        self._make_cgroups()
        base = self._hold("control", ["unshare", "--net", "--ipc", "--uts"], self._control())
        first = Path(f"/proc/{base.pid}/task/{base.pid}/children").read_text().strip()
        self.enter = ["nsenter", f"--target={first}", "--net", "--mount", "--pid", "--ipc", "--uts", f"--wdns={folder}"]
        self.enter += ["env", f"KUBECONFIG={folder}/admin", f"HOME={folder}", f"PYTHONPATH={Path(__file__).parents[2]}"]
        self.enter += [f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}"]
        for name in NODES:
            self.power_on(name)
        until(lambda: self.sh("kubectl get nodes", check=False).stdout.count(" Ready") == len(NODES))
        self.sh("kubectl create -f volumes")

    def _write(self, name: str, content: object) -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(content if isinstance(content, str) else json.dumps(content))

    def _configure(self) -> None:
        tokens = {user: secrets.token_hex(16) for user in ("admin", "guest")}
        self._write("tokens", f"{tokens['admin']},admin,1,system:masters\n{tokens['guest']},guest,2\n")
        server = {"server": f"https://{FIRST}:6443", "certificate-authority": f"{self.folder}/tls.crt"}
        for user, token in tokens.items():
            parts = {"cluster": server, "user": {"token": token}, "context": {"cluster": "t", "user": "t"}}
            self._write(
                user, {"current-context": "t"} | {f"{key}s": [{"name": "t", key: each}] for key, each in parts.items()}
            )
        made = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=t -keyout tls.key -out tls.crt -addext"
        subprocess.run([*made.split(), f"subjectAltName=IP:{FIRST}"], cwd=self.folder, check=True, capture_output=True)
        addresses = {"type": "host-local", "subnet": PODS, "dataDir": f"{self.folder}/addresses"}
        bridge = {"type": "bridge", "isDefaultGateway": True, "ipam": addresses}
        self._write("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
        plugins = Path(shutil.which("cnitool") or "").parents[1] / "lib" / "cni"
        self._write("runtime.toml", RUNTIME.format(plugins=plugins, folder=self.folder))
        self._write("resolv.conf", f"nameserver {FIRST}\nsearch cluster.local\noptions ndots:5\n")
        self._write("Corefile", f". {{\nbind {FIRST}\nkubernetes cluster.local {{\nkubeconfig admin\n}}\n}}\n")
        default = {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        kind = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": default}
        kind |= {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
        volumes = [self._volume(node, number) for node in NODES for number in range(VOLUMES_EACH)]
        self._write("volumes", {"apiVersion": "v1", "kind": "List", "items": [kind, *volumes]})

    def _volume(self, node: str, number: int) -> dict[str, Any]:
        path = self.folder / node / f"volume-{number}"
        path.mkdir(parents=True)
        there = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "20Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [there]}},
        }
        return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"{node}-{number}"}, "spec": spec}

    def _make_cgroups(self) -> None:
        for top in {each.parent.resolve() for each in CGROUPS.glob("*/cgroup.procs")}:
            self._stack.callback(remove_cgroup, top / self._cgroup)
            for own in (top / self._cgroup, *(top / self._cgroup / name for name in NODES)):
                own.mkdir()
                for file in (each for each in ("cpuset.cpus", "cpuset.mems") if (top / each).exists()):
                    (own / file).write_text((top / file).read_text())
            if (shares := top / self._cgroup / "cpu.shares").exists():
                shares.write_text("30720")  # else all its processes together get the CPU of one outside

    def _control(self) -> list[str]:
        return [
            "mount -t tmpfs none /run; mount -t tmpfs none /var; mount --bind resolv.conf /etc/resolv.conf",
            "ip link set lo up; ip link add wire up type veth peer name wire-end; ip link set wire-end up",
            *(f"ip address add {address}/24 dev wire" for address in NODES.values()),
            "ip route add default dev wire; sysctl -w net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1",
            "etcd --data-dir=/run/etcd &",
            (
                f"kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={FIRST}"
                f" --advertise-address={FIRST}"
                " --token-auth-file=tokens --authorization-mode=RBAC --tls-cert-file=tls.crt"
                " --tls-private-key-file=tls.key"
                " --service-account-issuer=t --service-account-key-file=tls.key"
                " --service-account-signing-key-file=tls.key"
                " --feature-gates=MutatingAdmissionPolicy=true"
                " --runtime-config=admissionregistration.k8s.io/v1beta1=true"
                " --service-cluster-ip-range=10.96.0.0/24 --kubelet-preferred-address-types=InternalIP &"
            ),
            "for _ in $(seq 200); do kubectl --kubeconfig=admin get --raw /readyz && break; sleep 0.5; done",
            (
                "kube-controller-manager --kubeconfig=admin --leader-elect=false --secure-port=0 --kube-api-qps=500"
                " --flex-volume-plugin-dir=/run/plugins --node-monitor-grace-period=15s &"
            ),
            "kube-scheduler --kubeconfig=admin --leader-elect=false --secure-port=0 &",
            (
                f"kube-proxy --kubeconfig=admin --proxy-mode=nftables --cluster-cidr={PODS} --hostname-override=one"
                " --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0"
                " --conntrack-tcp-timeout-close-wait=0 &"
            ),
            "coredns &",
        ]

    def _hold(self, name: str, unshare: list[str], lines: list[str]) -> subprocess.Popen[str]:
        """Run lines in new namespaces for mounts and processes, and return when they are done."""
        script = "\n".join(["set -e; {", *lines, f"}} >>{name}.log 2>&1", "echo up; read -r _"])
        words = [*unshare, "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c", script]
        pipe = subprocess.PIPE
        holder = self._stack.enter_context(subprocess.Popen(words, cwd=self.folder, stdin=pipe, stdout=pipe, text=True))
        assert holder.stdout is not None
        assert holder.stdout.readline(), (self.folder / f"{name}.log").read_text()[-2000:]
        return holder

    # --- computers
    def power_on(self, name: str) -> None:
        """Start a computer. It keeps its disk from the last time."""
        settings = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "address": NODES[name],
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "cgroupRoot": f"/{self._cgroup}/{name}",
            "clusterDNS": [FIRST],
            "clusterDomain": "cluster.local",
            "evictionHard": {"nodefs.available": "1%"},
            "failSwapOn": False,
            "healthzPort": 0,
            "imageGCHighThresholdPercent": 100,
            "nodeLeaseDurationSeconds": 12,
            "protectKernelDefaults": True,
            "volumePluginDir": "/var/plugins",
        }
        self._write(f"{name}/kubelet.json", settings)
        images = [] if name in self._nodes else self._images
        lines = [
            f"mkdir -p {name}/var/log; ln -sfn /run {name}/var/run; mount --bind {name}/var /var",
            "mount -t tmpfs none /run; mount --make-rshared /",
            *(
                f"f=$(mktemp -p /run); echo {value} >$f; mount --bind $f /proc/sys/{key}"
                for key, value in KERNEL.items()
            ),
            "containerd --config=runtime.toml &",
            "for _ in $(seq 60); do ctr version && break; sleep 1; done",  # its socket is there before it listens
            *(f"ctr --namespace=k8s.io images import {shlex.quote(str(each))}" for each in images),
            (
                f"kubelet --config={name}/kubelet.json --kubeconfig=admin --hostname-override={name}"
                f" --node-ip={NODES[name]} &"
            ),
        ]
        self._nodes[name] = self._hold(name, [*self.enter, "unshare"], lines)

    def power_off(self, name: str) -> None:
        """Kill all processes of a computer at once: kubelet, containerd and pods."""
        self._nodes[name].communicate()

    # --- commands
    def sh(self, line: str, *, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a line of the shell."""
        words = [*self.enter, "bash", "-o", "pipefail", "-c", line]
        done = subprocess.run(words, text=True, capture_output=True, input="", timeout=2 * PATIENCE_S)
        assert not check or done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
        return done


def remove_cgroup(own: Path) -> None:
    for folder, _, _ in os.walk(own, topdown=False):
        os.rmdir(folder)


@contextmanager
def alone() -> Iterator[None]:
    """Wait until no other process of pytest runs a cluster or builds images: each of them takes the whole machine."""
    with Path(__file__).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@contextmanager
def started(folder: Path, images: list[Path]) -> Iterator[Cluster]:
    """Yield a cluster whose computers have these archives of images. Nothing of it is left afterwards."""
    with alone(), ExitStack() as stack:
        stack.callback(shutil.rmtree, folder, ignore_errors=True)  # after Ctrl-C, containerd removes files meanwhile
        folder.mkdir(exist_ok=True)
        shutil.copytree(Path(__file__).parents[2] / "configs", folder / "configs", ignore=shutil.ignore_patterns(".*"))
        yield Cluster(folder, images, stack)
