"""The manifests of a topology, as plain values. Equal inputs give equal manifests. Start at `Manifests.files`."""

from __future__ import annotations

import base64
import hashlib
import io
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec
from ruamel.yaml import YAML
from ruamel.yaml.scalarstring import DoubleQuotedScalarString, LiteralScalarString, SingleQuotedScalarString

from zactor.errors import UserError
from zactor.kernel.connections.rights import Rights
from zactor.kubernetes import layout
from zactor.kubernetes.inside import CODE, FILE, KEYS, RELEASED, SECRETS, TOKENS, Keys, Speaks
from zactor.kubernetes.layout import (
    IMPORT_S_MAX,
    LAUNCHER,
    GatewayPort,
    PodSet,
    Quorum,
    drainers_of,
    gateways_of,
    name_of,
    unreachable,
)
from zactor.kubernetes.mounts import Mounts
from zactor.launchers.remote.agent import seconds_to_stop
from zactor.launchers.remote.shipping import Gap, nodes_of, warnings_of
from zactor.launchers.remote.sources import may_read_data, sources_of
from zactor.live.monitoring.http import HEALTH, READY
from zactor.telemetry.variables import SETUP
from zactor.topology.model import Instance, Resources, Topology, node_name
from zactor.topology.resources import resources_of
from zactor.units import format_size
from zactor.values.input.words import encode

Object = dict[str, Any]

INSTANCE = "app.kubernetes.io/instance"
COMPONENT = "app.kubernetes.io/component"
SPEAKS = "zactor/speaks"
DIGEST = "zactor/digest"
CLIENT = "zactor/client-of"
NODE = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"

SECRET_FILE = "1-keys.yaml"  # noqa: S105 - the name of a file
SETTINGS_FILE = "1-secrets.yaml"
SECRET_FILES = (SECRET_FILE, SETTINGS_FILE)

MOUNTS = "/etc/zactor"
STATE = "/var/lib/zactor"
TEMPORARY = "/tmp"  # noqa: S108 - a volume of the pod alone

DNS_PORTS = (53, 5353)
"""A network policy sees the port of the DNS server's pod, which is 5353 in OpenShift."""

USER = 65532
USUAL = Resources(millicores=50, memory_bytes=128 << 20)
"""The resource requests of a pod whose nodes name no resources."""

CONFIG_BYTES_MAX = 240 << 10
"""The most bytes of a ConfigMap as JSON. `kubectl apply` keeps a copy in an annotation, whose limit is 256 KiB."""

KEY_LENGTH_MAX = 253
"""The most characters of a key in a ConfigMap."""

GRACE_S = 5
"""Seconds for a pod to end, in addition to the time for its process."""

WIDTH_MAX = 1 << 30
"""A line width that is never reached, since ruamel.yaml adds a blank where it folds a quoted text after an escape."""

_PLAIN = re.compile(r"[A-Za-z/][\w./:@=-]*(?<!:)|--[\w-]+|-P|-m|[0-9]+(m|Mi|Gi)", re.ASCII)
_NO_TEXTS = ("y", "n", "yes", "no", "on", "off", "true", "false", "null")


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """The options of an export. With `together`, one computer may hold a whole quorum.

    `released` has the stamps of the nodes that may go on with whatever state their volumes have. `tokens` has the
    rights of bearer tokens by their hashes, revoked tokens included. With `egress`, the network policies also allow
    connections out of the pods. With `any_user`, the cluster chooses the user and the groups.
    """

    image: str
    namespace: str = ""
    storage_class: str = ""
    together: bool = False
    released: dict[str, int] = {}
    tokens: dict[str, Rights] = {}
    egress: bool = False
    any_user: bool = False


class Manifests:
    """Builds the Kubernetes objects of a topology.

    Raises `UserError` with a line for each name and size that Kubernetes would refuse, and for each file that the pods
    would certainly lack. `warnings` names the files that the pods may lack, and the budgets that allow no drain.
    """

    def __init__(self, topology: Topology, options: Options) -> None:
        self.topology = topology
        self.options = options
        self._mounts = Mounts(topology)
        if options.released:
            self._mounts.topology[RELEASED] = encode(options.released)
        if options.tokens:
            self._mounts.secret[TOKENS] = msgspec.json.encode(options.tokens, order="sorted")
        try:
            self.sets = layout.sets_of(topology)
        except UserError as problem:
            warnings_of([Gap(str(problem)), *self._mounts.gaps])  # raises, with a line for each further problem
            raise
        self.quorums = layout.quorums_of(topology)
        self._gateways = {each.component: gateways_of(each.processes[0], topology) for each in self.sets}
        self._digest_key = b""  # set by `files`, before `_pod` reads it
        far = [gap for each in self.sets for gap in unreachable(each, topology)]
        self.warnings = warnings_of([*self._mounts.gaps, *far, *self._too_large(), *self._undrainable()])

    def name(self, *component: str) -> str:
        """Return the name of one of the topology's objects."""
        return name_of(self.topology.name, *component)

    def files(self, keys: Keys) -> dict[str, list[Object]]:
        """Return the objects by file. `kubectl apply` reads files in the order of their names, so pods come last."""
        values = {name: _base64(value.encode()) for name, value in msgspec.structs.asdict(keys).items()}
        # A checksum without a key would let anybody try passwords.
        self._digest_key = keys.hello.encode() if self._mounts.secret.keys() - {TOKENS} else b""
        secret, *public = self._mounted()
        return {
            SECRET_FILE: [self._object("v1", "Secret", KEYS, immutable=True, data=values)],
            **({SETTINGS_FILE: [secret]} if self._mounts.secret else {}),
            "2-topology.yaml": [each for each in public if each.keys() & {"data", "binaryData"}],
            "3-policies.yaml": [*self._network_policies(), *map(self._budget, self.quorums)],
            "4-launcher.yaml": self._launcher(),
            **{f"5-{each.component}.yaml": self._set(each) for each in self.sets},
        }

    def requests(self, pods: PodSet) -> Resources:
        """Return the resources that each pod of a set requests."""
        asked = resources_of(self.topology, pods.processes[:1])
        return Resources(
            asked.millicores or USUAL.millicores, asked.memory_bytes or USUAL.memory_bytes, asked.disk_bytes
        )

    @property
    def selector(self) -> str:
        """The flag by which kubectl finds all objects of the topology."""
        return "--selector=" + ",".join(f"{label}={value}" for label, value in self._labels().items())

    @property
    def client_labels(self) -> Object:
        """The labels of a pod that the network policies let connect to the topology's pods."""
        return {CLIENT: self.name()}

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

    def _mounted(self) -> list[Object]:
        """Return the Secret with files, followed by the ConfigMaps of the topology and of the code."""
        secret = {_key(path): _base64(content) for path, content in self._mounts.secret.items()}
        return [
            self._object("v1", "Secret", SECRETS, data=secret),
            self._config("topology", self._mounts.topology),
            self._config(CODE, {_key(path): content for path, content in self._mounts.code.items()}),
        ]

    def _config(self, component: str, files: dict[str, bytes]) -> Object:
        """Return a ConfigMap. A file that is no plain text is in Base64."""
        texts = {key: content.decode() for key, content in files.items() if _is_plain_text(content)}
        rest = {key: _base64(content) for key, content in files.items() if key not in texts}
        return self._object("v1", "ConfigMap", component, **_given({"data": texts, "binaryData": rest}))

    def _too_large(self) -> Iterator[Gap]:
        for made, files in zip(self._mounted(), (self._mounts.secret, {}, self._mounts.code), strict=True):
            # kubectl writes these three characters as six.
            size = len(text := encode(made)) + 5 * sum(map(text.count, b"<>&"))
            if size > CONFIG_BYTES_MAX:
                largest = f" (the largest file is {max(files, key=lambda name: len(files[name]))})" if files else ""
                yield Gap(
                    f"the {made['metadata']['labels'][COMPONENT]} of {self.topology.file} has "
                    f"{format_size(size)}{largest}, and a {made['kind']} holds at most "
                    f"{format_size(CONFIG_BYTES_MAX)}: install large code and data in the image, as a package with "
                    "kinds"
                )

    def _undrainable(self) -> Iterator[Gap]:
        for quorum in self.quorums:
            if quorum.spare < 1:
                yield Gap(
                    f"{', '.join(quorum.components)}: the loss of one of these {quorum.pods} pods {quorum.otherwise}, "
                    f"so the disruption budget {self.name(quorum.components[0])} allows no drain: `kubectl drain` and "
                    f"upgrades of the cluster will wait for ever; add {quorum.who}",
                    is_certain=False,
                )

    def _network_policies(self) -> list[Object]:
        """Return the network policies. The topology's pods and labelled clients reach all ports, and others only probes
        and gateways. With `egress`, those pods and clients may connect to the topology's pods and to DNS."""
        ours = {"podSelector": {"matchLabels": self._labels()}}
        programs = {"podSelector": {"matchLabels": self.client_labels}}
        gateways = {(each.port, each.protocol) for found in self._gateways.values() for each in found if each.is_open}
        ports = [
            {"port": port, "protocol": protocol} for port, protocol in [(layout.STATUS_PORT, "TCP"), *sorted(gateways)]
        ]
        spec = {**ours, "policyTypes": ["Ingress"], "ingress": [{"from": [ours, programs]}, {"ports": ports}]}
        specs = {"": spec}
        if self.options.egress:
            # The rule for DNS names no target: the server may be a pod of any namespace, or a cache on each computer.
            dns = [{"port": port, "protocol": protocol} for port in DNS_PORTS for protocol in ("UDP", "TCP")]
            egress = [{"to": [ours]}, {"ports": dns}]
            specs[""] = spec | {"policyTypes": ["Ingress", "Egress"], "egress": egress}
            specs["clients"] = {**programs, "policyTypes": ["Egress"], "egress": egress}
        return [self._object("networking.k8s.io/v1", "NetworkPolicy", name, spec=each) for name, each in specs.items()]

    def _budget(self, quorum: Quorum) -> Object:
        spec = {"maxUnavailable": min(1, quorum.spare), "selector": self._selector(*quorum.components)}
        return self._object("policy/v1", "PodDisruptionBudget", quorum.components[0], spec=spec)

    def _service(
        self, component: str, ports: dict[str, int], gateways: Sequence[GatewayPort] = (), **rest: Any
    ) -> Object:
        listed = _ports("port", ports, gateways)
        return self._object(
            "v1", "Service", component, spec={**rest, "selector": self._labels(component), "ports": listed}
        )

    def _launcher(self) -> list[Object]:
        ports = {"hands": layout.HANDS_PORT, "status": layout.STATUS_PORT}
        command = ["zactor", "up", "--take", "--pods", f"{MOUNTS}/{FILE}"]
        # The launcher has no readiness probe: the topology gets ready only after agents have reached this pod.
        # Nor has it a startup probe, which would keep it out of its Service while it waits for the agents.
        container = {
            "ports": _ports("containerPort", ports),
            "resources": _resources(USUAL, 0),
            "livenessProbe": _probe(HEALTH, 10, 6) | {"initialDelaySeconds": IMPORT_S_MAX},
        }
        own = [self._mounts.topology, self._mounts.name, self._mounts.secret]
        pod = self._pod(LAUNCHER, command, container, own, set(), 2 * GRACE_S)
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
        asked = self.requests(pods)
        limit = resources_of(self.topology, pods.processes[:1]).memory_bytes
        gateways = [each for each in self._gateways[pods.component] if each.is_possible]
        container = {
            "ports": _ports("containerPort", ports, gateways),
            "resources": _resources(asked, limit),
            "startupProbe": {"tcpSocket": {"port": "status"}, "periodSeconds": 1, "failureThreshold": IMPORT_S_MAX},
            "readinessProbe": _probe(READY, 1, 2),
            "livenessProbe": _probe(HEALTH, 10, 6),
        }
        instances = pods.processes[0].instances
        nodes = {each.node for each in instances}
        anywhere = list(map(_lasting, instances))
        reads = SETUP in self.topology.env.values or any(map(may_read_data, nodes_of(instances, self.topology)))
        # `_pod` takes the digest of `own`. So a further element, or another order, replaces the pods of all users.
        own = [anywhere, self.topology.peer_timeout_ns, sources_of(instances, self.topology if reads else None).name]
        own += filter(None, (pods.processes[0].environment, self._mounts.keys_of(nodes)))
        own += filter(None, (self.topology.liveness_timeout_ns,))
        grace_s = int(seconds_to_stop(instances)) + GRACE_S
        is_drained = any(drainers_of(process, self.topology) for process in pods.processes)
        if is_drained or any(each.sharding for each in instances):
            grace_s += math.ceil(pods.processes[0].stop_timeout_ns / 1e9)  # the pod drains first: see `pod.py`
        pod = self._pod(pods.component, command, container, own, nodes, grace_s)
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
            "minReadySeconds": 2,  # for a peer to catch up before the next pod is replaced
            "selector": {"matchLabels": self._labels(pods.component)},
            "template": pod,
            "volumeClaimTemplates": [{"metadata": {"name": "state"}, "spec": _given(claim)}],
        }
        services = [self._service(pods.component, ports, gateways, clusterIP="None", publishNotReadyAddresses=True)]
        if reached := [each for each in gateways if each.is_open]:
            # Clients need an address that stays, and that leads only to pods that are ready.
            services.append(self._service(pods.component, {}, reached))
            services[-1]["metadata"]["name"] += layout.GATEWAY
        return [*services, self._object("apps/v1", "StatefulSet", pods.component, spec=spec)]

    # --- pods
    def _apart(self, component: str) -> Object:
        """Return the rules that spread the pods of a StatefulSet, or of its quorum, over computers and zones.

        If the quorum can spare only one pod, no two of its pods share a computer.
        """
        quorum = next((each for each in self.quorums if component in each.components), None)
        selector = self._selector(*(quorum.components if quorum else [component]))
        spare = 0 if quorum is None or self.options.together else quorum.spare
        if quorum is not None and quorum.copies and spare:
            # The copies of a shard avoid each other's computers by themselves, if pods run on enough computers.
            spare = 2 if quorum.copies > 2 else 0
        # The scheduler gives no score for soft constraints to a computer that lacks the label of any such constraint.
        # So only zones have a soft constraint, and computers have an affinity.
        rules = ({NODE: "DoNotSchedule"} if spare > 1 else {}) | {ZONE: "ScheduleAnyway"}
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
        term = {"topologyKey": NODE, "labelSelector": selector}
        never = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
        seldom = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": term}]}
        return {"topologySpreadConstraints": spread, "affinity": {"podAntiAffinity": never if spare == 1 else seldom}}

    def _items(self, paths: Sequence[str], mode: int) -> list[Object]:
        programs = self._mounts.programs
        return [{"key": _key(path), "path": path} | ({"mode": mode} if path in programs else {}) for path in paths]

    def _pod(
        self, component: str, command: list[str], more: Object, own: object, nodes: set[str], grace_s: int
    ) -> Object:
        """Return the template of a pod with these nodes. Kubernetes replaces the pod when `own` changes."""
        given: Object = {
            "topology": {"configMap": {"name": self.name("topology")}},
            KEYS: {"secret": {"secretName": self.name(KEYS), "defaultMode": 0o440}},
        }
        if self._mounts.code:
            given[CODE] = {
                "configMap": {"name": self.name(CODE), "items": self._items(sorted(self._mounts.code), 0o755)}
            }
        tokens = [TOKENS] if component == LAUNCHER and self.options.tokens else []
        if secret := self._items([*self._mounts.secret_of(nodes), *tokens], 0o550):
            given[SECRETS] = {"secret": {"secretName": self.name(SECRETS), "defaultMode": 0o440, "items": secret}}
        mounts = {name: f"{MOUNTS}/{name}" for name in given} | {"state": STATE, "tmp": TEMPORARY}
        given["tmp"] = {"emptyDir": {}}
        container = {
            "name": "zactor",
            "image": self.options.image,
            "command": command,
            "env": self._environment(),
            **more,
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
            },
            "volumeMounts": [{"name": name, "mountPath": path} for name, path in mounts.items()],
        }
        numbers = {} if self.options.any_user else dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), USER)
        spec = {
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "shareProcessNamespace": True,  # the pod's first process collects orphans
            "terminationGracePeriodSeconds": grace_s,
            "securityContext": {
                "runAsNonRoot": True,
                **numbers,
                "fsGroupChangePolicy": "OnRootMismatch",
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "containers": [container],
            "volumes": [{"name": name, **source} for name, source in given.items()],
        }
        digest = hashlib.blake2b(encode(own), digest_size=8, key=self._digest_key).hexdigest()
        return {"metadata": {"labels": self._labels(component), "annotations": {DIGEST: digest}}, "spec": spec}

    def _environment(self) -> list[Object]:
        fields = {
            "POD": "metadata.name",
            "NAMESPACE": "metadata.namespace",
            "ADDRESS": "status.podIP",
            "ZONE": "spec.nodeName",  # each computer counts as a zone, so the copies of a shard avoid each other
        }
        values = {"ZACTOR_LAUNCHER": self.name(LAUNCHER), "ZACTOR_DIR": STATE, "HOME": TEMPORARY}
        return [
            *(
                {"name": f"ZACTOR_{name}", "valueFrom": {"fieldRef": {"fieldPath": path}}}
                for name, path in fields.items()
            ),
            *({"name": name, "value": value} for name, value in values.items()),
        ]


def _lasting(instance: Instance) -> Instance:
    """Return the part of an instance whose change replaces the pod: all but the targets of links with `follow`."""
    followed = {name for role in instance.follows or () for name in instance.links.get(role, ())}
    links = {role: targets for role, targets in instance.links.items() if role not in (instance.follows or ())}
    overflow = {node_name(name) if name in followed else name: each for name, each in instance.overflow.items()}
    return msgspec.structs.replace(instance, folder="", links=links, overflow=overflow)


def _ports(key: str, ports: Mapping[str, int], gateways: Sequence[GatewayPort] = ()) -> list[Object]:
    listed: list[Object] = [{"name": name, key: port} for name, port in ports.items()]
    named = {each.name: {"name": each.name, key: each.port, "protocol": each.protocol} for each in gateways}
    return [*listed, *named.values()]


def _probe(path: str, every_s: int, failures: int) -> Object:
    asked = {"path": path, "port": "status"}
    return {"httpGet": asked, "periodSeconds": every_s, "timeoutSeconds": 5, "failureThreshold": failures}


def _resources(asked: Resources, limit_bytes: int) -> Object:
    cpu = f"{asked.millicores}m" if asked.millicores % 1000 else str(asked.millicores // 1000)
    limits = {"memory": _quantity(limit_bytes)} if limit_bytes else {}
    return _given({"requests": {"cpu": cpu, "memory": _quantity(asked.memory_bytes)}, "limits": limits})


def _quantity(size_bytes: int) -> str:
    mebibytes = -(-size_bytes >> 20)  # rounded up
    return f"{mebibytes}Mi" if mebibytes % 1024 else f"{mebibytes >> 10}Gi"


def _key(path: str) -> str:
    """Return the key of a file in a ConfigMap, which has no slashes and only ASCII."""
    key = re.sub(r"[^A-Za-z0-9_.]", lambda sign: "--" if sign[0] == "/" else f"-{ord(sign[0]):x}-", path)
    is_allowed = len(key) <= KEY_LENGTH_MAX and not key.startswith("..")
    return key if is_allowed else hashlib.blake2b(key.encode(), digest_size=16).hexdigest()


def _is_plain_text(content: bytes) -> bool:
    text = content.decode(errors="replace")
    return text.encode() == content and re.sub("[\t\r\n]", "", text).isprintable()


def _base64(content: bytes) -> str:
    return base64.b64encode(content).decode()


def _given(values: Object) -> Object:
    return {key: value for key, value in values.items() if value}


def as_yaml(objects: list[dict[str, Any]]) -> str:
    """Return objects as YAML documents."""
    yaml = YAML()
    yaml.explicit_start = True
    yaml.width = WIDTH_MAX
    text = io.StringIO()
    yaml.dump_all(map(_styled, objects), text)
    return text.getvalue()


def _styled(value: Any) -> Any:
    """Return a copy in which files are blocks of lines, and texts stay texts for kubectl, which reads YAML 1.1."""
    if isinstance(value, dict):
        return {_styled(key): _styled(each) for key, each in value.items()}
    if isinstance(value, list):
        return [_styled(each) for each in value]
    if not isinstance(value, str) or (_PLAIN.fullmatch(value) and value.lower() not in _NO_TEXTS):
        return value
    if value == value.strip() + "\n" and value != "\n" and value.replace("\n", "").isprintable():
        return LiteralScalarString(value)
    return SingleQuotedScalarString(value) if value.isprintable() else DoubleQuotedScalarString(value)
