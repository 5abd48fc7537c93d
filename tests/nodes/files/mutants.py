"""Bugs that somebody could put into the file system, for `bin/fuzz files`."""

from __future__ import annotations

from tests.support.mutants import Mutant

SERVER, BINDING, CHUNKS, SEGMENTS, STORE = (
    f"nodes/files/chunkserver/{stem}.py" for stem in ("actor", "binding", "chunkfiles", "segmentstore", "store")
)
METADATA, LEADERSHIP, HEALTH, MIGRATE = (
    f"nodes/files/metaserver/{stem}.py" for stem in ("actor", "leadership", "health", "migrate")
)
COMPARING, PENDING, REREPLICATION, REBALANCE = (
    f"nodes/files/metaserver/{stem}.py" for stem in ("comparing", "pending", "rereplication", "rebalance")
)
NAMESPACE, SUPERBLOCK, LIFETIMES = (
    f"nodes/files/metaserver/{stem}.py" for stem in ("namespace", "superblock", "lifetimes")
)
INODES, SERVERS, PLACEMENT = (f"nodes/files/metaserver/{stem}.py" for stem in ("inodes", "servers", "placement"))
SPLICING = "nodes/files/metaserver/splicing.py"
MERGING, STORED = (f"nodes/files/metaserver/{stem}.py" for stem in ("merging", "snapshots"))
UPLOAD, SMALL = (f"nodes/files/clients/{stem}.py" for stem in ("upload", "small_files"))
SESSIONS, REPLICA, CLIENT = (
    f"zactor/replication/{stem}.py" for stem in ("requests/sessions", "requests/replica", "clients/client")
)
READS, SERVICE = (f"zactor/replication/{stem}.py" for stem in ("requests/reads", "requests/service"))
JOURNAL = "zactor/storage/journal.py"

LEFT_BEHIND = Mutant(
    "a change that nobody awaits keeps its place in the session's window",
    CLIENT,
    "            self._submit.session.left.append(self._submit)\n",
    "            pass\n",
)
"""Found without faults, too, by a client that lives long."""

DELETED_TOO_SOON = Mutant(
    "after a restart, content that several files have counts as that of one",
    LIFETIMES,
    "                self.refer(unpack_parts(record.parts))\n",
    "                self.references.update(dict.fromkeys(unpack_parts(record.parts), 1))\n",
)
"""Found by `content_stays`."""

NEVER_DELETED = Mutant(
    "after a restart, the content of a snapshot counts twice",
    LIFETIMES,
    "                if record.is_in_snapshot:\n",
    "                if record.is_in_snapshot:\n                    self.refer(unpack_parts(record.parts))\n",
)
"""Found by `nothing_leaks`."""

MUTANTS = (
    # --- shared content
    DELETED_TOO_SOON,
    NEVER_DELETED,
    Mutant(
        "a restart forgets the merged parts that readers still have",
        STORED,
        "            namespace.lifetimes.retired = dict(state.retired)\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "the put of a merge that has failed stays open",
        MERGING,
        "        if left_open:\n",
        "        if False:\n",
    ),
    Mutant(
        "a merged chunk whose copy has failed counts as copied",
        MERGING,
        "                await watch.ask(copy, Transfer((server,), chunk, merge.size), JOIN_TIMEOUT_S)\n",
        "                try:\n"
        "                    await watch.ask(copy, Transfer((server,), chunk, merge.size), JOIN_TIMEOUT_S)\n"
        "                except Failure:\n"
        "                    pass\n",
    ),
    # --- ranges
    Mutant(
        "a replica that has loaded a snapshot knows no ranges",
        NAMESPACE,
        "allowed_format=head.format if head.format > FORMAT_WITHOUT_RANGES else 0",
        "allowed_format=0",
    ),
    Mutant(
        "after a restart, the ranges of one file in one chunk count as one",
        LIFETIMES,
        "                self.refer(unpack_parts(record.parts))\n",
        "                parts = unpack_parts(record.parts)\n"
        "                self.refer(dict.fromkeys(parts) if hasattr(record, 'ends') else parts)\n",
    ),
    Mutant(
        "a join that fails keeps its sources",
        LIFETIMES,
        "self._writes.end(inode, kept)\n        if inode in self.retired:\n",
        "self._writes.end(inode, kept)\n        if inode in self.retired and kept:\n",
    ),
    # --- what a disk does
    Mutant(
        "what a journal reads is taken to be on the disk, too (fsyncgate)",
        JOURNAL,
        "                await self._disk.write(self.file, self.size, rest[: found.size])\n",
        "                pass\n",
        may_survive=True,
    ),
    Mutant(
        "a torn record stays where it is",
        JOURNAL,
        "        await self.cut(self.size)\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "what is read of an open segment is taken to be on the disk, too (fsyncgate)",
        SEGMENTS,
        "            await self._disk.write(str(name), start, content[start : start + READ_SIZE])\n",
        "            pass\n",
        may_survive=True,
    ),
    Mutant(
        "what is read of a partial chunk is taken to be on the disk, too (fsyncgate)",
        CHUNKS,
        "            await self._disk.write(file, offset, content)\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "one reading proves everything",
        CHUNKS,
        "        if again == content:\n            return content\n",
        "        return content\n",
        may_survive=True,
    ),
    Mutant(
        "a merge believes an index that does not list all",
        SEGMENTS,
        "            if listed < self._usage.segments[number].needed:\n",
        "            if listed < 0:\n",
        may_survive=True,
    ),
    Mutant(
        "an index that was misread once is damaged",
        SEGMENTS,
        "        for _ in range(READINGS):\n            offset",
        "        for _ in range(1):\n            offset",
        may_survive=True,
    ),
    Mutant(
        "a segment is cut before it is written again",
        SEGMENTS,
        "        for start in range(0, len(content), READ_SIZE):\n            # Write again",
        "        await self._disk.truncate(str(name), 0)\n"
        "        for start in range(0, len(content), READ_SIZE):\n            # Write again",
        may_survive=True,
    ),
    Mutant(
        "the name of a copy is not made durable",
        CHUNKS,
        "        self._holdings.add(name.chunk, ChunkLocation(name.size, name.crc))\n"
        "        await renamed\n        await self._disk.sync_folder()\n",
        "        self._holdings.add(name.chunk, ChunkLocation(name.size, name.crc))\n        await renamed\n",
        may_survive=True,
    ),
    Mutant(
        "a journal is cut before it is written again",
        JOURNAL,
        "                await self._disk.write(self.file, self.size, rest[: found.size])\n",
        "                if len(more) < READ_SIZE:\n"
        "                    await self._disk.truncate(self.file, self.size)\n"
        "                await self._disk.write(self.file, self.size, rest)\n",
        may_survive=True,
    ),
    Mutant(
        "a chunk that is being healed is not called damaged any more",
        SERVER,
        "        try:\n            await self._space.written(fetch(self, self._store, message))\n"
        "        finally:\n            del self._copying[chunk]\n        self._store.stored(chunk)\n",
        "        self._store.damaged.pop(chunk, None)\n"
        "        try:\n            await self._space.written(fetch(self, self._store, message))\n"
        "        finally:\n            del self._copying[chunk]\n",
    ),
    Mutant(
        "what is set aside is called damaged when that is done",
        STORE,
        "        self.damaged[chunk] = None\n        if location.segment:\n            self.segments.lost(chunk)\n"
        "            return\n        file = self.files.take_out(chunk)\n        assert file is not None\n"
        "        await self._quarantine_file(file)\n",
        "        if location.segment:\n            self.segments.lost(chunk)\n            self.damaged[chunk] = None\n"
        "            return\n        file = self.files.take_out(chunk)\n        assert file is not None\n"
        "        await self._quarantine_file(file)\n        self.damaged[chunk] = None\n",
    ),
    # --- along the chain
    Mutant(
        "a small chunk that is on its way is called safe",
        SERVER,
        "            else:\n                await self._store.confirm(each.chunk",
        "            elif self.sealed(each.chunk) != (each.size, each.crc):\n"
        "                await self._store.confirm(each.chunk",
        may_survive=True,
    ),
    Mutant(
        "a chunk whose seal is being synced is called sealed",
        SERVER,
        "            await self._store.durable()  # the first request may have been cancelled before its last sync\n",
        "            pass\n",
        may_survive=True,
    ),
    Mutant(
        "a seal is answered before the servers behind are done",
        SERVER,
        "            await self._space.written(files.seal(partial), chunk)\n        await forwarded.acknowledged()\n",
        "            await self._space.written(files.seal(partial), chunk)\n",
    ),
    Mutant(
        "a reopened chunk keeps what was behind the cut",
        CHUNKS,
        "        await self._disk.truncate(partial.file, size)\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "a name that was just given is not made durable",
        CHUNKS,
        "            await renamed\n            await self._disk.sync_folder()\n        finally:\n",
        "            await renamed\n        finally:\n",
    ),
    # --- the log
    Mutant(
        "a change that found no room counts as in progress",
        REPLICA,
        "            if change.submit_id is not None:\n                self.sessions.withdraw(*change.submit_id)\n",
        "",
    ),
    Mutant(
        "a snapshot forgets which changes were made",
        SESSIONS,
        "(number, known.acknowledged_below, dict(known.answers))",
        "(number, known.acknowledged_below, {})",
        may_survive=True,
    ),
    Mutant(
        "a change is sent again under another number",
        CLIENT,
        "            self._attempts += 1\n",
        "            self._attempts += 1\n            self._sequence = self.session.take()\n",
    ),
    Mutant(
        "a change whose session was lost is made again in the next one",
        CLIENT,
        "self._forget(submit.session)\n                    submit.check_not_made(error)",
        "self._forget(submit.session)",
        may_survive=True,
    ),
    Mutant(
        "answers are acknowledged before they came",
        CLIENT,
        "acknowledged_below=session.low,",
        "acknowledged_below=session.next,",
        may_survive=True,
    ),
    Mutant(
        "a session whose end found no room in the log has no lease any more",
        REPLICA,
        "                self._heard[session] = heard_ns  # the session lives on, until its lease ends it\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "a session that could not be opened is being opened for ever",
        CLIENT,
        "            try:\n"
        "                # A retry may open a second session, which holds nothing and ends by its lease.\n"
        "                self._session = _Session(await self._ask_group(OpenSession(origin=self.origin or 0)))\n"
        "            finally:\n                self._opening = False\n",
        "            # A retry may open a second session, which holds nothing and ends by its lease.\n"
        "            self._session = _Session(await self._ask_group(OpenSession(origin=self.origin or 0)))\n"
        "            self._opening = False\n",
        may_survive=True,
    ),
    # --- garbage and copies
    Mutant(
        "a damaged copy is dropped before there is another one",
        COMPARING,
        "            self._pending.heal(name, chunk)\n            self._server.audit.add(chunk)\n",
        '            drops = self._pending.drop(name, [chunk], "damaged")\n'
        "            self._pending.heal(name, chunk)\n"
        "            self._server.audit.add(chunk)\n"
        "            return drops\n",
    ),
    Mutant(
        "what was partial when a server was asked is taken to be so still",
        COMPARING,
        "inventory.partials if self._is_garbage(chunk)]",
        "inventory.partials\n if self._namespace.inodes.verdict(server.name, chunk, 0, 0) is not ChunkVerdict.LIVE]",
    ),
    Mutant(
        "a file that is being read is dropped when its name goes",
        LIFETIMES,
        "        if inode in self._pins.counts:\n",
        "        if False:\n",
    ),
    Mutant(
        "a copy that the namespace does not know of yet is garbage",
        PENDING,
        "if not self.is_in_flight(name, chunk)]",
        "if (name, chunk) not in self._dropping]",
        may_survive=True,
    ),
    Mutant(
        "a list of a server that was lost meanwhile is believed",
        COMPARING,
        "        return not comparison.is_listed and comparison.buckets[comparison.listed] == bucket\n",
        "        return True\n",
        may_survive=True,
    ),
    Mutant(
        "a chunk is copied to where it is being dropped",
        REREPLICATION,
        "        if is_possible and not pending.is_in_flight(name, chunk.chunk):\n",
        "        if is_possible and (name, chunk.chunk) not in pending.copying:\n",
        may_survive=True,
    ),
    Mutant(
        "only the chain of a put in progress may have its chunks",
        INODES,
        "number in place.given",
        "number == place.servers[0]",
    ),
    Mutant(
        "a copy that was not made stays in progress",
        LEADERSHIP,
        "return planner.on_copy_failed(request, answer, now_ns)",
        "return []",
        may_survive=True,
    ),
    Mutant(
        "a copy whose answer is lost is taken for made",
        LEADERSHIP,
        "            case Copy():\n                if isinstance(answer, Failure):\n",
        "            case Copy():\n"
        '                if isinstance(answer, Failure) and not getattr(answer, "sent", False):\n',
        may_survive=True,
    ),
    # --- who leads
    Mutant(
        "file servers heed a leader that was replaced",
        BINDING,
        "        if message.fence < self.binding.fence:\n",
        "        if False:\n",
        may_survive=True,
    ),
    Mutant(
        "what a leader has begun to drop is dropped though another one leads",
        SERVER,
        "        for chunk in message.chunks:\n"
        "            self._guard.check_fence(message)  # for each chunk, since a new leader may arrive meanwhile\n",
        "        self._guard.check_fence(message)\n        for chunk in message.chunks:\n",
        may_survive=True,
    ),
    Mutant(
        "a file server forgets at its end whom it heeded",
        BINDING,
        "self.change(fence=message.fence)",
        "self.binding = msgspec.structs.replace(self.binding, fence=message.fence)",
        may_survive=True,
    ),
    Mutant(
        "a metadata server that was replaced keeps the file servers in order",
        METADATA,
        "            self._leadership.end()\n            self._leadership = None\n",
        "            pass\n",
        may_survive=True,
    ),
    Mutant(
        "who leads next takes all file servers for there that were there before",
        SERVERS,
        "        for server in self.table:\n            server.is_up = False\n",
        "",
        may_survive=True,
    ),
    Mutant(
        "what a leadership has asked for is told to the planner of the next one",
        LEADERSHIP,
        "        if not self._is_over:\n            self.do(self._on_answer(request, answer))\n",
        "        leadership = self._actor._leadership or self\n"
        "        leadership.do(leadership._on_answer(request, answer))\n",
        may_survive=True,
    ),
    Mutant(
        "inodes are given again that a lost log has given",
        SUPERBLOCK,
        "        self.next_inode = max(self.next_inode, self.first_inode + least)",
        "        self.next_inode = max(self.next_inode, self.first_inode)",
        may_survive=True,
    ),
    Mutant(
        "puts that are in progress are not brought over",
        MIGRATE,
        "    state = sessions.snapshot()\n",
        "    sessions.machine.writes.puts.clear()\n    state = sessions.snapshot()\n",
        may_survive=True,
    ),
    Mutant(
        "a server that leads again has no keeper",
        METADATA,
        "        if isinstance(answer, Failure):",
        "        if isinstance(answer, Failure) or vars(self).setdefault('_first', self.applied) != self.applied:",
    ),
    Mutant(
        "a replica's drop that failed stays in progress for its whole reign",
        LEADERSHIP,
        "                return planner.on_dropped(request, now_ns)",
        "                is_lost = self._actor.peers and isinstance(answer, Failure)\n"
        "                return [] if is_lost else planner.on_dropped(request, now_ns)",
    ),
    Mutant(
        "a server that misses the first survey of a leadership is not asked again",
        LEADERSHIP,
        "        if isinstance(request, SurveyServer):",
        "        if isinstance(request, SurveyServer) and not (self._actor.peers"
        " and request.server in self._unseen and isinstance(answer, Failure)):",
    ),
    Mutant(
        "a replica that reaches no leader answers from its own names",
        READS,
        "                parked.later.fail(unavailable)\n",
        "                if self._actor.peers:\n"
        "                    self._answer(parked.message, parked.later)\n"
        "                else:\n"
        "                    self._fail([(parked.message, parked.later)])\n",
    ),
    Mutant(
        "a deposed leader refuses changes that may still be committed",
        SERVICE,
        "Deposed(because, error.detail)",
        "Failure.from_wire('Refused', because, '')",
        may_survive=True,
    ),
    Mutant(
        "a follower tells a planner that it does not have of a lost server",
        METADATA,
        "        elif self._leadership is not None:\n            self._leadership.on_down",
        "        else:\n            self._leadership.on_down",
    ),
    Mutant(
        "a follower surveys a server that is back",
        METADATA,
        "if self._leadership is not None and message.ref.name in",
        "if message.ref.name in",
    ),
    Mutant(
        "a deposed leader ends its surveys for good",
        METADATA,
        "        self.after(self.survey_every / 1e9, message)\n",
        "        if self._leadership is not None or not vars(self).get('_has_led'):\n"
        "            self._has_led = self._leadership is not None\n"
        "            self.after(self.survey_every / 1e9, message)\n",
    ),
    # --- what a client does
    Mutant(
        "a seal whose answer is lost is taken for done",
        UPLOAD,
        "                await self._recover(chunk, error)\n                return\n            else:\n",
        "                chunk.sealing = None\n                chunk.is_sealed = True\n            else:\n",
    ),
    Mutant(
        "frames whose answers are lost count as taken",
        UPLOAD,
        "            if await succeeds(frame.answer):\n",
        "            if await succeeds(frame.answer) or True:\n",
        may_survive=True,
    ),
    Mutant(
        "a small file whose answer is lost is taken for stored",
        SMALL,
        "            stored_on += tuple(",
        "            failures = {each: error for each, error in failures.items()"
        " if type(error).__name__ != 'ConnectionLost'}\n            stored_on += tuple(",
    ),
    LEFT_BEHIND,
)

MOVING = (
    Mutant(
        "a copy is dropped before the one that takes its place is verified",
        REBALANCE,
        "        return self._rereplicator.copy(move.target, chunk, now_ns, move.source, move.because)\n",
        "        copy = self._rereplicator.copy(move.target, chunk, now_ns, move.source, move.because)\n"
        '        return copy + self._pending.drop(move.source, [chunk.chunk], "freed") if copy else []\n',
    ),
    Mutant(
        "a copy moves to a zone that has one",
        PLACEMENT,
        "more_zones = len(zones | {target.zone}) - len(zones | {source.zone})",
        "more_zones = 0",
    ),
)
"""Found where servers are unequally full."""
