"""`key`: keys for clients on other computers and tokens for callers of gateways, each with rights of its own."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, get_args

import msgspec
import typer

from zactor.cli.commands.topology import stopped_topology
from zactor.cli.common import (
    FAILED,
    STANDARD,
    JsonOption,
    confirm,
    find_running,
    home_for,
    print_json,
    print_table,
    say,
)
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.errors import UserError
from zactor.kernel.connections.rights import RIGHTS, Right, Rights
from zactor.launchers.control import Admit, RevokeRequest
from zactor.launchers.key_store import KeyStore
from zactor.live.home import client_keys
from zactor.live.home.address_books import BOOK
from zactor.live.home.folders import KEY_SUFFIX, NotRunning, command_name
from zactor.live.net.curve import KeyPair, new_secret
from zactor.live.world import Book
from zactor.servers.http.tokens import hash_of_token, is_token, new_token
from zactor.topology.model import NAME_LENGTH_MAX, Topology, node_name
from zactor.topology.plugins.apart import apart
from zactor.values.texts.text import shown

app = Commands()

NameArgument = Annotated[str, typer.Argument(metavar="KEY", help="The key's name, such as report.")]

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


@app.callback()
def key() -> None:
    """Create, list and revoke keys for clients and tokens for gateways, and replace the topology's key."""


@app.command()
def new(
    name: NameArgument,
    may: Annotated[
        list[str] | None,
        typer.Option(
            "--may",
            metavar="RIGHT,...",
            help="The rights to grant: any of ask, tell, watch, erase, query and work, or read alone; "
            f"default: {','.join(RIGHTS)}.",
        ),
    ] = None,
    node: Annotated[
        list[str] | None,
        typer.Option(
            "-n",
            "--node",
            metavar="PATTERN",
            help="Grant the rights only for nodes that match, such as kv*; repeatable.",
        ),
    ] = None,
    output: Annotated[
        Path | None, typer.Option("-o", metavar="FILE", help=f"The file to write; default: KEY{KEY_SUFFIX}.")
    ] = None,
    flags: TopologyFlags = ONLY,
    token: Annotated[bool, typer.Option("--token", help="Print a bearer token for HTTP gateways instead.")] = False,
) -> None:
    """Make a key file for a client on another computer, or a token for HTTP gateways.

    A client gives the key file instead of the topology's name: `zactor ask -t report.key`, or `Client("report.key")`.
    The file also has the keys for connecting to a `gateway.zeromq`, or to the `listen` address of a balancer. A worker
    that connects to a balancer needs the right `work`. The holder of a key or token has its rights until it is revoked.

    The rights `ask` and `tell` also allow changes to a key-value store or a file system. A key with `--may read` can
    only read and watch them.
    """
    from zactor.live.home.keyfile import KeyFile

    if token:
        place = _find(*flags)
        _new_token(place, _rights(name, may, _nodes(place.topology, node or ["*"])), output)
        return
    file = output or Path(f"{name}{KEY_SUFFIX}")
    if file != STANDARD and file.suffix != KEY_SUFFIX:
        raise UserError(f"{file}: the name of a key file must end in {KEY_SUFFIX}")
    place = _find(*flags)
    rights = _rights(name, may, _nodes(place.topology, node or ["*"]))
    nodes = place.topology.nodes.values()
    balancers = [name for each in nodes if each.only_drains and each.listen for name in each.instances()]
    if rights.may_work and not any(map(rights.concern, balancers)):
        there = (
            f"Add one with --node {node_name(balancers[0])}"
            if balancers
            else f"The topology {place.home.name} has none"
        )
        raise UserError(
            "the permission `work` lets an external program connect to a load balancer as a worker. The key's nodes "
            f"must therefore include a balancer that has the setting `listen`. {there}"
        )
    if not place.topology.hosts and not balancers and all(each.kind != "gateway.zeromq" for each in nodes):
        hint = "For clients of an HTTP gateway, make a token with --token"
        lacks = "a `hosts` section, a gateway.zeromq node, or a balancer with `listen`"
        raise UserError(
            f"clients of {place.home.name} need no key: a key file lets a client connect from outside over ZeroMQ, "
            f"but this topology accepts no such connections. To accept them, it would need {lacks}. {hint}"
        )
    at = client_keys.addresses_of(place.topology, place.book) if place.topology.hosts else ()
    if place.topology.hosts and not at:
        raise UserError(
            f"cannot tell which ports to write into the key file: {place.home.name} is not running, and its hosts have "
            "no fixed ports; start the topology first, or give each host a range such as `ports: 5000..5099`"
        )
    client_keys.admitted(place.programs(), "", rights)  # before anything is written
    pair = KeyPair.of(new_secret())
    server = KeyPair.of(place.curve()).public.decode()
    behind = apart(_behind, place.topology, rights) if at else {}
    content = KeyFile(place.home.name, name, pair.secret.decode(), server, at, behind, pair.public.decode())
    if file == STANDARD:
        place.change(Admit(pair.public.decode(), rights))
        typer.echo(msgspec.json.format(msgspec.json.encode(content)))
        say(f"{name}: {rights}; keep it in a file whose name ends in {KEY_SUFFIX}, and that only you can read")
        return
    _issue(place, Admit(pair.public.decode(), rights), file, msgspec.json.format(msgspec.json.encode(content)))
    if at and all(host.ports is None for host in place.topology.hosts.values()):
        hint = "if you give a host fixed ports, such as ports: 5000..5099, a key file stays valid"
        say(f"{file} is valid only until {place.home.name} is started again; {hint}")


def _new_token(place: KeyStore, rights: Rights, file: Path | None) -> None:
    """Make a token, and print it or write it to a file. The topology stores only the token's hash."""
    if rights.may_erase:
        raise UserError(
            "a token cannot have the permission `erase`, because data cannot be erased over HTTP; leave out --token "
            "to make a key file instead"
        )
    if rights.may_query:
        raise UserError(
            "a token cannot have the permission `query`, because SQL queries cannot be sent over HTTP; leave out "
            "--token to make a key file instead"
        )
    if rights.may_work:
        raise UserError(
            "a token cannot have the permission `work`, because workers cannot connect over HTTP; leave out --token "
            "to make a key file instead"
        )
    client_keys.admitted(place.programs(), "", rights)  # before anything is written
    token = new_token()
    request = Admit(hash_of_token(token.encode()), rights)
    if file is not None and file != STANDARD:
        _issue(place, request, file, token.encode())
        return
    place.change(request)
    typer.echo(token)
    say(f"{rights.name}: {rights}; send the token as `Authorization: Bearer TOKEN`. It is not shown again")


def _issue(place: KeyStore, request: Admit, file: Path, content: bytes) -> None:
    """Write a secret to a new file with mode 600, and admit the key. The file is removed if that fails."""
    try:
        handle = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        raise UserError(f"{file} already exists; name another file with -o") from None
    try:
        with open(handle, "wb") as opened:
            opened.write(content + b"\n")
        place.change(request)
    except BaseException:
        file.unlink()
        raise
    typer.echo(f"{file}: {request.rights}")


@app.command("list")
def list_(as_json: JsonOption = False, flags: TopologyFlags = ONLY) -> None:
    """List the keys and tokens, and their rights."""
    place = _find(*flags)
    known = {public: rights for public, rights in place.programs().items() if rights.granted}
    if as_json:
        for public, rights in known.items():
            about = {"key": rights.name, "may": rights.granted, "nodes": rights.nodes, "public": public}
            print_json(about | {"token": is_token(public)})
    elif known:
        names = {public: f"{each.name} (token)" if is_token(public) else each.name for public, each in known.items()}
        rows = ((names[public], ",".join(each.granted), " ".join(each.nodes)) for public, each in known.items())
        print_table(("KEY", "MAY", "NODES"), rows)
    else:
        say(f"{place.home.name} has no keys or tokens; make one with: {command_name()} key new KEY")


@app.command()
def revoke(name: NameArgument, flags: TopologyFlags = ONLY) -> None:
    """Revoke a key or a token: its connections and streams end at once.

    The exit code is 1 if a host or a pod has missed the revocation. It learns of it when it answers again.
    """
    place = _find(*flags)
    place.change(RevokeRequest(name))
    away = place.book.away if place.book is not None else {}
    typer.echo(f"{name}: revoked on the other hosts" if away else f"{name}: revoked")
    for host, because in away.items():
        say(f"host {host} does not answer ({because}): {name} stays valid there until the host answers again")
    if away:
        raise typer.Exit(FAILED)


@app.command()
def rotate(
    flags: TopologyFlags = ONLY,
    yes: Annotated[bool, typer.Option("--yes", help="Revoke the key files without asking.")] = False,
) -> None:
    """Replace the topology's own key, for example after a leak. The topology must be down, on all its hosts.

    Every key file depends on the old key. So this command revokes all key files, and prints the commands that create
    them again. Tokens and state are not affected.
    """
    from zactor.launchers.remote.engine import check_free, survey

    place = _find(*flags)
    home = place.home
    if place.topology.has_pods:
        raise UserError(
            f"this command cannot replace the key of {home.name}, which is stored in a Secret on Kubernetes; `zactor "
            "help security` says how to replace it"
        )
    if place.book is not None:
        raise UserError(
            f"cannot replace the key while {home.name} is still running; stop it with `{command_name()} down`, then "
            "repeat this command with -t FILE"
        )
    if not home.has_curve():
        raise UserError(
            f"cannot replace the key: {shown(home.folder)} has no key of {home.name}; run this command in the folder "
            "where you ran `zactor up`"
        )
    with home.at_rest("getting a new key", allows_agent=True):
        if place.topology.hosts:  # `up --take` would bring the old key back from a process that still runs
            check_free(home.name, asyncio.run(survey(place.topology, home.folder.parent)))
        programs = client_keys.read(home)
        files = [rights for public, rights in programs.items() if rights.granted and not is_token(public)]
        if files and not yes:
            names = ", ".join(each.name for each in files)
            confirm(f"Revoke the key files {names}?", f"this revokes the key files {names}; accept that with --yes")
        home.curve(new_secret())  # first, so that a crash leaves the names and rights for the next call
        if files:
            client_keys.write(home, client_keys.revoked(programs, *(each.name for each in files)))
    typer.echo(f"{home.name}: has a new key" + ("; after `up`, make its key files again:" if files else ""))
    for rights in files:
        words = [rights.name, "--may", ",".join(rights.granted), *(f"--node={node}" for node in rights.nodes)]
        typer.echo(f"  {command_name()} key new {shlex.join(words)}")
    if place.topology.hosts:
        say(f"if `up` was ever called for {home.name} on another computer, call this command there, too")


def _find(topology: str | None, folder: Path | None) -> KeyStore:
    """Return the keys of the topology that `-t` selects, whether it runs or not. Raises `UserError`."""
    try:
        home, lock = find_running(topology, folder)
    except NotRunning:
        stopped = stopped_topology(topology)
        if stopped is None:
            raise
        place = KeyStore(home_for(stopped, folder), stopped, None)
    else:
        try:
            book = msgspec.json.decode((home.run_folder(lock.run) / BOOK).read_bytes(), type=Book)
            place = KeyStore(home, home.read_run(lock.run), book)
        except FileNotFoundError:
            raise UserError(f"{home.name} is being started; try again when it is ready") from None
    return place


def _checked_name(name: str) -> str:
    if not _NAME.fullmatch(name) or len(name) > NAME_LENGTH_MAX:
        raise UserError(f"{name!r} is not a valid name for a key: use only letters, digits, '.', '_' and '-'")
    return name


def _rights(name: str, written: Sequence[str] | None, nodes: tuple[str, ...]) -> Rights:
    flags = [written] if isinstance(written, str) else written or [",".join(RIGHTS)]  # a program may pass one text
    if len(set(flags)) > 1:  # a script may narrow its default by a later flag, so the rights must not add up
        say(f"warning: only the last flag counts: --may {flags[-1]}. To grant several rights, join them with commas")
    words = [word.strip() for word in flags[-1].split(",")]
    for word in words:
        if word not in get_args(Right):
            raise UserError(f"--may takes {', '.join(get_args(Right))}, not {word!r}")
    if "read" in words and set(words) != {"read"}:
        raise UserError("--may read makes a read-only key, which cannot have other permissions; make a second key")
    may = tuple(right for right in RIGHTS if right in words)
    return Rights(
        _checked_name(name),
        may,
        nodes,
        may_erase="erase" in words,
        may_query="query" in words,
        may_work="work" in words,
        may_read="read" in words,
    )


def _nodes(topology: Topology, patterns: list[str]) -> tuple[str, ...]:
    """Return the patterns of `--node`. Raises `UserError` for a pattern that matches no node."""
    from zactor.launchers.control import chosen

    names = list(topology.homes())
    for pattern in patterns:
        node, colon, _ = pattern.partition(":")
        if colon and node in topology.nodes:
            raise UserError(
                f"a permission cannot be limited to one entity; to grant it for the whole node, write --node {node}"
            )
        chosen([pattern], names)
    return tuple(patterns)


def _behind(topology: Topology, rights: Rights) -> dict[str, dict[str, tuple[str, ...]]]:
    """Return the kinds to which a client's nodes forward messages, so that `ask` with the key knows their messages."""
    from zactor.cli.parsing.message_args import kinds_behind
    from zactor.topology.instances import kinds_in

    kinds_in(topology.processes)
    instances = {instance.name: instance for instance in topology.instances}
    return kinds_behind(filter(rights.concern, instances), instances)
