"""The replay of an entity names the first difference and each gap, and lists the effects of a changed message."""

import re
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.debug.test_entities import Shop
from tests.stateful.entities.memory import memory_placement
from tests.stateful.entities.test_shortcuts import fail
from zactor import Actor, Message, Ref, Refused, UserError, on
from zactor.kernel.addresses import Sharding
from zactor.recording.entities import stays_of
from zactor.recording.file import read
from zactor.recording.values import ElidedBytes, LostValue
from zactor.stateful.entities import recorded, runtime
from zactor.stateful.entities.cli_replay import ReplayRequest, replay_entity
from zactor.stateful.entities.replay import EntityReplay
from zactor.stateful.entities.whatif import EntityWhatIf, find_input
from zactor.topology.model import Instance

__wire__ = "players"

LOST = LostValue("it is gone")
NOTHING = "nothing of the kind"


class Act(Message[object]):
    deed: str


def pay() -> None:
    pass


DEEDS = {
    "rest": lambda self: None,
    "count": lambda self: setattr(self, "total", self.total + 1),
    "total": lambda self: self.total,
    "long": lambda self: "x" * recorded.BODY_BYTES,
    "tell": lambda self: self.tell(Ref("away"), Act(deed="rest")),
    "tell long": lambda self: self.tell(Ref("away"), Act(deed="x" * recorded.BODY_BYTES)),
    "emit": lambda self: self.emit(7),
    "emit long": lambda self: self.emit("x" * recorded.BODY_BYTES),
    "timer": lambda self: self.after(0.01, Act(deed="count")) and None,
    "other timer": lambda self: self.after(0.01, Act(deed="tell")) and None,
    "cancel": lambda self: self.cancel(self.ticker) and None,
    "log": lambda self: self.log.info("noted", total=self.total),
    "debug": lambda self: self.log.debug("noted"),
    "upgrade": lambda self: self.log.info("entity_upgraded"),
    "clock": lambda self: self.clock.now().off_ns(self.wall_ns()) or None,
    "step": lambda self: self.step(pay, then=Act(deed="rest")) and None,
    "erase": lambda self: self.erase(),
    "refuse": lambda self: fail(Refused("a.py:1")),
    "refuse later": lambda self: fail(Refused("a.py:2")),
    "fail": lambda self: fail(ValueError("no")),
}


class Player(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.total = 0
        self.ticker = self.every(60, Act(deed="rest"))
        self.log.info("started")

    @on
    def act(self, message: Act) -> object:
        return DEEDS[message.deed](self)


class Players(Shop):
    nodes = ("players",)

    def _fill(self, kernel):
        self._record(kernel, Instance("players/0", "players", "Player", "", {}, {}, None))
        kernel.life.add("players/0", Player, sharding=Sharding(shards=1, active=1))


@pytest.fixture
def record(tmp_path, monkeypatch):
    """Return the stays of an entity that has done some deeds. With "leave", another entity takes its place."""

    def stays(*deeds):
        monkeypatch.setattr(runtime, "placement_kind", memory_placement)
        run = Players(tmp_path, None, 0)
        for deed in deeds:
            key, own = ("bob", "count") if deed == "leave" else ("ada", deed)
            run._outside.ask(Ref(f"players:{key}"), Act(deed=own))
            run.virtual.run(0.05)
        run.end()
        return stays_of(read(tmp_path / "players.1.rec"), "players:ada")

    return stays


def replayed(stays, **options):
    return EntityReplay("players:ada", lambda *_event: None, **options).run(Player, stays)


def difference_in(stays):
    found = replayed(stays).difference
    return found and re.sub(r"\b[0-9a-f]{8}\b", "D", f"{found.output} | {found.recorded} | {found.replayed}")


@pytest.mark.parametrize(
    ("old", "new", "difference"),
    [
        ("rest", "tell", f"players.Act to away | {NOTHING} | tell away Act(deed='rest')"),
        ("tell", "tell long", "players.Act to away | tell away Act(deed='rest') | tell away players.Act, digest D"),
        ("long", "total", "its answer | digest D | 1"),
        ("emit", "emit long", "an item of its feed | emit int 7 | emit digest D"),
        ("count", "rest", "its state | state digest D | it does not do so"),
        ("erase", "count", "what it does | erase | state, digest D: total = 2, ticker = 1"),
        ("cancel", "log", "what it does | cancel 1 | log ('info', 'noted')"),
        ("log", "debug", "a log event | log ('info', 'noted') | it does not do so"),
        ("refuse", "refuse later", "its outcome | zactor.Refused: a.py:1 | zactor.Refused: a.py:2"),
        (
            "rest",
            "clock",
            "a reading of the clock | the entity does not read the clock here | the entity reads the clock",
        ),
        ("rest", "step", f"the step pay | {NOTHING} | step pay, digest D"),
        ("clock", "clock", None),
        ("rest", "upgrade", None),
    ],
)
def test_a_difference_names_the_output_and_shows_both_versions(record, monkeypatch, old, new, difference):
    monkeypatch.setitem(DEEDS, "changing", DEEDS[old])
    stays = record("count", "changing")
    DEEDS["changing"] = DEEDS[new]

    assert difference_in(stays) == difference


@pytest.mark.parametrize(
    ("field", "value", "says", "inputs"),
    [
        ("body", LOST, "does not have the message players.Act", 3),
        ("pieces", (ElidedBytes.of(1, 0),), "only the length and checksum", 3),
        ("wire", "players.Other", "no handler for this message", 1),
        ("mark", "#0", "have changed since the recording", 1),
        ("timer", 9, "the timer is not set", 1),
    ],
)
def test_a_replay_goes_on_behind_a_gap_and_ends_at_an_input_that_does_not_fit(record, field, value, says, inputs):
    stays = record("count", "leave", "count", "leave", "count", "total")
    setattr(stays[0].inputs[0], field, value)
    stays[1].values = LOST

    outcome = replayed(stays)

    assert says in (outcome.unkept or outcome.difference.replayed)
    assert (outcome.inputs, "on_start" in outcome.difference.handling) == (inputs, False)


@pytest.mark.parametrize(("deed", "unknown", "fails"), [("clock", 1, False), ("tell", 2, False), ("fail", 2, True)])
def test_outputs_behind_the_end_of_a_recording_are_only_counted(record, deed, unknown, fails):
    _, stay = record("count", "leave", deed)
    stay.is_new = False  # a ring has overwritten its start
    stay.start.outputs = stay.inputs[0].outputs = None
    stay.inputs[0].readings = []
    events = []

    outcome = EntityReplay("players:ada", lambda *event: events.append(event[2])).run(Player, [stay])

    assert "started" not in events
    assert (outcome.difference, outcome.unknown, outcome.has_new_failure) == (None, unknown, fails)
    assert all(not each.recorded for each in what_if([stay], "tell")[0].effects)


def test_a_start_that_fails_is_a_difference_unless_it_was_recorded_so(record, monkeypatch):
    monkeypatch.setattr(Player, "on_start", DEEDS["fail"])
    (stay,) = record("count")
    assert (difference_in([stay]), [each.sort for each in stay.start.outputs]) == (None, ["log", "error"])

    stay.is_new = False
    assert difference_in([stay]) == "the start of the entity | the entity starts | players:ada: ValueError: no"


def test_ends_of_turns_and_full_outboxes_are_replayed(record, monkeypatch):
    monkeypatch.setattr("zactor.stateful.durable.outbox.MESSAGES_MAX", 1)
    monkeypatch.setattr(Player, "on_turn_end", DEEDS["count"])
    stays = record("rest", "tell", "tell", "total", "erase")

    sorts = [each.outputs[0].sort for stay in stays for each in stay.inputs]
    assert sorts == ["answer", "tell", "state", "full", "state", "answer", "state", "erase"]
    assert difference_in(stays) is None
    monkeypatch.setattr(Player, "on_turn_end", DEEDS["fail"])
    assert difference_in(stays) == "its state | state digest D | zactor.ActorFailed: players:ada: ValueError: no"
    assert replayed(stays).difference.handling == "on_start or on_turn_end"
    assert find_input(stays, "") is None
    assert "" in [each.handling for each in what_if(stays, "count")[0].effects]


def test_the_limits_beyond_which_outputs_are_digests_stay_those_of_older_recordings():
    tap = EntityReplay("players:ada", print)
    for more in (0, 1):
        tap.handling()
        for size in (16385, 16384, 16384, 16384, 16064, 257, 257, 256, *[0] * (248 + more)):
            tap.answered((None, ("", bytes(size)), None))
        digests = [index for index, (*_, body) in enumerate(tap.take_outputs()) if isinstance(body, int)]
        assert digests == [0, 6, *[256] * more]


def what_if(stays, deed):
    trial = EntityWhatIf(stays[0].inputs[0], lambda _old: Act(deed=deed), "players:ada", lambda *_event: None)
    return trial, trial.run(Player, stays)


TELLS = "tells away Act(deed='rest')"
SETS = "sets a timer of 0.01 s Act(deed='{}')".format


@pytest.mark.parametrize(
    ("deeds", "new", "effects", "ended"),
    [
        (["count", "debug", "leave", "total"], "clock", [("answers 0", "answers 1")], ""),
        (["count", "log", "tell"], "count", [("logs noted total=1", ""), (TELLS, "")], ""),
        (["total"], "refuse", [("raises zactor.Refused: a.py:1", "answers 0")], ""),
        (["tell"], "tell long", [("tells away players.Act, digest D", TELLS)], ""),
        (["timer"], "other timer", [(SETS("tell"), SETS("count")), (TELLS, NOTHING)], ""),
        (["timer"], "tell", [(TELLS, NOTHING), ("leaves something out", SETS("count"))], "the timer is not set"),
    ],
)
def test_each_output_after_a_changed_message_stands_beside_the_recorded_one(record, deeds, new, effects, ended):
    trial, outcome = what_if(record(*deeds), new)

    assert [(re.sub(r"\w{8}$", "D", each.does), each.recorded) for each in trial.effects] == effects
    assert all(each.handling.startswith("Act ") for each in trial.effects)
    assert (trial.ended.rpartition("now: ")[2], outcome.difference) == (ended, None)


def test_a_replay_with_a_changed_message_ends_at_the_first_gap(record):
    stays = record("tell", "rest", "leave", "count")
    stays[0].inputs[1].body = LOST
    assert find_input(stays[:1], "Act") == (stays[0], stays[0].inputs[1])

    trial, outcome = what_if(stays, "count")

    assert (trial.ended.endswith("(it is gone)"), outcome.stopped_at) == (True, "total = 1\nticker = 1")
    stays[0].values = LOST
    assert what_if(stays, "count")[1].difference.output == "an input"


def test_a_watch_sees_each_start_timer_and_message_and_an_object_goes_on_into_the_next_segment(record):
    stays = record("timer", "count", "leave", "count", "leave", "count", "leave", "erase", "count")
    stays[1].goes_on, stays[1].values = True, LOST
    stays[2].is_new = False
    seen = []
    watch = SimpleNamespace(has_state=seen, begin=lambda each: bool(seen.append(each.sort)), end=lambda *_: None)

    assert replayed(stays, watch=watch).difference is None
    assert " ".join(seen) == "start message timer message message checkpoint message restart message restart message"


def test_a_replay_ends_without_a_verdict_when_its_debugger_is_left(record):
    outcome = replayed(record("count", "leave", "count"), stop_at=1, debugger=SimpleNamespace(quitting=True))
    assert (outcome.inputs, outcome.stopped_at) == (1, "the debugger was left")


def test_the_command_names_a_message_that_never_came_unless_it_cannot_replay_at_all(record, tmp_path, monkeypatch):
    monkeypatch.setattr(Player, "on_turn_end", DEEDS["rest"])
    record("count")
    for kind, says in ((Player, r"1 in all, ending with players.Act \S+$"), (Actor, "is not durable any more")):
        project = Mock(kind_of=Mock(return_value=[kind]), kinds={kind})
        with pytest.raises(UserError, match=says):
            replay_entity(ReplayRequest(project, tmp_path, "players:ada", None, [], print, 1, None, False))
