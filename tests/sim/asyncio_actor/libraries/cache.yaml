name: cache
nodes:
  site: {kind: ./cache.py:Site}
sim:
  clients: 1
  for: 20s
  workload: ./cache.py:Client
