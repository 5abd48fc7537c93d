"""`Schedule` declares the times at which a workflow starts a run. `shard_schedules.py` starts these runs."""

from __future__ import annotations

from typing import Any

from zactor.actor import Actor, describe
from zactor.cron import Cron, check_due_field, with_due
from zactor.errors import Failure
from zactor.message import Message, decoder
from zactor.stateful.durable.durable_asks import wrapped
from zactor.stateful.durable.outcomes import stored_value
from zactor.values.types.hints import written_annotations
from zactor.values.wire.codec import read

NAME_SIZE_MAX = 100
"""The most bytes in the name of a schedule, which begins the keys of its runs."""

_EXAMPLE = 'nightly = Schedule(Cron("0 3 * * *", "Europe/Berlin"), Night())'


class Schedule:
    """Starts a workflow run at each time that `cron` specifies, and passes `message` to its `run` method.

        class Report(Workflow):
            nightly = Schedule(Cron("0 3 * * *", "Europe/Berlin"), Night())

            async def run(self, night: Night) -> None: ...

    The key of each run consists of the schedule's attribute name and the scheduled time, such as
    `nightly-2026-01-05T03:00:00+01:00`. If the message has a field `due`, that field gets the time. If several
    scheduled times were missed, for example while the node was down, only one run starts to catch up: see `Cron`. A run
    starts even if the previous run has not ended. `zactor ps` shows the next time.

    To make the times configurable in the topology file, declare a setting whose default is a `Cron`, and pass this
    setting to `Schedule`. The schedule then uses the value of that setting. The value None turns the schedule off:

        at: Cron | None = Cron("0 3 * * *")
        nightly = Schedule(at, Night())

    After you restore a backup with `zactor restore`, a scheduled run may be repeated. Its steps then get the same
    idempotency keys as the first time, so the services that they call can detect the duplicates. However, `self.rng`
    gives different numbers, both in the repeated run and in any runs that it starts.

    These idempotency keys depend on the schedule's name, the scheduled time, the calls that the run makes, and a random
    number that the schedule draws at its first start. Backups keep that number, and two topologies draw different ones.
    `restore` draws a new one if the topology has another name than in the backup, and then starts it held.

    If you rename a schedule, it counts as a new schedule, and starts its first run at the next scheduled time.

    Raises:
        TypeError: `run` does not accept the class of `message`, or a field of `message` has the wrong type. This is
            raised when the workflow class is defined.
    """

    __slots__ = ("cron", "message")

    cron: Cron
    """The times at which runs start.

    If this `Cron` is also the default value of a setting, the topology can change the times through that setting.
    """
    message: Message[Any]
    """The first message of each run."""

    def __init__(self, cron: Cron | None, message: Message[Any]) -> None:
        if not isinstance(cron, Cron) or not isinstance(message, Message):
            found = f"{cron!r:.60} and {message!r:.60}"
            raise TypeError(f"Schedule takes a Cron and a message, and got {found}; write: {_EXAMPLE}")
        self.cron = cron
        self.message = message

    def __set_name__(self, owner: type, name: str) -> None:
        if issubclass(owner, Actor) and not hasattr(owner, "_schedules_in"):
            fix = "in another actor, call self.every(Cron(...), message) in on_start"
            raise TypeError(f"{owner.__name__}.{name} is a Schedule, which only a Workflow can have; {fix}")

    def __repr__(self) -> str:
        return f"Schedule({self.cron!r}, {self.message!r})"


def declared_schedules(kind: type) -> dict[str, Schedule]:
    """Return the schedules of a workflow by name. A subclass ends a schedule of its base by `name = None`."""
    members = {name: value for base in reversed(kind.__mro__) for name, value in vars(base).items()}
    for name, value in members.items():
        if value.__class__ in (list, tuple) and Schedule in map(type, value):
            raise TypeError(
                f"{kind.__name__}.{name} has several schedules; put each in an attribute of its own, for example: "
                f"{_EXAMPLE}"
            )
    return {name: value for name, value in members.items() if isinstance(value, Schedule)}


def check_schedules(kind: type, first: tuple[type[Message[Any]], ...], place: str) -> None:
    """Raise TypeError unless each schedule can start a run. `first` has the classes that `run` takes."""
    for name, schedule in declared_schedules(kind).items():
        hints = (written_annotations(base).get(name, "ClassVar") for base in kind.__mro__)
        if any("ClassVar" not in str(hint) for hint in hints):
            problem = (
                "a type annotation would make the schedule a setting: remove the annotation, and make its Cron a "
                "setting instead"
            )
        elif len(name.encode()) > NAME_SIZE_MAX:
            problem = f"its name has more than {NAME_SIZE_MAX} bytes: choose a shorter one"
        elif len(settings := _settings_with(kind, schedule.cron)) > 1:
            problem = (
                f"the settings {' and '.join(settings)} share its Cron object as their default, so it is unclear "
                "which setting applies. Write a separate Cron(...) for each setting"
            )
        elif first and type(schedule.message) not in first:
            expected = " or ".join(each.__name__ for each in first)
            problem = f"its message is a {type(schedule.message).__name__}, and `run` takes {expected}"
        else:
            problem = _misfit_of(schedule)
        if problem:
            raise TypeError(f"{place}: the schedule {kind.__name__}.{name} cannot start a run: {problem}")


def _settings_with(kind: type, cron: Cron) -> list[str]:
    """Return the names of the settings whose default is this very object, also in a base class."""
    hints = {name: hint for base in reversed(kind.__mro__) for name, hint in written_annotations(base).items()}
    settings = (name for name, hint in hints.items() if "ClassVar" not in str(hint))
    return [name for name in settings if _is_default(kind, name, cron)]


def _is_default(kind: type, setting: str, cron: Cron) -> bool:
    return any(vars(base).get(setting) is cron for base in kind.__mro__)


def _misfit_of(schedule: Schedule) -> str:
    """Return why the message of a schedule could not be sent or stored, or ""."""
    kind = type(schedule.message)
    try:
        check_due_field(schedule.message, schedule.cron)
        message = with_due(schedule.message, schedule.cron, 0)
        stored_value(read(decoder(kind), kind, wrapped(message).body), kind.__name__)
    except (TypeError, ValueError, Failure) as problem:
        return str(problem)
    return ""


def cron_of(schedule: Schedule, workflow: Actor | None) -> Cron | None:
    """Return the times of a schedule: the value of the setting whose default the schedule has got, if there is one."""
    assert workflow is not None, "a node with shards has its object"
    for name in describe(type(workflow)).settings:
        if _is_default(type(workflow), name, schedule.cron):
            cron: Cron | None = getattr(workflow, name)
            return cron
    return schedule.cron
