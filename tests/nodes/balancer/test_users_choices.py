"""A request goes where the user's own weights or its key say."""

import enum
from typing import Any

import pydantic

from nodes.balancer.linked import LinkedWorkers
from nodes.balancer.policies import BY_NAME
from nodes.balancer.policies.checked import CheckedPolicy
from nodes.balancer.policies.performance import Performance
from tests.nodes.balancer.drawn import MS_NS, START_NS, Call, Drawn, Run
from zactor import Message
from zactor.kernel.contracts.inputs import accepted
from zactor.message import Opaque
from zactor.values.wire.codec import encoded, packed
from zactor.values.wire.routing_keys import bare_key


class Thrifty(Performance):
    def weight(self, worker):
        return super().weight(worker) * (1 if worker.name == "w0" else 0.01)


def test_the_weights_of_a_subclass_hold_in_an_overload(monkeypatch):
    monkeypatch.setitem(BY_NAME, "thrifty", lambda: CheckedPolicy(Thrifty(), print))
    calls = [Call(START_NS + number * 6 * MS_NS, 10 * MS_NS, 100 * MS_NS) for number in range(60)]
    assert Run(Drawn(calls, 2, {}), "thrifty").got["w1"] < 5


class Tenant(pydantic.BaseModel):
    name: str
    region: str = "eu"


class Visit(Message[None]):
    tenant: Tenant


def test_a_model_is_the_same_key_if_a_caller_leaves_out_a_default():
    workers = object.__new__(LinkedWorkers)
    workers._unordered = {}

    def key(body):
        message = accepted(Visit, b'{"tenant": %s}' % body, "json")
        return workers.key_of(Visit.wire, Opaque(name=Visit.wire, body=encoded(packed(message, Visit))))

    assert key(b'{"name": "ada"}') == key(b'{"name": "ada", "region": "eu"}') != key(b'{"name": "bob"}')


def test_a_member_is_the_same_key_after_its_enum_has_grown(monkeypatch):
    def key(names, name):
        monkeypatch.setitem(globals(), "Region", kind := enum.Enum("Region", names, module=__name__))
        return bare_key(encoded(packed((kind[name], 1), Any)))

    assert key("EU", "EU") == key("EU US", "EU") != key("EU US", "US")
