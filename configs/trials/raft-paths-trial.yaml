# A key-value store on Raft with large values. One peer stands behind a long and narrow link, also after the healing, and
# must catch up there. The seed draws more such paths. For trials.
# Run with: zactor sim configs/trials/raft-paths-trial.yaml
name: raft-paths-trial
nodes:
  kv:
    kind: raft.peer
    replicas: 3
    links: {peers: kv}
    settings:
      {machine: kv.store, heartbeat: 100ms, election_timeout: 800ms, lease: 10s, snapshot_bytes: 2MiB, keep_bytes: 1MiB}
    restart: {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
sim:
  workload: kv.workload
  clients: 4
  settings: {rest_ms: 200, ballast: 96KiB}
  paths:
    - {between: [kv/2, "*"], delay: 75ms, bandwidth: 2Mbit/s}
  heal: 90s  # six clients may write 16 MB, which take over a minute on that link
  also: [far, narrow]
  sometimes: [snapshot_installed]
  judges: [linearizable, raft.is_safe, kv.session, kv.bounded, kv.eventual, kv.watches, kv.once, kv.leases]
  settles: [raft.agree, kv.leases_end]
