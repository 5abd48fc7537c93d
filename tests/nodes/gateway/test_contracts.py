"""Without processes: schemas, mirrors and classes agree on what is valid; limits of bodies; checks of settings."""

from __future__ import annotations

import json
import random
from dataclasses import make_dataclass
from typing import Annotated, NamedTuple, NotRequired, TypedDict

import jsonschema
import msgpack
import msgspec
import numpy as np
import pytest
from numpy.typing import NDArray

from nodes.gateway.bodies import DEPTH_MAX, bounded_json, check_json, unpacked
from nodes.gateway.errors import GatewayError
from nodes.gateway.mirror import mirror_of
from nodes.gateway.zeromq import protocol
from tests.nodes.gateway.serving import gateway
from zactor import Message, UserError
from zactor.kernel.contracts.inputs import WrongField, accepted
from zactor.kernel.contracts.outputs import rendered
from zactor.kernel.contracts.schemas import Definitions, schema_of
from zactor.message import decoder
from zactor.topology.read import load
from zactor.values.wire.codec import encoded


class Turn(msgspec.Struct, rename="camel"):
    role_name: str
    weight: float = 1.0


class Chat(Message[str]):
    turns: list[Turn]
    limit: int | None = None
    labels: dict[str, list[bool]] = {}  # noqa: RUF012


class Cat(msgspec.Struct, tag=True):
    lives: int


class Dog(msgspec.Struct, tag=True):
    friends: list[Dog] = []


class Point(NamedTuple):
    x: int
    y: int = 0


class Options(TypedDict, total=False):
    at: Point


class Adopt(Message[None]):
    pet: Cat | Dog
    chat: Chat | None = None
    options: Options = {}  # noqa: RUF012
    tags: frozenset[str] = frozenset()


class Embed(Message[None]):
    vector: NDArray[np.float32]


CHAT = {"turns": [{"roleName": "a", "weight": 0.5}], "limit": 3, "labels": {"a": [True]}}
PET = {"type": "Dog", "friends": [{"type": "Dog", "friends": []}]}
ADOPT = {"pet": PET, "chat": CHAT, "options": {"at": [1, 2]}, "tags": ["a"]}


def changed(value, rng):
    """Return a value with one part replaced, removed or added."""
    if not isinstance(value, dict | list) or not value or rng.random() < 0.15:
        return rng.choice([None, True, 7, 2.0, 1.5, "x", [], {}, [1], {"x": 1}])
    copy = value.copy()
    key = rng.choice(list(value) if isinstance(value, dict) else range(len(value)))
    if rng.random() < 0.2:
        del copy[key]
    else:
        copy["other" if isinstance(value, dict) and rng.random() < 0.1 else key] = changed(value[key], rng)
    return copy


@pytest.mark.costly
@pytest.mark.parametrize(("kind", "good", "is_plain"), [(Chat, CHAT, True), (Adopt, ADOPT, False)])
def test_schema_class_and_mirror_agree_on_random_bodies(kind, good, is_plain):
    schema, found_plain = schema_of(kind, "validation")
    validator, rng, verdicts = jsonschema.Draft202012Validator(schema), random.Random(50), []
    assert (found_plain, rendered(accepted(kind, json.dumps(good).encode(), "json"))) == (is_plain, good)
    mirror = mirror_of(schema) if is_plain else None
    for _ in range(300):
        body = changed(good, rng)
        try:
            message = accepted(kind, json.dumps(body).encode(), "json")
        except WrongField:
            message = None
        verdicts.append(message is not None)
        assert validator.is_valid(body) == verdicts[-1], body
        if mirror is not None:
            try:
                mirrored = decoder(kind)(encoded(msgspec.structs.astuple(accepted(mirror, encoded(body), "msgpack"))))
            except WrongField:
                mirrored = None
            assert mirrored == message, body
    assert 30 < sum(verdicts) < 270


def test_an_array_is_nested_lists():
    message = accepted(Embed, b'{"vector": [[1, 2.5]]}', "json")

    assert (message.vector.dtype, rendered(message)) == (np.float32, {"vector": [[1.0, 2.5]]})
    with pytest.raises(WrongField):
        accepted(Embed, b'{"vector": [[1], "x"]}', "json")


def test_two_classes_of_one_name_get_two_schemas_and_one_class_gets_one():
    first, second = make_dataclass("Item", [("a", int)]), make_dataclass("Item", [("b", int)])
    definitions = Definitions()

    references = [definitions.absorb(schema_of(each, "validation")[0])["$ref"] for each in (first, second, first)]

    assert references == ["#/$defs/Item", "#/$defs/Item2", "#/$defs/Item"]


def test_depth_is_counted_outside_of_texts_in_json_and_in_msgpack():
    rng = random.Random(50)
    for _ in range(100):
        depth, value = rng.randint(DEPTH_MAX - 2, DEPTH_MAX + 2), 0
        for _ in range(depth):
            text = "".join(rng.choices('[]{}"\\x', k=rng.randint(0, 5)))
            value = rng.choice([[text, value], {text: value}])
        for read, body in ((bounded_json, json.dumps(value).encode()), (unpacked, msgspec.msgpack.encode(value))):
            if depth <= DEPTH_MAX:
                read(body)
            else:
                with pytest.raises(GatewayError, match="levels deep"):
                    read(body)


def test_damaged_bodies_raise_only_errors_for_the_caller():
    rng = random.Random(50)
    for _ in range(1000):
        form = rng.choice(("json", "msgpack"))
        body = bytearray(json.dumps(ADOPT).encode() if form == "json" else msgspec.msgpack.encode(ADOPT))
        body[rng.randrange(len(body))] = rng.randrange(256)
        try:
            if form == "json":
                check_json(bounded_json(bytes(body)))
            accepted(Adopt, bytes(body) if form == "json" else encoded(unpacked(bytes(body))), form)
        except (GatewayError, WrongField):
            pass


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ({"expose": []}, "serves only the messages that"),
        ({"expose": ["greeter"]}, 'write "greeter.*"'),
        ({"expose": ["greter.*"]}, "Did you mean 'greeter'?"),
        ({"listen": "8000"}, "expected an address"),
        ({"listen": "0.0.0.0:8000"}, "needs TLS and tokens"),
        ({"listen": "0.0.0.0:8000", "certificate": "t.json", "tokens": False}, "callers need tokens"),
        ({"origins": "*"}, "every web page that you visit"),
    ],
)
def test_a_gateway_that_is_useless_or_unsafe_is_refused_when_its_file_is_read(tmp_path, settings, said):
    api = gateway("greeter.*")
    api["settings"] |= settings
    (tmp_path / "t.json").write_text(
        json.dumps({"name": "t", "nodes": {"greeter": {"kind": "hello.greeter"}, "api": api}})
    )

    with pytest.raises(UserError) as raised:
        load(tmp_path / "t.json")

    assert said in str(raised.value)


def test_a_reply_by_zeromq_is_read_by_msgpack_at_its_defaults():
    value, read = [{1: {2.5: b"\xff"}}], [{"1": {"2.5": b"\xff"}}]

    assert msgpack.unpackb(protocol.answer(value, 1))["answer"] == msgpack.unpackb(protocol.item(value))["item"] == read


def test_a_request_of_send_json_is_told_the_form():
    with pytest.raises(GatewayError, match="looks like JSON; a request is one frame of msgpack"):
        protocol.parse(b'["greeter", "Greet"]')


class Filter(TypedDict):
    name: str
    limit: Annotated[NotRequired[int], msgspec.Meta(ge=1)]


class Search(Message[int]):
    by: Filter


def test_a_key_that_is_not_required_within_annotated_may_be_left_out():
    schema, _ = schema_of(Search, "validation")

    assert schema["$defs"]["Filter"]["required"] == ["name"]
    assert accepted(Search, b'{"by": {"name": "a"}}', "json") == Search(by={"name": "a"})
