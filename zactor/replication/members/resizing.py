"""The messages by which `up` asks a kind before actors go, and tells the kind of actors that have come.

A kind takes part by handling `MayGo`, and must then handle `LetGo` and `Welcome`, too. The kind's actors are asked when
their own node loses or gains replicas, and when one of their links does. The order is:

1. `MayGo`, which changes nothing. `up --dry-run` ends here.
2. New actors start, and are added to the links that follow the topology. `Welcome` names the new actors.
3. `LetGo`, while the leaving actors still run. If `LetGo` fails, `Welcome` names these actors, which then stay.
4. The leaving actors are stopped, and are removed from the links that follow the topology.

Each message goes to all replicas, again and again until `decide` says yes or no. So a handler answers at once, and
handling a message twice does no harm. A message names all that is wanted: a leader may change between two messages.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

import msgspec

from zactor.message import Message

__wire__ = "zactor"

ROUND_S = 0.1
"""Seconds between two rounds of one message."""


class ResizeVerdict(msgspec.Struct, frozen=True):
    """An actor's answer when `zactor up` asks it to add or remove replicas (with `MayGo`, `LetGo` or `Welcome`).

    The field `text` is a sentence for the operator. The field `word` is one of these decisions:

    - `yes`: The change is allowed, or is complete. If `text` is not empty, it is shown as a warning.
    - `no`: The change is refused. Give the cause and the fix in `text`.
    - `wait`: The change is in progress. Report the progress in `text`, because `zactor up` gives up if the text stays
      the same for too long.
    - `pass`: Another replica has to decide, such as the leader. `text` is shown if no replica decides.
    """

    word: Literal["yes", "no", "wait", "pass"]
    text: str = ""


class MayGo(Message[ResizeVerdict], wire="zactor.MayGo", idempotent=True):
    """Asks a replica group or a worker pool whether some of its actors could be removed. This changes nothing.

    List the actors to remove in the field `going`. If you plan to add other actors first, list those in the field
    `coming`. The answer then assumes that they are already members.
    """

    going: tuple[str, ...]
    coming: tuple[str, ...] = ()


class LetGo(Message[ResizeVerdict], wire="zactor.LetGo", idempotent=True):
    """Tells a replica group or a worker pool to remove or drain the actors that are listed in the field `going`.

    The answer is `yes` once these actors can be stopped without losing anything.
    """

    going: tuple[str, ...]


class Welcome(Message[ResizeVerdict], wire="zactor.Welcome", idempotent=True):
    """Tells a replica group or a worker pool to add the actors in the field `coming`, or to cancel their removal.

    The answer is `yes` once these actors are full members. An actor that was a member before may still have its old
    state.
    """

    coming: tuple[str, ...]


class StepAside(Message[ResizeVerdict], wire="zactor.StepAside", idempotent=True):
    """Asks a process to hand over its shards before a restart. Ask again while the answer is `wait`.

    `yes`: the process leads no shard that another could lead, and the other copies are a majority. `no`: the other
    copies are no majority. With `only_asks`, nothing is handed over, and the answer is `no` or `yes`.
    """

    only_asks: bool = False


class PeerStanding(ResizeVerdict, frozen=True):
    """The verdict of a member of a Raft or Paxos group, with the facts by which a restart is planned.

    A member `is_unfit` if its state machine has halted or differs. It `is_leaderless` if it has no leader, and no
    election explains that. `code` is the mark of its machine's code, and `log_size` has the bytes since its snapshot.
    """

    leads: bool = False
    is_leaderless: bool = False
    is_unfit: bool = False
    code: int = 0
    log_size: int = 0


class MayRestart(Message[PeerStanding], wire="zactor.MayRestart", idempotent=True):
    """Asks a member of a group whether it is well and has caught up. Ask again while the answer is `wait`.

    The leader also says whether the group can do without the members `going`. If it is one of them, it hands over.
    """

    going: tuple[str, ...] = ()


def decide(answers: Mapping[str, ResizeVerdict]) -> ResizeVerdict:
    """Combine one round of answers, by the names of the actors. One that did not answer counts as `pass`.

    One `no` refuses. The result is `yes` when each node has a replica that says so, and no replica says `wait`.
    """
    agreed = {name.partition("/")[0] for name, answer in answers.items() if answer.word == "yes"}
    # A `pass` counts only for a node of which no replica has agreed.
    counted = {
        name: answer
        for name, answer in answers.items()
        if answer.word != "pass" or name.partition("/")[0] not in agreed
    }
    for word in ("no", "wait", "pass", "yes"):
        # Equal texts are shown once, with the first actor that has given them.
        texts = {answer.text: name for name, answer in reversed(counted.items()) if answer.word == word}
        if texts:
            return ResizeVerdict(word, "; ".join(f"{name}: {text}" for text, name in reversed(texts.items()) if text))
    return ResizeVerdict("yes")
