"""An ask with an idempotency key takes effect once, whoever repeats the ask and whenever. Pure.

A session protects an ask only while its client lives, so a program that asks again after a crash names the ask.
On the wire, the ask is number 0 of a session whose name is made from the idempotency key. No other session has that
number.

This module has the names of these sessions. `idempotent_answers.py` keeps the answers.
"""

from __future__ import annotations

from typing import NamedTuple

from zactor.errors import Failure, Refused, UserError

LIFETIME_NS = 24 * 3600 * 10**9

KEY_SIZE_MAX = 255
"""Bytes of an idempotency key."""

PREFIX = "$-"
"""The start of the names of these sessions. They sort before all others: see `FORGOTTEN` in `entries.py`."""

DIGEST_SIZE = 16


class IdempotencyKey(NamedTuple):
    """An idempotency key with details about the caller. Gateways need this class; other code can pass a plain `str`.

    An idempotency key makes an ask safe to repeat: the repeated ask gets the stored answer of the first one. This class
    adds two fields:

    - `scope` is the name of the caller. It lets two callers use the same idempotency key without a conflict.
    - `fingerprint` is the raw request, before it was decoded into a message. If it is given, zactor recognizes a retry
      by comparing fingerprints instead of messages. You need this if the same request can be decoded into different
      messages, for example because a field has a random default value.

    These rules hold for every idempotency key, also for a `str` and for the header `Idempotency-Key`:

    - A key is 1 to 255 bytes long. The node's wall clock decides when it expires.
    - A key applies only to one node or entity, and only to one caller. Callers are identified by their credentials (a
      token, or the file made by `zactor key`). All callers without credentials count as one caller.
    - The node stores the key together with the answer and a hash of the message. They are written atomically with the
      state changes that the handler made.
    - If the first ask raised `Refused` or `ActorFailed`, a repeated ask raises the same error.
    - If the first ask raised `Overloaded`, the key is not stored, so you can try again with the same key.
    - If the key was already used for a different message, the ask raises `IdempotencyKeyReused`, and a gateway
      answers 422. Messages are compared by their class and their fields. The comparison ignores the order of a dict's
      items, and any newly added field that has its default value.
    - If an entity is erased, its stored answers are erased some time later. A repeated ask then raises `AnswerErased`.
    - Balancers, and nodes that are not durable, store no idempotency keys. They accept a key only with a message that
      is declared `idempotent`. With any other message, `ask` raises `UserError`, and a gateway answers 400.
    - The keys are part of the node's state. So they move with the node, and each backup (`zactor save`) has them.
    - `zactor state restore`, which replaces the state of one actor, leaves that actor's idempotency keys as they are.
    - Each stored key makes the state larger. With very many keys, the state can get too large for `zactor replay`.
    """

    key: str
    scope: str = ""
    fingerprint: bytes = b""


class IdempotencyKeyReused(Refused):
    """The idempotency key of an ask, or the key of a run, was used for another message before. Nothing was done."""

    http_status = 422


class AnswerErased(Failure):
    """A repeated ask cannot get its stored answer, because that answer was erased together with the entity.

    An earlier ask with the same idempotency key was handled, so the handler did not run again. Do not repeat the ask
    with a new idempotency key: it would take effect twice.
    """

    http_status = 410

    def _gateway_text(self) -> str:
        return str(self)


for _kind in (IdempotencyKeyReused, AnswerErased):
    _kind.wire = f"zactor.{_kind.__name__}"
    Failure.by_wire[_kind.wire] = _kind


def session_name(given: str | IdempotencyKey, wire: str, owner: str) -> str:
    """Return the name of the session for an idempotency key and a message class. Raises `UserError`.

    `owner` is the name of the client's key file, or ""; `Rights` checks it. Recordings see only a hash.
    """
    key, scope, fingerprint = given if isinstance(given, IdempotencyKey) else IdempotencyKey(given)
    if not isinstance(key, str):
        raise UserError(f"an idempotency key must be a string, not a {type(key).__name__}: write str(key)")
    own = key.encode("utf-8", "surrogatepass")
    around = scope.encode("utf-8", "surrogatepass")
    if not 0 < len(own) <= KEY_SIZE_MAX:
        raise UserError(f"an idempotency key must have 1 to {KEY_SIZE_MAX} bytes, but this one has {len(own):,}")
    request = digest(own, wire.encode(), fingerprint).hex() if fingerprint else ""
    return f"{PREFIX}{owner} {digest(own, around).hex()} {request}"


def parts_of(session: str) -> tuple[str, str]:
    """Return the hashed idempotency key with its owner, and the hash of the fingerprint or ""."""
    key, _, request = session.removeprefix(PREFIX).rpartition(" ")
    return key, request


def digest(*parts: bytes) -> bytes:
    """Return a hash of several byte strings."""
    import hashlib  # it loads OpenSSL, which most processes never need

    state = hashlib.blake2b(digest_size=DIGEST_SIZE)
    for part in parts:
        state.update(len(part).to_bytes(8, "little"))
        state.update(part)
    return state.digest()
