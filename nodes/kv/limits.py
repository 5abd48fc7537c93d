"""The client's check of a request against the limits in `operations.py`.

The store enforces these limits while it decodes, and could only say that the request makes no sense. The client's
refusal names the limit.
"""

from __future__ import annotations

from typing import Any

from zactor.replication.messages import BODY_SIZE_MAX
from zactor.units import format_duration, format_size

from . import operations as op

NUMBER_MAX = (1 << 63) - 1


def check_limits(request: Any) -> None:
    """Raise `TooMuch` or `NoLease` for an operation, query or watch that exceeds a limit of every store."""
    if isinstance(request, op.Transaction):
        _check_transaction(request)
    elif isinstance(request, op.Grant) and not op.TTL_NS_MIN <= request.ttl_ns <= op.TTL_NS_MAX:
        least, most, found = map(format_duration, (op.TTL_NS_MIN, op.TTL_NS_MAX, request.ttl_ns))
        raise op.TooMuch(f"a lease lives for at least {least} and at most {most}, this one for {found}")
    else:
        _check_fields(request)


def empty_range(key: bytes, end: bytes | None) -> str:
    """Return a warning if a range can hold no key, and else ""."""
    if end is None and not key:
        return "no key is empty, so this range can hold none; for all keys, give an empty end, too"
    if end and end <= key:
        return f"the range from {key!r} up to {end!r} can hold no key: its end must sort behind its first key"
    return ""


def check_encoded(body: bytes) -> None:
    """Raise `TooMuch` for an encoded change beyond `BODY_SIZE_MAX`. Only a transaction can be so large."""
    if (size := len(body)) > BODY_SIZE_MAX:
        most = f"{format_size(BODY_SIZE_MAX)} ({BODY_SIZE_MAX} bytes)"
        raise op.TooMuch(f"a transaction has at most {most}, this one has {size} bytes: split it")


def _check_transaction(transaction: op.Transaction) -> None:
    if (count := len(transaction.conditions)) > op.CONDITIONS_MAX:
        raise op.TooMuch(f"a transaction has at most {op.CONDITIONS_MAX} conditions, this one has {count}")
    if (count := max(len(transaction.success), len(transaction.failure))) > op.STEPS_MAX:
        raise op.TooMuch(f"a transaction has at most {op.STEPS_MAX} steps for each outcome, this one has {count}")
    for part in (*transaction.conditions, *transaction.success, *transaction.failure):
        _check_fields(part)


def _check_fields(request: Any) -> None:
    """Check each key, value, number and lease that a request, a step or a condition has."""
    if isinstance(request, op.Put | op.CompareAndSet | op.Get | op.Condition):
        op.check_size(request.key, getattr(request, "value", b""))
    for bound in (getattr(request, "key", None), getattr(request, "end", None)):
        if bound:
            op.check_size(bound, b"")
    expected = getattr(request, "expected", None)
    if isinstance(expected, bytes):
        op.check_size(request.key, expected)
    for number in (expected, getattr(request, "start", None)):
        if isinstance(number, int) and not 0 <= number <= NUMBER_MAX:
            raise op.TooMuch(f"a revision or a version is at least 0 and at most {NUMBER_MAX}, this one is {number}")
    if isinstance(request, op.Delete | op.Range) and not 0 <= request.limit <= op.PAGE_KEYS_MAX:
        raise op.TooMuch(f"a limit is at most {op.PAGE_KEYS_MAX} keys, this one is {request.limit}")
    least = 0 if isinstance(request, op.Put | op.CompareAndSet) else 1  # a put may have no lease
    if not least <= getattr(request, "lease", 1) <= NUMBER_MAX:
        raise op.NoLease(f"there is no lease {request.lease}: it never was")
