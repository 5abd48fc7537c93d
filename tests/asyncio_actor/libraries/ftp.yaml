name: ftp
nodes:
  site: {kind: ./ftp.py:Site}
sim:
  clients: 1
  for: 20s
  workload: ./ftp.py:Client
