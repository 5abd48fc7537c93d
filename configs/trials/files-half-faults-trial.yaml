# A small file system under half faults: a busy loop, a slow and a stalled disk, a clock that is wrong for a moment, and
# at the metadata servers a journal that is cut short and a flipped bit in each. For trials.
# Run with: zactor sim configs/trials/files-half-faults-trial.yaml
include: bounds/files.yaml
name: files-half-faults-trial
nodes:
  metadata:
    kind: files.metadata
    replicas: 3
    links: {servers: store}
    settings:
      chunk_size: 384KiB
      lease: 3s
      survey_every: 1s
      repair_after: 3s
      snapshot_bytes: 16KiB
      heartbeat: 200ms
      election_timeout: 600ms
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  store:
    kind: files.server
    replicas: 3
    settings: {segment_size: 256KiB, scrub_every: 0s}
    restart: *often
peer_timeout: 3s
sim:
  workload: files.workload
  clients: 3
  settings: {rest_ms: 300, shares: true}
  also: [busy, stall_disk, wrong_clock]
  without: [step, drift, double, reorder, lose, slow]  # so that half faults are drawn more often
  operators: {metadata: [cut_journal, flip_copies]}
  operators_every: 20s
  sometimes: [journal_damaged, state_outdated, leader_too_slow]
  judges: [linearizable, files.is_sound]
  settles: [files.is_whole]
