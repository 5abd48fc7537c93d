# Transactions over several keys of the key-value store, judged for strict serializability, while leaders and members
# change. For trials. Run with: zactor sim configs/trials/transactions-trial.yaml
name: transactions-trial
nodes:
  kv:
    kind: raft.peer
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store, lease: 5s, snapshot_bytes: 16KiB, keep_bytes: 2KiB}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  operator:
    kind: raft.restless
    links: {peers: kv}
    restart: *often
peer_timeout: 1s
sim:
  workload: ./transacting.py:Transactor
  clients: 4
  links: {store: kv}
  replicas: {kv: 3..5}
  sometimes: [became_leader, snapshot_installed]
  judges: [strict-serializable, raft.is_safe]
  settles: [raft.agree]
