"""A store of texts in three versions, and an adapter that is driven by hand."""

from __future__ import annotations

from dataclasses import dataclass

from zactor import Entry, Machine, Refused, method, query
from zactor.kernel.formats.machine_calls import codec_of, decode_result, failure_in, level_of
from zactor.topology.plugins.machines import new_machine


class StoreV1(Machine):
    size_max: int = 1_000
    values = {}  # noqa: RUF012

    @method
    def append(self, key: str, value: str) -> None:
        if len(value) > self.size_max:
            raise Refused("too long")
        self.values[key] = self.values.get(key, "") + value

    @query
    def get(self, key: str) -> str | None:
        return self.values.get(key)


@dataclass
class Item:
    value: str
    revision: int


class StoreV2(StoreV1, version=2):
    upgraded_at = 0

    def upgrade(self, version: int) -> None:
        self.values = {key: Item(value, 0) for key, value in self.values.items()}
        self.upgraded_at = self.entry.index

    @method
    def append(self, key: str, value: str, times: int = 1) -> None:
        item = self.values.setdefault(key, Item("", 0))
        item.value += value * times
        item.revision += 1

    @method
    def drop(self, key: str) -> bool:
        return self.values.pop(key, None) is not None

    @query
    def get(self, key: str) -> str | None:
        return self.values[key].value if key in self.values else None

    @query(level="eventual")
    def item(self, key: str) -> Item:
        return self.values[key]


def encode_call(call):
    return codec_of(type(call)).encode(call)


class Driven:
    """The adapter of one peer. It begins with `snapshot`, which may be empty, or else with its own definition."""

    def __init__(self, kind, snapshot=None, **settings):
        self.adapter = new_machine(kind, settings)
        self.index = 100
        if snapshot is None:
            self.define()
        elif snapshot:
            self.adapter.restore(iter(snapshot))

    @property
    def machine(self):
        return self.adapter.machine

    def apply(self, body, session=7):
        self.index += 1
        return self.adapter.apply([Entry(self.index, 5_000, session, body)])[0]

    def submit(self, body):
        return self.apply(self.adapter._screen_for_log(body))

    def define(self, by=None):
        self.apply((by or self).adapter.definition_entry(), session=0)

    def ask(self, call):
        body = encode_call(call)
        result = decode_result(self.adapter.query(body) if level_of(type(call)) else self.submit(body))
        if result.failure:
            raise failure_in(result)
        return codec_of(type(call)).decode_answer(result)

    def snapshot(self):
        return list(self.adapter.snapshot())
