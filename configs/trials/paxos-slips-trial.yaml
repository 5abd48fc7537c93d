# A key-value store on Paxos whose people slip: an operator aims commands at peers that are away, and users ask twice
# for a lock with one lease. For trials. Run with: zactor sim configs/trials/paxos-slips-trial.yaml
include: [bounds/kv.yaml, bounds/paxos.yaml]
name: paxos-slips-trial
nodes:
  kv:
    kind: paxos.peer
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store, heartbeat: 100ms, election_timeout: 300ms, lease: 5s}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  operator:
    kind: paxos.restless
    links: {peers: kv, acceptors: kv}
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
  sometimes: [handed_over, change_refused, rival_kept_out]
  judges: [linearizable, paxos.is_safe, kv.locks, kv.once, kv.leases]
  settles: [paxos.agree, kv.leases_end]
