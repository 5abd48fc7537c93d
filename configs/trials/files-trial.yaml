# A small file system in which everything happens often: servers go and come, leases run out, copies are made again. For
# trials. Run with: zactor sim configs/trials/files-trial.yaml
include: bounds/files.yaml
name: files-trial
nodes:
  metadata:
    kind: files.metadata
    replicas: 3
    links: {servers: store}
    settings:
      {chunk_size: 384KiB, lease: 2s, survey_every: 300ms, repair_after: 2s, snapshot_bytes: 16KiB}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  store:
    kind: files.server
    replicas: 4
    settings: {segment_size: 256KiB, scrub_every: 5s}
    restart: *often
peer_timeout: 1s
sim:
  workload: files.workload
  clients: 5
  settings: {rest_ms: 120, shares: true}
  away: store
  replicas: {store: 3..5}
  damage: {store: 1}
  operators: {metadata: [discard]}
  operators_every: 20s
  sometimes:
    [journal_cut, log_full, log_writable, snapshot_taken, snapshot_failed, lease_ended, server_lost, copies_missing,
    chunk_copied, chunks_dropped, block_corrupt, misread, segment_torn, segments_merged, no_room, room_again,
    reading_ended, dying_put_failed, parts_merged, parts_not_merged, snapshot_brought_back, group_replaced,
    splices_read]
  judges: [linearizable, files.is_sound]
  settles: [files.is_whole]
