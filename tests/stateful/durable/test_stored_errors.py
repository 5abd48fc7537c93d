"""A stored exception keeps all that can be stored, and follows the changes of its class. Pure."""

from __future__ import annotations

import dataclasses
import io
import subprocess
import sys
import urllib.error
from abc import ABC
from types import ModuleType, SimpleNamespace

import httpx
import pytest
import requests
from botocore.errorfactory import BaseClientExceptions, ClientError

from zactor import Refused, RetryAfter
from zactor.kernel.versions import read_body
from zactor.stateful.durable import library_errors, stored_errors
from zactor.stateful.durable.durable_asks import AskAnswered, failure_of
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.kept_conversion import converted
from zactor.stateful.durable.stored_errors import DEPTH_MAX, class_at, error_from, error_text, stored_error
from zactor.values.storing.changes import Migration


class Locked(Refused):
    pass


class Barred(Refused):
    pass


HELD = {"near": [type("Near", (KeyError,), {})], "far": [[type("Far", (ABC, KeyError), {})]], "other": int}
Denied = type("Denied", (urllib.error.HTTPError,), {})


def with_parts(error: BaseException, **parts: object) -> BaseException:
    for name, value in parts.items():
        setattr(error, name, value)
    return error


def again(error: BaseException, **parts: object) -> BaseException:
    return error_from(stored_error(with_parts(error, **parts)))


def test_each_part_is_kept_cut_or_left_out_by_itself():
    most = 64 << 10
    long = "x" * most
    found = again(KeyError(7, print), texts=[long, (long + "x",)], raw=bytes(most + 1), file=sys, inner=OSError(2, ""))
    assert (type(found.inner), hasattr(found, "file"), str(found)) == (FileNotFoundError, False, f"(7, {print})")
    assert (found.args, found.texts, found.raw) == ((7, str(print)), [long, (long + "…",)], bytes(most))
    assert again(OSError(2, "gone", "a.txt")).filename == "a.txt"
    older = stored_errors.StoredError([("builtins", "OSError")], "no", [b""], {}, "").encoded()
    assert error_from(stored_errors.migrated_error(older, Migration({}, "", is_upgrade=False))).args == ("no",)
    assert [error_text(stored_error(each)) for each in (OSError(), OSError("no"))] == ["OSError", "OSError: no"]


def test_a_chain_of_causes_ends_at_its_limit_and_a_group_never_contains_itself():
    error = None
    for _ in range(DEPTH_MAX + 5):
        error = with_parts(KeyError(), __cause__=error)
    chain = [again(error)]
    while chain[-1].__cause__:
        chain.append(chain[-1].__cause__)
    assert len(chain) == DEPTH_MAX
    assert repr(again(error, __cause__=ExceptionGroup("all", [error])).__cause__.exceptions) == "(RuntimeError('all'),)"
    for _ in range(DEPTH_MAX + 1):
        error = ExceptionGroup("", [error])
    assert repr(again(error)) == "ExceptionGroup('', [" * DEPTH_MAX + "KeyError()" + "])" * DEPTH_MAX


def test_beyond_all_room_a_group_keeps_the_text_of_one_member_of_each_class(monkeypatch):
    monkeypatch.setattr(stored_errors, "_ROOMS", [stored_errors._ROOMS[-1]._replace(members=1)])
    found = again(ExceptionGroup("all", [KeyError(1), KeyError(2), TypeError(3), TypeError(3)]), code=5)
    assert (repr(found.exceptions), hasattr(found, "code")) == ("(KeyError('1'), TypeError('3'))", False)


def test_a_class_without_a_name_in_its_module_is_found_by_a_short_path_or_by_its_wire_name():
    kinds = [HELD["near"][0], type("Local", (Refused,), {"__module__": "nowhere"}), HELD["far"][0][0]]
    lost = []
    assert [type(error_from(stored_error(kind(), lost))) for kind in kinds] == [*kinds[:2], KeyError]
    assert lost == [("Far", "KeyError")]
    assert stored_errors.classes_of_failure(kinds[1].wire, stored_error(Barred())) == {Barred}
    assert [class_at((__name__, "HELD", key)) for key in ("near", "other", "gone")] == [None] * 3


@pytest.mark.parametrize(("url", "kept"), [("http://ada:pw@shop/a?key=1", "http://shop/a"), (None, "")])
def test_the_objects_of_http_clients_are_kept_without_secrets_also_if_they_are_incomplete(url, kept):
    response = with_parts(requests.Response(), status_code=429, url=url, _content=url and b"slow")
    request = with_parts(requests.PreparedRequest(), url=url)
    error = with_parts(OSError(), __cause__=urllib.error.HTTPError("", 402, "no", None, io.BytesIO(b"pay")))
    error.__cause__.__cause__ = error
    error.__cause__.read()
    library_errors.read_body(error)

    found = again(error, response=response, request=request, bare=httpx.Response(503))
    assert (found.response.url, found.request.url, found.response.content) == (kept, kept, b"slow" if url else b"")
    assert (found.bare.status_code, found.__cause__.read()) == (503, b"pay")
    assert isinstance(again(Denied("", 403, "no", None, None)), Denied)
    with pytest.raises(LookupError):
        library_errors.from_library_part(("headers", "builtins", "list", []))


def test_the_parts_of_aiohttp_and_stripe_are_kept_without_secrets_and_only_whole(monkeypatch):
    request, json_text = dataclasses.make_dataclass("RequestInfo", ["url", "method"]), type("ErrorObject", (str,), {})
    monkeypatch.setitem(sys.modules, "aiohttp", SimpleNamespace(RequestInfo=request))
    monkeypatch.setitem(sys.modules, "stripe", SimpleNamespace(ErrorObject=json_text))
    parts = [library_errors.library_part(each, 2) for each in (request("/a?k", "GET"), *map(json_text, ("{}", "{ }")))]
    assert parts == [("aiohttp.RequestInfo", "GET", "/a"), ("stripe.ErrorObject", "{}"), None]


def test_a_class_of_botocore_is_caught_only_by_its_own_service_also_before_that_has_a_client():
    def service(name: str, error: str = "Gone") -> type:
        return type(name, (BaseClientExceptions,), {error: type(error, (ClientError,), {"__module__": path[0]})})

    path = ("botocore.errorfactory", "Mail", "Gone")
    others = service("Post"), service("Mail", "Other")
    kind = class_at(path)
    assert kind.__bases__ == (ClientError,)
    own, _ = service("Mail"), service("Mail", "Other")
    assert [issubclass(kind, each.Gone) for each in (own, others[0])] == [True, False]
    assert [stored_errors.path_to(each({}, "Send")) for each in (kind, own.Gone)] == [path] * 2


@pytest.mark.parametrize("has_cause", [False, True])
def test_a_refusal_in_an_outbox_follows_its_renamed_class_and_needs_that_class(monkeypatch, has_cause):
    entries = Entries({})
    kept = entries.message(failure_of("key", with_parts(Locked("no"), __cause__=Locked() if has_cause else None)))
    monkeypatch.setitem(globals(), "Locked", Barred)
    found = converted(AskAnswered.wire, kept[1], entries.shapes_of_kept(kept))
    error = read_body(AskAnswered, entries.as_written((kept[0], found.body))).raised()
    assert (type(error), str(error), isinstance(error.__cause__, Barred)) == (Barred, "no", has_cause)
    for other in (None, KeyError):
        monkeypatch.setitem(globals(), "Locked", other)
        with pytest.raises(ValueError, match="the exception Locked is stored"):
            converted(AskAnswered.wire, kept[1], entries.shapes_of_kept(kept))


class Jammed(subprocess.SubprocessError):
    def __str__(self) -> str:
        return self.file.__name__


@pytest.mark.parametrize(("values", "other"), [((), {}), ((5,), {}), ((5,), {"Jammed": int})])
def test_a_text_of_unstored_parts_stays_and_a_class_that_is_gone_becomes_its_nearest_base(monkeypatch, values, other):
    assert str(again(Jammed(), file=ModuleType("x" * 10_001))) == "x" * 10_000 + "…"
    lost = []
    content = stored_error(again(Jammed(*values), file=sys), lost)
    monkeypatch.delitem(globals(), "Jammed")
    globals().update(other)
    content = stored_errors.migrated_error(content, Migration({}, "", is_upgrade=False))
    assert (repr(error_from(content)), lost) == ("SubprocessError('sys')", [])
    assert stored_errors.classes_of_failure("gone.Failure", content) == set()


def test_a_retry_after_shows_its_cause_and_no_long_time():
    error = with_parts(RetryAfter("9" * 60), __context__=OSError("busy"))
    assert str(error) == f"OSError: busy (retry after: {'9' * 60})"
    assert str(with_parts(error, __cause__=KeyError(1), when="9" * 61)) == "KeyError: 1 (retry after: a long str)"
