"""After a deploy, an approved call gets the arguments for which the person was asked, or its tool does not run."""

import dataclasses
import datetime
import enum
import uuid
from decimal import Decimal
from typing import Annotated, Any

import pytest
from pydantic import AfterValidator, AliasChoices, AnyUrl, BaseModel, ConfigDict, Field, SecretStr, create_model

from zactor.stateful.workflows.messages import ResumeRun
from zactor.workflows.agents import tool_steps

pytestmark = pytest.mark.costly

Cents = Annotated[int, AfterValidator(lambda euros: euros * 100)]
Level = enum.Enum("Level", {"LOW": 1, "HIGH": 2})
Renumbered = enum.Enum("Level", {"LOW": 2, "HIGH": 1})


def taking(kind, default):
    def refund(order: int, value: kind = default) -> str:
        return repr(value)

    return refund


def line(**fields):
    return create_model("Line", __config__=ConfigDict(populate_by_name=True), **fields)


def with_line(**fields):
    return taking(line(**fields) | None, None)


def with_model_default(fee, **options):
    kind = line(fee=(int, Field(0, **options)))
    return taking(kind, kind(fee=fee))


def renamed(order: int, preview: bool = False) -> str:
    return repr(preview)


def with_new_parameter(order: int, value: int = 1, note: str = "") -> str:
    return repr(value)


def agent_with(ai, talks, function, arguments):
    tool = ai.Tool(function, name="refund", requires_approval=True)
    return talks.agent({"refund": {"order": 1, **arguments}}, "{}", tools=[tool])


def approve_after_deploy(ai, talks, old, new, arguments):
    talks.begin(agent_with(ai, talks, old, arguments))
    needed = next(talks.approvals())
    talks.deploy(agent_with(ai, talks, new, arguments))
    talks.approve_after_crash(needed)
    return needed


KEPT = {
    "number or truth": (taking(int | bool, 1), taking(int | bool, default=True), {}, "1"),
    "decimal": (taking(Decimal, Decimal("1.10")), taking(Decimal, Decimal(9)), {}, "Decimal('1.10')"),
    "enum": (taking(Level, Level.LOW), taking(Level, Level.HIGH), {}, "<Level.LOW: 1>"),
    "model": (with_model_default(1), with_model_default(2), {}, "Line(fee=1)"),
    "validator as before": (taking(Cents, 500), taking(Cents, 700), {"value": 5}, "500"),
    "new parameter": (taking(int, 1), with_new_parameter, {}, "1"),
}

REFUSED = {
    "new validator": (taking(int, 1), taking(Cents, 1), {"value": 500}, "value"),
    "validated default": (taking(Cents, 500), taking(Cents, 700), {}, "value"),
    "renamed parameter": (taking(bool, default=True), renamed, {}, "value"),
    "removed parameter": (taking(bool, default=True), lambda order: "", {}, "value"),
    "renamed field": (with_line(fee=(int, 1)), with_line(cents=(int, 1)), {"value": {"fee": 5}}, "value.fee"),
    "removed secret": (taking(SecretStr | None, SecretStr("k1")), taking(SecretStr | None, None), {}, "value"),
    "renumbered enum": (taking(Level, Level.LOW), taking(Renumbered, Renumbered.LOW), {}, "value"),
    "untyped decimal": (taking(Any, Decimal(1)), taking(Any, Decimal(2)), {}, "value"),
    "excluded field": (with_model_default(1, exclude=True), with_model_default(2, exclude=True), {}, "value.fee"),
    "other address": (
        taking(AnyUrl, None),
        taking(Annotated[AnyUrl, AfterValidator(lambda _: AnyUrl("https://b.test"))], None),
        {"value": "https://a.test"},
        "value",
    ),
}


@pytest.mark.parametrize("case", KEPT)
def test_a_call_keeps_its_value_where_that_is_exact(ai, talks, case):
    old, new, arguments, result = KEPT[case]
    approve_after_deploy(ai, talks, old, new, arguments)

    assert talks.replayed_result() == result


@pytest.mark.parametrize("case", REFUSED)
def test_a_call_that_would_get_other_arguments_parks_its_run(ai, talks, case):
    talks.stage.allow_failures("UserError", "runs")
    old, new, arguments, path = REFUSED[case]
    approve_after_deploy(ai, talks, old, new, arguments)
    status = talks.until_answered()

    assert status.status == "parked"
    assert f"the tool refund was not called, since it would get other arguments than were approved ({path})" in (
        status.error
    )


@pytest.mark.parametrize("names", [{"alias": "feeCents"}, {"validation_alias": AliasChoices("feeCents", "fee")}])
def test_a_field_under_its_second_name_gets_no_default(ai, talks, names):
    old, new = (with_line(fee=(int, Field(default, **names))) for default in (100, 999))
    needed = approve_after_deploy(ai, talks, old, new, {"value": {"fee": 5}})

    assert needed.arguments == {"order": 1, "value": {"fee": 5}}
    assert talks.replayed_result() == "Line(fee=5)"


@pytest.mark.parametrize(("way", "result"), [("old tool", "500"), ("new_arguments", "700")])
def test_a_parked_call_runs_after_a_retry(ai, talks, way, result):
    async def accept(_workflow):
        with tool_steps("refund", new_arguments=True):
            return (await agent_with(ai, talks, taking(Cents, 700), {}).run("Hello")).output

    talks.stage.allow_failures("UserError", "runs")
    approve_after_deploy(ai, talks, taking(Cents, 500), taking(Cents, 700), {})
    assert talks.until_answered().status == "parked"
    talks.deploy(agent_with(ai, talks, taking(Cents, 500), {}) if way == "old tool" else accept)
    assert not talks.objection()
    talks.shards.crash()
    talks.stage.ask("runs:1", ResumeRun())

    assert talks.replayed_result() == result


def test_a_call_that_has_ended_keeps_its_result_under_a_new_validator(ai, talks):
    approve_after_deploy(ai, talks, taking(int, 1), taking(int, 1), {"value": 500})
    talks.until_answered()
    talks.deploy(agent_with(ai, talks, taking(Cents, 1), {"value": 500}))

    assert not talks.objection()
    assert talks.replayed_result() == "500"


def test_a_secret_may_change_and_is_not_stored(ai, talks):
    def with_key(text):
        secret = SecretStr(text)

        def refund(order: int, key: SecretStr = secret) -> int:
            return len(key.get_secret_value())

        return refund

    approve_after_deploy(ai, talks, with_key("hunter2"), with_key("hunter2-rotated"), {})
    talks.until_answered()

    assert b"hunter2" not in b"".join(talks.stored_run().history)
    assert talks.replayed_result() == "15"


@pytest.mark.parametrize("is_alone", [False, True])
def test_values_of_factories_do_not_hold_up_a_call(ai, talks, is_alone):
    def on_day(number):
        def today():
            return datetime.date(2030, 1, number)

        @dataclasses.dataclass
        class Note:
            day: datetime.date = dataclasses.field(default_factory=today)

        class Line(BaseModel):
            note: Note
            day: datetime.date = Field(default_factory=today, alias="onDay")
            tag: Annotated[str, AfterValidator(lambda text: f"{text}{uuid.uuid4()}")]

        def alone(line: Line) -> int:
            return line.day.day

        def among_others(order: int, line: Line, day: Annotated[datetime.date, Field(default_factory=today)]) -> int:
            return day.day

        sent = {"note": {}, "tag": "a"}
        tool = ai.Tool(alone if is_alone else among_others, name="refund", requires_approval=True)
        return talks.agent({"refund": sent if is_alone else {"order": 1, "line": sent}}, "{}", tools=[tool])

    talks.begin(on_day(1))
    needed = next(talks.approvals())
    talks.deploy(on_day(2))
    talks.approve_after_crash(needed)

    assert talks.replayed_result() == "2"


@pytest.mark.parametrize(("default", "status"), [(None, "running"), (5, "parked")])
def test_a_history_without_digests_compares_the_shown_defaults(ai, talks, monkeypatch, default, status):
    talks.stage.allow_failures("UserError", "runs")
    from zactor.stateful.workflows.agents import steps

    def older_step(name, work, *more):
        async def give():
            return (await work())["shown"]

        return steps.make_step(name, give, *more)

    with monkeypatch.context() as older:
        older.setattr("zactor.stateful.workflows.agents.call_records.make_step", older_step)
        talks.begin(agent_with(ai, talks, taking(int | None, None), {}))
        needed = next(talks.approvals())
    talks.deploy(agent_with(ai, talks, taking(int | None, default), {}))
    talks.approve_after_crash(needed)

    assert talks.until_answered().status == status
