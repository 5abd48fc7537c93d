"""No form of a secret reaches a log, wherever it stands in an event."""

from __future__ import annotations

from collections import ChainMap, UserDict
from urllib.parse import quote, quote_plus

import msgspec
import pydantic
import pytest

from zactor.values.secrets import masking
from zactor.values.secrets.secret import BLANK, MARK, Secret

PASSWORD = "pa/ss \"wo\\rd'ä"


@pytest.fixture(autouse=True)
def no_secret_is_known(monkeypatch: pytest.MonkeyPatch) -> None:
    """A process remembers its secrets for ever, so each test gets a memory of its own."""
    for name, empty in (("_of_settings", {}), ("_revealed", {}), ("forms", [MARK])):
        monkeypatch.setattr(masking.known, name, empty)


class Token(pydantic.BaseModel):
    token: pydantic.SecretBytes


class Login(msgspec.Struct):
    password: Secret


def logged(**fields: object) -> dict[str, object]:
    return msgspec.json.decode(masking.masked_line(msgspec.json.encode(fields)))


@pytest.mark.parametrize(
    "form", [PASSWORD, repr(PASSWORD)[1:-1], quote(PASSWORD), quote(PASSWORD, safe=""), quote_plus(PASSWORD)]
)
def test_a_secret_is_masked_in_each_form_and_at_any_depth(form: str) -> None:
    masking.hide(PASSWORD)

    assert logged(text=f"a {form} b {form}", deep=[{form: [form, 1]}]) == {
        "text": f"a {BLANK} b {BLANK}",
        "deep": [{BLANK: [BLANK, 1]}],
    }


def test_a_secret_that_contains_another_is_masked_whole_and_the_name_of_a_node_stays() -> None:
    for secret in ("shop", "shop-password", "abc"):
        masking.hide(secret)

    assert logged(node="shop", text="shop-password shop abc") == {"node": "shop", "text": f"{BLANK} {BLANK} abc"}


def test_secrets_of_settings_stay_and_of_revealed_ones_only_the_oldest_is_forgotten() -> None:
    masking.hide_settings(
        {"a": Token(token=b"four"), "b": [{"c": (Login(Secret("nested")),)}], "d": "plain", "e": Secret("pla")}
    )
    revealed = [f"token-{number:03}" for number in range(masking.REVEALED_MAX + 1)]

    for secret in revealed:
        masking.hide(secret)

    words = masking.masked_text(" ".join(["four", "nested", "plain", *revealed])).split()
    assert [word for word in words if word != BLANK] == ["plain", revealed[0]]


@pytest.mark.parametrize("kind", [UserDict, ChainMap])
def test_a_secret_is_found_in_the_other_mappings_of_python(kind: type) -> None:
    masking.hide_settings({"logins": kind({"ada": Secret("hunter2")})})

    assert masking.masked_text("a hunter2") == f"a {BLANK}"


def test_a_marked_secret_is_masked_although_none_is_known() -> None:
    assert logged(text=f"a {MARK}abcd. b") == {"text": f"a {BLANK} b"}
