"""Reads the arguments of `up`: its flags, and the files or the kept releases that it is to run."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from zactor.cli.common import DEFAULT_FILE, STANDARD, find_running, given_file, home_of_file, is_given, loaded
from zactor.deploys.code import kept_code
from zactor.deploys.planning.returning import check_field_names
from zactor.deploys.planning.wanted import WantedRelease
from zactor.deploys.releases.gathering import QUIET_NS, present_code
from zactor.deploys.releases.running import checksum_of_file
from zactor.deploys.releases.store import ACCEPTED, FOLDER, ReleaseStore
from zactor.errors import UserError
from zactor.launchers.state.memory import Consent
from zactor.live.home.folders import Home, NotRunning, chosen_folder, file_of, home_of
from zactor.live.interpreter.time_limit import time_limit
from zactor.topology.model import Topology, file_and_class, with_code
from zactor.topology.placement import is_inline
from zactor.values.texts.text import shown

if TYPE_CHECKING:
    from zactor.topology.loading import GivenTopology


class UpFlags(NamedTuple):
    """The arguments of `up`. `is_whole` stands for `--code`, and `dropped` for `--drop-field`.

    `limit_s` is the `--timeout` if one is given, which counts from `began_s`.
    """

    file: Path
    consent: Consent
    dropped: tuple[str, ...]
    startup_s: float
    limit_s: float | None
    began_s: float
    is_whole: bool
    is_dry: bool
    yes: bool
    hold: bool


def check_flags(
    *, code: bool, watch: bool, back: bool, accepted: bool, inline: bool, take: bool, dropped: Collection[str]
) -> None:
    """Raise `UserError` for flags of `up` that contradict each other."""
    given = {"--code": code, "--watch": watch, "--back": back, "--accepted": accepted}
    chosen = [flag for flag, is_on in given.items() if is_on]
    if len(chosen) > 1 and (back or accepted):
        raise UserError(f"{' and '.join(chosen)} select different versions of the code; give only one of them")
    if inline and (back or accepted):
        raise UserError(f"--inline can only run the current files, not a stored release; leave out {chosen[0]}")
    if take and (back or code):
        raise UserError(
            f"--take cannot be combined with {chosen[0]}; use two commands: first take over the running processes with "
            f"`up --take`, and then change their code with `up {chosen[0]}`"
        )
    if dropped and (watch or inline or take) and not (accepted or code):
        raise UserError("--drop-field cannot be combined with --watch, --inline or --take")
    check_field_names(dropped)


def of_files(
    given: GivenTopology, began_ns: int, *, inline: bool = False, limit_s: float | None = None
) -> WantedRelease:
    """Read a topology and the Python files of its project. `began_ns` is a time before `given` was read."""
    topology = loaded(given, inline=inline, limit_s=limit_s)
    if is_inline(topology):
        return WantedRelease(topology)
    checksum = checksum_of_file(topology)
    present = present_code(topology)
    if present.changed_ns > began_ns - QUIET_NS:  # the classes that were imported may not be those of the kept files
        with kept_code.viewing(present.code), time_limit(limit_s, "a file with actor classes is still being imported"):
            topology = given.load()
    codes = {} if present.code is None else {present.id: present.code}
    return WantedRelease(with_code(topology, present.id), codes, present, file_checksum=checksum)


def home_with_releases(file: Path, folder: Path | None, overrides: Sequence[str] = ()) -> Home:
    """Return the home of the topology in a file. The file may be broken or gone, since it is not what is to run."""
    if file == STANDARD:
        return home_of_file(file, folder)
    if (named := _named_by_variables(file, overrides)) is not None:
        return home_of(named, folder)
    path = file_and_class(file)[0]
    homes = []
    for accepted in sorted((chosen_folder(folder) or path.parent / ".zactor").glob(f"*/{FOLDER}/{ACCEPTED}")):
        home = Home(accepted.parents[1], accepted.parents[1].name)
        topology = ReleaseStore(home, lambda _text: None).accepted_if_whole()
        if topology is not None and file_of(topology) == str(path.resolve()):
            homes.append(home)
    if len(homes) == 1:
        return homes[0]
    if file == DEFAULT_FILE and not is_given(file):
        try:
            return find_running(None, folder)[0]
        except NotRunning:
            raise UserError(f"there is no {shown(file)} in this folder; name a topology file") from None
    return home_of_file(file, folder)


def _named_by_variables(file: Path, overrides: Sequence[str]) -> Topology | None:
    """Return the name and folder of a file's topology if variables choose the name, as in `name: shop-${stage}`."""
    variables = [each for each in overrides if "." not in each.partition("=")[0]]
    if not variables and not os.environ.get("ZACTOR_SET"):
        return None
    with contextlib.suppress(UserError):
        given = given_file(file, variables)
        if (named := given.only_named()) != replace(given, overrides={}).only_named():
            return named
    return None
