"""Draws the tactics of a light run: which moves its adversary makes, how often, and for how long.

Each sort of tactics suits another family of bugs, and a mixture of all moves would find fewer of each (Groce et al.
2012, "Swarm Testing"). `README.md` gives the reasons for the tactics.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

from zactor.sim.heap import MILLISECOND_NS, SECOND_NS, IntegerRng

Shape = Literal["alone", "halves", "part", "star", "mesh", "mute", "deaf"]
"""The shapes of a split around one node: the node is alone; it has half of the nodes on its side; it has any nodes
there; it reaches some nodes, which reach nobody else; any pairs are apart; it sends nothing; it gets nothing."""

Reach = Literal["all", "majority", "minority", "none"]
"""The replicas of a node that get a broadcast on time."""


class Tactics(NamedTuple):
    """The rules of one light run. A chance is in percent, and applies in full only to a message of a rare kind."""

    scale_ns: int  # a guess of the protocol's timeouts: a fault lasts for up to three times as long
    span_ns: int  # how long the faults last
    events: int  # the faults end after so many
    latency_ns: int
    # Clients.
    early_clients: int  # how many begin at once, if the trial has so many
    warms_up: bool = False  # whether moves and `events` begin only when the clients have got some answers
    late_chance: int = 0  # that a further client joins during the faults
    answer_delay_ns: int = 0  # of the answers to clients, so that these make few operations
    request_chance: int = 0  # that a client's request waits for the next rare message of its receiver
    # The fates of single messages.
    hold_chance: int = 0  # that a message's path holds it back, or loses it
    is_even: bool = False  # whether common messages have the same chances as rare ones
    spares_answers: bool = False  # whether a message back to the sender of its cause has only a tenth of that chance
    lose_chance: int = 0  # that such a message is lost at once
    wait_chance: int = 0  # that a held message waits for the next rare message of its receiver
    cut_chance: int = 0  # that a hold or a split ends with the loss of what it has held
    reaches: tuple[Reach, ...] = ()  # each broadcast draws one; its messages to the other replicas get a fate
    # Splits.
    split_chance: int = 0  # that a new split around the sender or the receiver replaces the last one
    cue_chance: int = 66  # that a cue prompts splits at all
    tires: bool = False  # whether a cue is rare by how seldom it has come, and not by how long ago
    shapes: tuple[Shape, ...] = ("alone",)
    patience_ns: int = 0  # how long a split stays at least
    splits_clients: bool = False  # whether each client is on one side
    # Faults of nodes.
    crash_chance: int = 0  # that the sender ends, and starts again
    late_crash_chance: int = 0  # that such a crash waits until others may have acted on the message
    sync_crash_chance: int = 0  # that a process ends during a sync
    lonely_chance: int = 0  # that a crash comes with a split around the node with which the process was dealing
    other_chance: int = 0  # that the sender or the receiver gets any fault of a node, and perhaps a second one
    node_faults_max: int = 20
    sync_chance: int = 10  # that the syncs of this run take time, in which a node can crash or get further messages
    # The healing.
    closing_events: int = 0  # among so many last events, a rare message ends the faults


WATCHING = Tactics(
    SECOND_NS, span_ns=3 * SECOND_NS, events=400, latency_ns=10 * MILLISECOND_NS, early_clients=4, reaches=("all",)
)
"""The tactics of a run without any move, which shows how soon a protocol answers, and what it broadcasts."""

LISTENING = WATCHING._replace(span_ns=6 * SECOND_NS, events=50)
"""The tactics of a run without clients, which shows whether the nodes talk by themselves. Each node adds `events`."""


def draw_tactics(rng: IntegerRng, *, has_changes: bool, has_broadcasts: bool = False) -> Tactics:
    """Draw the tactics of a light run.

    A protocol `has_changes` if its nodes talk without any client, as for elections and heartbeats. Its bugs need splits
    that outlast its timeouts. In other protocols, each round has all messages, and a few rounds are mostly enough.
    """
    sort = rng.pick(_SORTS_WITH_CHANGES if has_changes else _SORTS_WITH_ROUNDS)
    tactics = _fates(rng) if sort is _narrowing and not has_broadcasts else sort(rng)
    if rng.percent(4):  # some work begins only after seconds, such as a snapshot or the move of a shard
        return tactics._replace(events=4 * tactics.events, span_ns=LONG_SPAN_NS)
    return tactics


def _fates(rng: IntegerRng) -> Tactics:
    """Let each message draw its fate, in a run of a few rounds. That suits protocols in which any node may propose."""
    return Tactics(
        scale_ns=_draw_ms(rng, 40, 120, 400, 400),
        span_ns=4 * SECOND_NS,
        events=rng.pick((120, 140, 200)),
        latency_ns=rng.pick(LATENCIES_NS[:3]),
        early_clients=rng.between(3, 5),
        hold_chance=rng.pick((20, 30, 40)),
        is_even=True,
        spares_answers=rng.percent(50),
        lose_chance=rng.pick((0, 20, 50, 50)),
        wait_chance=rng.pick((0, 50, 100, 100)),
        crash_chance=rng.pick((0, 15, 40)),
        node_faults_max=rng.pick((2, 4)),
    )


def _narrowing(rng: IntegerRng) -> Tactics:
    """Let each broadcast reach a bare majority, or too few. Two rounds then overlap in a single replica."""
    return _fates(rng)._replace(
        scale_ns=_draw_ms(rng, 120, 400),
        events=rng.pick((200, 300)),
        hold_chance=0,
        reaches=("majority", "majority", "majority", *rng.pick(_SHORT_REACHES)),
        lose_chance=rng.pick((50, 100)),
        crash_chance=rng.pick((0, 10, 30)),
        node_faults_max=10,
    )


def _shuffling(rng: IntegerRng) -> Tactics:
    """Let rare messages come late or never, and let nodes restart between two messages."""
    return Tactics(
        scale_ns=_draw_ms(rng, 300, 1000, 1000),
        span_ns=8 * SECOND_NS,
        events=rng.pick((200, 600)),
        latency_ns=rng.pick(LATENCIES_NS),
        early_clients=rng.between(1, 3),
        late_chance=20,
        answer_delay_ns=_draw_ms(rng, 0, 30, 100, 300),
        hold_chance=rng.pick((25, 50)),
        lose_chance=rng.pick((10, 40)),
        wait_chance=rng.pick((0, 30, 70)),
        cut_chance=rng.pick((0, 0, 30)),
        crash_chance=rng.pick((0, 0, 5, 15)),
        sync_chance=30,
    )


def _flapping(rng: IntegerRng) -> Tactics:
    """Move a split at rare messages, so that each new leader reaches only some nodes, as in figure 8 of Raft."""
    return Tactics(
        scale_ns=_draw_ms(rng, 700, 1500),
        span_ns=LONG_SPAN_NS,
        events=rng.pick((700, 1000, 1300)),
        latency_ns=rng.pick(LATENCIES_NS),
        early_clients=rng.pick((2, 6, 6)),
        answer_delay_ns=_draw_ms(rng, 100, 300, 300, 300),
        hold_chance=rng.pick((0, 0, 10)),
        lose_chance=30,
        cut_chance=rng.pick((0, 0, 100)),
        split_chance=rng.pick((70, 100)),
        cue_chance=rng.pick((40, 66, 100)),
        tires=rng.percent(50),
        shapes=rng.pick(_FLAPPING_SHAPES),
        patience_ns=_draw_ms(rng, 0, 0, 0, 100),
    )


def _crashing(rng: IntegerRng) -> Tactics:
    """Crash a node between two steps of a rare handler, and take away the node that would repair its state."""
    return Tactics(
        scale_ns=_draw_ms(rng, 1000, 2000),
        span_ns=LONG_SPAN_NS,
        events=rng.pick((500, 800)),
        latency_ns=rng.pick(LATENCIES_NS[:2]),
        early_clients=rng.between(1, 3),
        answer_delay_ns=_draw_ms(rng, 100, 300, 300),
        cut_chance=rng.pick((0, 0, 100)),
        split_chance=rng.pick((0, 50, 50)),
        shapes=("alone", "halves"),
        patience_ns=_draw_ms(rng, 0, 700),
        crash_chance=rng.pick((0, 10)),
        late_crash_chance=40,
        sync_crash_chance=rng.pick((15, 30)),
        lonely_chance=rng.pick((30, 90, 90)),
        sync_chance=100,
    )


def _dividing(rng: IntegerRng) -> Tactics:
    """Keep a split until each side has gone its own way, while new and slow clients come to a deposed leader."""
    return Tactics(
        scale_ns=_draw_ms(rng, 1000, 2000),
        span_ns=5 * SECOND_NS,
        events=rng.pick((800, 1400)),
        latency_ns=rng.pick(LATENCIES_NS),
        early_clients=rng.between(1, 3),
        late_chance=100,
        answer_delay_ns=_draw_ms(rng, 30, 300, 300, 600),
        request_chance=rng.pick((0, 0, 50)),
        cut_chance=rng.pick((0, 100)),
        split_chance=rng.pick((10, 30)),
        tires=rng.percent(50),
        shapes=rng.pick(_DIVIDING_SHAPES),
        patience_ns=_draw_ms(rng, 1000, 2000),
        splits_clients=rng.percent(20),
    )


def _striking(rng: IntegerRng) -> Tactics:
    """Aim the faults of disks, clocks and processes, alone or two in a row."""
    return Tactics(
        scale_ns=_draw_ms(rng, 300, 1000),
        span_ns=4 * SECOND_NS,
        events=rng.pick((200, 600)),
        latency_ns=rng.pick(LATENCIES_NS),
        early_clients=rng.between(2, 4),
        answer_delay_ns=_draw_ms(rng, 0, 30, 100, 300),
        hold_chance=rng.pick((0, 15)),
        lose_chance=30,
        split_chance=rng.pick((0, 20)),
        other_chance=rng.pick((5, 15, 40)),
        sync_chance=70,
    )


def _draw_ms(rng: IntegerRng, *choices_ms: int) -> int:
    return rng.pick(choices_ms) * MILLISECOND_NS


LONG_SPAN_NS = 15 * SECOND_NS
"""The time of a run that its events are to end. It has room for several changes, also with timeouts of seconds."""

WARM_ANSWERS = 5
"""After so many answers a protocol is taken to have started."""

LATENCIES_NS = (100_000, 300_000, 2_000_000, 10_000_000)

_FLAPPING_SHAPES: tuple[tuple[Shape, ...], ...] = (
    ("alone", "halves"),
    ("alone", "halves"),
    ("alone", "halves"),
    ("alone", "halves", "mesh"),
    ("alone", "halves", "mute"),
    ("alone", "halves", "mute"),
    ("part", "star", "mesh", "mute", "deaf"),
)
_SHORT_REACHES: tuple[tuple[Reach, ...], ...] = (("minority",), ("none",), ("all", "minority", "none"))
_DIVIDING_SHAPES: tuple[tuple[Shape, ...], ...] = (("alone",), ("alone",), ("alone", "halves"), ("mesh",))

# Each sort stands as often as it is drawn. A run with splits costs five times as much as one with fates.
_SORTS_WITH_CHANGES = (*[_fates] * 6, *[_shuffling] * 2, *[_flapping] * 5, *[_crashing] * 3, _dividing, _striking)
_SORTS_WITH_ROUNDS = (
    *[_fates] * 25,
    *[_narrowing] * 25,
    *[_shuffling] * 4,
    _flapping,
    *[_crashing] * 2,
    _dividing,
    *[_striking] * 2,
)
