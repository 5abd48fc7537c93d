"""Links with `follow=True`, whose targets change when a node gets more or fewer replicas.

A new address book may come at any time. Setting the actor's attribute right then would change the link in the middle of
a suspended handler, and no recording would have the change. So `change` only queues a `LinkChanged`, an input like a
timer, and `apply` sets the attribute when the actor takes that notice. A new object begins with the newest targets.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Any

from zactor.actor import LinkChanged, describe
from zactor.kernel.actors.topology_stamp import FollowedLinks as FollowedLinks
from zactor.kernel.actors.topology_stamp import TopologyStamp
from zactor.kernel.cell import Cell, Mail
from zactor.message import Ref

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel


class Following:
    """Changes the links of one kernel's nodes."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._stamp = TopologyStamp()
        self._stamped: FollowedLinks = {}  # the links that `_stamp` stands for

    def use_stamp(self, stamp: TopologyStamp, links: FollowedLinks) -> None:
        """Note the stamp of a new book, and the links of that book."""
        self._stamp = stamp
        self._stamped = links

    def stamp_of(self, cell: Cell, roles: Collection[str], targets: Collection[str]) -> TopologyStamp | None:
        """Return the stamp of the topology in which the links `roles` of an actor have the `targets` that it knows.

        Return None if the actor has yet to take a `LinkChanged`. Call this in the actor's turn: the tap gets a reading.
        """
        names = sorted({cell.name, *targets})
        links = self._stamped.get(cell.name.partition("/")[0], {})
        booked = [links[role] for role in roles if role in links]
        is_current = not booked or {cell.name}.union(*booked) == {*names}
        stamp = self._stamp
        values = (int(is_current), stamp.series, stamp.number, *[stamp.entered.get(name, 0) for name in names])
        has_stamp, series, number, *entered = self._kernel.observers.reading(cell, values)
        return TopologyStamp(series, number, dict(zip(names, entered, strict=False))) if has_stamp else None

    def on_book(self, links: FollowedLinks) -> None:
        """Give the local nodes the links of a new book. A link that the book does not name is left alone."""
        for cell in list(self._kernel.cells.values()):
            if cell.linked is None:
                continue
            for role, names in links.get(cell.name.partition("/")[0], {}).items():
                link = describe(cell.kind).links.get(role)
                if link is not None and link.follow:
                    # The replicas share one entry, which may name this replica. Only a link to itself keeps that name.
                    has_itself = any(ref.name == cell.name for ref in _refs(cell.given.get(role)))
                    self.change(cell.name, role, [name for name in names if has_itself or name != cell.name])

    def change(self, name: str, role: str, names: Sequence[str]) -> None:
        """Give the link `role` of a node new targets. Raises TypeError if the link does not follow."""
        kernel = self._kernel
        cell = kernel.cells[name]
        link = describe(cell.kind).links[role]
        if not link.follow:
            raise TypeError(
                f"the targets of the link {cell.kind.__name__}.{role} cannot change while the actor runs; "
                "to allow that, declare it with link(follow=True)"
            )
        before = {ref.name: ref for ref in _refs(cell.given.get(role))}
        # A link that needs exactly one target keeps the old target if the book has none.
        if list(before) == list(names) or not (names or link.many or link.optional):
            return
        # A new replica overflows as the other replicas of its node do.
        drops = {each.partition("/")[0]: ref.drop for each, ref in before.items()}
        refs = tuple(
            before.get(each) or kernel.ref(each, drop=drops.get(each.partition("/")[0], link.drop)) for each in names
        )
        cell.given = cell.given | {role: _value(cell, role, refs)}
        cell.linked = tuple(dict.fromkeys((*(cell.linked or ()), *names)))
        if cell.actor is None:  # the next object gets its links from `cell.given`
            return
        added = [each for each in names if each not in before]
        staying = set(names)
        for process in sorted({kernel.peers.process_of(each) for each in added}):
            kernel.peers.greet(process)
        notice = LinkChanged(
            link=role,
            targets=tuple(map(Ref, names)),
            added=tuple(map(Ref, added)),
            removed=tuple(Ref(each) for each in before if each not in staying),
            dropping=tuple(ref.name for ref in refs if ref.drop),
        )
        kernel.push_due(cell, Mail(notice, 0, 0, 0, 0, name))  # `Kernel._take_due` fills in the ids and the stamp

    def apply(self, cell: Cell, notice: LinkChanged) -> LinkChanged:
        """Set the attribute of the link, in the actor's turn. Return the notice with the same refs as the attribute."""
        dropping = set(notice.dropping)
        refs = {ref.name: self._kernel.ref(ref.name, drop=ref.name in dropping) for ref in notice.targets}
        targets = tuple(refs.values())
        value = _value(cell, notice.link, targets)
        if cell.durable is None:
            setattr(cell.actor, notice.link, value)
        else:
            cell.durable.relink(notice.link, value)
        added = tuple(refs[ref.name] for ref in notice.added)
        return LinkChanged(
            link=notice.link, targets=targets, added=added, removed=notice.removed, dropping=notice.dropping
        )


def _refs(value: Any) -> tuple[Ref[Any], ...]:
    return (value,) if isinstance(value, Ref) else tuple(value or ())


def _value(cell: Cell, role: str, refs: tuple[Ref[Any], ...]) -> tuple[Ref[Any], ...] | Ref[Any] | None:
    """Return the value of a link's attribute: all refs, the only one, or None."""
    return refs if describe(cell.kind).links[role].many else next(iter(refs), None)
