# A key-value store on Raft whose people slip: an operator aims commands at peers that are away, and users ask twice
# for a lock with one lease. For trials. Run with: zactor sim configs/trials/raft-slips-trial.yaml
include: [bounds/kv.yaml, bounds/raft.yaml]
name: raft-slips-trial
nodes:
  kv:
    kind: raft.peer
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store, heartbeat: 100ms, election_timeout: 300ms, lease: 5s}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  operator:
    kind: raft.restless
    links: {peers: kv}
    settings: {waits: true}
    restart: *often
  fenced:
    kind: kv.fenced
    restart: *often
peer_timeout: 1s
sim:
  workload: kv.workload
  clients: 3
  settings: {rest_ms: 200, has_rival: true}
  replicas: {kv: 3..5}
  sometimes: [handed_over, transfer_refused, rival_kept_out]
  judges: [linearizable, raft.is_safe, kv.locks, kv.once, kv.leases]
  settles: [raft.agree, kv.leases_end]
