"""Tries the new code of a state machine on the state of a running peer, apart from the peers.

The new code restores the peer's stored snapshot, and applies the entries after it, as it would in a restart. It must
give the answers that the running code gave. It must also reach the state that it gets from a snapshot of the running
code: else peers whose snapshots have different ages would differ after the deploy. Both digests of that comparison come
from the new code, so the form of the state may change.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import Any

from zactor.clients.topology_client import TopologyClient
from zactor.deploys.checks.new_code import import_code
from zactor.errors import Failure, Refused, Unhandled, UserError, ZactorError
from zactor.live.home.folders import Home, command_name
from zactor.replication.clients.admin import AWAY_S
from zactor.replication.guards.fingerprints import MachineCode, fingerprint
from zactor.replication.guards.lending import LentState, borrow_state
from zactor.replication.guards.machine_guard import BUGS, MachineBug, class_of_machine
from zactor.replication.guards.results import EntryResults
from zactor.replication.guards.witness import CodeIsChecked
from zactor.replication.member import ServingMember
from zactor.replication.members.resizing import MayRestart, PeerStanding
from zactor.replication.requests.batches import decode_batch
from zactor.replication.requests.session_records import decode_sessions
from zactor.replication.requests.sessions import LEADER_SESSION, Sessions
from zactor.replication.statemachine import Adapter, Entry, StateMachine
from zactor.topology.model import Instance, Topology
from zactor.topology.plugins.apart import apart, within
from zactor.topology.plugins.machines import code_of
from zactor.topology.plugins.registry import place_of
from zactor.topology.plugins.settings import typed_settings


class _NotTried(Exception):
    """The check is impossible. The text says why."""


def check_machines(
    home: Home, running: Topology, wanted: Topology, names: list[str], stopped: Collection[str], timeout_s: float
) -> tuple[dict[str, CodeIsChecked], list[str]]:
    """Try the code in view for the peers `names`. The `stopped` nodes are not asked.

    Return the message for each running peer whose new code has passed, and a warning for each node that cannot be
    tried. Raises `Refused`.
    """
    try:
        return apart(_check_nodes, home, running, wanted, names, stopped, timeout_s)
    except UserError as problem:  # such as the end of the throwaway process
        raise Refused(f"nothing was changed: the new code has failed on the state of a group: {problem}") from None


def _check_nodes(
    home: Home, running: Topology, wanted: Topology, names: list[str], stopped: Collection[str], timeout_s: float
) -> tuple[dict[str, CodeIsChecked], list[str]]:
    kinds = import_code(wanted, names)
    one_of_each_node = {each.node: (process, each) for process in wanted.cut_to(names) for each in process.instances}
    passed: dict[str, CodeIsChecked] = {}
    warnings = []
    for name, (process, instance) in one_of_each_node.items():
        kind = kinds[instance.name]
        node = wanted.nodes[name]
        former = name if name in running.nodes else node.was
        peers = [each for each in running.instances if each.node == former]
        if not issubclass(kind, ServingMember) or not peers:
            continue
        trial = MachineTrial(kind, instance, node.group_plugin)
        try:
            with within(process.environment):
                running_peers = [each for each in peers if each.name not in stopped]
                asked = [each for each in running_peers if each.name in names] or running_peers
                code = trial.code()
                states = asyncio.run(_borrow(home, asked, instance, code.mark, timeout_s))
                forms = [trial.run(peer, state) for peer, state in states.items()]
                if forms and not code.is_shipped:
                    message = CodeIsChecked(source=code.source, keeps_form=all(forms))
                    passed |= {each.name: message for each in running_peers}
        except _NotTried as reason:
            warnings.append(f"the new code of {name} was not tried on its state, since {reason}")
    return passed, warnings


async def announce(home: Home, passed: dict[str, CodeIsChecked]) -> None:
    """Tell peers that their next code has passed. One that does not hear this checks the code itself at its start."""
    async with TopologyClient(home) as client:
        await client.reach(passed)
        timeout_s = client.answer_s(AWAY_S)
        asks = [client.ask(client.ref(name), message, timeout_s) for name, message in passed.items()]
        await asyncio.gather(*asks, return_exceptions=True)


async def _borrow(
    home: Home, peers: list[Instance], new: Instance, code: int, timeout_s: float
) -> dict[str, LentState]:
    """Return states of those peers whose code or settings will change: for each code, that with the longest log."""
    async with TopologyClient(home) as client:
        await client.reach(each.name for each in peers)
        asks = [client.ask(client.ref(each.name), MayRestart(), client.answer_s(AWAY_S)) for each in peers]
        answers = await asyncio.gather(*asks, return_exceptions=True)
        known = [(peer, each) for peer, each in zip(peers, answers, strict=True) if isinstance(each, PeerStanding)]
        if not known:
            is_old = any(isinstance(each, Unhandled) for each in answers)
            raise _NotTried("its peers run an earlier version of zactor" if is_old else "no peer has answered")
        lenders: dict[int, str] = {}
        # The last one of each code counts. A leader's clients would have to wait for the snapshot.
        for peer, standing in sorted(known, key=lambda each: (not each[1].leads, each[1].log_size)):
            if standing.code and (standing.code != code or peer.settings != new.settings):
                lenders[standing.code] = peer.name
        try:
            return {name: await borrow_state(client, client.ref(name), timeout_s) for name in lenders.values()}
        except Failure as error:
            raise Refused(f"nothing was changed: the state of {new.node} cannot be read for a check: {error}") from None


@dataclass
class MachineTrial:
    """Tries the machine of the new `instance`, whose class is `kind`. `plugin` is the command of its algorithm."""

    kind: type[ServingMember[Any]]
    instance: Instance
    plugin: str

    def code(self) -> MachineCode:
        """Return the marks of the machine's code. Raises `Refused`."""
        with self._refusing("cannot create its state machine"):
            return code_of(class_of_machine(self._new_machine()))

    def run(self, peer: str, state: LentState) -> bool:
        """Raise `Refused` unless the new code can take over the state of `peer`. Return whether it keeps its form."""
        with self._refusing(f"cannot restore the snapshot of {peer}"):
            expected = _marks_of(self._restored(state.present)) if state.present else None
            replayed = self._restored(state.stored)
        with self._refusing(f"cannot apply the log of {peer}"):
            index = _replay(replayed, state).first_difference(state.results)
            marks = set() if expected is None else _marks_of(replayed)
            is_alike = expected is None or not expected.isdisjoint(marks)
        if index is not None or not is_alike:
            finding = "reaches another state from the log" if index is None else f"gives other answers to entry {index}"
            raise Refused(
                f"nothing was changed: the new code of {self.instance.node} {finding} of {peer} than the running code "
                "did. A peer applies its log again when it restarts, so keep what the present commands do, and add a "
                "new command. Or stop all writes, shorten the logs, and deploy again: "
                f"{command_name()} {self.plugin} snapshot {peer.partition('/')[0]}"
            )
        keeps_form = _keeps_form(marks, state)
        if isinstance(replayed.machine, Adapter):
            entry = Entry(state.loan.applied + 1, time.time_ns(), LEADER_SESSION, replayed.machine.definition_entry())
            with self._refusing(f"cannot upgrade the state of {peer}"):
                twin = self._restored(list(replayed.snapshot()))
                for each in (replayed, twin):
                    each.guard.apply([entry])
                if replayed.guard.digest() != twin.guard.digest():
                    raise Refused("`upgrade` gives another state each time; it must use no clock and no random number")
        with self._refusing("cannot restore a snapshot of its own"):
            self._restored(list(replayed.snapshot()))
        return keeps_form

    def _new_machine(self) -> StateMachine:
        """Let the peer's own method `service` create the machine, and take the machine before it is hosted."""
        peer: Any = self.kind.__new__(self.kind)
        vars(peer).update(typed_settings(self.kind, self.instance.settings), hosting=lambda machine: machine)
        try:
            machine: StateMachine = peer.service()
        except AttributeError as error:
            if error.obj is not peer:
                raise
            raise _NotTried(f"{self.kind.__name__}.service needs more of a peer than its settings") from None
        return machine

    def _restored(self, parts: list[bytes]) -> Sessions:
        sessions = Sessions(self._new_machine())
        if parts:
            sessions.restore(parts)
        return sessions

    @contextlib.contextmanager
    def _refusing(self, failure: str) -> Iterator[None]:
        try:
            yield
        except _NotTried:
            raise
        except BUGS as error:
            cause = error.__cause__ if isinstance(error, MachineBug) and error.trace else error
            assert cause is not None, "a bug with a traceback has its exception"
            text = str(cause) if isinstance(cause, MachineBug | ZactorError) else f"{type(cause).__name__}: {cause}"
            raise Refused(
                f"nothing was changed: the new code of {self.instance.node} {failure}: {place_of(cause)}{text}"
            ) from None


def _replay(sessions: Sessions, state: LentState) -> EntryResults:
    """Apply the entries after the stored snapshot, as `Service.apply` does, and return their results."""
    first = state.loan.index + 1
    results = EntryResults(first)
    following = state.loan.applied + 1
    time_ns = state.loan.time_ns
    for index, body in enumerate(state.entries, first):
        if body:
            batch = decode_batch(body)
            time_ns = max(time_ns, batch.time_ns)
            answers, following = sessions.apply(following, time_ns, batch.records)
            results.add(index, answers)
            sessions.guard.events()
    return results


def _keeps_form(marks: set[int], state: LentState) -> bool:
    """Return whether the new code's `marks` of the present state are those of the running code."""
    if not state.present:
        return False
    _, _, rest = decode_sessions(iter(state.present))
    return rest.seal is not None and rest.seal.digest in marks and rest.seal.fingerprint in (None, *marks)


def _marks_of(sessions: Sessions) -> set[int]:
    """Return the digest and any fingerprint of a machine. Equal states share one, even if the digest is unstable."""
    return {each for each in (sessions.guard.digest(), fingerprint(sessions.machine)) if each is not None}
