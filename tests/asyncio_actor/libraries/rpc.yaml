name: rpc
nodes:
  site: {kind: ./rpc.py:Site}
sim:
  clients: 1
  for: 20s
  unexplained: fail
  workload: ./rpc.py:Client
