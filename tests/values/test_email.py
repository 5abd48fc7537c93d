"""pydantic's `EmailStr` is validated when a model is made, and never again."""

from __future__ import annotations

from pydantic import EmailStr, create_model, networks

from zactor.values.types import models


def test_an_email_travels_without_its_validator(monkeypatch):
    validated = []
    monkeypatch.setattr(networks, "import_email_validator", lambda: None)  # the tests do not have that package
    monkeypatch.setattr(networks, "validate_email", lambda text: validated.append(text) or ("", text))
    kind = create_model("Profile", email=(EmailStr, ...), others=(list[EmailStr], ...), work=(EmailStr | None, ...))
    profile = kind(email="a@example.org", others=["b@example.org"], work="c@example.org")
    assert len(validated) == 3

    assert models.from_dump(kind, *models.exact_dump(profile)) == profile
    assert models.is_shown_by_fields(profile)
    assert len(validated) == 3
