# A key-value store on Raft whose peers need the leader's snapshot after each absence, and whose restores break off at
# drawn points. For trials. Run with: zactor sim configs/trials/raft-restores-trial.yaml
name: raft-restores-trial
nodes:
  kv:
    kind: raft.peer
    replicas: 3
    settings: {machine: kv.store, heartbeat: 100ms, election_timeout: 300ms, lease: 5s, snapshot_bytes: 4KiB, keep_bytes: 0}
    restart: {when: failure, backoff: 1s..2s, limit: 20 in 60s}
peer_timeout: 1s
sim:
  workload: kv.workload
  clients: 3
  settings: {rest_ms: 100}
  also: [fail_restore]
  without: [step, drift, double, reorder, lose, slow, cut, slow_disk, misdirect, full_disk]  # so that it is drawn often
  sometimes: [snapshot_installed, machine_halted]
  judges: [linearizable, raft.is_safe, kv.session, kv.bounded, kv.eventual, kv.watches, kv.once, kv.leases]
  settles: [raft.agree, kv.leases_end]
