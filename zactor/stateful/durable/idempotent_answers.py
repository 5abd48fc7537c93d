"""The answers that a durable actor keeps for idempotency keys. `idempotency.py` has the sender's side. Pure.

If an idempotency key were forgotten early, a repeated ask would take effect twice. So the entry is in the same record
as the handler's changes, and stays until the expiry. A full actor refuses new idempotency keys, where a cache would
drop old ones. The entries of an erased entity stay, too, but without answers and under hashed names.

In a shard, the name of an entry has three words: slot and owner, the hashed idempotency key, and the entity's key.
"""

from __future__ import annotations

import functools
import heapq
from typing import Any, NamedTuple

import msgspec

from zactor.message import Message
from zactor.stateful.durable.client_sessions import ANSWER_SIZE
from zactor.stateful.durable.entries import IDEMPOTENT, Entries, KeptAnswer
from zactor.stateful.durable.idempotency import LIFETIME_NS, AnswerErased, digest
from zactor.stateful.durable.kept_conversion import SHAPES_SIGN
from zactor.stateful.erasing.answers import erased_answer
from zactor.values.input.exact import exact_json
from zactor.values.secrets.secret import Secret, has_secret, marked
from zactor.values.types.comparing import same
from zactor.values.wire.notes import own_size

KEYS_MAX = 100_000
SIZE_MAX = 64 << 20
"""Idempotency keys of one actor, and bytes of their answers, from which on new ones are refused."""

_ERASED = "the ask with this idempotency key was handled before; its answer was erased with the entity"


class IdempotentAnswer(NamedTuple):
    """The entry of an idempotency key. `message` and `request` are the hashes of the message and its fingerprint."""

    expires_ns: int
    message: str
    request: str
    answer: KeptAnswer


class IdempotentAnswers:
    """The idempotency keys of one actor or shard, by entry name. All times are by the wall clock."""

    __slots__ = ("_by_entity", "_entries", "_expiry", "_has_hidden", "_size")

    def __init__(self, entries: Entries) -> None:
        self._entries = entries
        found = {name: IdempotentAnswer(*entry) for name, entry in entries.of(IDEMPOTENT)}
        self._expiry = sorted((entry.expires_ns, name) for name, entry in found.items())  # a heap
        self._size = sum(_answer_size(entry.answer) for entry in found.values())
        self._has_hidden = any(" " not in name for name in found)
        self._by_entity: dict[str, set[str]] | None = None  # made at the first erasure

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        found = {name: IdempotentAnswer(*entry) for name, entry in self._entries.of(IDEMPOTENT)}
        size = sum(_answer_size(each.answer) for each in found.values())
        assert size == self._size, "the size is that of all answers"
        planned_ns = {expires_ns for expires_ns, _ in self._expiry}
        assert all(each.expires_ns in planned_ns for each in found.values()), "each idempotency key will expire"
        if self._by_entity is not None:
            indexed = {name for names in self._by_entity.values() for name in names if _entity_in(name)}
            assert indexed == set(filter(_entity_in, found)), "an erasure finds all answers of its entity"

    def find(self, name: str, now_ns: int) -> IdempotentAnswer | None:
        """Drop the entries that have expired, and return the one with this name."""
        values = self._entries.values
        while self._expiry:
            expires_ns, expired = self._expiry[0]
            if expires_ns > now_ns:
                break
            heapq.heappop(self._expiry)
            self._drop(expired if IDEMPOTENT + expired in values else _hidden(expired))
        entry = values.get(IDEMPOTENT + name)
        if entry is None and self._has_hidden:
            entry = values.get(IDEMPOTENT + _hidden(name))
        return None if entry is None else IdempotentAnswer(*entry)

    def objection(self, now_ns: int) -> str:
        """Return why no new idempotency key is taken, or ""."""
        if len(self._expiry) < KEYS_MAX and self._size < SIZE_MAX:
            return ""
        most = f"{KEYS_MAX:,} idempotency keys" if self._size < SIZE_MAX else f"{SIZE_MAX >> 20} MiB of kept answers"
        first_expiry_ns, _ = self._expiry[0]
        return f"has {most} already; the oldest expires in {(first_expiry_ns - now_ns) // 10**9 + 1} s"

    def add(self, name: str, now_ns: int, message: str, request: str, answer: KeptAnswer) -> None:
        """Keep the answer for a new idempotency key, with the hashes of message and request."""
        self._entries.put(IDEMPOTENT + name, (now_ns + LIFETIME_NS, message, request, answer))
        heapq.heappush(self._expiry, (now_ns + LIFETIME_NS, name))
        self._size += _answer_size(answer)
        if self._by_entity is not None:
            self._by_entity.setdefault(_entity_in(name), set()).add(name)

    def replace_answer(self, name: str, answer: KeptAnswer) -> None:
        """Give an entry another form of its answer."""
        entry = IdempotentAnswer(*self._entries.values[IDEMPOTENT + name])
        self._entries.put(IDEMPOTENT + name, tuple(entry._replace(answer=answer)))
        self._size += _answer_size(answer) - _answer_size(entry.answer)

    def _drop(self, name: str) -> None:
        entry = self._entries.values.get(IDEMPOTENT + name)
        if entry is None:
            return
        self._size -= _answer_size(IdempotentAnswer(*entry).answer)
        self._entries.drop(IDEMPOTENT + name)
        if self._by_entity is not None and (key := _entity_in(name)):
            self._by_entity[key].remove(name)
            if not self._by_entity[key]:
                del self._by_entity[key]

    # --- erased entities
    def entities(self) -> list[str]:
        """Return the keys of the entities that have entries."""
        return list(self._index())

    def names_of(self, key: str) -> list[str]:
        """Return the names of an entity's entries."""
        return sorted(self._index().get(key, ()))

    def expiry_of(self, name: str) -> int:
        """Return when an entry expires; 0 if there is none."""
        entry = self._entries.values.get(IDEMPOTENT + name)
        return 0 if entry is None else IdempotentAnswer(*entry).expires_ns

    def erase(self, name: str, *, hides_name: bool) -> None:
        """Remove the answer from an entry, and with `hides_name` the key of its entity, too."""
        entry = IdempotentAnswer(*self._entries.values[IDEMPOTENT + name])
        answer = erased_answer(entry.answer, AnswerErased, _ERASED)
        if hides_name:
            self._drop(name)
            name = _hidden(name)
            self._drop(name)  # a stored state may have the entry under both its plain and its hashed name
            self._has_hidden = True
        else:
            self._size -= _answer_size(entry.answer)
        self._entries.put(IDEMPOTENT + name, tuple(entry._replace(answer=answer)))
        self._size += _answer_size(answer)

    def _index(self) -> dict[str, set[str]]:
        if self._by_entity is None:
            self._by_entity = {}
            for name, _ in self._entries.of(IDEMPOTENT):
                if key := _entity_in(name):
                    self._by_entity.setdefault(key, set()).add(name)
        return self._by_entity


def _entity_in(name: str) -> str:
    """Return the key of the entity in the name of an entry; "" if the name is hashed."""
    _, _, rest = name.partition(" ")
    _, _, key = rest.partition(" ")
    return key


def _hidden(name: str) -> str:
    """Return the hashed name of an entry, which keeps the two digits of the slot and has no space."""
    return name[:2] + digest(name.encode()).hex()


def message_hash(message: Message[object]) -> str:
    """Return a hash that equal messages share in every process. Raises `Unkeepable`.

    Fields with their default do not count, so a new version of the class may add one.
    """
    given = {}
    for name, default in _defaults(message.__class__):
        if not same(item := getattr(message, name), default):
            given[name] = item
    content = exact_json(given, is_canonical=True)
    found = digest(type(message).__name__.encode(), content).hex()
    return marked(Secret(found)) if has_secret(content) else found  # a recording must not help to guess a secret


@functools.lru_cache(maxsize=4096)
def _defaults(kind: type) -> list[tuple[str, Any]]:
    """Return each field with its default, unless a function of the user makes that."""
    return [
        (each.name, each.default_factory() if each.default_factory in (list, dict, set) else each.default)
        for each in msgspec.structs.fields(kind)
    ]


def _answer_size(answer: KeptAnswer) -> int:
    """Return the bytes with which an answer counts towards `SIZE_MAX`. The id of its shapes does not count."""
    kind, *parts = answer
    sizes = [own_size(part) if isinstance(part, bytes) else len(part) for part in parts]
    return ANSWER_SIZE + len(kind.partition(SHAPES_SIGN)[0]) + sum(sizes)
