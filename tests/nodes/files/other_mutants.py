"""Bugs of the file system that only hosts or wrong commands bring to light, for `bin/fuzz files`."""

from __future__ import annotations

from tests.nodes.files.mutants import LIFETIMES, NAMESPACE, REBALANCE, SPLICING
from tests.support.mutants import Mutant

PLANS = "nodes/files/clients/plans.py"

ON_HOSTS = (
    Mutant("no server knows its host", "zactor/topology/hosts.py", "if not missing:", "if missing:"),
    Mutant(
        "copies that lie together stay there", REBALANCE, "if self._rereplicator.has_wrong_count(chunk):", "if True:"
    ),
)

DISCARDS = (
    Mutant(
        "each file system has the same inodes", "nodes/files/metaserver/superblock.py", "origin >> ORIGIN_SHIFT", "0"
    ),
)

CHANGES, SHARING = (f"nodes/files/metaserver/{stem}.py" for stem in ("changes", "sharing"))

_NEXT_FACTS = "        return Facts(time_ns, old.id or inode, origin, old.owner, old.group, xattrs=old.xattrs)\n"

_IDS_AFTER_FAULTS = (
    Mutant(
        "a replica that has loaded a snapshot keeps no ids",
        NAMESPACE,
        "self.tables.stores_facts = bool(superblock.era)",
        "self.tables.stores_facts = False",
    ),
    Mutant(
        "a file from before the present leader loses its id at the next put",
        CHANGES,
        _NEXT_FACTS,
        "        if inode < self._superblock.first_inode + self._superblock.fence:\n"
        "            return Facts(time_ns)\n" + _NEXT_FACTS,
    ),
)

IDS_WITHOUT_FAULTS = (
    Mutant(
        "an append gives a file a new id",
        CHANGES,
        "old.id or inode, origin",
        "0 if origin else old.id or inode, origin",
    ),
    Mutant(
        "an id lasts for one version only",
        CHANGES,
        "old.id or inode, origin",
        "(old.id or inode) if self._tables.is_linked(inode) else inode, origin",
    ),
    Mutant(
        "a copy has the id of the file that it replaces",
        SHARING,
        "        facts = Facts(entry.time_ns, xattrs=",
        "        is_new = resolved.inode is None or self._tables.is_linked(resolved.inode)\n"
        "        facts = Facts(entry.time_ns, 0 if is_new else self._tables.id_of(resolved.inode), xattrs=",
    ),
    Mutant(
        "a file that is renamed onto another takes its id",
        "nodes/files/metaserver/tree.py",
        "        self.tables.link(goal.parent, goal.name, inode, time_ns)\n",
        "        if goal.inode is not None and folder is None:\n"
        "            if not self.tables.is_linked(goal.inode) and not self.tables.is_linked(inode):\n"
        "                facts = msgspec.structs.replace(self.tables.facts(inode), id=self.tables.id_of(goal.inode))\n"
        "                self.tables.set_facts(inode, facts)\n"
        "        self.tables.link(goal.parent, goal.name, inode, time_ns)\n",
    ),
    Mutant(
        "a new file gets the id of a removed one with its name",
        CHANGES,
        "        tables.set_leaf(inode, file, facts)\n",
        "        former = vars(self).setdefault('former', {})\n"
        "        if tables.stores_facts and resolved.inode is None and facts is None:\n"
        "            first = former.setdefault((resolved.parent, resolved.name), inode)\n"
        "            facts = None if first in tables.keys_by_id else Facts(time_ns, first)\n"
        "        tables.set_leaf(inode, file, facts)\n",
    ),
)
"""Found without faults, too, and only by the model `files.names`: the namespace stays consistent in itself."""

IDS = (
    *_IDS_AFTER_FAULTS,
    *IDS_WITHOUT_FAULTS,
    Mutant("a put gives a file a new id", CHANGES, "old.id or inode, origin", "origin and (old.id or inode), origin"),
)

RANGES_WITHOUT_FAULTS = (
    Mutant(
        "a splice is laid over whichever version is there",
        "nodes/files/metaserver/by_id.py",
        "        check_expected(op.Part(name, change.expected), inode)\n        return resolved, self._contents",
        "        if self._inodes.part(inode).size < getattr(change, 'kept_size', 0):\n"
        "            check_expected(op.Part(name, change.expected), inode)\n"
        "        return resolved, self._contents",
    ),
    Mutant(
        "bytes that were cut off come back when the file grows",
        SPLICING,
        "patches, change.kept_size, change.size)",
        "patches, min(old.size, change.size), change.size)",
    ),
    Mutant(
        "the second span of a store has the bytes of the first",
        SPLICING,
        "        start = span.start\n",
        "        start = span.start\n        offset = 0\n",
    ),
    Mutant(
        "a join is laid over what was written meanwhile",
        "nodes/files/metaserver/ranges.py",
        "            if each == earlier.within(each.start, each.end):\n                yield each\n",
        "            yield earlier.within(each.start, each.end)\n",
    ),
)
"""Found only by the model `files.names`, or by a user who compares bytes: the namespace stays consistent in itself."""

TABLES, TREE, FOLDER_SNAPSHOTS = (
    f"nodes/files/metaserver/{stem}.py" for stem in ("tables", "tree", "folder_snapshots")
)

LINKS_WITHOUT_FAULTS = (
    Mutant("a put reaches all names of a file", CHANGES, "if facts.id in self._tables.hard_links:", "if False:"),
    Mutant(
        "an append replaces only its own name",
        SPLICING,
        "        facts = self._contents.next_facts(resolved.inode, time_ns, is_append=True)\n",
        "        facts = self._contents.next_facts(resolved.inode, time_ns, is_append=True)\n"
        "        if self._tables.is_linked(resolved.inode):\n"
        "            facts = Facts(time_ns)\n"
        "            self._lifetimes.refer(edit.ranges.parts)\n"
        "            inode = self._superblock.new_inode()\n"
        "            return self._contents.link(resolved, inode, edit.ranges.record(file), time_ns, facts)\n",
    ),
    Mutant("a file counts one name", TREE, "tables.link_count(facts.id or inode) if tables.hard_links else 1", "1"),
    Mutant("a snapshot makes a file of each name", FOLDER_SNAPSHOTS, "if tables.is_linked(original):", "if False:"),
    Mutant("a new version loses its extended attributes", CHANGES, ", xattrs=old.xattrs)", ")"),
)
"""Found only by the model `files.names`, or by a user who compares: the namespace stays consistent in itself."""

LINKS = (
    *LINKS_WITHOUT_FAULTS,
    Mutant("a replica that has loaded a snapshot knows no links", TABLES, "if len(keys) < len(entries):", "if False:"),
    Mutant("a file is freed with its first name", LIFETIMES, "if self._tables.has_name(inode):", "if False:"),
)

_OTHERS = '        """Refuse a step whose target or source an earlier step has taken."""\n'

SLIPS = (
    Mutant("two sources may have one target", PLANS, _OTHERS, "        return\n"),
    Mutant(
        "a target may replace a source that is still to be read",
        PLANS,
        "return not self._is_in_order or self._read_by[step.target] > step.number",
        "return False",
    ),
)
