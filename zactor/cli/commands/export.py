"""`export` describes a topology to Kubernetes or to systemd, and a run to Perfetto."""

from __future__ import annotations

import base64
import contextlib
import re
import secrets
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Annotated

import msgspec
import typer
from ruamel.yaml import YAML
from ruamel.yaml.error import YAMLError

from zactor.cli.commands.topology import FileArgument
from zactor.cli.common import (
    DEFAULT_FILE,
    STANDARD,
    DirOption,
    OutputOption,
    PublicMetricsOption,
    RunOption,
    SetOption,
    SinceOption,
    TopologyOption,
    UntilOption,
    given_file,
    home_for,
    load_file,
    say,
    seconds,
)
from zactor.cli.parsing.run_args import need_numpy, place_of, read_run, times_of, write_pieces
from zactor.errors import UserError
from zactor.kubernetes.checks import advice_on_image, of_quorums, problems
from zactor.kubernetes.export_checks import going_with_shards, reasons_of_state
from zactor.kubernetes.exportfiles import OBJECT_KINDS, ManifestFiles, advice_on_leftovers, names_of, write_all
from zactor.kubernetes.inside import KEYS, Keys
from zactor.kubernetes.kubectl import Declined, Kubectl
from zactor.kubernetes.manifests import SECRET_FILE, Manifests, Object, Options, as_yaml
from zactor.kubernetes.saves import add_cron_job
from zactor.kubernetes.witnesses import released
from zactor.launchers import systemd as units
from zactor.launchers.backup.places import check_packages
from zactor.launchers.backup.schedule import SaveUnits, schedule_of
from zactor.launchers.remote.shipping import check_hosts
from zactor.launchers.state.exports import SYSTEMD, check_export, remember_export
from zactor.live.home import client_keys
from zactor.live.home.folders import make_folder, run_id_after
from zactor.live.interpreter.commandline import hide_overrides
from zactor.live.net.curve import new_secret
from zactor.live.output.telemetry import missing_sdk
from zactor.servers.http.tokens import is_token
from zactor.topology.model import Topology
from zactor.values.texts.text import shown
from zactor.version import VERSION

NOT_ASKED = (
    "--offline: did not look at the cluster, so two checks were skipped: that the cluster can run the manifests, and "
    "that all pods of each quorum are ready"
)

FolderOption = Annotated[Path | None, typer.Option("-o", metavar="DIR", help="Write files into this folder.")]
SaveToOption = Annotated[
    str | None,
    typer.Option(
        "--save-to", metavar="URL", help="Also make scheduled backups (`zactor save`) into the folder at this URL."
    ),
]
SaveEveryOption = Annotated[
    str,
    typer.Option(
        "--save-every", metavar="DURATION", help="The time between two backups. With 1d, the backup is made at 03:00."
    ),
]


app = typer.Typer(no_args_is_help=True)


@app.callback()
def export() -> None:
    """Export a topology for Kubernetes or systemd, or a run for Perfetto."""


@app.command()
def kubernetes(
    file: FileArgument = DEFAULT_FILE,
    output: FolderOption = None,
    image: Annotated[
        str, typer.Option(metavar="NAME", help="The container image, which must have zactor installed.")
    ] = f"localhost/zactor:{VERSION}",
    namespace: Annotated[str, typer.Option(metavar="NAME", help="The namespace; default: that of kubectl.")] = "",
    storage_class: Annotated[str, typer.Option(metavar="NAME", help="The storage class of the volumes.")] = "",
    together: Annotated[
        bool, typer.Option("--together", help="Allow the pods of a quorum to run on the same computer.")
    ] = False,
    offline: Annotated[bool, typer.Option("--offline", help="Do not check the manifests against the cluster.")] = False,
    yes: Annotated[
        bool,
        typer.Option(
            "--yes",
            help="Confirm changing a quorum while one of its pods is down, or a lower retention that erases workflow "
            "runs.",
        ),
    ] = False,
    discard_state: Annotated[
        list[str] | None, typer.Option(metavar="NODE", help="Accept that this node loses its state; repeatable.")
    ] = None,
    adopt_state: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NODE", help="Let this node start with a volume that is empty or out of date; repeatable."
        ),
    ] = None,
    set_: SetOption = None,
    folder: DirOption = None,
    save_to: SaveToOption = None,
    save_every: SaveEveryOption = "1d",
    egress: Annotated[
        bool,
        typer.Option(
            "--egress", help="Let the pods reach each other and DNS, for a namespace that denies all outgoing traffic."
        ),
    ] = False,
    any_user: Annotated[
        bool,
        typer.Option(
            "--any-user",
            help="Do not set runAsUser and fsGroup, for a cluster that sets them itself, as OpenShift does.",
        ),
    ] = False,
) -> None:
    """Write manifests for `kubectl apply`.

    The command first checks them against the cluster of your kubectl, and creates nothing there.

    It refuses if pods would lack a file or a variable, if you lack rights, or if no storage class, volume or computer
    fits. It refuses if the running zactor cannot talk to this version: upgrade through a version between them. It
    refuses code that a waiting workflow run could not continue with. With --adopt-state it accepts the code, and those
    runs are parked (suspended).

    It refuses to replace the pods of a quorum while one of them is down, because Kubernetes would stop a second pod
    without checking the quorum. --yes overrides this; you do not need it to undo an update that is stuck.

    It compares the topology with the last export from this folder, and tells you if there was none. It refuses if a
    node would lose its volume, or if a peer or a file server would be removed. To remove a peer, first take it out of
    its group, and then add --discard-state. Workers of a balancer can always be removed.
    """
    hide_overrides()
    output = _folder(output)
    _refuse(_wrong_flags(namespace, image, storage_class))
    schedule = schedule_of(save_to, save_every)
    topology = load_file(file, overrides=set_ or ())
    home = home_for(topology, folder)
    target = f"kubernetes-{namespace}".rstrip("-")
    kubectl = None if offline else _cluster(namespace)
    going, undrained = going_with_shards(topology, kubectl, namespace, discard_state or ())
    found, notes = _tried(lambda: check_export(home, topology, target, discard_state or (), going))
    found += undrained
    try:
        stamps = released(topology, adopt_state or ())
        for name in discard_state or ():
            with contextlib.suppress(UserError):  # it may name a node that goes
                stamps |= released(topology, [name])
        tokens = {key: rights for key, rights in client_keys.read(home).items() if is_token(key)}
        options = Options(
            image=image,
            namespace=namespace,
            storage_class=storage_class,
            together=together,
            released=stamps,
            tokens=tokens,
            egress=egress,
            any_user=any_user,
        )
        made = Manifests(topology, options)
    except UserError as problem:
        raise UserError("\n".join([str(problem), *found])) from None
    kept = home.folder / f"kubernetes-{namespace}.yaml"
    keys = _keys(made, kubectl, kept if output is None else output / SECRET_FILE)
    files = made.files(keys)
    if schedule is not None:
        secret = add_cron_job(files, schedule, made.name(KEYS), made.client_labels if egress else None)
        notes.append(f"backups need the environment variables for their URL in the Secret {secret}")
    if egress:
        others = "any other address" if schedule is None else "the URL of --save-to, and for any other address"
        notes.append(f"--egress lets the pods reach only each other and DNS; add a network policy for {others}")
    notes += advice_on_image(topology, "" if schedule is None else schedule.url)
    objects = [each for some in files.values() for each in some]
    texts = {name: as_yaml(some) for name, some in files.items()}
    place = ManifestFiles(topology.name, kept, output)
    before = place.objects()
    found += place.foreign(texts)
    if kubectl is not None:
        found += problems(made, "".join(texts.values()), kubectl, say)
        with contextlib.suppress(*([Declined] if found else [])):  # the cause is named already
            applied = kubectl.get(OBJECT_KINDS, made.selector)
            before = names_of(applied)
            found += () if yes else of_quorums(made, objects, applied, kubectl.get("pods", made.selector))
            if applied:
                found += reasons_of_state(
                    topology, kubectl, [*(discard_state or ()), *(adopt_state or ())], notes, yes=yes
                )
    _refuse(found)

    place.write(texts)
    if output is not None:
        pods = len(topology.processes) + 1
        typer.echo(f"{topology.name}: {pods} pods in {len(texts)} files; start them with: kubectl apply -f {output}")
    try:
        remember_export(home, topology, target)
    except (UserError, OSError) as problem:
        notes.append(f"the next export cannot compare with this one: {problem}")
    if valid := sorted(rights.name for rights in tokens.values() if rights.granted):
        notes.append(f"these tokens will be valid in the cluster, too: {', '.join(valid)}")
    if topology.hosts:
        notes.append(f"the hosts of {topology.name} are not used: Kubernetes places its pods")
    if offline:
        say(NOT_ASKED)
    for line in (*notes, *made.warnings, *advice_on_leftovers(made, before, names_of(objects))):
        say(line)


def _tried(check: Callable[[], list[str]]) -> tuple[list[str], list[str]]:
    """Run a check, and return its errors and its warnings as two lists."""
    try:
        return [], check()
    except UserError as problem:
        return [str(problem)], []


def _folder(output: Path | None) -> Path | None:
    """Return the folder of `-o`, or None for standard output. Raises `UserError`."""
    if output is None or output == STANDARD:
        return None
    if output.exists() and not output.is_dir():
        raise UserError(f"-o: {output} is a file; name a folder, or leave out -o for standard output")
    return output


def _refuse(found: Iterable[str]) -> None:
    if text := "\n".join(found):
        raise UserError(text)


def _wrong_flags(namespace: str, image: str, storage_class: str) -> Iterator[str]:
    if not re.fullmatch(r"([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)?", namespace):
        yield f"--namespace: expected lowercase letters, digits and '-', found {namespace!r}"
    if not re.fullmatch(r"\w[\w.:/@-]*", image):
        yield f"--image: expected a name such as registry.example/zactor:1, found {image!r}"
    if not re.fullmatch(r"([a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?)?", storage_class):
        yield f"--storage-class: expected lowercase letters, digits, '.' and '-', found {storage_class!r}"


def _cluster(namespace: str) -> Kubectl | None:
    """Return a `Kubectl` for the namespace. If kubectl knows no cluster, warn and return None."""
    kubectl = Kubectl(namespace)
    try:
        kubectl.run("config", "current-context")
    except Declined:
        say("kubectl knows no cluster here, so the manifests were not checked against one")
        return None
    return kubectl


def _keys(made: Manifests, kubectl: Kubectl | None, kept: Path) -> Keys:
    """Return the topology's keys: from the cluster, or else from the file `kept` of the last export, or else new."""
    try:
        applied = [] if kubectl is None else kubectl.get("secret", made.name(KEYS))
    except Declined as problem:
        hint = (
            "Either ask for the role `edit` in that namespace, or name another --namespace. "
            if problem.is_forbidden
            else ""
        )
        raise UserError(f"{problem}. {hint}To export without contacting the cluster, add --offline") from None
    if applied or kept.exists():
        try:
            secret: Object = applied[0] if applied else YAML(typ="safe").load(kept)
            return msgspec.convert({key: base64.b64decode(each).decode() for key, each in secret["data"].items()}, Keys)
        except (YAMLError, LookupError, TypeError, ValueError, AttributeError, msgspec.ValidationError):
            place = f"the Secret {made.name(KEYS)}" if applied else kept
            raise UserError(
                f"{place} does not contain valid zactor keys; delete it and export again to generate new keys"
            ) from None
    return Keys(new_secret(), secrets.token_hex(16), run_id_after(""))


@app.command()
def systemd(
    file: FileArgument = DEFAULT_FILE,
    output: FolderOption = None,
    system: Annotated[
        str, typer.Option(metavar="USER", help="Write a system unit that runs as this user; default: a user unit.")
    ] = "",
    metrics: Annotated[
        int | None,
        typer.Option(metavar="PORT", min=1, max=65535, help="Serve metrics and health probes on 127.0.0.1:PORT."),
    ] = None,
    is_public: PublicMetricsOption = False,
    set_: SetOption = None,
    folder: DirOption = None,
    save_to: SaveToOption = None,
    save_every: SaveEveryOption = "1d",
    timeout: Annotated[
        str, typer.Option("--timeout", metavar="DURATION", help="How long the nodes may take to start or to reload.")
    ] = f"{units.START_S // 60}m",
) -> None:
    """Write a systemd unit that runs a topology as a service. With --save-to, also write a timer that makes backups."""
    hide_overrides()
    start_s = seconds(timeout)
    output = _folder(output)
    schedule = schedule_of(save_to, save_every)
    if schedule is not None:
        if output is None:
            raise UserError(
                "--save-to writes several files, so they cannot go to standard output; name a folder, such as -o "
                "~/.config/systemd/user"
            )
        check_packages(schedule.url)
    if file == STANDARD:
        raise UserError("a systemd unit cannot read its topology from standard input; name a topology file")
    given = given_file(file, set_ or ())
    if given.chosen:
        raise UserError(f"a systemd unit needs a topology file, not a class; create one with: zactor new --from {file}")
    topology = given.load()
    home = home_for(topology, folder)
    service = units.SystemdService(topology, home.folder.parent, system, given.overrides, given.piped)
    host_errors, host_warnings = _tried(lambda: check_hosts(topology))
    state_errors, state_warnings = _tried(lambda: check_export(home, topology, SYSTEMD))
    found = [*service.problems(), *host_errors, *state_errors]
    warnings = [*host_warnings, *state_warnings, *_lacking_for_spans(topology)]
    if service.variables and system and output is None:
        found.append("this unit needs a second file with secrets; name a folder, such as -o /etc/systemd/system")
    _refuse(found)
    name = units.name_of(topology)
    place = (home.folder if output is None else output).absolute() / units.environment_of(topology)
    flags = [] if metrics is None else [f"--metrics={metrics}"]
    text = service.unit([*flags, "--metrics-all-users"] if is_public else flags, place, start_s)
    secret = {place.name: service.environment_file()} if service.variables else {}
    if output is None:
        if secret:
            make_folder(home.folder)
            write_all(home.folder, secret, secret)
        sys.stdout.write(text)
    else:
        saves = None if schedule is None else SaveUnits(topology, home.folder.parent, system, schedule)
        of_saves = {} if saves is None else saves.files(output.absolute(), text)
        write_all(output, secret | of_saves | {name: text}, [*secret, *([saves.environment] if saves else [])])
        steps = [*service.steps(), *(saves.steps() if saves else [])]
        typer.echo("\n  ".join([f"{topology.name}: wrote {name}; start it with:", *steps]))
        if saves is not None and saves.variables:
            warnings.append(f"{output / saves.environment} has {', '.join(saves.variables)} for the backups")
    if secret:
        warnings.append(
            f"{shown(place)} has {', '.join(service.variables)} for the unit; do not move or delete that file"
        )
    elif output is not None:
        place.unlink(missing_ok=True)
    for line in (*warnings, *service.warnings()):
        say(line)


def _lacking_for_spans(topology: Topology) -> list[str]:
    """Return a warning if a topology on this computer asks for spans, which this Python cannot export."""
    try:
        for process in () if topology.hosts else topology.processes:
            missing_sdk(topology.name, process.environment)
    except UserError as problem:
        return [f"the unit cannot start yet: {problem}"]
    return []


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
        raise UserError("a trace is binary, and cannot be written to a terminal: name a file, such as -o run.pftrace")
    whole = read_run(*place_of(run, topology, folder))
    write_pieces(trace(whole, times_of(whole, since, until)), output)
