"""`export` describes a topology to Kubernetes or to systemd, and a run to Perfetto."""

from __future__ import annotations

import base64
import re
import secrets
import sys
from pathlib import Path
from typing import Annotated

import msgspec
import typer
from ruamel.yaml import YAML
from ruamel.yaml.error import YAMLError

from zactor.cli.common import (
    DEFAULT_FILE,
    DirOption,
    OutputOption,
    RunOption,
    SinceOption,
    TopologyOption,
    UntilOption,
    home_for,
    load_file,
    say,
)
from zactor.cli.topology import FileArgument
from zactor.cli.wholeruns import need_numpy, place_of, read_run, times_of, write_pieces
from zactor.durable import write_whole
from zactor.errors import UserError
from zactor.kubernetes.checks import problems
from zactor.kubernetes.inside import KEYS, Keys
from zactor.kubernetes.kubectl import Declined, Kubectl
from zactor.kubernetes.manifests import INSTANCE, SECRET_FILE, Manifests, Object, Options, as_yaml
from zactor.launchers import systemd as units
from zactor.launchers.folders import Home, make_folder, run_id_after
from zactor.live.keys import new_secret
from zactor.version import VERSION

app = typer.Typer(no_args_is_help=True)

FolderOption = Annotated[Path | None, typer.Option("-o", metavar="DIR", help="Write files into this folder.")]
SetOption = Annotated[
    list[str] | None,
    typer.Option("--set", metavar="NODE.SETTING=VALUE", help="Change a setting, or VARIABLE=VALUE; can be repeated."),
]


@app.callback()
def export() -> None:
    """Describe a topology to Kubernetes or systemd, or a run to Perfetto."""


@app.command()
def kubernetes(
    file: FileArgument = DEFAULT_FILE,
    output: FolderOption = None,
    image: Annotated[str, typer.Option(metavar="NAME", help="The image with zactor.")] = f"localhost/zactor:{VERSION}",
    namespace: Annotated[str, typer.Option(metavar="NAME", help="The namespace; default: that of kubectl.")] = "",
    storage_class: Annotated[str, typer.Option(metavar="NAME", help="The class of the volumes.")] = "",
    together: Annotated[bool, typer.Option("--together", help="Let one computer hold a whole quorum.")] = False,
    offline: Annotated[bool, typer.Option("--offline", help="Do not ask the cluster.")] = False,
    set_: SetOption = None,
    folder: DirOption = None,
) -> None:
    """Write manifests for `kubectl apply`.

    It first checks them against the cluster of your kubectl, and creates nothing there.
    """
    if not re.fullmatch(r"([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)?", namespace):
        raise UserError(f"--namespace: expected small letters, digits and '-', found {namespace!r}")
    if not re.fullmatch(r"\w[\w.:/@-]*", image):
        raise UserError(f"--image: expected a name such as registry.example/zactor:1, found {image!r}")
    topology = load_file(file, overrides=set_ or ())
    made = Manifests(
        topology, Options(image=image, namespace=namespace, storage_class=storage_class, together=together)
    )
    kubectl = None if offline else _cluster(namespace)
    keys = _keys(made, kubectl, output, home_for(topology, folder))
    texts = {name: as_yaml(objects) for name, objects in made.files(keys).items()}
    if kubectl is not None and (found := list(problems(made, "".join(texts.values()), kubectl, say))):
        raise UserError("\n".join(found))
    if topology.hosts:
        say(f"the hosts of {topology.name} are not used: Kubernetes places its pods")
    if output is None:
        sys.stdout.writelines(texts.values())
        return
    _write(made, texts, output)
    pods = len(topology.processes) + 1
    typer.echo(f"{topology.name}: {pods} pods in {len(texts)} files; start them with: kubectl apply -f {output}")


def _cluster(namespace: str) -> Kubectl | None:
    """Return the user's kubectl, if it knows a cluster."""
    kubectl = Kubectl(namespace)
    try:
        kubectl.run("config", "current-context")
    except Declined:
        say("kubectl knows no cluster here, so the manifests were not checked against one")
        return None
    return kubectl


def _keys(made: Manifests, kubectl: Kubectl | None, output: Path | None, home: Home) -> Keys:
    """Return the keys that the cluster has, or else those of the last export, or else new ones."""
    try:
        applied = [] if kubectl is None else kubectl.get("secret", made.name(KEYS))
    except Declined as problem:
        mend = "ask for the role `edit` there, or name another --namespace, or " if problem.is_forbidden else ""
        raise UserError(f"{problem}; {mend}export without the cluster: --offline") from None
    kept = home.folder / f"kubernetes-{made.options.namespace}.yaml" if output is None else output / SECRET_FILE
    if applied or kept.exists():
        try:
            secret: Object = applied[0] if applied else YAML(typ="safe").load(kept)
            return msgspec.convert({key: base64.b64decode(each).decode() for key, each in secret["data"].items()}, Keys)
        except (YAMLError, LookupError, TypeError, ValueError, AttributeError, msgspec.ValidationError):
            place = f"the Secret {made.name(KEYS)}" if applied else kept
            raise UserError(f"{place} has no keys of zactor; remove it to get new ones") from None
    keys = Keys(new_secret(), secrets.token_hex(16), run_id_after(""))
    if output is None:
        make_folder(home.folder)
        write_whole(kept, as_yaml(made.files(keys)[SECRET_FILE]).encode())
    return keys


def _write(made: Manifests, texts: dict[str, str], output: Path) -> None:
    """Write the files, and remove those of nodes that are gone. Files of others stay as they are."""
    head = f"# Written by `zactor export kubernetes` for {made.topology.name}. The next export replaces this file."
    output.mkdir(parents=True, exist_ok=True)
    ours = {path.name for path in output.glob("*.yaml") if head.encode() in path.read_bytes()}
    if foreign := [name for name in texts if name not in ours and (output / name).exists()]:
        raise UserError(f"{output / foreign[0]} is not from an export of {made.topology.name}; name another folder")
    ignore = output / ".gitignore"
    ignored = ignore.read_bytes().splitlines() if ignore.exists() else []
    if SECRET_FILE.encode() not in ignored:
        ignore.write_bytes(b"\n".join([*ignored, SECRET_FILE.encode(), b""]))
    for name, text in texts.items():
        write_whole(output / name, f"{head}\n{text}".encode(), mode=0o600 if name == SECRET_FILE else 0o666)
    for name in sorted(ours - texts.keys()):
        (output / name).unlink()
        chosen = f"{INSTANCE}={made.name()},app.kubernetes.io/component={name[2:-5]}"
        kubectl = " ".join(Kubectl(made.options.namespace).words)
        say(f"{name} is removed; end its pods with: {kubectl} delete statefulset,service,pdb -l {chosen}")


@app.command()
def systemd(
    file: FileArgument = DEFAULT_FILE,
    output: FolderOption = None,
    system: Annotated[
        str, typer.Option(metavar="USER", help="A unit of the system that runs as this user; default: a unit of yours.")
    ] = "",
    metrics: Annotated[
        int | None, typer.Option(metavar="PORT", min=1, max=65535, help="Serve counters and probes on 127.0.0.1:PORT.")
    ] = None,
    set_: SetOption = None,
    folder: DirOption = None,
) -> None:
    """Write a unit that runs a topology as a service of this computer."""
    topology = load_file(file, overrides=set_ or ())
    flags = [f"--set={each}" for each in set_ or ()] + ([] if metrics is None else [f"--metrics={metrics}"])
    text = units.unit(topology, home_for(topology, folder).folder.parent, flags, system)
    if output is None:
        sys.stdout.write(text)
        return
    output.mkdir(parents=True, exist_ok=True)
    path = output / units.name_of(topology)
    write_whole(path, text.encode())
    typer.echo("\n  ".join([f"{topology.name}: wrote {path.name}; start it with:", *units.steps(topology, system)]))


@app.command()
def perfetto(
    output: OutputOption = None,
    since: SinceOption = None,
    until: UntilOption = None,
    topology: TopologyOption = None,
    run: RunOption = "latest",
    folder: DirOption = None,
) -> None:
    """Write the messages, logs, roles and faults of a run as a trace for Perfetto."""
    need_numpy()
    from zactor.view.perfetto import trace

    if output is None and sys.stdout.isatty():
        raise UserError("a trace is not for a terminal: name a file, such as -o run.pftrace")
    whole = read_run(place_of(run, topology, folder)[1])
    write_pieces(trace(whole, times_of(whole, since, until)), output)
