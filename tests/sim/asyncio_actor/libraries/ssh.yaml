name: ssh
nodes:
  site: {kind: ./ssh.py:Site}
sim:
  clients: 1
  for: 20s
  workload: ./ssh.py:Client
