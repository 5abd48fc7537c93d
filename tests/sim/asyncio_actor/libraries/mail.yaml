name: mail
nodes:
  site: {kind: ./mail.py:Site}
sim:
  clients: 1
  for: 20s
  workload: ./mail.py:Client
