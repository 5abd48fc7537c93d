name: mail
nodes:
  site: {kind: ./mail.py:Site}
sim:
  clients: 1
  for: 20s
  unexplained: fail
  workload: ./mail.py:Client
