"""The manifests of a topology, as plain values. Equal inputs give equal manifests. Start at `Manifests.files`."""

from __future__ import annotations

import base64
import hashlib
import io
import re
from typing import Any

import msgspec
from ruamel.yaml import YAML
from ruamel.yaml.scalarstring import LiteralScalarString, SingleQuotedScalarString

from zactor.errors import UserError
from zactor.kubernetes import layout
from zactor.kubernetes.inside import CODE, FILE, KEYS, Keys, Speaks
from zactor.kubernetes.layout import LAUNCHER, PodSet, Quorum, name_of
from zactor.launchers.sources import sources_in, sources_of
from zactor.live.status import HEALTH, READY
from zactor.topology.model import Resources, Topology
from zactor.topology.resources import resources_of
from zactor.units import format_size
from zactor.values.words import encode

Object = dict[str, Any]

INSTANCE, COMPONENT = "app.kubernetes.io/instance", "app.kubernetes.io/component"
SPEAKS, DIGEST, CLIENT = "zactor/speaks", "zactor/digest", "zactor/client-of"
NODE, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"

SECRET_FILE = "1-keys.yaml"  # noqa: S105 - the name of a file
MOUNTS, STATE, TEMPORARY = "/etc/zactor", "/var/lib/zactor", "/tmp"  # noqa: S108 - a volume of the pod alone

USER = 65532
USUAL = Resources(millicores=50, memory_bytes=128 << 20)
"""The requests of a pod whose nodes name none."""

CONFIG_BYTES_MAX = 240 << 10
"""Bytes of a ConfigMap as JSON. `kubectl apply` keeps a copy in an annotation, and those end at 256 KiB."""


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """The choices of an export. `together`: one computer may hold a whole quorum."""

    image: str
    namespace: str = ""
    storage_class: str = ""
    together: bool = False


class Manifests:
    """Describes a topology to Kubernetes. Raises `UserError` for names and sizes that it would refuse."""

    def __init__(self, topology: Topology, options: Options) -> None:
        self.topology, self.options = topology, options
        self.sets = layout.sets_of(topology)
        self.quorums = layout.quorums_of(topology)
        self._code = sources_in(topology)

    def name(self, *component: str) -> str:
        """Return the name of one of the topology's objects."""
        return name_of(self.topology.name, *component)

    def files(self, keys: Keys) -> dict[str, list[Object]]:
        """Return the objects by file. `kubectl apply` goes by the names, so pods come after all that they use."""
        values = {name: _base64(value.encode()) for name, value in msgspec.structs.asdict(keys).items()}
        code = {_key(path): content for path, content in sorted(self._code.files.items())}
        mounted = {"topology": {"topology.yaml": self.topology.text.encode()}, CODE: code}
        return {
            SECRET_FILE: [self._object("v1", "Secret", KEYS, immutable=True, data=values)],
            "2-topology.yaml": [self._config(name, files) for name, files in mounted.items() if files],
            "3-policies.yaml": [self._network(), *map(self._budget, self.quorums)],
            "4-launcher.yaml": self._launcher(),
            **{f"5-{each.component}.yaml": self._set(each) for each in self.sets},
        }

    def requests(self, pods: PodSet) -> Resources:
        """Return what each pod of a set asks for."""
        asked = resources_of(self.topology, pods.processes[:1])
        return Resources(
            asked.millicores or USUAL.millicores, asked.memory_bytes or USUAL.memory_bytes, asked.disk_bytes
        )

    # --- objects
    def _object(self, version: str, kind: str, component: str, **rest: Any) -> Object:
        metadata = {
            "name": self.name(component),
            "namespace": self.options.namespace,
            "labels": self._labels(component),
        }
        return {"apiVersion": version, "kind": kind, "metadata": _given(metadata), **rest}

    def _labels(self, component: str = "") -> Object:
        ours = {"app.kubernetes.io/name": "zactor", "app.kubernetes.io/managed-by": "zactor"}
        return _given({**ours, INSTANCE: self.name(), COMPONENT: component})

    def _selector(self, *components: str) -> Object:
        chosen = {"key": COMPONENT, "operator": "In", "values": list(components)}
        return {"matchLabels": self._labels(), "matchExpressions": [chosen]}

    def _config(self, component: str, files: dict[str, bytes]) -> Object:
        texts = {
            key: text
            for key, content in files.items()
            if (text := content.decode(errors="replace")).encode() == content
        }
        rest = {key: _base64(content) for key, content in files.items() if key not in texts}
        made = self._object("v1", "ConfigMap", component, **_given({"data": texts, "binaryData": rest}))
        if (size := len(encode(made))) > CONFIG_BYTES_MAX:
            raise UserError(
                f"the {component} of {self.topology.file} has {format_size(size)}, and a ConfigMap takes "
                f"{format_size(CONFIG_BYTES_MAX)}: install large code in the image, as a package with kinds"
            )
        return made

    def _network(self) -> Object:
        """Admit the topology's own pods, labelled programs, and monitors."""
        ours = {"podSelector": {"matchLabels": self._labels()}}
        programs = {"podSelector": {"matchLabels": {CLIENT: self.name()}}}
        ingress = [{"from": [ours, programs]}, {"ports": [{"port": layout.STATUS_PORT, "protocol": "TCP"}]}]
        spec = {**ours, "policyTypes": ["Ingress"], "ingress": ingress}
        return self._object("networking.k8s.io/v1", "NetworkPolicy", "", spec=spec)

    def _budget(self, quorum: Quorum) -> Object:
        spec = {"maxUnavailable": min(1, quorum.spare), "selector": self._selector(*quorum.components)}
        return self._object("policy/v1", "PodDisruptionBudget", quorum.components[0], spec=spec)

    def _service(self, component: str, ports: dict[str, int], **rest: Any) -> Object:
        listed = [{"name": name, "port": port} for name, port in ports.items()]
        return self._object(
            "v1", "Service", component, spec={**rest, "selector": self._labels(component), "ports": listed}
        )

    def _launcher(self) -> list[Object]:
        ports = {"hands": layout.HANDS_PORT, "status": layout.STATUS_PORT}
        command = ["zactor", "up", "--take", "--pods", f"{MOUNTS}/{FILE}"]
        # It has no readiness probe: the topology gets ready only after hands have reached this pod.
        pod = self._pod(
            LAUNCHER, command, ports, {"resources": _resources(USUAL, 0)}, [self.topology.text, self._code.name]
        )
        pod["spec"]["volumes"].append({"name": "state", "emptyDir": {}})
        pod["spec"]["tolerations"] = [
            {
                "key": f"node.kubernetes.io/{trouble}",
                "operator": "Exists",
                "effect": "NoExecute",
                "tolerationSeconds": 5,
            }
            for trouble in ("not-ready", "unreachable")
        ]
        spec = {
            "replicas": 1,
            "strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}},
            "selector": {"matchLabels": self._labels(LAUNCHER)},
            "template": pod,
        }
        deployment = self._object("apps/v1", "Deployment", LAUNCHER, spec=spec)
        deployment["metadata"]["annotations"] = {SPEAKS: msgspec.json.encode(Speaks()).decode()}
        return [self._service(LAUNCHER, ports), deployment]

    def _set(self, pods: PodSet) -> list[Object]:
        ports = {"mail": layout.MAIL_PORT, "bulk": layout.BULK_PORT, "status": layout.STATUS_PORT}
        command = ["python3", "-P", "-m", "zactor.kubernetes.pod", f"{MOUNTS}/{FILE}"]
        asked, limit = self.requests(pods), resources_of(self.topology, pods.processes[:1]).memory_bytes
        container = {"resources": _resources(asked, limit), "readinessProbe": _probe(READY, 1, 2)}
        instances = pods.processes[0].instances
        anywhere = [msgspec.structs.replace(each, folder="") for each in instances]
        own = [anywhere, self.topology.peer_timeout_ns, sources_of(instances).name]
        pod = self._pod(pods.component, command, ports, container, own)
        pod["spec"] |= self._apart(pods.component)
        claim = {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": self.options.storage_class,
            "resources": {"requests": {"storage": _quantity(asked.disk_bytes)}},
        }
        spec = {
            "serviceName": pods.name,
            "replicas": len(pods.processes),
            "podManagementPolicy": "Parallel",
            "minReadySeconds": 2,  # for a peer to catch up before the next one goes
            "selector": {"matchLabels": self._labels(pods.component)},
            "template": pod,
            "volumeClaimTemplates": [{"metadata": {"name": "state"}, "spec": _given(claim)}],
        }
        service = self._service(pods.component, ports, clusterIP="None", publishNotReadyAddresses=True)
        return [service, self._object("apps/v1", "StatefulSet", pods.component, spec=spec)]

    # --- pods
    def _apart(self, component: str) -> Object:
        """Spread the pods of a set or quorum. If it can lose only one, two never share a computer."""
        quorum = next((each for each in self.quorums if component in each.components), None)
        selector = self._selector(*(quorum.components if quorum else [component]))
        spare = 0 if quorum is None or self.options.together else quorum.spare
        rules = {NODE: "DoNotSchedule" if spare > 1 else "ScheduleAnyway", ZONE: "ScheduleAnyway"}
        spread = [
            {
                "topologyKey": key,
                "maxSkew": 1,
                "whenUnsatisfiable": rule,
                "nodeTaintsPolicy": "Honor",
                "labelSelector": selector,
            }
            for key, rule in rules.items()
        ]
        never = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": NODE, "labelSelector": selector}]}
        return {"topologySpreadConstraints": spread} | ({"affinity": {"podAntiAffinity": never}} if spare == 1 else {})

    def _pod(self, component: str, command: list[str], ports: dict[str, int], more: Object, own: object) -> Object:
        """Return the template of a pod. Kubernetes replaces the pod when `own` changes."""
        given: Object = {
            "topology": {"configMap": {"name": self.name("topology")}},
            KEYS: {"secret": {"secretName": self.name(KEYS), "defaultMode": 0o440}},
        }
        if self._code.files:
            items = [{"key": _key(path), "path": path} for path in sorted(self._code.files)]
            given[CODE] = {"configMap": {"name": self.name(CODE), "items": items}}
        mounts = {name: f"{MOUNTS}/{name}" for name in given} | {"state": STATE, "tmp": TEMPORARY}
        given["tmp"] = {"emptyDir": {}}
        container = {
            "name": "zactor",
            "image": self.options.image,
            "command": command,
            "env": self._environment(),
            "ports": [{"name": name, "containerPort": port} for name, port in ports.items()],
            **more,
            "livenessProbe": _probe(HEALTH, 10, 6),
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
            },
            "volumeMounts": [{"name": name, "mountPath": path} for name, path in mounts.items()],
        }
        spec = {
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "shareProcessNamespace": True,  # the pod's first process collects orphans
            "terminationGracePeriodSeconds": 10,
            "securityContext": {
                "runAsNonRoot": True,
                **dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), USER),
                "fsGroupChangePolicy": "OnRootMismatch",
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "containers": [container],
            "volumes": [{"name": name, **source} for name, source in given.items()],
        }
        digest = hashlib.blake2b(encode(own), digest_size=8).hexdigest()
        return {"metadata": {"labels": self._labels(component), "annotations": {DIGEST: digest}}, "spec": spec}

    def _environment(self) -> list[Object]:
        fields = {
            "POD": "metadata.name",
            "NAMESPACE": "metadata.namespace",
            "ADDRESS": "status.podIP",
            "ZONE": "spec.nodeName",
        }
        values = {"ZACTOR_LAUNCHER": self.name(LAUNCHER), "ZACTOR_DIR": STATE, "HOME": TEMPORARY}
        return [
            *(
                {"name": f"ZACTOR_{name}", "valueFrom": {"fieldRef": {"fieldPath": path}}}
                for name, path in fields.items()
            ),
            *({"name": name, "value": value} for name, value in values.items()),
        ]


def as_yaml(objects: list[Object]) -> str:
    """Return objects as YAML documents."""
    yaml, text = YAML(), io.StringIO()
    yaml.explicit_start, yaml.width = True, 4096
    yaml.dump_all(map(_styled, objects), text)
    return text.getvalue()


def _styled(value: Any) -> Any:
    """Return a copy in which files are blocks of lines, and texts stay texts for kubectl, which reads YAML 1.1."""
    if isinstance(value, dict):
        return {key: _styled(each) for key, each in value.items()}
    if isinstance(value, list):
        return [_styled(each) for each in value]
    if not isinstance(value, str):
        return value
    if "\n" in value and value.replace("\n", "").isprintable() and value == value.strip() + "\n":
        return LiteralScalarString(value)
    return SingleQuotedScalarString(value) if re.fullmatch(r"y|n|yes|no|on|off|[0-9][\w:-]*(?<![im])", value) else value


def _probe(path: str, every_s: int, failures: int) -> Object:
    asked = {"path": path, "port": "status"}
    return {"httpGet": asked, "periodSeconds": every_s, "timeoutSeconds": 5, "failureThreshold": failures}


def _resources(asked: Resources, limit_bytes: int) -> Object:
    cpu = f"{asked.millicores}m" if asked.millicores % 1000 else str(asked.millicores // 1000)
    limits = {"memory": _quantity(limit_bytes)} if limit_bytes else {}
    return _given({"requests": {"cpu": cpu, "memory": _quantity(asked.memory_bytes)}, "limits": limits})


def _quantity(size_bytes: int) -> str:
    mebibytes = -(-size_bytes >> 20)
    return f"{mebibytes}Mi" if mebibytes % 1024 else f"{mebibytes >> 10}Gi"


def _key(path: str) -> str:
    """Return the key of a file in a ConfigMap, which has no slashes and only ASCII."""
    return re.sub(r"[^A-Za-z0-9_.]", lambda sign: "--" if sign[0] == "/" else f"-{ord(sign[0]):x}-", path)


def _base64(content: bytes) -> str:
    return base64.b64encode(content).decode()


def _given(values: Object) -> Object:
    return {key: value for key, value in values.items() if value}
