# A key-value store on three to seven peers of Paxos in which everything happens often: leaders duel, slots stay empty
# and are filled, snapshots are small. For trials. Run with: zactor sim configs/trials/paxos-kv-trial.yaml
include: [bounds/kv.yaml, bounds/paxos.yaml]
name: paxos-kv-trial
nodes:
  kv:
    kind: paxos.peer
    replicas: 5
    links: {peers: kv}
    settings: {machine: kv.store, lease: 5s, snapshot_bytes: 16KiB, keep_bytes: 2KiB}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  operator:
    kind: paxos.restless
    links: {peers: kv, acceptors: kv}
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
    [became_leader, values_adopted, gap_filled, preempted, acceptors_changed, snapshot_taken, snapshot_installed,
    journal_cut, log_full, log_writable, lease_lost, lease_gone, lock_lost, lock_abandoned, write_fenced,
    group_replaced, watch_compacted]
  judges:
    [linearizable, paxos.is_safe, kv.session, kv.bounded, kv.eventual, kv.watches, kv.locks, kv.once, kv.leases,
    kv.lease_ids]
  settles: [paxos.agree, kv.leases_end]
