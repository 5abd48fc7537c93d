"""The error of a step stays what it is: its class, its members, its cause, and what libraries put into it."""

from __future__ import annotations

import asyncio
import contextvars
import io
import random
import urllib.error

import botocore.session
import httpx
import pytest
import urllib3
from pydantic import BaseModel, ValidationError

from tests.stateful.workflows.kinds import Declined, Go, charge, failures
from tests.stateful.workflows.test_reports import after_a_crash
from zactor import Actor, Secret, on
from zactor.stateful.durable.library_errors import read_body
from zactor.stateful.durable.messages import ListAside
from zactor.stateful.durable.stored_errors import error_from, error_text, stored_error
from zactor.values.secrets import masking
from zactor.values.storing.stored import dumps, loads


class ApiError(Exception):
    pass


class Batch(ExceptionGroup):
    def __new__(cls, errors, job):
        return super().__new__(cls, f"job {job}", errors)


class Slotted(Exception):
    __slots__ = ("code",)


class Prices(BaseModel):
    cents: list[int]


def error_class(name):
    class Made(ApiError):
        pass

    return Made


ERRORS = {404: error_class("NotFound"), 409: error_class("Conflict")}


def again(error):
    content = stored_error(error)
    assert len(content) < 900 << 10
    return error_from(content)


def tree(error):
    """Return the classes of an exception, of its members and of its causes."""
    members = [tree(each) for each in getattr(error, "exceptions", ())]
    return type(error), members, error.__cause__ and tree(error.__cause__)


def random_error(rng, depth):
    text = "x" * rng.choice([0, 5, 5, 5, 20_000, 300_000])
    if depth and rng.random() < 0.6:
        members = [random_error(rng, depth - 1) for _ in range(rng.choice([1, 2, 30] if depth == 1 else [1, 2]))]
        error = rng.choice([ExceptionGroup(text, members), Batch(members, 7)])
    else:
        error = rng.choice([KeyError, ApiError, Declined, ConnectionError, ERRORS[409]])(text)
    if depth and rng.random() < 0.3:
        error.__cause__ = random_error(rng, depth - 1)
    return error


@pytest.mark.parametrize("seed", range(25))
def test_size_and_depth_change_no_class(seed):
    error = random_error(random.Random(seed), 5)
    assert tree(again(error)) == tree(error)


@pytest.mark.parametrize("shape", [pytest.param("wide", marks=pytest.mark.extra), "deep"])
def test_a_group_beyond_all_room_still_has_each_class(shape):
    group = ExceptionGroup("all", [*(ValueError(number) for number in range(12_000 * (shape == "wide"))), KeyError()])
    for _ in range(150 * (shape == "deep")):
        group = ExceptionGroup("more", [group, ValueError()])
    assert all(again(group).subgroup(kind) for kind in (KeyError, ValueError))


def test_only_long_texts_are_cut():
    error = ApiError("x" * 10**6, 503)
    vars(error).update({f"field_{number}": number for number in range(40)}, body={"code": 7, "trace": "y" * 10**6})
    found = again(error)
    assert (found.args[1], found.field_39, found.body["code"], found.body["trace"][-2:]) == (503, 39, 7, "y…")


def test_slots_are_kept_and_a_ring_of_causes_ends():
    error = Slotted()
    error.code = 5
    error.__cause__ = ImportError("gone", name="yaml")
    error.__cause__.__cause__ = error
    found = again(error)
    assert (found.code, found.__cause__.name, found.__cause__.__cause__) == (5, "yaml", None)


def test_an_error_of_boto3_is_caught_by_the_class_of_any_session_also_a_later_one():
    def classes(service):
        session = botocore.session.get_session()
        factory = session._get_internal_component("exceptions_factory")
        return factory.create_client_exceptions(session.get_service_model(service))

    first = classes("sts")
    found = again(first.ExpiredTokenException({"Error": {"Code": "ExpiredTokenException"}}, "AssumeRole"))
    assert isinstance(found, first.ExpiredTokenException)
    assert isinstance(found, classes("sts").ExpiredTokenException)
    assert not isinstance(found, first.RegionDisabledException | classes("sso-oidc").ExpiredTokenException)
    assert found.response["Error"]["Code"] == "ExpiredTokenException"
    assert error_text(stored_error(found)).startswith("ExpiredTokenException: An error occurred")


def test_a_class_that_is_not_found_is_its_base_in_each_replay_and_a_warning_says_so(virtual, runs):
    def fail():
        raise error_class("Hidden")("no", 7)

    async def run(self):
        try:
            await self.step(fail)
        except ApiError as error:
            return type(error), error.args

    assert after_a_crash(runs, run) == (ApiError, ("no", 7))
    (warning,) = virtual.logged("error_class_not_found")
    assert (warning["step"], warning["error"], warning["base"]) == ("fail", "error_class.<locals>.Made", "ApiError")


def test_a_run_catches_a_class_from_a_table_and_reads_its_cause(virtual, runs):
    async def run(self):
        try:
            await self.step(charge, 1)
        except ERRORS[409]:
            return "another class"
        except ERRORS[404] as error:
            return repr(error.__cause__)

    virtual.allow_failures("Made", "runs")
    failures.append(ERRORS[404]())
    failures[0].__cause__ = KeyError("tea")
    assert after_a_crash(runs, run) == "KeyError('tea')"
    assert virtual.logged("error_class_not_found") == []


def test_errors_of_http_clients_keep_their_answers_also_as_causes_and_members():
    response = httpx.Response(429, json={"code": "slow"}, request=httpx.Request("GET", "http://ada:pw@shop/?key=1"))
    of_an_sdk = ApiError("too many")
    of_an_sdk.__cause__ = httpx.HTTPStatusError("429", request=response.request, response=response)
    of_an_sdk.headers = urllib3.HTTPHeaderDict({"Retry-After": "3", "Set-Cookie": "id=1"})
    body = io.BufferedReader(io.BytesIO(b"pay"))
    group = ExceptionGroup("two", [of_an_sdk, urllib.error.HTTPError("http://shop", 402, "no", {"X-Id": "7"}, body)])
    read_body(group)

    first, second = again(group).exceptions
    assert (dict(first.headers), first.headers["retry-after"]) == ({"Retry-After": "3"}, "3")
    assert (first.__cause__.response.json(), first.__cause__.request.url) == ({"code": "slow"}, "http://shop/")
    assert (second.code, second.headers["x-id"], second.read()) == (402, "7", b"pay")


def test_a_large_error_of_pydantic_keeps_its_class():
    with pytest.raises(ValidationError) as caught:
        Prices(cents=["x"] * 3000)
    found = again(caught.value)
    assert (type(found), found.errors()[0]["loc"]) == (ValidationError, ("cents", 0))


def test_the_text_of_an_error_has_no_secret(monkeypatch):
    monkeypatch.setattr(masking.known, "forms", ["hunter22"])
    monkeypatch.setattr(Secret, "masked", masking.masked_text)
    error = ApiError("login failed")
    error.__cause__ = OSError("postgres://ada:hunter22@db")
    assert b"hunter22" not in stored_error(error)


class Leaky(Actor, durable=True):
    @on
    def go(self, message: Go) -> None:
        raise ValueError("postgres://ada:hunter22@db")


def test_no_command_shows_the_secret_in_an_error(virtual, runs, monkeypatch):
    async def run(self, go):
        self.tell(self.other, Go())
        await self.step(charge, 1, retries=1, pause_s=0) if go.number else await self.sleep(0)
        raise ValueError("postgres://ada:hunter22@db")

    virtual.allow_failures((ValueError, OSError), "runs")
    virtual.allow_failures(ValueError, "other")
    monkeypatch.setattr(masking.known, "forms", ["hunter22"])
    monkeypatch.setattr(Secret, "masked", masking.masked_text)
    virtual.add("other", Leaky)
    failures[:] = [OSError("postgres://ada:hunter22@db")] * 2
    for number in (0, 1):
        runs.begin(run, str(number), number)
    parked = (*runs.parked(), *virtual.ask("other", ListAside()))
    shown = [runs.status("0").error, runs.status("1").error, virtual.kernel("other").cells["other"].last_error]
    assert [each.endswith("ada:***@db") for each in (*shown, *(one.because for one in parked))] == [True] * 7
    assert b"hunter22" not in b"".join(runs.placement.rows["runs", 0].values())


def test_an_error_from_before_causes_were_kept_is_read_as_it_was():
    classes = [("botocore.errorfactory", "NoSuchKey"), ("builtins", "KeyError"), ("builtins", "LookupError")]
    found = error_from(dumps((classes, "gone", [dumps("other")], {"code": dumps(404)}, "")))
    assert (isinstance(found, KeyError), str(found), found.code) == (True, "gone", 404)
    assert len(loads(stored_error(found))) == 5  # as a process of that version reads it


tenant = contextvars.ContextVar("tenant", default="nobody")


def test_in_a_stage_each_step_has_its_own_context_variables(runs):
    async def run(self, go):
        await self.step(lambda: tenant.set("ada") and None)
        return await self.step(tenant.get)

    assert (runs.finish(run), tenant.get()) == ("nobody", "nobody")


@pytest.mark.parametrize(("is_async", "text"), [(True, "CallCancelled"), (False, "the function raised CancelledError")])
def test_in_a_stage_a_step_that_asyncio_cancels_fails_as_it_does_live(virtual, runs, is_async, text):
    async def fetch(): ...

    def cancelled():
        raise asyncio.CancelledError

    virtual.allow_failures(RuntimeError, "runs")
    virtual.allow_failures("CallCancelled", "runs")
    virtual.stand_ins[fetch] = cancelled
    runs.begin(lambda self, go: self.step(fetch if is_async else cancelled))
    assert text in runs.status().error
