# A key-value store on Paxos under half faults: a busy loop, a slow and a stalled disk, a clock that is wrong for a moment,
# a journal that is cut short, and a flipped bit in each peer. For trials.
# Run with: zactor sim configs/trials/paxos-half-faults-trial.yaml
include: [bounds/kv.yaml, bounds/paxos.yaml]
name: paxos-half-faults-trial
nodes:
  kv:
    kind: paxos.peer
    replicas: 3
    links: {peers: kv}
    settings:
      {machine: kv.store, heartbeat: 200ms, election_timeout: 600ms, lease: 5s, snapshot_bytes: 8KiB, keep_bytes: 1KiB}
    restart: {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
peer_timeout: 3s
sim:
  workload: kv.workload
  clients: 2
  settings: {rest_ms: 800}
  also: [busy, stall_disk, wrong_clock]
  without: [step, drift, double, reorder, lose, slow]  # so that half faults are drawn more often
  operators: {kv: [cut_journal, flip_copies]}
  operators_every: 20s
  sometimes: [journal_damaged, state_outdated, leader_too_slow, snapshot_installed]
  judges: [linearizable, paxos.is_safe, kv.session, kv.bounded, kv.eventual, kv.watches, kv.once, kv.leases]
  settles: [paxos.agree, kv.leases_end]
