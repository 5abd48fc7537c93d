name: api
nodes:
  site: {kind: ./api.py:Site}
sim:
  clients: 1
  for: 20s
  workload: ./api.py:Client
