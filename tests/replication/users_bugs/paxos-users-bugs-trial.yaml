# paxos-kv-trial.yaml with a state machine that has the slips of users (careless.py). None may lose or repeat a change,
# or raise a false alarm. Run with: zactor sim tests/replication/users_bugs/paxos-users-bugs-trial.yaml
name: paxos-users-bugs-trial
nodes:
  kv:
    kind: paxos.peer
    replicas: 5
    links: {peers: kv}
    settings: {machine: "./careless.py:CarelessStore", lease: 5s, snapshot_bytes: 8KiB, keep_bytes: 2KiB}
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
  sometimes:
    [became_leader, values_adopted, gap_filled, preempted, acceptors_changed, snapshot_taken, snapshot_installed,
    journal_cut, log_full, log_writable, lease_lost, lease_gone, lock_lost, lock_abandoned, write_fenced,
    machine_failed, snapshot_failed]
  judges:
    [linearizable, paxos.is_safe, kv.session, kv.bounded, kv.eventual, kv.watches, kv.locks, kv.once, kv.leases]
  settles: [paxos.agree, kv.leases_end]
  allow: [CarelessStore.snapshot(), CarelessStore.unwatch()]  # they raise on purpose
