# Raft at the pace of a reader: an election takes seconds, and every message says what it means and where that stands in
# the paper. Watch: who asks whom for a vote, how entries become durable on a majority, and what changes when a peer is
# gone for a while. Run with: zactor sim configs/raft-lesson.yaml --seed 1 --story
#                 or with: zactor up configs/raft-lesson.yaml, and `zactor logs -f` beside it
name: raft-lesson
nodes:
  kv:
    kind: raft.peer
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store, heartbeat: 1s, election_timeout: 4s, explain: true}
sim:
  workload: kv.workload
  clients: 3
  settings: {groups: 1, rest_ms: 1000}
  judges: [linearizable, raft.is_safe]
nemesis:
  - {at: 8s, do: pause, node: kv/0, for: 10s}
  - {at: 20s, do: partition, between: [kv/2, "*"], for: 6s}
  - {at: 28s, do: kill, node: kv/1}
try: ["zactor kv put greeting hello", "zactor kill kv/0", "zactor logs"]
