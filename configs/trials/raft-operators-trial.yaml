# A key-value store on Raft in the hands of operators: folders are lost or replaced by older copies, peers are removed,
# replicas go up and down, one peer is recovered and the others return, saves are restored. For trials.
# Run with: zactor sim configs/trials/raft-operators-trial.yaml
include: [bounds/kv.yaml, bounds/raft.yaml]
name: raft-operators-trial
nodes:
  kv:
    kind: raft.peer
    replicas: 3
    links: {peers: kv}
    settings:
      {machine: kv.store, heartbeat: 100ms, election_timeout: 300ms, lease: 5s, snapshot_bytes: 16KiB, keep_bytes: 2KiB}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  fenced:
    kind: kv.fenced
    restart: *often
peer_timeout: 1s
sim:
  workload: kv.workload
  clients: 2
  settings: {rest_ms: 400}
  replicas: {kv: 3..5}
  operators: {kv: [lose_folder, old_folder, remove, replicas, recover, restore]}
  without: [step]  # revisions go on above the time of day, which must not go back by more than the time between two
  sometimes: [goes_on_alone, log_given_up, state_restored, state_outdated, watch_compacted, snapshot_installed]
  judges:
    [linearizable, raft.is_safe, kv.session, kv.bounded, kv.eventual, kv.watches, kv.locks, kv.once, kv.leases,
    kv.revisions]
  settles: [raft.agree, kv.leases_end]
