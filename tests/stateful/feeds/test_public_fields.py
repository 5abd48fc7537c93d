"""A reader without the classes, such as a browser, sees of an item just what it would see of an answer."""

from __future__ import annotations

from dataclasses import dataclass

import msgspec
import pydantic
import pytest

from tests.stateful.feeds.kinds import Say
from zactor.kernel.contracts.outputs import rendered
from zactor.stateful.feeds.messages import FeedItem, stored_item
from zactor.values.storing.changes import Migration
from zactor.values.storing.stored import dumps_for_readers


class Named(pydantic.BaseModel):
    first_name: str = pydantic.Field("Ada", alias="firstName")


class User(Named):
    password: str = pydantic.Field("hush", exclude=True)
    _session: str = pydantic.PrivateAttr("hush")

    @pydantic.computed_field(alias="nameLength")
    def length(self) -> int:
        return len(self.first_name)


class Admin(Named):
    level: str = "hush"


class Team(pydantic.BaseModel):
    lead: Named = Named()
    users: list[User] = []


class Login(pydantic.BaseModel):
    user: User = User()
    key: pydantic.SecretStr = pydantic.Field(pydantic.SecretStr("hush"), serialization_alias="apiKey")


class Summary(User):
    @pydantic.model_serializer
    def _dump(self) -> dict[str, str]:
        return {"initial": self.first_name[0]}


class Users(pydantic.RootModel[dict[str, User]]):
    pass


class Event(msgspec.Struct, rename="camel", tag=True):
    user_id: int = 1
    note: str | msgspec.UnsetType = msgspec.UNSET


@dataclass
class Cached:
    user: User

    def __post_init__(self) -> None:
        self._cache = "hush"


MODELS = [Named(), User(), Team(), Team(lead=Admin(), users=[User()]), Login(), Summary(), Users({"a": User()})]


@pytest.mark.parametrize("value", [*MODELS, Event(), Cached(User()), Say(items=[1]), {"users": [User()]}])
def test_an_item_shows_the_fields_of_an_answer_and_keeps_all_others(value):
    item = FeedItem(1, "item", stored_item(value))

    assert rendered(item.plain()) == rendered(value)
    assert "hush" not in str(rendered(item.plain()))
    assert item.value() == value
    assert dumps_for_readers(Migration({}, "", is_upgrade=False).read(item.body)) == item.body
