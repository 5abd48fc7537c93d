# The tables of tiny values that a trial names under `sim.bounds`, as in `kv: tiny`. A row has a constant of zactor's
# source, and the values from which a seed draws. Bundles store these names, so each module needs a row in
# zactor/stored_names.py.

durable:
  zactor.stateful.durable.client_sessions.SESSIONS_MAX: [2, 4]
  zactor.stateful.durable.commits.RECORDS_MAX: [1, 2]
  zactor.stateful.durable.journals.PART_SIZE_MAX: [60, 200]
  zactor.stateful.durable.journals.PIECE_SIZE_MAX: [1, 64]
  zactor.stateful.durable.outbox.WINDOW_FIRST: [1, 2]
  zactor.stateful.durable.outbox.WINDOW_MAX: [1, 2]
  zactor.stateful.durable.shell.UNWRITTEN_MAX: [0, 2]
  zactor.stateful.durable.step_runner.RUNNING_MAX: [1, 2]
  zactor.stateful.durable.export.PIECE_SIZE: [50, 300]
  zactor.stateful.feeds.feed.PAGE_ITEMS: [1, 3]
  zactor.stateful.feeds.feed.PAGE_SIZE: [1, 100]
  zactor.stateful.limits.holder.TICKETS_MAX: [1, 2]
  zactor.stateful.limits.lines.PLACES_MAX: [1, 2]

entities:
  nodes.entities.blocks.PIECE_BLOCKS: [1, 2]
  nodes.entities.blocks.PORTION_ROWS: [1, 3]
  nodes.entities.merging.ENTRIES_MAX: [8, 30]
  nodes.entities.records.PART_SIZE: [100, 400]
  nodes.entities.storage.WINDOW_SIZE: [100, 1000]
  nodes.entities.table.FETCH_SIZE_MAX: [1, 500]
  zactor.kernel.formats.wire.BUNDLED_BODY_BYTES: [8, 30]
  zactor.kernel.formats.wire.BUNDLE_BYTES: [1, 50]
  zactor.stateful.entities.outboxes.PAGE: [1, 2]
  zactor.stateful.entities.outboxes.PAGE_SIZE: [1, 100]
  zactor.stateful.entities.routing.node_routes.WINDOW: [2, 4]
  zactor.stateful.entities.runtime.ACTIVE_SIZE_MAX: [1, 1000]
  zactor.stateful.entities.shard.RECORD_SIZE: [1, 300]
  zactor.stateful.entities.shard.TURN_MAX: [1, 2]
  zactor.stateful.entities.shard.WAITING_MAX: [1, 3]
  zactor.stateful.entities.timers.PAGE: [1, 2]
  zactor.stateful.entities.timers.PAGE_ROWS: [1, 3]
  zactor.stateful.workflows.driver.SHORT_TURNS: [0, 2]
  zactor.stateful.workflows.driver.TURNS_MAX: [1, 2]

files:
  nodes.files.chunkserver.chain.IN_FLIGHT_MAX: [1, 300000]
  nodes.files.chunkserver.chunkfiles.FOOTERS_SIZE_MAX: [0, 40]
  nodes.files.chunkserver.chunkfiles.SIZES_AT_ONCE: [1, 2]
  nodes.files.chunkserver.chunkfiles.SYNC_EVERY: [65536]
  nodes.files.chunkserver.copying.WINDOW: [1, 2]
  nodes.files.chunkserver.scrubbing.SCRUB_SIZE: [262144]
  nodes.files.chunkserver.segments.RECORDS_MAX: [2, 5]
  nodes.files.chunkserver.segmentstore.GAP_MAX: [0]
  nodes.files.clients.download.WINDOW: [1, 2]
  nodes.files.clients.small_files.STASH_MAX: [1, 2]
  nodes.files.clients.upload.SEALING_MAX: [0, 1]
  nodes.files.clients.upload.WINDOW: [1, 2]
  nodes.files.messages.FRAME_SIZE: [65536, 131072]
  nodes.files.messages.READ_SIZE: [65536, 131072]
  nodes.files.metaserver.comparing.HELD_MAX: [1, 10]
  nodes.files.metaserver.comparing.SCAN_NAMES: [2, 8]
  nodes.files.metaserver.folder_snapshots.STEP_WORK: [1, 3]
  nodes.files.metaserver.merging.BUSY_PARTS: [4]
  nodes.files.metaserver.merging.LOOKED_AT_ONCE: [1]
  nodes.files.metaserver.sweeps.SWEEP_NAMES: [1, 4]
  nodes.files.metaserver.tables.BLOCK_ENTRIES: [1, 5]
  nodes.files.metaserver.tables.PART_SIZE: [30, 300]
  nodes.files.metaserver.tables.UNWEIGHED_MAX: [0, 2]
  nodes.files.metaserver.tree.KNOWN_FOLDERS_MAX: [1, 2]

journals:
  zactor.storage.journal.READ_SIZE: [700, 4096]

kernel:
  zactor.kernel.connections.lane.LETTERS_FIRST: [1, 2]
  zactor.kernel.connections.window.WINDOW_FRAMES: [4, 8]
  zactor.kernel.formats.wire.FRAME_BYTES: [200, 2000]
  zactor.kernel.scheduler.RUN_TURNS: [1, 2]

kv:
  nodes.kv.backlog.CHANGES_MAX: [16, 64]
  nodes.kv.backlog.CHANGES_SIZE_MAX: [2000, 8000]
  nodes.kv.backlog.STRIDE: [1, 3]
  nodes.kv.items.BLOCK_ITEMS: [1, 2]
  nodes.kv.items.UNWEIGHED_MAX: [0, 2]
  nodes.kv.snapshots.PART_SIZE: [1, 300]
  nodes.kv.watches.ANSWER_CHANGES_MAX: [1, 2]
  nodes.kv.watches.ANSWER_SIZE: [1, 100]
  nodes.kv.watches.PART_SIZE: [1, 60]
  nodes.kv.watches.SCAN_MAX: [1, 2, 5]

machines:
  zactor.replication.client.GATHERED_SIZE: [1, 100]
  zactor.replication.comparing.DIGESTS_KEPT: [1, 2]
  zactor.replication.replica.BATCH_SIZE: [1, 200]
  zactor.replication.replica.WAITING_SIZE_MAX: [100, 500]
  zactor.replication.session_records.PART_SIZE: [1, 100]
  zactor.replication.messages.WINDOW: [4, 16]
  zactor.replication.reads.WAITING_MAX: [4, 8]

paxos:
  nodes.paxos.configs.ALPHA: [2, 3, 4]
  nodes.paxos.core.ACCEPT_SIZE_MAX: [1, 200]
  nodes.paxos.regrouping.BEHIND_MAX: [2, 8]

raft:
  nodes.raft.membership.BEHIND_MAX: [2, 8]
  nodes.raft.progress.PROBE_SIZE_MAX: [1, 200]

replication:
  zactor.replication.batches.BULK_SIZE: [100, 1000]
  zactor.replication.inflight.FIRST_SIZE: [100, 600]
  zactor.replication.inflight.INFLIGHT_MAX: [1, 2, 4]
  zactor.replication.inflight.INFLIGHT_SIZE_MAX: [300, 2000]
  zactor.replication.logfiles.PART_SIZE_MAX: [1, 300]
  zactor.replication.snapshot_transfer.CHUNK_SIZE: [500, 2000]
  zactor.replication.snapshots.READ_SIZE: [300, 2000]
