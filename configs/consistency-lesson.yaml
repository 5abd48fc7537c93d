# What does a weak read cost you? A key-value store has three replicas, and kv/2 falls behind the other two. One client
# writes the numbers 1, 2, 3 and so on, all clients read them, and a judge checks the answers. LESSONS.md explains each step.
# Watch for: a read that returns an older number than a write that had finished before the read began.
# Run with: zactor sim configs/consistency-lesson.yaml --seed 1 --set level=eventual
#  or with: zactor up -d configs/consistency-lesson.yaml, and then what it suggests to try
name: consistency-lesson
vars:
  level: linearizable  # how the clients read: linearizable, bounded, session or eventual
  judge: linearizable  # what the judge demands: linearizable, bounded:500ms, session, ...
nodes:
  kv:
    kind: raft.peer
    replicas: 3
    links: {peers: kv}
    settings: {machine: kv.store, heartbeat: 200ms, election_timeout: 1s}
sim:
  workload: ./consistency_lesson.py:User
  clients: 2
  for: 35s
  links: {store: kv}
  settings: {level: "${level}", bound: 500ms}
  judges: ["${judge}"]
nemesis:  # the clients can always reach kv/2, but the other replicas cannot
  - {at: 1s, do: slow, between: [kv/2, [kv/0, kv/1]], by: 100ms, for: 5s}
  - {at: 8s, do: partition, between: [kv/2, [kv/0, kv/1]], for: 4s}
  - {at: 15s, do: kill, node: kv/2}
try:
  - zactor kv put colour blue
  - zactor fault cut kv/1 --from kv/0 --from kv/2
  - zactor kv put colour red
  - zactor kv get colour --read eventual
  - zactor kv get colour
  - zactor fault heal
