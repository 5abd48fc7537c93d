"""Cuts the scans of a run down to the rows that `requests_in` reads, so that the viewer scans each recording once.

Most messages are neither requests nor effects of a tell, and numpy drops them much faster than a loop skips them.
An excerpt may have too many rows, since `requests_in` still decides what counts.
"""

from __future__ import annotations

import copy

import numpy as np

from zactor.debug.clocks import Column
from zactor.debug.formatting import Contents
from zactor.debug.messages import ANSWERS, ROWS
from zactor.recording.scan import ASK, TIMER, RecordingScan

DEPTH_MAX = 16
"""How far the effects of tells are followed. Each step reads all rows, so with a longer chain nothing is cut."""


def request_excerpts(scans: list[RecordingScan]) -> list[RecordingScan]:
    """Return copies of scans with the messages from outside, the effects of tells and jobs, and the ends of all."""
    tables = [np.frombuffer(scan.came, ROWS) for scan in scans]
    kept = [_is_from_outside(scan, rows) for scan, rows in zip(scans, tables, strict=True)]
    newest = [_unawaited(scan, rows[is_kept]) for scan, rows, is_kept in zip(scans, tables, kept, strict=True)]
    for _ in range(DEPTH_MAX):
        if not any(map(len, newest)):
            return list(map(_excerpt, scans, kept))
        causes = np.concatenate(newest)
        for index, rows in enumerate(tables):
            is_effect = _is_among(rows["cause"], causes) & (rows["flags"] & TIMER == 0)
            kept[index] |= is_effect
            newest[index] = rows["id"][is_effect]
    return list(map(copy.copy, scans))


def _is_from_outside(scan: RecordingScan, rows: Column) -> Column:
    found: Column = np.array([name.startswith("@") for name in scan.names], bool)[rows["sender"]]
    return found


def _unawaited(scan: RecordingScan, rows: Column) -> Column:
    """Return the ids of the tells among some rows, and of the asks that a balancer may have taken as jobs."""
    contents = Contents()
    contents.add(scan.about)
    is_balancer = np.array([contents.is_balancer(name) for name in scan.names], bool)
    found: Column = rows["id"][(rows["flags"] & ASK == 0) | is_balancer[rows["target"]]]
    return found


def _excerpt(scan: RecordingScan, is_kept: Column) -> RecordingScan:
    came = np.frombuffer(scan.came, ROWS)[is_kept]
    left = np.frombuffer(scan.left, ROWS)
    left = left[_is_from_outside(scan, left)]
    answers = np.frombuffer(scan.answers, ANSWERS)
    ids = np.concatenate([came["id"], left["id"]])
    excerpt = copy.copy(scan)
    excerpt.came = bytearray(came.data)
    excerpt.left = bytearray(left.data)
    excerpt.answers = bytearray(answers[_is_among(answers["id"], ids)].data)
    if not len(ids):
        excerpt.turns = bytearray()
    return excerpt


def _is_among(ids: Column, wanted: Column) -> Column:
    """Return `np.isin(ids, wanted)`, without sorting the many `ids`."""
    if not len(wanted):
        return np.zeros(len(ids), bool)
    wanted = np.sort(wanted)
    found: Column = wanted.take(wanted.searchsorted(ids), mode="clip") == ids
    return found
