"""Checks new code before a restart, without any state: the imports, and the messages against the running code."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection

import msgspec

from zactor.clients.topology_client import TopologyClient
from zactor.deploys.checks.deploy_steps import Interfaces, UnknownMessage, rolling_nodes
from zactor.deploys.checks.new_code import CodeSurvey, check_fit, import_code
from zactor.errors import Failure
from zactor.kernel.formats.layouts import Layout, misfit, possible_misfits, renamed_members
from zactor.kernel.versions import ANSWER_SUFFIX, layouts_of
from zactor.live.home.folders import Home, command_name
from zactor.topology.facts import KindInterface, interface_of
from zactor.topology.model import Topology, node_name
from zactor.topology.plugins.apart import apart

SIDE_BY_SIDE = "this restart replaces one process at a time, so old and new code run side by side"


class LayoutVerdict(msgspec.Struct):
    """The messages whose fields differ between new and running code, as lines for people."""

    misfits: list[str] = []
    """Messages whose fields do not fit between the new code and a process that goes on."""
    in_turns: list[str] = []
    """Messages that old and new code would not understand from each other during a rolling restart."""
    warnings: list[str] = []
    """Other differences, in messages or answers. They may concern no value that is sent, so they refuse nothing."""


class NewCode(msgspec.Struct):
    """What the imported code of some instances handles and sends."""

    interfaces: dict[str, KindInterface]
    layouts: dict[str, tuple[str, Layout]]
    """By wire name: an instance that has the message, and the message's layout."""

    def update(self, other: NewCode) -> None:
        """Add the instances of other code."""
        self.interfaces |= other.interfaces
        self.layouts |= other.layouts


def new_code_of(topology: Topology, names: Collection[str]) -> NewCode:
    """Import the code in view for these instances, in a throwaway process. Raises `UserError` if it cannot run."""
    return apart(_new_code, topology, names)


def compare_layouts(
    home: Home, topology: Topology, names: Collection[str], survey: CodeSurvey, new: NewCode
) -> LayoutVerdict:
    """Compare the fields of messages between the `new` code of these instances and the running processes."""
    return asyncio.run(_compare_layouts(home, topology, names, survey, new)) if new.layouts else LayoutVerdict()


def _new_code(topology: Topology, names: Collection[str]) -> NewCode:
    kinds = import_code(topology, names)
    check_fit(topology, kinds)
    last = {kind: name for name, kind in kinds.items()}
    layouts = {
        wire: (name, layout)
        for kind, name in last.items()
        for wire, layout in layouts_of(kind, has_answers=True).items()
    }
    return NewCode({name: interface_of(kind) for name, kind in kinds.items()}, layouts)


def running_interfaces(topology: Topology, survey: CodeSurvey) -> dict[str, KindInterface]:
    """Return the interfaces of the running instances."""
    found = {}
    for process in topology.processes:
        reported = survey.reports.get(process.name, {}).get("interfaces", {})
        interfaces = msgspec.convert(reported, dict[str, KindInterface])
        for instance in process.instances:
            if instance.kind in interfaces and instance.name not in survey.stopped:
                found[instance.name] = interfaces[instance.kind]
    return found


def advice_for_deploy(unknown: UnknownMessage, _names: Collection[str]) -> str:
    """Return the refusal for a message that would have no handler after a deploy."""
    message = unknown.message.rpartition(".")[2]
    text = (
        f"the node {unknown.sender} sends the message {message}, for which the node {unknown.receiver} has no handler"
    )
    return f"{text}. Add the handler, or remove {message} from the type of the sender's link"


def advice_for_up(unknown: UnknownMessage, _names: Collection[str]) -> str:
    """Return the refusal for a message that would have no handler after a plain `up`."""
    message = unknown.message.rpartition(".")[2]
    return (
        f"after this change, the node {unknown.sender} would send the message {message}, "
        f"for which the node {unknown.receiver} would have no handler"
    )


def advice_for_restart(unknown: UnknownMessage, names: Collection[str]) -> str:
    """Return the refusal for a message that would have no handler after a restart of these instances."""
    restarted = set(map(node_name, names))
    message = unknown.message.rpartition(".")[2]
    both = f"{command_name()} restart --changed"
    if unknown.receiver not in restarted:
        return (
            f"the new code of the node {unknown.sender} sends the message {message}, for which the running node "
            f"{unknown.receiver} has no handler. Add the handler. Then restart {unknown.receiver} first, or restart "
            f"both nodes with `{both}`"
        )
    text = (
        f"the node {unknown.sender} sends the message {message}, for which the new code of the node "
        f"{unknown.receiver} has no handler"
    )
    if unknown.sender in restarted:
        return f"{text}. Add the handler, or remove {message} from the type of the sender's link"
    return (
        f"{text}. Put the handler back. Or remove {message} from the type of the sender's link, and restart both "
        f"nodes with `{both}`"
    )


def advice_for_turns(unknown: UnknownMessage) -> str:
    """Return the refusal for a message that would have no handler for a moment."""
    message = unknown.message.rpartition(".")[2]
    return (
        f"{SIDE_BY_SIDE}. Meanwhile, the node {unknown.sender} may send the message {message} to a process of the "
        f"node {unknown.receiver} that has no handler for it. Use two deploys. For a new message, deploy the handler "
        "first. To remove a message, first deploy a sender that no longer sends it"
    )


async def _compare_layouts(
    home: Home, topology: Topology, names: Collection[str], survey: CodeSurvey, new: NewCode
) -> LayoutVerdict:
    verdict = LayoutVerdict()
    rolling = rolling_nodes(topology, names)
    going = {each.name for each in topology.processes if set(survey.running_in(each, topology)).difference(names)}
    in_turns = {each.name for each in topology.processes if any(one.node in rolling for one in each.instances)}
    # Processes that are all replaced do not end at the same moment either.
    asked = sorted({each.name for each in topology.processes} & survey.reports.keys())
    running = running_interfaces(topology, survey)
    if not asked or (len(topology.processes) == 1 and not going | in_turns):
        return verdict
    theirs: dict[str, dict[str, bytes]] = {}
    async with TopologyClient(home) as client:
        await asyncio.gather(*map(client.reach_process, asked))
        for process in asked:
            # the process has ended meanwhile, and its successor reads the new source
            with contextlib.suppress(Failure):
                theirs[process] = await client.layouts(process, answers=True)
    misfits: dict[str, None] = {}
    passing: dict[str, str] = {}
    warnings: dict[str, str] = {}
    for process, layouts in theirs.items():
        for wire in sorted(layouts.keys() & new.layouts.keys()):
            node, own = new.layouts[wire]
            other = Layout("", layouts[wire])
            misfits |= dict.fromkeys(renamed_members(other, own))  # clients may have the old name, too
            for problem in _possible_misfits(topology, new, running, process, wire, other):
                who = f"the new code and the running process {process} may not understand each other"
                warnings.setdefault(problem, f"{who} in {_subject(wire)}: {problem}")
            if wire.endswith(ANSWER_SUFFIX) or process not in going | in_turns:
                continue
            because = misfit(other, own)  # first what the new source can fix
            if process not in going:
                if because:
                    passing.setdefault(
                        wire, f"{SIDE_BY_SIDE}. The two versions will not understand each other: {because}"
                    )
            elif because := because or misfit(own, other):
                who = f"the new code of {node} and the running process {process}"
                misfits[f"{who} will not understand each other: {because}"] = None
    verdict.misfits += misfits
    verdict.in_turns += passing.values()
    said = "\n".join((*verdict.misfits, *verdict.in_turns))
    verdict.warnings += [line for problem, line in warnings.items() if problem not in said]
    return verdict


def _subject(name: str) -> str:
    wire = name.removesuffix(ANSWER_SUFFIX)
    return f"the message {wire}" if wire == name else f"the answer to {wire}"


def _possible_misfits(
    topology: Topology, new: NewCode, running: Interfaces, process: str, name: str, other: Layout
) -> list[str]:
    """Return why a message or an answer may be refused, in each direction that it can take between the two codes."""
    owner, own = new.layouts[name]
    if own.text == other.text:
        return []
    wire = name.removesuffix(ANSWER_SUFFIX)
    there = topology.processes_by_name()[process].instance_names
    old = [each for instance, each in running.items() if instance in there]
    fresh = [each for instance, each in new.interfaces.items() if instance not in there]
    found = []
    for senders, receivers, sent, expected in ((old, fresh, other, own), (fresh, old, own, other)):
        is_linked = any(wire in wires for each in senders for wires in each.sends.values())
        # Interfaces do not list what is published. A side that has a message without a handler sends it somehow.
        may_publish = senders is old or owner not in there
        is_sent = is_linked or (may_publish and not any(wire in each.handles for each in senders))
        if is_sent and any(wire in each.handles for each in receivers):
            found += possible_misfits(sent, expected) if wire == name else possible_misfits(expected, sent)
    return found
