"""The turns of the peers of Raft and Paxos in a rolling restart. `zactor.replication.members.restarting` answers.

Peers that have halted or differ go first, since the restart may be their repair. The leader goes last, so that the
leadership moves only once, and clients get the answers of the old code until the new code has been compared with it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from zactor.deploys.rollout.resizer import Resizer, refused_turn
from zactor.deploys.rollout.rolling import Turns
from zactor.launchers.process_state import RequestOutcome
from zactor.replication.members.resizing import MayRestart, PeerStanding
from zactor.topology.groups import groups_of
from zactor.topology.model import Topology, node_name


class GroupTurns:
    """Asks the groups of the `running` topology during one restart. `ready` returns the nodes that run."""

    def __init__(self, resizer: Resizer, running: Topology, ready: Callable[[], Collection[str]]) -> None:
        self._resizer = resizer
        self._ready = ready
        self._groups = groups_of(running)
        self._unfit: set[str] = set()  # since before the restart

    async def ordered(self, turns: Turns) -> Turns:
        """Return the turns in their order. Peers without a leader serve nobody, so they need no turn."""
        peers = self._peers_beside([name for turn in turns.values() for name in turn])
        answers = await self._resizer.ask_each(dict.fromkeys(peers, ""), MayRestart())
        standings = {name: each for name, each in answers.items() if isinstance(each, PeerStanding)}
        self._unfit = {name for name, each in standings.items() if each.is_unfit}
        silent = answers.keys() - standings.keys()
        leaders = {name for name, each in standings.items() if each.leads}
        leaderless = {name for name, each in standings.items() if each.is_leaderless}

        def rank(process: str) -> tuple[bool, bool]:
            return (self._unfit | silent).isdisjoint(turns[process]), not leaders.isdisjoint(turns[process])

        return {process: turns[process] for process in sorted(turns, key=rank) if leaderless.isdisjoint(turns[process])}

    async def release(self, names: Collection[str]) -> RequestOutcome:
        """Wait until the groups of these instances are well, can do without them, and have another leader."""
        for group in self._groups:
            going = tuple(name for name in names if name in group)
            excused = set() if self._unfit.isdisjoint(going) else self._unfit
            asked = [name for name in self._peers_beside(going) if name not in excused]
            for question in (MayRestart(), MayRestart(going=going)) if asked else ():  # no handover in vain
                verdict = await self._resizer.poll(node_name(going[0]), question, asked)
                if verdict.word in ("no", "wait"):
                    return refused_turn(going[0], verdict)
        self._unfit.difference_update(names)
        return RequestOutcome()

    async def await_peers(self, names: Collection[str], *, insists: bool = False) -> RequestOutcome:
        """Wait until the peers among these started instances have caught up.

        A peer that finds no leader has failed only if the wait `insists`: its group may lack a quorum on purpose.
        """
        outcome = RequestOutcome()
        for name in (each for each in self._peers_beside(names) if each in names):
            verdict = await self._resizer.poll(node_name(name), MayRestart(), [name], insists=insists)
            if verdict.word != "yes" and (insists or verdict.word != "pass"):
                outcome.failed[name] = f"it has started, but {verdict.text.removeprefix(f'{name}: ')}"
                outcome.late |= verdict.word != "no"
        return outcome

    def _peers_beside(self, names: Collection[str]) -> list[str]:
        """Return the running members of the groups that have any of these instances."""
        ready = self._ready()
        return sorted(name for group in self._groups if not group.isdisjoint(names) for name in group if name in ready)
