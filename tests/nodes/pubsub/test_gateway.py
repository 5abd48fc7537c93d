"""The door, with the PUB and SUB sockets of pyzmq."""

from __future__ import annotations

import json
import secrets
from decimal import Decimal
from pathlib import Path
from typing import Annotated, TypedDict

import msgspec
import pytest
import zmq
from pydantic import BaseModel, Field, SecretStr

import zactor
from nodes.pubsub.frames import frames_of, message_of
from tests.live.running import private_runtime
from zactor.cli.main import run
from zactor.kernel.contracts.inputs import accepted
from zactor.kernel.formats.layouts import layout_of
from zactor.message import Message, Opaque, encode
from zactor.testing import Simulated
from zactor.values.wire.codec import packed

READING = f"{Path(__file__).parents[3]}/configs/pipeline.py:Reading"


def written(folder: Path, pub: str, sub: str) -> Path:
    nodes = {
        "in": {"kind": "pubsub.door", "settings": {"message": READING, "sub": sub}},
        "out": {"kind": "pubsub.door", "settings": {"message": READING, "pub": pub}, "subscribe": {"in": "room.*"}},
    }
    (folder / "doors.yaml").write_text(json.dumps({"name": "doors", "nodes": nodes}))
    return folder / "doors.yaml"


@pytest.mark.extra
@pytest.mark.live
def test_plain_programs_publish_and_subscribe_and_nonsense_is_counted(tmp_path: Path) -> None:
    addresses = [f"ipc://@zactor-test-{secrets.token_hex(8)}" for _ in range(2)]
    file = written(tmp_path, *addresses)
    with private_runtime(), zactor.launch(file, folder=tmp_path) as client, zmq.Context() as context:
        context.linger = 0
        with context.socket(zmq.SUB) as sub, context.socket(zmq.PUB) as pub:
            sub.rcvtimeo = 30_000
            sub.subscribe(b"")
            sub.connect(addresses[0])
            pub.connect(addresses[1])
            for _ in range(300):  # until both are connected
                pub.send_multipart([b"room.first", b'{"number": 0, "celsius": 0}'])
                if sub.poll(100):
                    break
            for frames in ([b"one"], [b"room.a", b"{"], [b"room.a", b'{"number": "x"}'], [b"\xff", b"{}"]):
                pub.send_multipart(frames)
            for key in (b"garden", b"room.hall"):
                pub.send_multipart([key, b'{"number": 1, "celsius": 20.5}'])

            key, body = next(each for each in iter(sub.recv_multipart, None) if each[0] != b"room.first")

        assert (key, json.loads(body)) == (b"room.hall", {"key": "room.hall", "number": 1, "celsius": 20.5})
        assert client.inspect("in", 30)["actors"][0]["measures"]["counts"]["refused"] == 4
        for node in ("in", "out", "out/pub"):
            assert run(["replay", node, "-t", str(file), "--dir", str(tmp_path)]) == 0


@pytest.mark.platform
def test_it_comes_up_in_a_simulation(simulated: Simulated, tmp_path: Path) -> None:
    simulated.add_topology(written(tmp_path, "ipc://a", "ipc://b"))
    simulated.settle()

    assert sorted(each["socket"] for each in simulated.logged("listening")) == ["PUB", "SUB"]


def test_check_refuses_an_address_that_other_computers_reach(simulated: Simulated, tmp_path: Path) -> None:
    with pytest.raises(zactor.UserError, match=r"settings\.pub"):
        simulated.add_topology(written(tmp_path, "tcp://192.0.2.1:5556", "ipc://b"))


class Old(Message[None], wire="a.Value"):
    number: int
    key: str


class New(Message[None], wire="a.Value"):
    key: str
    number: int


def test_another_version_of_the_class_is_read_by_the_names_of_its_fields() -> None:
    came = Opaque(name=Old.wire, body=msgspec.Raw(encode(Old(number=1, key="k"))), layout=layout_of(Old))

    assert frames_of(came, New) == [b"k", b'{"key":"k","number":1}']


def test_a_client_cannot_send_a_value_in_the_form_in_which_programs_store_it() -> None:
    assert message_of([b"k", b'{"number":1}'], New) == New(key="k", number=1)
    with pytest.raises(ValueError, match="plain JSON"):
        message_of([b"k", b'{"number":{"zactor.value":"01"}}'], New)


class Limits(TypedDict, total=False):
    limit: int


class Configured(Message[None]):
    limits: Limits


class Item(BaseModel):
    name: str
    unit_count: int = Field(1, alias="unitCount")
    token: SecretStr | None = None


class PrivateItem(Item):
    margin: int = 5


class Sold(Message[None]):
    items: list[Item]
    receipt: Path
    note: str | msgspec.UnsetType = msgspec.UNSET


def test_a_model_leaves_as_its_declared_fields_and_comes_back() -> None:
    sold = accepted(Sold, b'{"items": [{"name": "tea"}], "receipt": "a/b"}', "json")
    private = Sold(items=[PrivateItem(name="tea", token="hunter2")], receipt=Path("a"))

    bodies = (msgspec.Raw(encode(packed(each, Sold))) for each in (sold, private))
    frames, private_frames = (frames_of(Opaque(name=Sold.wire, body=body), Sold) for body in bodies)

    assert json.loads(frames[1]) == {"items": [{"name": "tea", "unitCount": 1, "token": None}], "receipt": "a/b"}
    assert message_of(frames, Sold) == sold
    assert json.loads(private_frames[1])["items"] == [{"name": "tea", "unitCount": 1, "token": "**********"}]


class Measured(Message[None]):
    share: Annotated[int, Field(le=100)] = 0
    weight: float = 0.0
    price: Decimal = Decimal(0)


@pytest.mark.parametrize(
    ("kind", "fields", "error"),
    [
        (Configured, b'{"limits": {"limt": 1}}', "no field 'limt'"),
        (Measured, b'{"share": 4000}', "less than or equal to 100"),
        (Measured, b'{"weight": "inf"}', "finite"),
        (Measured, b'{"price": "NaN"}', "finite"),
    ],
)
def test_no_wrong_value_is_published(kind, fields, error) -> None:
    with pytest.raises(Exception, match=error):
        message_of([b"k", fields], kind)
