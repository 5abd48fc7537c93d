# The roles of Paxos as nodes of their own, in which everything happens often: acceptors remember, replicas of the store
# lead, and what most of them keep is forgotten. For trials. Run with: zactor sim configs/trials/paxos-roles-trial.yaml
include: [bounds/kv.yaml, bounds/paxos.yaml]
name: paxos-roles-trial
nodes:
  acceptor:
    kind: paxos.acceptor
    replicas: 3
    links: {acceptors: acceptor, peers: kv}
    settings: {snapshot_bytes: 16KiB}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  kv:
    kind: paxos.proposer
    replicas: 3
    links: {acceptors: acceptor, peers: kv}
    settings: {machine: kv.store, lease: 5s, snapshot_bytes: 16KiB, keep_bytes: 2KiB}
    restart: *often
  operator:
    kind: paxos.restless
    links: {peers: [kv, acceptor], acceptors: acceptor}
    restart: *often
  fenced:
    kind: kv.fenced
    restart: *often
peer_timeout: 1s
sim:
  workload: kv.workload
  clients: 4
  settings: {rest_ms: 200}
  replicas: {acceptor: 3..5, kv: 2..4}
  sometimes:
    [became_leader, values_adopted, gap_filled, preempted, acceptors_changed, snapshot_taken, snapshot_installed,
    journal_cut, log_full, log_writable, lease_lost, lease_gone, lock_lost, lock_abandoned, write_fenced]
  judges:
    [linearizable, paxos.is_safe, kv.session, kv.bounded, kv.eventual, kv.watches, kv.locks, kv.once, kv.leases]
  settles: [paxos.agree, kv.leases_end]
  allow: [Reconfigure, Resign]  # the operator also asks acceptors, which never lead, and only name the leader
