# A key-value store on three, five or seven peers in which everything happens often: leaders go and come, so do members,
# snapshots are small, and an operator leaves nothing alone. For trials. Run with: zactor sim configs/trials/raft-trial.yaml
include: [bounds/kv.yaml, bounds/raft.yaml]
name: raft-trial
nodes:
  kv:
    kind: raft.peer
    replicas: 5
    links: {peers: kv}
    settings: {machine: kv.store, lease: 5s, snapshot_bytes: 16KiB, keep_bytes: 2KiB}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  operator:
    kind: raft.restless
    links: {peers: kv}
    restart: *often
  fenced:
    kind: kv.fenced
    restart: *often
peer_timeout: 1s
sim:
  workload: kv.workload
  clients: 4
  settings: {rest_ms: 200}
  replicas: {kv: 3..7}
  operators: {kv: [discard]}
  operators_every: 20s
  sometimes:
    [became_leader, log_cut, snapshot_taken, snapshot_installed, transfer_begun, members_changed, peer_promoted,
    journal_cut, log_full, log_writable, lease_lost, lease_gone, lock_lost, lock_abandoned, write_fenced,
    group_replaced, watch_compacted]
  judges:
    [linearizable, raft.is_safe, kv.session, kv.bounded, kv.eventual, kv.watches, kv.locks, kv.once, kv.leases,
    kv.lease_ids]
  settles: [raft.agree, kv.leases_end]
