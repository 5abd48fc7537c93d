"""Says which call a command is: a step's real function, the arguments' fingerprint, and the idempotency key. Pure.

The name of a function is not enough: two functions share a name, and one function gets a new name. So the history has
the function's path. A replay accepts a recorded command under a former name, and gives that command the present name.
`Execution` then compares the two as always. Read `RunCalls.identify`.

An idempotency key is the nonce of the run, a mark, and the number of the command. The number alone would not do: a
restored state gives the same numbers again, maybe to other calls. So the mark is a checksum of the call. The row keeps
the mark, so a recorded step keeps the same idempotency key, whatever is renamed.

Fingerprints and marks are stored, so their bytes must never change. Three methods compute a fingerprint, and must agree
bit for bit. `_digests` is the definition: four little-endian bytes for each argument. `_fill_in_plain` is a shortcut
for new steps, and `_fingerprint` has a shortcut for replays. If they disagree, a check reports changed arguments for
unchanged code, or a restored run repeats a step with another idempotency key.
"""

from __future__ import annotations

import datetime
import functools
import itertools
import re
import struct
import typing
from collections.abc import Mapping, MutableMapping
from types import FunctionType
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, TypeVar

import msgspec

from zactor.stateful.introspection.step_functions import LAMBDA, RealCall, RealFunction
from zactor.stateful.workflows.former_runs import former_key_mark, former_names, key_format_of_script, path_in_module
from zactor.stateful.workflows.history import (
    ASK,
    KEYS_BY_CALL,
    RECEIVE,
    STARTED,
    STEP,
    RunCommand,
    RunTurn,
    find_command,
    key_prefix,
    set_result_type,
    spell_out_functions,
)
from zactor.stateful.workflows.python_marks import PythonMarks, portable_path
from zactor.stateful.workflows.result_types import ResultType, answer_type_of, plain_result_type, result_type_of
from zactor.stateful.workflows.surroundings import RunSurroundings
from zactor.stored_names import stored_name, stored_path_of
from zactor.system.checksum import crc32c
from zactor.values.secrets.secret import MARK
from zactor.values.storing.fingerprints import digest_of_argument, has_digest
from zactor.values.storing.renames import aliases_of
from zactor.values.wire.plain import PLAIN, encode

if TYPE_CHECKING:
    from zactor.stateful.workflows.workflow import Workflow

T = TypeVar("T")

ARGUMENTS_MAX = 16
"""Arguments of a call that get one digest each. All further arguments share a last digest."""

AGENT_MODULE = "pydantic_ai"
"""The module by which a history names the steps of an AI agent. Users do not write those functions."""

YEAR_S = 366 * 86_400

_CAPTURED_SEED = 1000
"""The seed for the digest of a wrapper's first captured value. An argument's seed is the position."""

_PLAIN_ANSWERS = (None, *PLAIN)
_DIGESTS = [struct.Struct(f"<{count}I") for count in range(ARGUMENTS_MAX + 2)]
_POSITIONS = range(ARGUMENTS_MAX)
_TIME_CLASSES = frozenset((int, float, datetime.datetime))
_SECRET_MARK = MARK.encode()[0]


class WithNewArguments(NamedTuple):
    """The function of a step, or a message, that `new_arguments` has marked."""

    subject: Any


def new_arguments(subject: T) -> T:
    """Mark a step whose arguments you have changed, so that you can deploy while older workflow runs are unfinished.

        receipt = await self.step(new_arguments(charge), order.cents + fee)

    Each run stores a fingerprint (a hash) of the arguments of its steps. Each replay compares these fingerprints.
    If an argument has changed, a deploy refuses the code, and any other replay parks the run. `new_arguments` turns off
    this check for one step:

    - If a run has finished the step, it continues with the result that it got with the old arguments.
    - If the step is unfinished, its next attempt gets the new arguments, and the same idempotency key as before.

    To mark a changed message, write `self.ask(target, new_arguments(Reserve(count=2)))`. This also works in `tell` and
    `publish`.

    After you have deployed, run `zactor state upgrade` to update the stored fingerprints. Then remove the wrapper.

    Besides the ordinary arguments, the check compares the `self` of a bound method, and the values that a `partial`, a
    lambda or a closure has captured.

    The check ignores the following, so you can change them without `new_arguments`:

    - The body of a `def`, the defaults of its parameters, and the settings that it reads.
    - The content of a generator.
    - The content of a global object. Only its name is compared.
    - A `Secret`. Its plain text from `reveal()` is ignored, too, if the secret is a setting or is stored in the run's
      history.
    - An argument that differs in each replay, such as `time.time()`. zactor finds these by replaying the run again with
      a different `time.time()`.

    A slowly changing value, such as `datetime.now().date()`, is not ignored, so it would park the run on the next
    day. Compute such a value from `self.wall_ns()` instead.

    If an argument is an object such as an API client, and is not a global, the check compares two things:

    - Where the object is stored, such as `clients["eu"]`. If zactor finds no such place, it compares the object's
      class.
    - The strings and ids that its constructor got, so `Deployer("eu")` differs from `Deployer("us")`. This works only
      if the constructor stores each value in an attribute with the parameter's name, as in `self.region = region`.
      Names like `api_key` or `password` are ignored.

    If two clients are alike in both respects, the check does not notice when you swap them. To make it notice, give the
    step a further argument, such as the region.
    """
    return typing.cast("T", subject if subject.__class__ is WithNewArguments else WithNewArguments(subject))


class Call(msgspec.Struct, gc=False):
    """The subject of a command: a function with arguments, a message, or the classes of signals."""

    subject: Any
    values: tuple[Any, ...] = ()
    named: dict[str, Any] = {}
    has_new_arguments: bool = False


def call_of(subject: Any, values: tuple[Any, ...] = (), named: dict[str, Any] | None = None) -> Call:
    """Return a call whose subject is without the mark of `new_arguments`."""
    if subject.__class__ is WithNewArguments:
        return Call(subject.subject, values, named or {}, has_new_arguments=True)
    return Call(subject, values, named or {})


class ChangedArguments(NamedTuple):
    """A command with other arguments than in the history. `digests` has the new digests, by position.

    `is_unmarked`: the step is a lambda, and the history does not say which Python has compiled it.
    """

    old: RunCommand
    new: RunCommand
    digests: dict[int, int | None]
    is_unmarked: bool = False


class ChangedResult(NamedTuple):
    """A step or an ask that declares another type of result than in the history."""

    command: RunCommand
    declared: ResultType


class ExecutionPlan(msgspec.Struct, frozen=True):
    """Says what an execution is made for: to run, to compare arguments, or to rewrite the fingerprints."""

    purpose: Literal["run", "check", "rewrite"] = "run"
    changed_before: Mapping[int, ChangedArguments] = {}  # what the first of two checks has found
    is_for_queries: bool = False  # no turn may follow on the replay
    key_format: int = KEYS_BY_CALL  # for a history that is still empty


TO_RUN = ExecutionPlan()


class RunCalls:
    """The calls of one execution.

    Each replay leaves `changed_results`, and a check also `changed_arguments`, by the numbers of the commands. The
    purpose "rewrite" leaves the turns in `rewritten`. Only this class writes these.
    """

    def __init__(self, workflow: Workflow, address: str, nonce: str, plan: ExecutionPlan = TO_RUN) -> None:
        self._address = address
        self._nonce = key_prefix(nonce)
        self._now_ns = 0
        self._origin_mark = 0
        self._around = RunSurroundings(workflow)
        self._module = workflow.__class__.__module__
        self.pythons = PythonMarks()
        self._key_format = plan.key_format
        self.purpose = plan.purpose
        self.changed_arguments: dict[int, ChangedArguments] = {}
        self._changed_before = plan.changed_before
        self.changed_results: dict[int, ChangedResult] = {}
        self.rewritten: list[RunTurn] = []

    @property
    def secrets(self) -> list[str]:
        """The texts of the secrets in the settings and in the history so far."""
        return self._around.secrets

    def begin_turn(self, turn: RunTurn, *, is_live: bool) -> None:
        """Read the time and the secrets of a turn. The first turn also fixes the format of the idempotency keys."""
        self._now_ns = turn.at_ns
        if _SECRET_MARK in turn.body:
            self._around.note_secrets_in(turn.body)
        if len(turn.commands) > 1:
            spell_out_functions(turn.commands)
        if self.purpose == "rewrite":
            self.rewritten.append(turn)
        if turn.event != STARTED:
            return
        origin = origin_of(self._address)
        if is_live:
            turn.origin = origin
            turn.key_format = self._key_format
        self._key_format = turn.key_format
        # A run that was restored under another key is another run, and so are its steps.
        self._origin_mark = 0 if turn.origin is None else turn.origin ^ origin

    def identify(self, command: RunCommand, call: Call, number: int, recorded: RunCommand | None) -> str:
        """Complete `command` from `call`. Return the idempotency key of a step or an ask, and "" for other commands.

        For a new command, `recorded` is None. `command` then gets the values that the history will store: the function,
        the fingerprint, the key mark and the result type, as far as its sort has them.

        In a replay, `recorded` is the history's command with this `number`, and supplies the key mark. It is changed in
        place: a former name becomes the present name, and a missing result type is filled in. A different call raises
        nothing here, since `Execution` compares the two commands afterwards. `purpose` decides about the arguments:

        - "run" ignores them. That is for a further trial of a history that was compared already.
        - "check" adds their differences to `changed_arguments`.
        - "rewrite" overwrites `recorded.arguments` with the present fingerprint.
        """
        sort = command.sort
        if recorded is None and call.subject.__class__ is FunctionType and self._fill_in_plain(command, call):
            assert command.key_mark is not None
            return f"{self._nonce}{command.key_mark ^ self._origin_mark:08x}{number:04x}"
        if recorded is not None and recorded.sort != sort:
            recorded = None
        if sort == RECEIVE:
            if recorded is not None and recorded.name != command.name and _were_named(call.subject, recorded.name):
                recorded.name = command.name
            return ""
        real = None
        if sort == STEP:
            real = RealCall(call.subject, call.values, call.named)
            if real.lambdas and (recorded is None or self.purpose == "rewrite"):
                self.pythons.note_lambdas(number, real)
            command.function = real.path.removesuffix(command.name) if real.last_name == command.name else real.path
        elif sort == ASK and call.subject.__class__.answer not in _PLAIN_ANSWERS:  # for `ask_class_of`
            command.function = stored_path_of(call.subject.__class__)
        if recorded is None:
            arguments = _arguments_of(call, real)
            command.arguments = self._digests(arguments)
            if real is not None:
                command.key_mark = self._new_key_mark(real, arguments, command.arguments)
            if sort <= ASK:  # a step or an ask
                command.result_type = _result_type(call, real).checksum
            recorded = command
        else:
            is_same = recorded.name == command.name and recorded.function == command.function
            # `_take_as_changed` renames `recorded` in place, so that `Execution` finds the two commands equal.
            if is_same or self._take_as_changed(command, call, real, recorded):
                if self.purpose != "run":
                    self._look_at_arguments(command, call, real, number, recorded)
                if sort <= ASK:
                    self._look_at_result_type(_result_type(call, real), number, recorded)
        if sort > ASK:
            return ""
        mark = crc32c(recorded.name.encode()) if recorded.key_mark is None else recorded.key_mark
        return f"{self._nonce}{mark ^ self._origin_mark:08x}{number:04x}"  # `without_mark` and `ask_class_of` read this

    def accept_result(self, history: MutableMapping[int, bytes], number: int) -> None:
        """Give a command the present type of its result, since the present code has made that result."""
        if (changed := self.changed_results.pop(number, None)) is not None:
            set_result_type(history, number, changed.declared.checksum)

    def _take_as_changed(self, command: RunCommand, call: Call, real: RealCall | None, recorded: RunCommand) -> bool:
        """Return whether a command is `recorded` under a former name, or as a script has stored it."""
        if _take_as_renamed(command, call, real, recorded):
            return True
        if (path := path_in_module(recorded.function, self._module)) is None:
            return False
        self._key_format = key_format_of_script(self._key_format)
        if self.rewritten:
            self.rewritten[0].key_format = self._key_format
        recorded.function = path
        return _take_as_renamed(command, call, real, recorded)

    def _fill_in_plain(self, command: RunCommand, call: Call) -> bool:
        """Fill in a new step as `identify` would, but faster. Return False for a wrapper, a keyword or a time."""
        function = call.subject
        if call.named or function.__dict__ or self._around.secrets or self._key_format != KEYS_BY_CALL:
            return False
        module, name = stored_name(function.__module__ or "builtins", function.__qualname__)
        if name != command.name or command.name == LAMBDA or len(call.values) > ARGUMENTS_MAX:
            return False
        fingerprint = b""
        for position, value in enumerate(call.values):
            kind = value.__class__
            if (kind is str and value.isascii()) or (kind is int and -YEAR_S <= value <= YEAR_S):
                digest = crc32c(encode(value), position)
            elif kind in _TIME_CLASSES and self._is_time(value):
                return False
            else:
                digest = digest_of_argument(value, position, self._around)
            fingerprint += digest.to_bytes(4, "little")
        command.function = f"{module}."
        command.arguments = fingerprint
        command.result_type = plain_result_type(function).checksum
        # This must equal the mark of `_new_key_mark`, since a restored run may repeat the step by either way.
        command.key_mark = crc32c(f"{self._address} {command.function}{command.name}".encode() + fingerprint)
        return True

    def _fingerprint(self, call: Call, real: RealCall | None) -> bytes:
        """Return the digests of all arguments, of four bytes each."""
        if real is not None and not (real.named or real.captured or self._around.secrets):  # the fast path
            values = real.values
            if not values:
                return b""
            if PLAIN.issuperset(map(type, values)):
                try:
                    return _DIGESTS[len(values)].pack(*map(crc32c, map(encode, values), _POSITIONS))
                except (IndexError, struct.error, OverflowError, UnicodeEncodeError):
                    pass  # too many, too large, or no valid text
        return self._digests(_arguments_of(call, real))

    def _digests(self, arguments: list[tuple[int, Any]]) -> bytes:
        digests = [digest_of_argument(value, seed, self._around) for seed, value in arguments]
        return _DIGESTS[len(digests)].pack(*digests)

    def _look_at_arguments(
        self, command: RunCommand, call: Call, real: RealCall | None, number: int, recorded: RunCommand
    ) -> None:
        if self.purpose == "rewrite":
            recorded.arguments = self._fingerprint(call, real)
        elif recorded.arguments is not None and not call.has_new_arguments:
            fingerprint = self._fingerprint(call, real)
            if fingerprint == recorded.arguments and (real is None or not real.lambdas):
                return
            old = _digests_in(recorded.arguments)
            arguments = _arguments_of(call, real)
            differing = self._differing(arguments, old, _digests_in(fingerprint), number)
            is_unmarked = False
            if real is not None and real.lambdas:
                had = functools.partial(self._had_digest, arguments, old)
                self.pythons.correct(differing, number, real, [value for _, value in arguments], had)
                is_unmarked = self.pythons.may_be_of_another(number)
            if differing:
                self.changed_arguments[number] = ChangedArguments(recorded, command, differing, is_unmarked)

    def _had_digest(self, arguments: list[tuple[int, Any]], old: list[int], value: Any, position: int) -> bool:
        seed, _ = arguments[position]
        return digest_of_argument(value, seed, self._around) == old[position]

    def _look_at_result_type(self, declared: ResultType, number: int, recorded: RunCommand) -> None:
        if recorded.result_type is None:  # an older entry, which a rewrite stores with the type of today
            recorded.result_type = declared.checksum
        elif recorded.result_type != declared.checksum:
            self.changed_results[number] = ChangedResult(recorded, declared)

    def _differing(
        self, arguments: list[tuple[int, Any]], old: list[int], new: list[int], number: int
    ) -> dict[int, int | None]:
        """Return the digests that no change of a class explains, by position. None: one side has no argument.

        The search for such a change is long. So only the second replay searches, for digests that repeat.
        """
        before = self._changed_before[number].digests if number in self._changed_before else {}
        differing: dict[int, int | None] = {}
        for position, (old_digest, digest) in enumerate(itertools.zip_longest(old, new)):
            if old_digest is None or digest is None:
                differing[position] = None
            elif digest != old_digest:
                seed, value = arguments[position]
                if not has_digest(value, old_digest, seed, self._around, is_thorough=before.get(position) == digest):
                    differing[position] = digest
        return differing

    def _new_key_mark(self, real: RealCall, arguments: list[tuple[int, Any]], fingerprint: bytes) -> int | None:
        """Return the mark of a new step. A restored run repeats the step with the same mark, also after a rename.

        The mark is a checksum of the run's address, the function's path, and the fingerprint without times.
        """
        for position, (_, value) in enumerate(arguments):
            # The same step comes at another time after a restore.
            if value.__class__ in _TIME_CLASSES and self._is_time(value):
                fingerprint = fingerprint[: 4 * position] + bytes(4) + fingerprint[4 * position + 4 :]
        if self._key_format != KEYS_BY_CALL:
            return former_key_mark(self._key_format, real, self._address, self._module, fingerprint)
        former_paths = real.functions[0].former_paths
        return crc32c(f"{self._address} {former_paths[0] if former_paths else real.path}".encode() + fingerprint)

    def _is_time(self, value: Any) -> bool:
        """Return whether an argument is a moment, or a number of seconds or nanoseconds within a year from now."""
        if value.__class__ is datetime.datetime:
            return True
        now_s = self._now_ns // 10**9
        return bool(value > YEAR_S and (abs(value - now_s) < YEAR_S or abs(value - self._now_ns) < YEAR_S * 10**9))


def _result_type(call: Call, real: RealCall | None) -> ResultType:
    return answer_type_of(call.subject.__class__) if real is None else result_type_of(real.outermost)


def _take_as_renamed(command: RunCommand, call: Call, real: RealCall | None, recorded: RunCommand) -> bool:
    """Return whether a command is `recorded` under a former name. If so, give `recorded` the present name."""
    if real is None:
        is_same = recorded.name == command.name or recorded.name in aliases_of(call.subject.__class__)
    elif recorded.function:
        is_same = _had_paths(real.functions, recorded.path)
    else:
        is_same = recorded.name == command.name or recorded.name in former_names(real)
    if is_same:
        if recorded.name != command.name and recorded.key_mark is None and command.sort <= ASK:
            recorded.key_mark = crc32c(recorded.name.encode())
        recorded.name = command.name
        recorded.function = command.function
    return is_same


def _digests_in(fingerprint: bytes) -> list[int]:
    return [digest for (digest,) in _DIGESTS[1].iter_unpack(fingerprint)]


def without_mark(key: str) -> tuple[str, str]:
    """Return the nonce and the number in an idempotency key. The mark between them depends on the arguments."""
    return key[:20], key[28:]


def ask_class_of(history: Mapping[int, bytes], key: str) -> str:
    """Return `module:name` of the message of the ask with an idempotency key, or "" if its answer is plain."""
    number = key[-4:]
    found = find_command(history, int(number, 16)) if re.fullmatch("[0-9a-f]+", number) else None
    if found is None:
        return ""
    _, turn, command = found
    spell_out_functions(turn.commands)
    return command.function


def origin_of(address: str) -> int:
    """Return the checksum of the key of a run. The node's name is left out, since a node may be renamed."""
    return crc32c(address.partition(":")[2].encode())


def _arguments_of(call: Call, real: RealCall | None) -> list[tuple[int, Any]]:
    """Return each argument with the seed for the digest. An argument has the same seed by name as by position."""
    if real is None:
        return [(0, call.subject)]
    arguments = list(enumerate(real.values))
    if real.named:
        parameters = real.functions[0].parameters
        seeds = {name: parameters.index(name) if name in parameters else crc32c(name.encode()) for name in real.named}
        arguments += [(seeds[name], real.named[name]) for name in sorted(seeds, key=seeds.__getitem__)]
    if real.captured:
        arguments += enumerate(real.captured, _CAPTURED_SEED)
    if len(arguments) > ARGUMENTS_MAX:
        arguments[ARGUMENTS_MAX:] = [(ARGUMENTS_MAX, arguments[ARGUMENTS_MAX:])]
    return arguments


def _had_paths(functions: list[RealFunction], recorded: str) -> bool:
    """Return whether the history names exactly the given functions, by present or former paths."""
    old_paths = set(map(portable_path, recorded.split("+")))
    names = [set(map(portable_path, (each.path, *each.former_paths))) for each in functions]
    return all(each & old_paths for each in names) and old_paths <= set().union(*names)


def _were_named(kinds: tuple[type, ...], recorded: str) -> bool:
    """Return whether the history names exactly the given classes of signals, by present or former names."""
    old_names = set(recorded.split(" | "))
    names = [{each.__name__, *aliases_of(each)} for each in kinds]
    return all(each & old_names for each in names) and old_names <= set().union(*names)
