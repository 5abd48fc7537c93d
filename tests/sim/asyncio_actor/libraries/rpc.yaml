name: rpc
nodes:
  site: {kind: ./rpc.py:Site}
sim:
  clients: 1
  for: 20s
  workload: ./rpc.py:Client
