name: gossip
nodes:
  member: {kind: ./gossip.py:Member, replicas: 3}
sim:
  strict: true
  workload: ./gossip.py:Writer
  settles: [./gossip.py:no_key_is_missing]
  settles_at_rest: true
