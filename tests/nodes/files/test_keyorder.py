"""Keys in the order of S3, compared with a sorted list."""

from __future__ import annotations

from random import Random

import pytest

from nodes.files import operations as op
from nodes.files.metaserver.keyorder import page_of_keys
from nodes.files.metaserver.namespace import Namespace
from zactor.message import encode
from zactor.replication.statemachine import Entry

pytestmark = pytest.mark.costly

NAMES = ("a", "a-", "a-b", "a.b", "a-b-c", "a b", "a0", "ab", "b", "!", "é")


def change(names: Namespace, operation: op.Change) -> op.Outcome:
    (answer,) = names.apply([Entry(1, 0, 0, encode((operation,)))])
    return op.decode_outcomes(answer)[0]


def random_tree(chance: Random) -> tuple[Namespace, set[str]]:
    """Put and delete keys, and return those that are left."""
    names, keys = Namespace(), set[str]()
    change(names, op.MakeFolder("/b"))
    change(names, op.MakeLink("/b/link", "a"))
    for _ in range(50):
        key = "/".join(chance.choices(NAMES, k=chance.randint(1, 3)))
        if chance.random() < 0.3:
            change(names, op.MakeFolder(f"/b/{key}", parents=True, is_implied=True))
            if isinstance(change(names, op.MakeFolder(f"/b/{key}")), op.Done):
                keys.add(f"{key}/")
        elif isinstance(change(names, op.Create(f"/b/{key}", below="/b")), op.Stat):
            keys.add(key)
        if keys and chance.random() < 0.4:
            gone = chance.choice(sorted(keys)).rstrip("/") + chance.choice(("", "/"))
            change(names, op.RemoveKey(f"/b/{gone.rstrip('/')}", gone.endswith("/")))
            keys.discard(gone)
    return names, keys


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("seed", range(20))
def test_a_page_equals_the_sorted_list_at_every_cursor(seed: int) -> None:
    chance = Random(seed)
    names, keys = random_tree(chance)
    cursors = sorted({key[:end] for key in keys for end in range(len(key) + 1)} | {"a//", "a,", "zz"})
    for prefix in ("", "a", "a/", *chance.sample(cursors, 3)):
        for delimiter in ("", "/", "-", "b/"):
            rests = [key[len(prefix) :].partition(delimiter or "\0") for key in keys if key.startswith(prefix)]
            wanted = sorted({(prefix + first + found, bool(found)) for first, found, _ in rests})
            for after in cursors:
                limit, left = chance.choice((1, 3, 100)), [each for each in wanted if each[0] > after]

                page = page_of_keys(
                    names.tree, op.GetKeys("/b", prefix.encode(), after.encode(), delimiter.encode(), limit)
                )

                assert [(each.name, each.is_implied) for each in page.items] == left[:limit]
                assert page.more == (len(left) > limit)


def test_no_folder_is_left_when_all_keys_are_removed_from_the_top_down() -> None:
    names, keys = random_tree(Random(1))
    for key in sorted({*keys, "link"}):
        assert change(names, op.RemoveKey(f"/b/{key.rstrip('/')}", key.endswith("/"))) == op.Done()

    assert change(names, op.Remove("/b")) == op.Done()
