name: ssh
nodes:
  site: {kind: ./ssh.py:Site}
sim:
  clients: 1
  for: 20s
  unexplained: fail
  workload: ./ssh.py:Client
